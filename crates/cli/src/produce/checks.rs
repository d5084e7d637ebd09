//! Refuses records that would do harm in their topic: those that would expire at once, miss the partition of their key, or create a
//! misspelled topic. Also predicts the refusals that a producer without acknowledgements would not learn of.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use ottla_admin::key_placement::KeyPlacement;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::misspellings;
use ottla_admin::names::nearest_topic;
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::times::now_ms;
use ottla_admin::units::duration_text;
use ottla_client_sdk::internals::{cached_topic, partition_with, refresh};
use ottla_client_sdk::{Client, Error, ErrorCode, Operation, Partitioner, Str};
use ottla_protocol::text::counted;
use tokio::sync::OnceCell;

use super::topic_settings::default_partitions_count;
use super::{CompressionArg, ProduceArgs, TopicSettings};
use crate::failure::{NotFound, did_you_mean};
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
    /// Whether the topic was missing before the first record; `None` until it has been looked up.
    was_missing: Option<bool>,
    /// Known once the topic exists.
    partitions_count: Option<i32>,
    default_partitions_count: OnceCell<i32>,
    placement: OnceCell<Option<KeyPlacement>>,
    settings: OnceCell<Option<TopicSettings>>,
    is_denied: OnceCell<bool>,
    /// The partitioners that agree with all lines so far. An export of a topic that librdkafka or Sarama has
    /// written is no reason for a warning.
    partitioners: Vec<Partitioner>,
    keys: BTreeSet<Vec<u8>>,
}

impl<'a> Checks<'a> {
    pub fn new(args: &'a ProduceArgs, client: &Client) -> Checks<'a> {
        Checks {
            args,
            client: client.clone(),
            was_missing: None,
            placement: OnceCell::new(),
            partitions_count: None,
            default_partitions_count: OnceCell::new(),
            settings: OnceCell::new(),
            is_denied: OnceCell::new(),
            partitioners: vec![
                Partitioner::Murmur2Random,
                Partitioner::ConsistentRandom,
                Partitioner::Fnv1aRandom,
            ],
            keys: BTreeSet::new(),
        }
    }

    /// # Errors
    /// The record would do harm; or the topic's metadata cannot be requested, which the producer would have to do next.
    pub async fn before_send(&mut self, record: &ParsedRecord) -> Result<()> {
        if self.was_missing.is_none() {
            self.look_up_topic().await?;
            self.was_missing = Some(self.partitions_count.is_none());
            let topic = &self.args.topic;
            if self.partitions_count.is_none()
                && let Some(meant) = misspellings::of_topic(&self.client.admin(), topic).await
            {
                let meant = did_you_mean(Some(&meant));
                bail!("topic {topic} does not exist{meant} To create it, use `ottla topic create`");
            }
        }
        if let Some(timestamp_ms) =
            self.args.timestamp.or(record.timestamp_ms).filter(|_| !self.args.allow_expired)
        {
            self.check_age(now_ms().saturating_sub(timestamp_ms)).await?;
        }
        if let Some(partition @ 1..) = self.args.partition.or(record.partition)
            && self.partitions_count.is_none()
        {
            self.check_new_topic_has(partition).await?;
        }
        if let Some(partition) = record.partition {
            self.check_partition_exists(partition).await?;
        }
        self.check_placement(record).await
    }

    async fn look_up_topic(&mut self) -> Result<(), Error> {
        refresh(&self.client, &[Str::from(&self.args.topic)]).await?;
        self.partitions_count =
            cached_topic(&self.client, &self.args.topic).map(|topic| topic.partitions_count());
        Ok(())
    }

    async fn check_new_topic_has(&self, partition: i32) -> Result<()> {
        let load = async || default_partitions_count(&self.client.admin()).await;
        let count = *self.default_partitions_count.get_or_init(load).await;
        if partition >= count {
            bail!(
                "topic {} does not exist, and would be created without partition {partition}: create it with `ottla topic create` and enough --partitions, or use --partitioner to place records by their keys",
                self.args.topic
            );
        }
        Ok(())
    }

    async fn check_partition_exists(&mut self, partition: i32) -> Result<()> {
        if self.partitions_count.is_some_and(|count| partition >= count) {
            // Partitions may have been added in the meantime.
            self.look_up_topic().await?;
        }
        if let Some(count) = self.partitions_count.filter(|count| partition >= *count) {
            bail!(NotFound(format!(
                "{}-{partition} does not exist, since the topic has {}: add partitions with `ottla topic alter`, or use --partitioner to place records by their keys",
                self.args.topic,
                counted(count, "partition")
            )));
        }
        Ok(())
    }

    /// A tombstone, or a record with the partition of another topic, must go where the topic has its key.
    async fn check_placement(&self, record: &ParsedRecord) -> Result<()> {
        let ProduceArgs { topic, partitioner: None, partition: None, .. } = self.args else { return Ok(()) };
        let is_at_risk = (self.args.json || self.args.tombstones) && self.was_missing == Some(false);
        let Some(key) = record.key.as_ref().filter(|_| is_at_risk) else { return Ok(()) };
        // The sample is taken before the first key is sent, so that it has only the records of other producers.
        if let Some(placement) = self.placement.get_or_init(|| KeyPlacement::of(&self.client, topic)).await
            && (record.value.is_none() || record.partition.is_some())
            && let Some(own) = placement.missed_partition(key, record.partition, self.args.chosen_partitioner)
        {
            bail!(
                "the record would miss partition {own}, to which the producers of topic {topic} write its key: use --partitioner {}, or choose the partition with --partition",
                placement.name
            );
        }
        Ok(())
    }

    /// The error with which the broker would refuse this record, if the topic's settings and the user's permissions show that.
    pub async fn certain_refusal(&self, record: &ParsedRecord) -> Option<Error> {
        self.partitions_count?;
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
        let load = async || match self.partitions_count {
            Some(_) => TopicSettings::of(&self.client.admin(), &self.args.topic).await,
            None => TopicSettings::of_new_topic(&self.client.admin()).await,
        };
        *self.settings.get_or_init(load).await
    }

    /// Warns of partitions in the input that no partitioner would choose. Without keys in the topic to compare with, they may be intended.
    pub fn after_send(&mut self, record: &ParsedRecord) {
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
            if self.was_missing == Some(true) {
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

    async fn check_age(&self, age_ms: i64) -> Result<()> {
        if age_ms < CHECKED_AGE_MS_MIN {
            return Ok(());
        }
        let retention = match self.settings().await.map(|it| it.retention_ms) {
            Some(Some(ms)) if age_ms > ms => format!("is {}, so it would be deleted at the next check", duration_text(ms)),
            None if age_ms > RETENTION_MS_DEFAULT => {
                "cannot be read without the DescribeConfigs permission, so it may be deleted at the next check".to_owned()
            }
            _ => return Ok(()),
        };
        bail!(
            "the record is {} old and the retention of topic {} {retention}: give the topic a longer retention.ms, set a new time with --timestamp, or use --allow-expired",
            duration_text(age_ms),
            self.args.topic
        )
    }
}
