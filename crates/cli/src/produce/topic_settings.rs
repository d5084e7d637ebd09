//! The settings of a topic that determine what happens to the records that are sent to it.

use std::time::Duration;

use ottla_admin::lookups::briefly;
use ottla_client_sdk::{Admin, ConfigEntry, Operation, Resource};

const LOOKUP_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub struct TopicSettings {
    pub is_compacted: bool,
    /// `None` unless records are deleted by the timestamps that their producers have set.
    pub retention_ms: Option<i64>,
    pub batch_bytes_max: usize,
}

impl TopicSettings {
    /// `None` if the settings cannot be read. A producer does not need the permission to read them.
    pub async fn of(admin: &Admin, topic: &str) -> Option<TopicSettings> {
        // A request without the permission would be recorded as a denial. Some brokers report no operations.
        let allowed = briefly(LOOKUP_MAX, admin.topic_authorized_operations(topic)).await.unwrap_or_default();
        if !allowed.is_empty() && !allowed.contains(&Operation::DescribeConfigs) {
            return None;
        }
        let entries = briefly(LOOKUP_MAX, admin.describe_configs(&Resource::Topic(topic.to_owned()))).await?;
        let value = |key: &str| entries.iter().find(|entry| entry.key == key)?.value.as_deref();
        let retention_ms = value("retention.ms")?.parse().ok();
        let (policy, timestamp_type) = (value("cleanup.policy")?, value("message.timestamp.type"));
        Some(TopicSettings::new(policy, timestamp_type, retention_ms, value("max.message.bytes")))
    }

    /// The settings that a topic gets if a producer creates it.
    pub async fn of_new_topic(admin: &Admin) -> Option<TopicSettings> {
        let entries = broker_settings(admin).await?;
        let value = |key: &str| entries.iter().find(|entry| entry.key == key)?.value.as_deref();
        let retention_ms =
            [("ms", 1), ("minutes", 60_000), ("hours", 3_600_000)].into_iter().find_map(|(unit, ms)| {
                Some(value(&format!("log.retention.{unit}"))?.parse::<i64>().ok()?.saturating_mul(ms))
            });
        let (policy, timestamp_type) = (value("log.cleanup.policy")?, value("log.message.timestamp.type"));
        Some(TopicSettings::new(policy, timestamp_type, retention_ms, value("message.max.bytes")))
    }

    fn new(
        policy: &str,
        timestamp_type: Option<&str>,
        retention_ms: Option<i64>,
        bytes_max: Option<&str>,
    ) -> TopicSettings {
        let expires = policy.contains("delete") && timestamp_type != Some("LogAppendTime");
        TopicSettings {
            is_compacted: policy.contains("compact"),
            retention_ms: retention_ms.filter(|ms| expires && *ms >= 0),
            batch_bytes_max: bytes_max.and_then(|it| it.parse().ok()).unwrap_or(usize::MAX),
        }
    }
}

/// The number of partitions that a topic gets if a producer creates it. Kafka's default is assumed if the setting cannot be read.
pub async fn default_partitions_count(admin: &Admin) -> i32 {
    let entries = broker_settings(admin).await.unwrap_or_default();
    let entry = entries.iter().find(|entry| entry.key == "num.partitions");
    entry.and_then(|entry| entry.value.as_deref()?.parse().ok()).unwrap_or(1)
}

/// The settings of any broker; `None` if they cannot be read. They are not requested if that would be recorded as a denial.
pub async fn broker_settings(admin: &Admin) -> Option<Vec<ConfigEntry>> {
    let allowed = briefly(LOOKUP_MAX, admin.cluster_authorized_operations()).await;
    if allowed.is_some_and(|allowed| !allowed.contains(&Operation::DescribeConfigs)) {
        return None;
    }
    let broker = briefly(LOOKUP_MAX, admin.describe_cluster()).await?.brokers.first()?.id;
    briefly(LOOKUP_MAX, admin.describe_configs(&Resource::Broker(broker))).await
}
