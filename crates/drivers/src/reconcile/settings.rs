//! Resolves a topic's configuration into the settings of its partitions.

use ottla_cluster::config::{CleanupPolicy, TopicConfig};
use ottla_cluster::replica::Durability;
use ottla_cluster::topic_name::INTERNAL_TOPICS;
use ottla_partition::TopicSettings;
use ottla_storage::log::{CopyState, LogConfig};

use super::BrokerView;

/// Upper bound for `index.interval.bytes`: a fetch scans the batches between two index entries under the partition's lock.
pub const INDEX_INTERVAL_BYTES_MAX: u64 = 1024 * 1024;

/// The configuration of a topic on this broker.
#[must_use]
pub fn topic_config(view: BrokerView<'_>, topic: &str) -> TopicConfig {
    let resolved = TopicConfig::resolve(&view.image.topic_layers(topic, view.me, view.fixed));
    if !INTERNAL_TOPICS.contains(&topic) {
        return resolved;
    }
    // These two are fixed, whoever created the topic: acknowledged data of groups and transactions must not be lost, neither by a crash nor
    // by retention.
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    TopicConfig { durability: Durability::Durable, cleanup_policy, ..resolved }
}

/// The configuration of a topic's logs.
#[must_use]
pub fn log_config(topic: &TopicConfig) -> LogConfig {
    let bytes = |value: i32| u64::try_from(value).unwrap_or(0);
    LogConfig {
        segment_bytes: bytes(topic.segment_bytes),
        segment_ms: topic.segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        index_interval_bytes: bytes(topic.index_interval_bytes).min(INDEX_INTERVAL_BYTES_MAX),
        segment_index_bytes: bytes(topic.segment_index_bytes),
        retention_ms: topic.retention_ms.unwrap_or(-1),
        retention_bytes: topic.retention_bytes.unwrap_or(-1),
        local_retention_ms: topic.local_retention_ms.unwrap_or(-1),
        local_retention_bytes: topic.local_retention_bytes.unwrap_or(-1),
        file_delete_delay_ms: topic.file_delete_delay_ms,
        delete_enabled: topic.cleanup_policy.delete,
        compact_enabled: topic.cleanup_policy.compact,
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        // Each partition fills in its own.
        copy: CopyState::None,
        tiered_start: None,
    }
}

pub(super) fn topic_settings(config: &TopicConfig) -> TopicSettings {
    TopicSettings {
        log: log_config(config),
        durability: config.durability,
        flush_messages: config.flush_messages.unwrap_or(i64::MAX),
        flush_ms: config.flush_ms.unwrap_or(i64::MAX),
    }
}
