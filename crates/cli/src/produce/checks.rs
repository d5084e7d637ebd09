//! Warnings about input that `produce` sends as it is, although the result is probably not intended. Each
//! warning is printed once. Also predicts the refusals that a producer without acknowledgements would not learn of.

use std::collections::BTreeSet;

use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::names::nearest_topic;
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::times::now_ms;
use ottla_admin::units::duration_text;
use ottla_client_sdk::internals::{cached_topic, partition_with, refresh};
use ottla_client_sdk::{Client, Error, ErrorCode, Operation, Partitioner, Str};
use ottla_protocol::text::counted;
use tokio::sync::OnceCell;

use super::json::LIKELY_SECONDS;
use super::lines::Lines;
use super::{CompressionArg, ProduceArgs, TopicSettings};
use crate::failure::did_you_mean;
use crate::output::remark;

/// The default of `retention.ms`, which is assumed if the topic's settings cannot be read.
const RETENTION_MS_DEFAULT: i64 = 7 * 86_400_000;
/// The topic's settings are only requested for a record that is at least this old.
const CHECKED_AGE_MS_MIN: i64 = 1000;
/// Fewer distinct keys than this may agree with a partitioner by chance.
const CONVINCING_KEYS_MIN: usize = 8;
/// The size of a batch with one empty record.
const BATCH_BYTES_MIN: usize = 68;

pub struct Checks<'a> {
    args: &'a ProduceArgs,
    client: Client,
    /// Whether the topic was missing before the first record.
    was_missing: bool,
    /// Known once the first record has been sent.
    partitions_count: Option<i32>,
    settings: OnceCell<Option<TopicSettings>>,
    is_denied: OnceCell<bool>,
    /// The partitioners that agree with all lines so far. An export of a topic that librdkafka or Sarama has
    /// written is no reason for a warning.
    partitioners: Vec<Partitioner>,
    keys: BTreeSet<Vec<u8>>,
    has_reported_age: bool,
    has_reported_damage: bool,
}

impl<'a> Checks<'a> {
    pub fn new(args: &'a ProduceArgs, client: &Client) -> Checks<'a> {
        Checks {
            args,
            client: client.clone(),
            was_missing: false,
            partitions_count: None,
            settings: OnceCell::new(),
            is_denied: OnceCell::new(),
            partitioners: vec![
                Partitioner::Murmur2Random,
                Partitioner::ConsistentRandom,
                Partitioner::Fnv1aRandom,
            ],
            keys: BTreeSet::new(),
            has_reported_age: false,
            has_reported_damage: false,
        }
    }

    /// Looks for signs that the tool which exported this record has lost data, or that its topic had more
    /// partitions.
    pub fn check_line(&mut self, lines: &Lines, record: &ParsedRecord) {
        if self.args.partitioner.is_none()
            && self.args.partition.is_none()
            && record.partition.zip(self.partitions_count).is_some_and(|(index, count)| index >= count)
            && !std::mem::take(&mut self.partitioners).is_empty()
        {
            self.report_partitions();
        }
        if self.has_reported_damage || self.args.exact {
            return;
        }
        let headers = record.headers.iter().map(|(_, value)| value);
        let mut parts = [&record.key, &record.value].into_iter().chain(headers).flatten();
        let damage = if parts.any(|part| has_replacement(part)) && !is_own_export(lines.line()) {
            "the record contains the replacement character U+FFFD, so the exporting tool has probably damaged binary data"
        } else if self.args.key_separator.is_some() && record.value.as_deref() == Some(b"null") {
            "the value is sent as the text \"null\", which is how Kafka's console consumer prints a tombstone"
        } else {
            return;
        };
        self.has_reported_damage = true;
        remark(&format!(
            "warning: {}, line {}: {damage}; export with `ottla consume --output json`, or use --exact if this is intended (reported only once)",
            lines.name(),
            lines.number()
        ));
    }

    /// # Errors
    /// The topic's metadata cannot be requested, which the producer would have to do next.
    pub async fn before_send(&mut self) -> Result<(), Error> {
        if self.partitions_count.is_none() {
            refresh(&self.client, &[Str::from(&self.args.topic)]).await?;
            self.was_missing = cached_topic(&self.client, &self.args.topic).is_none();
        }
        Ok(())
    }

    /// The error with which the broker would refuse this record, if the topic's settings and the user's permissions show that.
    pub async fn certain_refusal(&self, record: &ParsedRecord) -> Option<Error> {
        if self.was_missing && self.partitions_count.is_none() {
            return None;
        }
        let topic = &self.args.topic;
        let refusal = |code, message| Some(Error::Topic { topic: topic.clone(), code, message });
        let is_denied = async || {
            let allowed = briefly(PATIENCE, self.client.admin().topic_authorized_operations(topic)).await;
            // A broker that reports no operation at all does not know them.
            allowed.is_some_and(|it| !it.is_empty() && !it.contains(&Operation::Write))
        };
        if *self.is_denied.get_or_init(is_denied).await {
            return refusal(ErrorCode::TopicAuthorizationFailed, None);
        }
        let settings = self.settings().await?;
        if settings.is_compacted && record.key.is_none() {
            let why = "a compacted topic requires keys: use --key-separator, --key or --json";
            return refusal(ErrorCode::InvalidRecord, Some(why.to_owned()));
        }
        let length = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers = record.headers.iter().map(|(name, value)| name.len() + length(value));
        let bytes = BATCH_BYTES_MIN + length(&record.key) + length(&record.value) + headers.sum::<usize>();
        // The limit applies to the compressed size.
        if matches!(self.args.compression, CompressionArg::None) && bytes > settings.batch_bytes_max {
            let why = format!("a record exceeds max.message.bytes={}", settings.batch_bytes_max);
            return refusal(ErrorCode::MessageTooLarge, Some(why));
        }
        None
    }

    async fn settings(&self) -> Option<TopicSettings> {
        let load = async || TopicSettings::of(&self.client.admin(), &self.args.topic).await;
        *self.settings.get_or_init(load).await
    }

    pub async fn after_send(&mut self, record: &ParsedRecord) {
        if let (Some(key), Some(partition), Some(count @ 1..)) =
            (&record.key, record.partition, self.partitions_count)
            && !self.partitioners.is_empty()
        {
            self.partitioners
                .retain(|it| partition_with(*it, key, count).is_none_or(|of_key| of_key == partition));
            if self.partitioners.is_empty() {
                self.report_partitions();
            } else if self.keys.len() < CONVINCING_KEYS_MIN {
                self.keys.insert(key.clone());
            }
        }
        // A timestamp in seconds has a warning of its own.
        let of_line = record.timestamp_ms.filter(|ms| !LIKELY_SECONDS.contains(ms));
        if !self.has_reported_age
            && let Some(timestamp_ms) = self.args.timestamp.or(of_line)
        {
            self.check_age(now_ms().saturating_sub(timestamp_ms)).await;
        }
    }

    /// Called after the last record.
    pub fn end(self) {
        let is_other = self.partitioners.first().is_some_and(|it| *it != Partitioner::Murmur2Random);
        if is_other && self.keys.len() < CONVINCING_KEYS_MIN {
            self.report_partitions();
        }
    }

    /// Called even if a record could not be sent, since the topic may have been created for it.
    pub async fn report_creation(&mut self) {
        if self.partitions_count.is_none()
            && let Some(topic) = cached_topic(&self.client, &self.args.topic)
        {
            self.partitions_count = Some(topic.partitions_count());
            if self.was_missing {
                let partitions = counted(topic.partitions_count(), "partition");
                let meant = did_you_mean(nearest_topic(&self.client.admin(), &topic.name).await.as_deref());
                remark(&format!(
                    "warning: topic {} did not exist and was created with {partitions}{meant}",
                    topic.name
                ));
            }
        }
    }

    fn report_partitions(&self) {
        remark(&format!(
            "warning: the partitions in the input are not those of the keys in topic {}, so a key may end up in two partitions; to place records by their keys, use --partitioner (murmur2_random as in Java, or consistent_random as in librdkafka)",
            self.args.topic
        ));
    }

    async fn check_age(&mut self, age_ms: i64) {
        if age_ms < CHECKED_AGE_MS_MIN {
            return;
        }
        let topic = &self.args.topic;
        let consequence = match self.settings().await.map(|it| it.retention_ms) {
            Some(Some(ms)) if age_ms > ms => format!("is {}", duration_text(ms)),
            None if age_ms > RETENTION_MS_DEFAULT => "cannot be read".to_owned(),
            _ => return,
        };
        self.has_reported_age = true;
        remark(&format!(
            "warning: a record's timestamp is {} old and the retention of topic {topic} {consequence}, so the record may be deleted within minutes; raise retention.ms, or set a new time with --timestamp (reported only once)",
            duration_text(age_ms)
        ));
    }
}

/// Binary data may contain the same three bytes by chance, but is not valid UTF-8.
fn has_replacement(bytes: &[u8]) -> bool {
    bytes.contains(&0xef)
        && std::str::from_utf8(bytes).is_ok_and(|text| text.contains(char::REPLACEMENT_CHARACTER))
}

/// `ottla consume --output json` loses no data, so the character was already in the exported record.
fn is_own_export(line: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(line)
        .is_ok_and(|it| it["timestamp_ms"].is_i64() && it["offset"].is_i64())
}
