//! The schemas of topics that are copied without `_schemas`. The target must not have other schemas under their ids.
//!
//! Records are not decoded: a schema belongs to a topic if its subject is `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client_sdk::{Client, Operation};
use ottla_registry::{Registry, TOPIC};
use serde::{Deserialize, Serialize};

use super::brokers::{Brokers, KnownTopic, Side};
use super::schemas::{SUBJECT, note_of_conflicts, read_records};
use crate::options::Selection;
use crate::report::Note;

/// A copy of other topics does not wait longer for a `_schemas` that is unavailable.
const READ_MAX: Duration = Duration::from_secs(30);

/// A record of `_schemas` with one version of a topic's subject. Backups store it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TopicSchema {
    pub topic: String,
    key: String,
    value: String,
}

/// The schemas of the selected topics. It is empty if `_schemas` itself is selected or excluded, or may not be read.
pub(crate) async fn of_source(source: &Client, selection: &Selection) -> Result<Vec<TopicSchema>, Box<Note>> {
    if selection.has_topic(TOPIC) || selection.skips_schemas {
        return Ok(Vec::new());
    }
    let (registry, topics) = read(source, Side::Source).await?;
    let schemas = registry.records().into_iter().filter_map(|record| {
        let (key, value) = (String::from_utf8(record.key).ok()?, String::from_utf8(record.value?).ok()?);
        let topic = topic_of(&key).filter(|topic| topics.contains(topic) && selection.has_topic(topic))?;
        Some(TopicSchema { topic, key, value })
    });
    Ok(schemas.collect())
}

/// Reports the ids of these schemas under which the target has others.
pub(crate) async fn compare(schemas: &[TopicSchema], target: &Client) -> Option<Note> {
    if schemas.is_empty() {
        return None;
    }
    let mut registry = Registry::default();
    for (offset, TopicSchema { key, value, .. }) in (0..).zip(schemas) {
        // Like a broker, this skips a record that it does not understand.
        registry.apply(offset, Some(key.as_bytes()), Some(value.as_bytes())).ok();
    }
    match read(target, Side::Target).await {
        Ok((present, _)) => note_of_conflicts(&present.merge(&registry).conflicting),
        Err(note) => Some(*note),
    }
}

/// A cluster's schemas, if the user may read them, and the names of its topics. No request is denied.
async fn read(client: &Client, side: Side) -> Result<(Registry, BTreeSet<String>), Box<Note>> {
    let (admin, brokers) = (client.admin(), Brokers::new(client, side));
    let reading = async {
        let topics = admin.list_topics().await.map_err(|error| error.to_string())?;
        let mut registry = Registry::default();
        if let Some(topic) = topics.iter().find(|topic| topic.name.as_str() == TOPIC) {
            // Some brokers report no operations.
            let allowed = admin.topic_authorized_operations(TOPIC).await.unwrap_or_default();
            if allowed.is_empty() || allowed.contains(&Operation::Read) {
                let known = KnownTopic { name: TOPIC, id: topic.id, partitions: 1 };
                let read = read_records(&brokers, known, |offset, key, value| {
                    registry.apply(offset, key, value).ok();
                });
                read.await.map_err(|error| error.to_string())?;
            }
        }
        Ok((registry, topics.iter().map(|topic| topic.name.to_string()).collect()))
    };
    let read = tokio::time::timeout(READ_MAX, reading).await;
    read.unwrap_or_else(|_| Err("the request timed out".to_owned())).map_err(|why: String| {
        Box::new(Note::new(
            SUBJECT,
            format!("their ids cannot be compared, since {TOPIC} cannot be read: {why}"),
            "check that the source and the target have the same schemas under the ids that the records use",
        ))
    })
}

/// The topic that the subject in this key of `_schemas` is named after, if the record is a schema.
fn topic_of(key: &str) -> Option<String> {
    let key: serde_json::Value = serde_json::from_str(key).ok()?;
    let subject = key["subject"].as_str().filter(|_| key["keytype"] == "SCHEMA")?;
    let without_context = subject.rsplit(':').next()?;
    Some(without_context.rsplit_once('-')?.0.to_owned())
}
