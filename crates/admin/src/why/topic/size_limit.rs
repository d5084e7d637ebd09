//! Explains a `retention.bytes` that frees nothing, because retention deletes only whole segments.

use ottla_client_sdk::{Admin, Operation, Resource, TopicPartition};

use crate::lookups::{PATIENCE, briefly};
use crate::units::bytes_text;
use crate::why::Finding;

pub(super) struct SizeLimit {
    retention_bytes: i64,
    segment_bytes: i64,
    /// The size and name of the largest partition.
    largest: (i64, TopicPartition),
}

impl SizeLimit {
    /// `None` unless `retention.bytes` applies and is smaller than a segment, and the user may see that.
    pub(super) async fn ask(admin: &Admin, topic: &str) -> Option<SizeLimit> {
        // Asking without the permission would add to the errors that brokers remember.
        let allowed = briefly(PATIENCE, admin.topic_authorized_operations(topic)).await;
        if allowed.is_some_and(|allowed| !allowed.contains(&Operation::DescribeConfigs)) {
            return None;
        }
        let settings = briefly(PATIENCE, admin.describe_configs(&Resource::Topic(topic.to_owned()))).await?;
        let value = |key: &str| settings.iter().find(|it| it.key == key)?.value.as_deref();
        let (retention_bytes, segment_bytes) =
            (value("retention.bytes")?.parse().ok()?, value("segment.bytes")?.parse().ok()?);
        if !value("cleanup.policy")?.contains("delete") || !(1..segment_bytes).contains(&retention_bytes) {
            return None;
        }
        let directories = briefly(PATIENCE, admin.describe_log_directories()).await?;
        let replicas =
            directories.into_iter().flat_map(|it| it.replicas).filter(|(place, _)| place.topic == topic);
        let largest = replicas.map(|(place, bytes)| (bytes, place)).max()?;
        Some(SizeLimit { retention_bytes, segment_bytes, largest })
    }

    pub(super) fn finding(&self, topic: &str) -> Option<Finding> {
        let SizeLimit { retention_bytes, segment_bytes, largest: (bytes, place) } = self;
        let freed_from = retention_bytes.saturating_add(*segment_bytes);
        let finding = Finding::new(
            "segment-too-large",
            format!(
                "`retention.bytes` frees nothing in topic {topic} until a partition has about {}, because only whole segments are deleted.",
                bytes_text(freed_from)
            ),
            vec![
                format!("{place} has {}", bytes_text(*bytes)),
                format!("retention.bytes={retention_bytes}"),
                format!("segment.bytes={segment_bytes}"),
            ],
            "Lower `segment.bytes` to a fraction of `retention.bytes`. The present segment is deleted when the later ones hold `retention.bytes`.".to_owned(),
        );
        (bytes > retention_bytes && *bytes < freed_from)
            .then(|| Finding { topic: Some(topic.to_owned()), ..finding.hint() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_above_its_limit_by_less_than_a_segment_is_explained() {
        let is_explained = |bytes| {
            let largest = (bytes, TopicPartition::new("t", 0));
            SizeLimit { retention_bytes: 10, segment_bytes: 100, largest }.finding("t").is_some()
        };
        assert_eq!([10, 11, 109, 110].map(is_explained), [false, true, true, false]);
    }
}
