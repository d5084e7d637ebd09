//! Explains a `retention.bytes` or `local.retention.bytes` that frees nothing, because retention deletes only whole segments.

use ottla_client_sdk::{Admin, TopicPartition};

use crate::lookups::{PATIENCE, briefly};
use crate::units::bytes_text;
use crate::why::{Cause, Finding, topic_settings};

pub(super) struct SizeLimit {
    key: &'static str,
    retention_bytes: i64,
    segment_bytes: i64,
    /// The size and name of the largest partition.
    largest: (i64, TopicPartition),
}

impl SizeLimit {
    /// `None` unless a limit applies and is smaller than a segment, and the user may see that.
    pub(super) async fn ask(admin: &Admin, topic: &str) -> Option<SizeLimit> {
        let settings = topic_settings(admin, topic).await?;
        let value = |key: &str| settings.iter().find(|it| it.key == key)?.value.as_deref();
        let ((key, retention_bytes), segment_bytes) =
            (disk_limit(value)?, value("segment.bytes")?.parse().ok()?);
        if !value("cleanup.policy")?.contains("delete") || !(1..segment_bytes).contains(&retention_bytes) {
            return None;
        }
        let directories = briefly(PATIENCE, admin.describe_log_directories()).await?;
        let replicas =
            directories.into_iter().flat_map(|it| it.replicas).filter(|(place, _)| place.topic == topic);
        let largest = replicas.map(|(place, bytes)| (bytes, place)).max()?;
        Some(SizeLimit { key, retention_bytes, segment_bytes, largest })
    }

    pub(super) fn finding(&self, topic: &str) -> Option<Finding> {
        let SizeLimit { key, retention_bytes, segment_bytes, largest: (bytes, place) } = self;
        let freed_from = retention_bytes.saturating_add(*segment_bytes);
        let finding = Finding::new(
            Cause::SegmentTooLarge,
            format!(
                "`{key}` frees nothing in topic {topic} until a partition has about {}, because only whole segments are deleted.",
                bytes_text(freed_from)
            ),
            vec![
                format!("{place} has {}", bytes_text(*bytes)),
                format!("{key}={retention_bytes}"),
                format!("segment.bytes={segment_bytes}"),
            ],
            format!(
                "Lower `segment.bytes` to a fraction of `{key}`. The current segment is deleted once the later segments reach `{key}`."
            ),
        );
        (bytes > retention_bytes && *bytes < freed_from).then(|| finding.about(topic).hint())
    }
}

/// The setting that limits a partition's size on disk, with its value.
fn disk_limit<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<(&'static str, i64)> {
    let limit = |key: &'static str| Some((key, value(key)?.parse::<i64>().ok()?));
    let is_tiered = value("remote.storage.enable").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    limit("local.retention.bytes")
        .filter(|(_, bytes)| is_tiered && *bytes >= 0)
        .or_else(|| limit("retention.bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_limit_applies_if_a_tiered_topic_sets_it() {
        let (local, total) = (("local.retention.bytes", 5), ("retention.bytes", 9));
        for (tiered, bytes, expected) in [("true", "5", local), ("true", "-2", total), ("false", "5", total)]
        {
            let settings = [("remote.storage.enable", tiered), (local.0, bytes), (total.0, "9")];
            assert_eq!(disk_limit(|key| Some(settings.iter().find(|it| it.0 == key)?.1)), Some(expected));
        }
    }

    #[test]
    fn a_partition_above_its_limit_by_less_than_a_segment_is_explained() {
        let is_explained = |bytes| {
            let largest = (bytes, TopicPartition::new("t", 0));
            SizeLimit { key: "retention.bytes", retention_bytes: 10, segment_bytes: 100, largest }
                .finding("t")
                .is_some()
        };
        assert_eq!([10, 11, 109, 110].map(is_explained), [false, true, true, false]);
    }
}
