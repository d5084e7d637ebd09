//! Writes records that have failed for good to a topic, with the headers of a share group's dead letters (KIP-1191).

use std::sync::Once;

use ottla_protocol::records::CompressionType;
use ottla_protocol::wire::Str;
use tokio::sync::OnceCell;

use crate::client::Client;
use crate::consumer::ConsumerRecord;
use crate::error::{Error, Reason};
use crate::producer::Producer;
use crate::record::Record;

/// An error may quote its whole record, and the dead letter has to fit into a topic.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) struct DeadLetters {
    client: Client,
    group: Str,
    topic: String,
    /// Started for the first dead letter.
    producer: OnceCell<Producer>,
    warned: Once,
}

impl DeadLetters {
    pub fn new(client: Client, group: Str, topic: String) -> DeadLetters {
        DeadLetters { client, group, topic, producer: OnceCell::new(), warned: Once::new() }
    }

    /// Whether the record is from the dead-letter topic itself, which is logged the first time.
    pub fn skips(&self, record: &ConsumerRecord) -> bool {
        let is_dead_letter = record.topic() == self.topic;
        if is_dead_letter {
            self.warned.call_once(|| {
                tracing::warn!(topic = self.topic, "skipping the subscribed dead-letter topic");
            });
        }
        is_dead_letter
    }

    /// Returns when all in-sync replicas have the dead letter.
    pub async fn write(&self, record: &ConsumerRecord, attempts: u32, cause: &Reason) -> Result<(), Error> {
        let headers = headers(record, &self.group, attempts, cause);
        // The record may have fitted into its own topic only because it was compressed. Every consumer reads gzip.
        let start = || self.client.producer().compression(CompressionType::Gzip.into()).start();
        let producer = self.producer.get_or_try_init(start).await?;
        producer.send(letter(&self.topic, record, &headers)).await?.await.map(drop)
    }
}

type Headers = [(&'static str, String); 6];

/// The headers that say where a dead letter is from, and why.
pub(crate) fn headers(record: &ConsumerRecord, group: &str, attempts: u32, cause: &Reason) -> Headers {
    let mut message = cause.to_string();
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    [
        ("__dlq.errors.topic", record.topic().to_owned()),
        ("__dlq.errors.partition", record.partition().to_string()),
        ("__dlq.errors.offset", record.offset().to_string()),
        ("__dlq.errors.group", group.to_owned()),
        ("__dlq.errors.delivery.count", attempts.to_string()),
        ("__dlq.errors.message", message),
    ]
}

pub(crate) fn letter<'a>(topic: &'a str, record: &'a ConsumerRecord, headers: &'a Headers) -> Record<'a> {
    let added = headers.each_ref().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    let kept = record.headers().filter(|(name, _)| added.iter().all(|(added, _)| added != name));
    // It gets a new timestamp: with the record's, retention might delete it at once.
    let letter = Record { key: record.key(), value: record.value(), ..Record::to(topic) };
    kept.chain(added).fold(letter, |letter, (name, value)| letter.header(name, value))
}
