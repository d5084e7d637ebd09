//! Sees to it that the schema ids in restored records mean on the target what they meant, or that the user hears of it.
//!
//! It reads and writes the topic `_schemas`, so that the target needs no registry listener.

use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Client, Error as ClientError, Record};
use ottla_protocol::records::{Batch, Batches, DecompressLimit};
use ottla_registry::{Merge, Registry, TOPIC};
use ottla_tier::Schemas;

use super::brokers::{Brokers, KnownTopic, Side};
use super::{fetch, settings};
use crate::error::Error;
use crate::model::{Setting, Topic};
use crate::report::{Lack, Note};

/// Of the ids that a note names.
const NAMED_MAX: usize = 20;
pub(crate) const SUBJECT: &str = "schemas";

/// The schemas that restored records were written with.
pub(crate) struct StoredSchemas {
    pub registry: Registry,
    pub handling: Handling,
}

pub(crate) enum Handling {
    /// Their topic is among those that are restored.
    Copied,
    LeftOut,
    /// They are added to the target's. Their topic is created like this if it is missing.
    Merged(Topic),
}

impl StoredSchemas {
    pub(crate) fn of_bucket(
        Schemas { replication_factor, settings, records }: Schemas,
    ) -> Result<Self, String> {
        let mut registry = Registry::default();
        for (offset, (key, value)) in (0..).zip(records) {
            let applied = registry.apply(offset, Some(key.as_bytes()), Some(value.as_bytes()));
            applied.map_err(|why| format!("record {offset} cannot be parsed: {why}"))?;
        }
        let settings = settings.into_iter().chain([("cleanup.policy".to_owned(), "compact".to_owned())]);
        let settings = settings.map(|(key, value)| (key, Setting { value, is_own: true })).collect_map();
        let topic =
            Topic { name: TOPIC.to_owned(), partitions: 1, replication_factor, settings, ..Topic::default() };
        Ok(Self { registry, handling: Handling::Merged(topic) })
    }

    /// A target that refuses, as for lack of permissions, does not stop the restore.
    pub(crate) async fn restore(&self, target: &Client, is_dry_run: bool) -> Result<Vec<Note>, Error> {
        match self.try_restore(target, is_dry_run).await {
            Err(Error::Target(error)) if !error.is_retriable() => {
                let note = Note::new(
                    SUBJECT,
                    format!(
                        "their ids may be unknown on the target, or refer to other schemas, since {TOPIC} cannot be used: {error}"
                    ),
                    format!(
                        "run the command again as a user who may create, read and write {TOPIC}, before anything registers a schema"
                    ),
                );
                let lack = matches!(self.handling, Handling::Merged(_)).then_some(Lack::Other);
                Ok(vec![Note { lack, ..note }])
            }
            done => done,
        }
    }

    async fn try_restore(&self, target: &Client, is_dry_run: bool) -> Result<Vec<Note>, Error> {
        let mut present = read(target).await?;
        let before = present.size().schemas;
        let records = present.merge(&self.registry).records;
        if let Handling::Merged(topic) = &self.handling
            && !records.is_empty()
        {
            if is_dry_run {
                for record in &records {
                    // One that does not fit is named below.
                    present.apply(0, Some(&record.key), record.value.as_deref()).ok();
                }
            } else {
                settings::create(target, &[topic]).await?;
                write(target, &records).await.map_err(Error::Target)?;
                // A client may have registered a schema meanwhile. The first record with an id counts.
                present = read(target).await?;
            }
        }
        let (added, mut notes) = (present.size().schemas.saturating_sub(before), Vec::new());
        if added > 0 {
            notes.push(Note::new(
                SUBJECT,
                format!("the schemas in the bucket are imported into the target's registry with their ids (versions: {added})"),
                "brokers serve them at their ottla.registry.listener",
            ));
        }
        let Merge { conflicting, unknown, .. } = present.merge(&self.registry);
        notes.extend(note_of_conflicts(&conflicting));
        let advice = match self.handling {
            Handling::Copied => return Ok(notes),
            Handling::LeftOut => {
                "if restored records have these ids, restore _schemas too, before anything registers a schema"
            }
            Handling::Merged(_) => {
                "they were deleted there, or its subjects differ: if restored records have these ids, restore to a cluster without schemas"
            }
        };
        if !unknown.is_empty() {
            notes.push(Note::new(
                SUBJECT,
                format!("the target lacks the schemas with the ids {}", named(&unknown)),
                advice,
            ));
        }
        Ok(notes)
    }
}

/// The omission for ids under which the target has other schemas than the source.
pub(super) fn note_of_conflicts(ids: &[String]) -> Option<Note> {
    let problem = format!(
        "the target has other schemas under the ids {}, so copied records with these ids decode wrongly there",
        named(ids)
    );
    let advice = "copy to a cluster in which no other schema is registered; if the records have no schema ids, use --exclude-topic _schemas";
    (!ids.is_empty()).then(|| Note::new(SUBJECT, problem, advice).lacking(Lack::Other))
}

/// Takes batches of `_schemas`, and like a broker skips the records that it does not understand.
pub(crate) fn apply(registry: &mut Registry, batches: &[u8]) {
    Batches::new(batches).flatten().for_each(|batch| apply_batch(registry, &batch));
}

pub(super) fn apply_batch(registry: &mut Registry, batch: &Batch<'_>) {
    each_record(batch, |offset, key, value| {
        registry.apply(offset, key, value).ok();
    });
}

fn each_record(batch: &Batch<'_>, mut take: impl FnMut(i64, Option<&[u8]>, Option<&[u8]>)) {
    let Ok(mut records) = batch.records(DecompressLimit::STORED) else { return };
    while let Ok(Some(record)) = records.next_record() {
        take(batch.header().offset_of_delta(record.offset_delta).0, record.key, record.value);
    }
}

async fn read(target: &Client) -> Result<Registry, Error> {
    let mut registry = Registry::default();
    if settings::describe(target, &[TOPIC])
        .await
        .map_err(Error::Target)?
        .remove(0)
        .map_err(Error::Target)?
        .is_none()
    {
        return Ok(registry);
    }
    let id = target.topic(TOPIC).await.map_err(Error::Target)?.id;
    let (brokers, topic) =
        (Brokers::new(target, Side::Target), KnownTopic { name: TOPIC, id, partitions: 1 });
    read_records(&brokers, topic, |offset, key, value| {
        registry.apply(offset, key, value).ok();
    })
    .await?;
    Ok(registry)
}

/// Hands on the offset, key and value of each record in the first partition.
pub(super) async fn read_records(
    brokers: &Brokers,
    topic: KnownTopic<'_>,
    mut take: impl FnMut(i64, Option<&[u8]>, Option<&[u8]>),
) -> Result<(), Error> {
    let bounds = brokers.bounds(&[topic]).await?[0][0];
    let take_all = |batch: &Batch<'_>| {
        each_record(batch, &mut take);
        Ok(())
    };
    fetch::each_batch(brokers, topic.log(0), bounds.start..bounds.end, take_all).await
}

async fn write(target: &Client, records: &[ottla_registry::Record]) -> Result<(), ClientError> {
    let producer = target.producer().start().await?;
    let mut deliveries = Vec::new();
    for record in records {
        let value = record.value.as_deref().unwrap_or_default();
        deliveries.push(producer.send(Record::to(TOPIC).partition(0).key(&record.key).value(value)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    producer.close().await
}

fn named(ids: &[String]) -> String {
    match ids.len().saturating_sub(NAMED_MAX) {
        0 => ids.join(", "),
        more => format!("{} and {more} more", ids[..NAMED_MAX].join(", ")),
    }
}
