//! The honoured topic keys as typed values.

use super::key::Key;
use super::resolve::{ConfigMap, Layers};
use super::schema_validation::SchemaValidation;
use super::value::{ConfigError, parse_list};
use super::{REMOTE_STORAGE_ENABLE, is_set, known_at_level, topic_key, topic_keys};
use crate::replica::Durability;
use crate::tiering::TierSettings;

const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
/// The value of a local retention that is the same as the total one.
const LIKE_TOTAL: i64 = -2;
/// The value of a lag of copies that is the same as the local retention.
const LIKE_LOCAL: i64 = -1;

/// `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct CleanupPolicy {
    /// Old segments are deleted.
    pub delete: bool,
    /// The last value of every key is kept, and records without a key are refused.
    pub compact: bool,
}

/// `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// Batches are stored as the producer compressed them.
    Producer,
    /// Batches are stored uncompressed.
    Uncompressed,
    /// Batches are stored with gzip at this level; -1 is the codec's own default.
    Gzip(i32),
    /// Batches are stored with snappy.
    Snappy,
    /// Batches are stored with lz4.
    Lz4,
    /// Batches are stored with zstd at this level.
    Zstd(i32),
}

/// All honoured topic keys. A limit that is disabled (by a negative value or Kafka's largest number) is `None`.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy`
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type` with its level
    pub compression: CompressionType,
    /// `retention.ms`
    pub retention_ms: Option<i64>,
    /// `retention.bytes`
    pub retention_bytes: Option<i64>,
    /// `segment.bytes`
    pub segment_bytes: i32,
    /// `segment.ms`
    pub segment_ms: i64,
    /// `segment.jitter.ms`
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`
    pub segment_index_bytes: i32,
    /// `index.interval.bytes`
    pub index_interval_bytes: i32,
    /// `min.cleanable.dirty.ratio`
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`
    pub file_delete_delay_ms: i64,
    /// `flush.messages`
    pub flush_messages: Option<i64>,
    /// `flush.ms`
    pub flush_ms: Option<i64>,
    /// `max.decompressed.message.bytes`
    pub max_decompressed_message_bytes: i32,
    /// `max.message.bytes`
    pub max_message_bytes: i32,
    /// `message.timestamp.type` is LogAppendTime
    pub log_append_time: bool,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: Option<i64>,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: Option<i64>,
    /// `min.insync.replicas`
    pub min_insync_replicas: i32,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election: bool,
    /// `ottla.durability`
    pub durability: Durability,
    /// `ottla.schema.validation` and the keys that begin with `confluent.`
    pub schema_validation: Option<SchemaValidation>,
    /// `local.retention.ms`, with -2 replaced by `retention.ms`. It only counts for tiered topics, and there with any `cleanup.policy`.
    pub local_retention_ms: Option<i64>,
    /// `local.retention.bytes`, likewise
    pub local_retention_bytes: Option<i64>,
    /// Only counts for tiered topics, which the metadata image names.
    pub tier: TierSettings,
}

impl TopicConfig {
    /// The effective values. A stored value that is no longer valid counts as unset, so that a broker can always start.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        let values = Values(layers);
        let mut cleanup_policy = values.cleanup_policy();
        // A broker's default may have changed since the topic's values were checked.
        cleanup_policy.compact &= !is_set(layers.resource, REMOTE_STORAGE_ENABLE);
        let (time, size) = (values.retention("ms"), values.retention("bytes"));
        Self {
            cleanup_policy,
            compression: values.compression(),
            retention_ms: not_negative(time.total),
            retention_bytes: not_negative(size.total),
            segment_bytes: values.int("segment.bytes"),
            segment_ms: values.long("segment.ms"),
            segment_jitter_ms: values.long("segment.jitter.ms"),
            segment_index_bytes: values.int("segment.index.bytes"),
            index_interval_bytes: values.int("index.interval.bytes"),
            min_cleanable_dirty_ratio: values.real("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: values.long("min.compaction.lag.ms"),
            max_compaction_lag_ms: values.long("max.compaction.lag.ms"),
            delete_retention_ms: values.long("delete.retention.ms"),
            file_delete_delay_ms: values.long("file.delete.delay.ms"),
            flush_messages: not_endless(values.long("flush.messages")),
            flush_ms: not_endless(values.long("flush.ms")),
            max_decompressed_message_bytes: values.int("max.decompressed.message.bytes"),
            max_message_bytes: values.int("max.message.bytes"),
            log_append_time: values.text("message.timestamp.type") == "LogAppendTime",
            timestamp_before_max_ms: not_endless(values.long("message.timestamp.before.max.ms")),
            timestamp_after_max_ms: not_endless(values.long("message.timestamp.after.max.ms")),
            min_insync_replicas: values.int("min.insync.replicas"),
            unclean_leader_election: values
                .text("unclean.leader.election.enable")
                .eq_ignore_ascii_case("true"),
            durability: values.durability(),
            schema_validation: SchemaValidation::resolve(|name| values.text(name)),
            local_retention_ms: not_negative(time.local),
            local_retention_bytes: not_negative(size.local),
            tier: TierSettings {
                retention_ms: if cleanup_policy.delete { time.total } else { -1 },
                retention_bytes: if cleanup_policy.delete { size.total } else { -1 },
                copy_lag_ms: time.copy_lag,
                copy_lag_bytes: size.copy_lag,
                file_delete_delay_ms: values.long("file.delete.delay.ms"),
                is_copy_disabled: is_set(layers.resource, COPY_DISABLE),
            },
        }
    }

    /// Checks the effective values of a tiered topic, as Kafka does. Other topics may have any, as they could in earlier releases.
    pub(crate) fn validate_tiered(layers: &Layers<'_>) -> Result<(), ConfigError> {
        let values = Values(layers);
        if values.cleanup_policy().compact {
            let text = "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.";
            return Err(ConfigError(text.to_owned()));
        }
        for unit in ["bytes", "ms"] {
            let Retention { total, local, copy_lag } = values.retention(unit);
            let exceeds = |value, limit| limit >= 0 && (value < 0 || value > limit);
            let text = if exceeds(local, total) {
                format!(
                    "Invalid value {local} for configuration local.retention.{unit}: Value must not be more than retention.{unit} \
                     property value: {total}"
                )
            } else if exceeds(copy_lag, local) {
                format!(
                    "Invalid value {copy_lag} for configuration remote.copy.lag.{unit}: Value must not exceed \
                     local.retention.{unit} (effective value: {local})"
                )
            } else if local != total && is_set(layers.resource, COPY_DISABLE) {
                format!(
                    "When {COPY_DISABLE} is true, local.retention.{unit} ({local}) must be -2 or equal to retention.{unit} ({total}), \
                     because nothing more is copied to the remote storage."
                )
            } else {
                continue;
            };
            return Err(ConfigError(text));
        }
        Ok(())
    }

    /// The valid values to store in a cluster at this `level` of `ottla.version`.
    pub(crate) fn storable(set: ConfigMap, level: i16) -> Result<ConfigMap, ConfigError> {
        Self::validate(&set)?;
        known_at_level(set, topic_keys(), level)
    }

    /// Checks the values that a client wants to set on a topic, first each key, then their combination.
    pub fn validate(set: &ConfigMap) -> Result<(), ConfigError> {
        for (name, value) in set {
            let key =
                topic_key(name).ok_or_else(|| ConfigError(format!("Unknown topic config name: {name}")))?;
            key.validate(value)?;
        }
        let values = Layers { resource: set, ..Layers::default() };
        let values = Values(&values);
        let (least, most) = (values.long("min.compaction.lag.ms"), values.long("max.compaction.lag.ms"));
        if least > most {
            return Err(ConfigError(format!(
                "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
            )));
        }
        if values.text(DEAD_LETTERS).eq_ignore_ascii_case("true")
            && SchemaValidation::resolve(|name| values.text(name)).is_some()
        {
            return Err(ConfigError(format!(
                "A topic with {DEAD_LETTERS}=true cannot validate schemas: the dead letters that it refused would be lost."
            )));
        }
        Ok(())
    }
}

/// The limits in one unit, with the values that refer to another limit replaced. -1 is no limit.
struct Retention {
    total: i64,
    local: i64,
    copy_lag: i64,
}

struct Values<'a>(&'a Layers<'a>);

impl Values<'_> {
    fn text(&self, name: &str) -> String {
        let key = key(name);
        let set = self.0.value(key).filter(|value| key.validate(value).is_ok());
        set.or_else(|| key.default.map(str::to_owned))
            .expect("every honoured topic key has a default")
            .trim()
            .to_owned()
    }

    fn long(&self, name: &str) -> i64 {
        self.text(name).parse().expect("a value that passed validation, or a default, is a number")
    }

    fn real(&self, name: &str) -> f64 {
        self.text(name).parse().expect("a value that passed validation, or a default, is a number")
    }

    fn int(&self, name: &str) -> i32 {
        self.text(name).parse().expect("a value that passed validation, or a default, is a number")
    }

    fn retention(&self, unit: &str) -> Retention {
        let total = self.long(&format!("retention.{unit}")).max(-1);
        let local = self.long(&format!("local.retention.{unit}"));
        let local = if local == LIKE_TOTAL { total } else { local };
        let copy_lag = self.long(&format!("remote.copy.lag.{unit}"));
        Retention { total, local, copy_lag: if copy_lag == LIKE_LOCAL { local } else { copy_lag } }
    }

    fn cleanup_policy(&self) -> CleanupPolicy {
        let text = self.text("cleanup.policy");
        let has = |policy| parse_list(&text).any(|item| item == policy);
        CleanupPolicy { delete: has("delete"), compact: has("compact") }
    }

    fn compression(&self) -> CompressionType {
        match self.text("compression.type").as_str() {
            "uncompressed" => CompressionType::Uncompressed,
            "gzip" => CompressionType::Gzip(self.int("compression.gzip.level")),
            "snappy" => CompressionType::Snappy,
            "lz4" => CompressionType::Lz4,
            "zstd" => CompressionType::Zstd(self.int("compression.zstd.level")),
            _ => CompressionType::Producer,
        }
    }

    fn durability(&self) -> Durability {
        if self.text("ottla.durability") == "replicated" {
            Durability::Replicated
        } else {
            Durability::Durable
        }
    }
}

fn key(name: &str) -> &'static Key {
    topic_key(name).expect("the honoured topic keys are in the table")
}

fn not_negative(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

fn not_endless(value: i64) -> Option<i64> {
    (value != i64::MAX).then_some(value)
}
