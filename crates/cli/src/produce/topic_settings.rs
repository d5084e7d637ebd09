//! The settings of a topic that determine what happens to the records that are sent to it.

use std::time::Duration;

use ottla_admin::lookups::briefly;
use ottla_client_sdk::{Admin, Resource};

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
        let entries = briefly(LOOKUP_MAX, admin.describe_configs(&Resource::Topic(topic.to_owned()))).await?;
        let value = |key: &str| entries.iter().find(|entry| entry.key == key)?.value.as_deref();
        let policy = value("cleanup.policy")?;
        let expires = policy.contains("delete") && value("message.timestamp.type") != Some("LogAppendTime");
        Some(TopicSettings {
            is_compacted: policy.contains("compact"),
            retention_ms: value("retention.ms")?.parse().ok().filter(|ms| expires && *ms >= 0),
            batch_bytes_max: value("max.message.bytes").and_then(|it| it.parse().ok()).unwrap_or(usize::MAX),
        })
    }
}
