//! A cluster as the source of a mirror.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use ottla_client_sdk::{self as sdk, Client, internals};
use tokio::time::Instant;

use super::{ClusterSource, known};
use crate::cluster::standby::upstream;
use crate::cluster::{catalog, settings};
use crate::engine::mirror::ends::{Listing, Primary, Sight, Watched};
use crate::error::Error;
use crate::model::{Partition, SourceRounds, Topic};
use crate::options::Selection;

/// How often the settings of all topics are read.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
const CHANGING: &str = "the source's brokers do not agree on whether it exists";

/// Answers that are not asked for with every listing.
#[derive(Default)]
pub(super) struct Described {
    since: Option<Instant>,
    listed: BTreeMap<String, Result<Rc<Topic>, String>>,
    /// Topics that are not listed: why not, unless they do not exist.
    unlisted: BTreeMap<String, Option<String>>,
}

impl<'a> ClusterSource<'a> {
    pub(crate) fn for_mirror(client: &Client, selection: &'a Selection) -> Self {
        let mut source = Self { is_lenient: true, ..Self::new(client, selection) };
        source.brokers.give_up_soon();
        source
    }

    async fn describe(
        &self,
        cluster_id: &str,
        topics: &[sdk::Topic],
        known: &mut Described,
    ) -> Result<(), Error> {
        let described = catalog::describe(&self.brokers.client, cluster_id, topics).await?;
        // Settings are asked for by name. If the ids are still the same, they are those of these topics.
        let later = self.brokers.list().await?;
        for (topic, described) in topics.iter().zip(described) {
            let is_same = later
                .binary_search_by(|it| it.name.cmp(&topic.name))
                .is_ok_and(|at| later[at].id == topic.id);
            let name = topic.name.to_string();
            match described {
                Ok(Some(described)) if is_same => known.listed.insert(name, Ok(Rc::new(described))),
                Ok(_) => known.listed.remove(&name),
                Err(error) => known
                    .listed
                    .insert(name, Err(format!("its settings cannot be read on the source: {error}"))),
            };
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Watched for ClusterSource<'_> {
    fn leader(&self, partition: Partition<'_>) -> Option<i32> {
        self.brokers.leader_of(known(partition.topic).log(partition.index)).map(|(leader, _)| leader)
    }

    async fn look(&self, leader: i32, partitions: &[Partition<'_>]) -> Vec<Result<Sight, String>> {
        let logs: Vec<_> = partitions.iter().map(|it| known(it.topic).log(it.index)).collect();
        self.brokers.look(leader, &logs).await
    }
}

#[async_trait(?Send)]
impl Primary for ClusterSource<'_> {
    fn selects(&self, topic: &str) -> bool {
        catalog::is_selected(topic, self.selection)
    }

    async fn rounds(&self) -> Result<SourceRounds, Error> {
        upstream::rounds(&self.brokers.client, self.selection).await
    }

    async fn list(&self, expected: &[String]) -> Result<Listing, Error> {
        let mut known = self.described.take();
        if known.since.is_none_or(|since| since.elapsed() >= SETTINGS_INTERVAL) {
            known = Described { since: Some(Instant::now()), ..Described::default() };
        }
        let mut listed = self.brokers.list().await?;
        let cluster_id = internals::cached_cluster_id(&self.brokers.client).unwrap_or_default();
        let origins = catalog::origins(&cluster_id, &listed);
        listed.retain(|topic| !topic.is_internal && self.selects(&topic.name));
        let has_changed = |topic: &&sdk::Topic| match known.listed.get(topic.name.as_str()) {
            Some(Ok(old)) => {
                old.partitions != topic.partitions_count()
                    || old.origin != catalog::origin(&cluster_id, topic)
            }
            Some(Err(_)) => false,
            None => true,
        };
        let changed: Vec<sdk::Topic> = listed.iter().filter(has_changed).cloned().collect();
        if !changed.is_empty() {
            self.describe(&cluster_id, &changed, &mut known).await?;
        }
        let mut topics = BTreeMap::new();
        for name in listed.iter().map(|topic| topic.name.as_str()) {
            known.unlisted.remove(name);
            topics.insert(
                name.to_owned(),
                known.listed.get(name).cloned().unwrap_or_else(|| Err(CHANGING.to_owned())),
            );
        }

        let missing =
            expected.iter().filter(|name| !topics.contains_key(*name) && !known.unlisted.contains_key(*name));
        let missing = Vec::from_iter(missing.map(String::as_str));
        // Unlike a request for metadata, this is no error for the broker if the topic does not exist.
        let answers = settings::describe(&self.brokers.client, &missing).await.map_err(Error::Source)?;
        for (name, answer) in missing.into_iter().zip(answers) {
            let why = match answer {
                Ok(found) => found.map(|_| CHANGING.to_owned()),
                Err(error) => Some(format!("it cannot be described on the source: {error}")),
            };
            known.unlisted.insert(name.to_owned(), why);
        }
        topics
            .extend(known.unlisted.iter().filter_map(|(name, why)| Some((name.clone(), Err(why.clone()?)))));
        self.described.replace(known);
        Ok(Listing { cluster_id, topics, origins })
    }
}
