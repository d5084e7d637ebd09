//! The honoured topic keys as typed values.

use super::key::{Key, Value};
use super::keys::topic;
use super::resolve::{ConfigMap, Layers};
use super::schema_validation::SchemaValidation;
use super::value::{ConfigError, parse_list};
use super::{Type, is_set, topic_key};
use crate::replica::Durability;
use crate::tiering::TierSettings;

const DEAD_LETTERS: Key<bool> = topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE;
const COPY_DISABLE: Key<bool> = topic::REMOTE_LOG_COPY_DISABLE;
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
    /// `errors.deadletterqueue.group.enable`
    pub takes_dead_letters: bool,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: Option<i64>,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: Option<i64>,
    /// `min.insync.replicas`, if it is set. [`MetadataImage::min_insync`](crate::image::MetadataImage::min_insync) applies the default.
    pub min_insync_replicas: Option<usize>,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election: bool,
    /// `ottla.durability`
    pub durability: Durability,
    /// `ottla.relay.enable`
    pub is_relayed: bool,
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
        let mut cleanup_policy = layers.get(topic::CLEANUP_POLICY);
        // A broker's default may have changed since the topic's values were checked.
        cleanup_policy.compact &= !is_set(layers.resource, topic::REMOTE_STORAGE_ENABLE);
        let (time, size) = (Retention::by_time(layers), Retention::by_size(layers));
        Self {
            cleanup_policy,
            compression: CompressionType::resolve(layers),
            retention_ms: not_negative(time.total),
            retention_bytes: not_negative(size.total),
            segment_bytes: layers.get(topic::SEGMENT_BYTES),
            segment_ms: layers.get(topic::SEGMENT_MS),
            segment_jitter_ms: layers.get(topic::SEGMENT_JITTER_MS),
            segment_index_bytes: layers.get(topic::SEGMENT_INDEX_BYTES),
            index_interval_bytes: layers.get(topic::INDEX_INTERVAL_BYTES),
            min_cleanable_dirty_ratio: layers.get(topic::MIN_CLEANABLE_DIRTY_RATIO),
            min_compaction_lag_ms: layers.get(topic::MIN_COMPACTION_LAG_MS),
            max_compaction_lag_ms: layers.get(topic::MAX_COMPACTION_LAG_MS),
            delete_retention_ms: layers.get(topic::DELETE_RETENTION_MS),
            file_delete_delay_ms: layers.get(topic::FILE_DELETE_DELAY_MS),
            flush_messages: not_endless(layers.get(topic::FLUSH_MESSAGES)),
            flush_ms: not_endless(layers.get(topic::FLUSH_MS)),
            max_decompressed_message_bytes: layers.get(topic::MAX_DECOMPRESSED_MESSAGE_BYTES),
            max_message_bytes: layers.get(topic::MAX_MESSAGE_BYTES),
            log_append_time: layers.get(topic::MESSAGE_TIMESTAMP_TYPE) == "LogAppendTime",
            takes_dead_letters: layers.get(DEAD_LETTERS),
            timestamp_before_max_ms: not_endless(layers.get(topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS)),
            timestamp_after_max_ms: not_endless(layers.get(topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS)),
            min_insync_replicas: layers.min_insync_replicas(),
            unclean_leader_election: layers.get(topic::UNCLEAN_LEADER_ELECTION_ENABLE),
            durability: layers.get(topic::OTTLA_DURABILITY),
            is_relayed: layers.get(topic::OTTLA_RELAY_ENABLE),
            schema_validation: SchemaValidation::resolve(layers),
            local_retention_ms: not_negative(time.local),
            local_retention_bytes: not_negative(size.local),
            tier: TierSettings {
                retention_ms: if cleanup_policy.delete { time.total } else { -1 },
                retention_bytes: if cleanup_policy.delete { size.total } else { -1 },
                copy_lag_ms: time.copy_lag,
                copy_lag_bytes: size.copy_lag,
                file_delete_delay_ms: layers.get(topic::FILE_DELETE_DELAY_MS),
                is_copy_disabled: is_set(layers.resource, COPY_DISABLE),
            },
        }
    }

    /// Checks the effective values of a tiered topic, as Kafka does. Other topics may have any.
    pub fn validate_tiered(layers: &Layers<'_>) -> Result<(), ConfigError> {
        if layers.get(topic::CLEANUP_POLICY).compact {
            let text = "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.";
            return Err(ConfigError(text.to_owned()));
        }
        for (unit, retention) in [("bytes", Retention::by_size(layers)), ("ms", Retention::by_time(layers))] {
            let Retention { total, local, copy_lag } = retention;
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

    /// Checks the values that a client wants to set on a topic, first each key, then their combination.
    pub fn validate(set: &ConfigMap) -> Result<(), ConfigError> {
        for (name, value) in set {
            let key =
                topic_key(name).ok_or_else(|| ConfigError(format!("Unknown topic config name: {name}")))?;
            key.validate(value)?;
        }
        let layers = &Layers { resource: set, ..Layers::default() };
        let (least, most) =
            (layers.get(topic::MIN_COMPACTION_LAG_MS), layers.get(topic::MAX_COMPACTION_LAG_MS));
        if least > most {
            return Err(ConfigError(format!(
                "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
            )));
        }
        if layers.get(DEAD_LETTERS) && SchemaValidation::resolve(layers).is_some() {
            return Err(ConfigError(format!(
                "A topic with {DEAD_LETTERS}=true cannot validate schemas: the dead letters that it refused would block their groups."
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

impl Retention {
    fn by_time(layers: &Layers<'_>) -> Self {
        Self::new(
            layers.get(topic::RETENTION_MS),
            layers.get(topic::LOCAL_RETENTION_MS),
            layers.get(topic::REMOTE_COPY_LAG_MS),
        )
    }

    fn by_size(layers: &Layers<'_>) -> Self {
        Self::new(
            layers.get(topic::RETENTION_BYTES),
            layers.get(topic::LOCAL_RETENTION_BYTES),
            layers.get(topic::REMOTE_COPY_LAG_BYTES),
        )
    }

    fn new(total: i64, local: i64, copy_lag: i64) -> Self {
        let total = total.max(-1);
        let local = if local == LIKE_TOTAL { total } else { local };
        Self { total, local, copy_lag: if copy_lag == LIKE_LOCAL { local } else { copy_lag } }
    }
}

impl CompressionType {
    fn resolve(layers: &Layers<'_>) -> Self {
        match layers.get(topic::COMPRESSION_TYPE).as_str() {
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip(layers.get(topic::COMPRESSION_GZIP_LEVEL)),
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd(layers.get(topic::COMPRESSION_ZSTD_LEVEL)),
            _ => Self::Producer,
        }
    }
}

impl Value for CleanupPolicy {
    const TYPES: &[Type] = &[Type::List];

    fn from_text(text: &str) -> Option<Self> {
        let has = |policy| parse_list(text).any(|item| item == policy);
        Some(Self { delete: has("delete"), compact: has("compact") })
    }
}

impl Value for Durability {
    const TYPES: &[Type] = &[Type::Text];

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "durable" => Some(Self::Durable),
            "replicated" => Some(Self::Replicated),
            _ => None,
        }
    }
}

fn not_negative(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

fn not_endless(value: i64) -> Option<i64> {
    (value != i64::MAX).then_some(value)
}
