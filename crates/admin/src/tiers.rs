//! Which records of a tiered topic are on the leaders' disks, and which in the bucket.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, Isolation, LogDirectory, Position, Topic, TopicPartition};

use crate::lookups::{Leaders, Lookups, PATIENCE};
use crate::purge::setting;

/// Where the tiers of a partition meet. They may overlap. What cannot be found out is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiers {
    /// The first offset on the leader's disk.
    pub local_start: Option<i64>,
    /// The records from the beginning up to this offset, exclusive, are in the bucket.
    pub uploaded_end: Option<i64>,
    /// In the bucket. Kafka does not report them.
    pub remote_bytes: Option<i64>,
}

/// The bytes that tiered partitions have in the bucket.
pub type RemoteSizes = BTreeMap<TopicPartition, i64>;

/// All replicas of a partition report the same, or did so a moment ago.
pub fn remote_sizes(directories: &[LogDirectory]) -> RemoteSizes {
    directories.iter().flat_map(|directory| directory.remote_sizes.iter().cloned()).collect_map()
}

/// The tiers of all partitions; none if the topic is not tiered, or the user may describe neither its settings nor the cluster.
pub fn of<'a>(
    admin: &'a Admin,
    topic: &'a Topic,
    sizes: &'a RemoteSizes,
) -> BoxFuture<'a, BTreeMap<i32, Tiers>> {
    Box::pin(async move {
        let place = |partition| TopicPartition { topic: topic.name.clone(), partition };
        let has_size = topic.partitions.iter().any(|partition| sizes.contains_key(&place(partition.index)));
        if !has_size && !is_enabled(admin, &topic.name).await {
            return BTreeMap::new();
        }
        let mut leaders = Leaders::default();
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                leaders.add(leader, place(partition.index));
            }
        }
        let find = async |position| {
            let mut lookups = Lookups::partial(admin, PATIENCE);
            lookups.offsets(&leaders, position, Isolation::Uncommitted).await.unwrap_or_default()
        };
        let (starts, ends) = tokio::join!(find(Position::LocalBeginning), find(Position::AfterUploaded));
        let tiers = |place: TopicPartition| Tiers {
            local_start: starts.get(&place).map(|found| found.offset),
            uploaded_end: ends.get(&place).map(|found| found.offset),
            remote_bytes: sizes.get(&place).copied(),
        };
        topic
            .partitions
            .iter()
            .map(|partition| (partition.index, tiers(place(partition.index))))
            .collect_map()
    })
}

async fn is_enabled(admin: &Admin, topic: &str) -> bool {
    let value = tokio::time::timeout(PATIENCE, setting(admin, topic, "remote.storage.enable")).await;
    value.ok().flatten().is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
