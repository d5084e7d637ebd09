//! Finds in a cluster's topics what its schema registry has, and Ottla's does not serve.

use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use ottla_client_sdk::Client;
use ottla_registry::{TOPIC, Unserved, UnservedSurvey};

use super::brokers::{Brokers, KnownTopic, Side};
use super::schemas::read_records;
use crate::error::Error;
use crate::options::Selection;
use crate::report::Note;

/// What another schema registry keeps in the topics that this user sees, and Ottla's does not serve.
///
/// # Errors
/// The cluster does not answer, or `_schemas` is visible but cannot be read.
pub fn unserved(client: &Client) -> LocalBoxFuture<'_, Result<BTreeSet<Unserved>, Error>> {
    Box::pin(async move {
        let brokers = Brokers::new(client, Side::Source);
        let (mut survey, mut found) = (UnservedSurvey::default(), BTreeSet::new());
        for topic in client.admin().list_topics().await.map_err(Error::Source)? {
            let known = KnownTopic { name: topic.name.as_str(), id: topic.id, partitions: 1 };
            if known.name == TOPIC {
                read_records(&brokers, known, |offset, key, value| survey.apply(offset, key, value)).await?;
            } else if let Some((_, what)) = Unserved::TOPICS.into_iter().find(|(name, _)| *name == known.name)
            {
                // Their records are secrets, which are not fetched.
                let bounds = brokers.bounds(&[known]).await?[0][0];
                found.extend((bounds.start < bounds.end).then_some(what));
            }
        }
        found.extend(survey.finish());
        Ok(found)
    })
}

/// For a migration that takes the registry along.
pub(crate) async fn notes(source: &Client, selection: &Selection) -> Vec<Note> {
    const SUBJECT: &str = "the source's schema registry";
    if !selection.has_topic(TOPIC) {
        return Vec::new();
    }
    match unserved(source).await {
        Ok(found) => found.iter().map(|it| Note::new(SUBJECT, it.problem(), it.advice())).collect(),
        Err(error) => vec![Note::new(
            SUBJECT,
            format!(
                "it may have features that Ottla's registry does not serve, which cannot be checked: {error}"
            ),
            "`ottla doctor --registry URL` checks that registry directly",
        )],
    }
}
