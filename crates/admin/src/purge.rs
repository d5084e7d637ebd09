//! Purging: deleting the records of a topic, and keeping the topic.

use futures_util::{StreamExt, stream};
use ottla_client_sdk::{Admin, Error, Operation, Resource, TopicPartition};

/// The setting that keeps a topic from being deleted or purged.
pub const PROTECTION: &str = "ottla.deletion.protection";

const PARTITIONS_AT_ONCE_MAX: usize = 16;

/// What a topic's `cleanup.policy` means for a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    None,
    /// A purge also deletes the latest record of each key.
    WithDeletion,
    /// Brokers refuse a purge.
    Only,
}

impl Compaction {
    /// `None` if the topic's settings cannot be read.
    pub async fn of(admin: &Admin, topic: &str) -> Option<Compaction> {
        Some(Compaction::of_policy(&setting(admin, topic, "cleanup.policy").await?))
    }

    fn of_policy(policy: &str) -> Compaction {
        let has = |wanted: &str| policy.split(',').any(|word| word.trim() == wanted);
        match (has("compact"), has("delete")) {
            (false, _) => Compaction::None,
            (true, true) => Compaction::WithDeletion,
            (true, false) => Compaction::Only,
        }
    }
}

/// Whether brokers refuse to delete or purge a topic, as far as its settings can be read. Their refusal of a purge has no text.
pub async fn is_protected(admin: &Admin, topic: &str) -> bool {
    setting(admin, topic, PROTECTION).await.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// A user who may read a topic need not be authorized to see its settings. Simply trying would add a denial to the audit trail.
pub async fn may_describe_settings(admin: &Admin, topic: &str) -> bool {
    admin
        .topic_authorized_operations(topic)
        .await
        .ok()
        .is_none_or(|it| it.contains(&Operation::DescribeConfigs))
}

pub(crate) async fn setting(admin: &Admin, topic: &str, key: &str) -> Option<String> {
    if !may_describe_settings(admin, topic).await {
        return None;
    }
    let entries = admin.describe_configs(&Resource::Topic(topic.to_owned())).await.ok()?;
    entries.into_iter().find(|entry| entry.key == key)?.value
}

/// Deletes all records that the partitions have now. Returns an error for each partition that may have kept them.
pub async fn delete_all(admin: &Admin, places: &[TopicPartition]) -> Vec<Error> {
    let deletions: Vec<_> = places.iter().map(|place| admin.delete_records(place, -1)).collect();
    let results: Vec<_> = stream::iter(deletions).buffered(PARTITIONS_AT_ONCE_MAX).collect().await;
    results.into_iter().filter_map(Result::err).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_compaction_without_deletion_prevents_a_purge() {
        assert_eq!(
            ["delete", "", "compact", "delete, compact"].map(Compaction::of_policy),
            [Compaction::None, Compaction::None, Compaction::Only, Compaction::WithDeletion]
        );
    }
}
