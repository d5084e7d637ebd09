//! Offsets and groups that are older than the default retention.

use std::time::Instant;

use ottla_broker_clients::metrics::budgets::Limit;
use ottla_protocol::generated::ErrorCode;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::TimedOut;

use crate::tests::replicas::cluster::{Cluster, Node};
use crate::tests::replicas::groups::{OFFSETS, commit_of};
use crate::tests::replicas::support::{DEADLINE, batch, delete_records, pause, produce, until};

/// Broker 2 coordinates all groups. They are old as soon as they have committed, and about 35 of them fit into its memory.
async fn started(leader_of_topic: i32) -> Cluster {
    let mut cluster = Cluster::start(1).await;
    cluster
        .start_changed_node(2, FaultyFiles::new(), |config| {
            (config.groups.machine.offsets_retention_ms, config.groups.bytes_max) = (0, 100_000);
        })
        .await;
    cluster.metadata.create_on("t", &[leader_of_topic]);
    cluster.metadata.create_on(OFFSETS, &[2]);
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    cluster
}

async fn commit(node: &Node, group: &str, offset: i64) {
    let (client, deadline) = (node.client().await, Instant::now() + DEADLINE);
    while commit_of(&client, group, offset).await != ErrorCode::None {
        TimedOut::check(deadline, format_args!("the commit of {group}"));
        node.state.groups.evict_idle();
        pause().await;
    }
}

fn group_ids(node: &Node) -> Vec<String> {
    let (shard, mut ids) = (node.state.groups.get(0).unwrap(), Vec::new());
    shard.for_each_group(|group| ids.push(group.id().to_string())).unwrap();
    ids
}

async fn expire_until_gone(node: &Node, group: &str) {
    until("the group to expire", || {
        node.state.groups.expire(&node.state.high_watermarks);
        !group_ids(node).iter().any(|id| id == group)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_offsets_are_kept_until_the_log_start_passes_them_on_any_leader() {
    for leader in [1, 2] {
        let cluster = started(leader).await;
        let (coordinator, client) = (&cluster.nodes[&2], cluster.nodes[&leader].client().await);
        for _ in 0..3 {
            assert_eq!(produce(&client, "t", batch(&["v".to_owned()]), -1).await.0, ErrorCode::None);
        }
        assert_eq!(delete_records(&client, "t", 1, 10_000).await.0, ErrorCode::None);
        // Groups are examined in the order of their ids.
        commit(coordinator, "kept", 1).await;
        commit(coordinator, "passed", 0).await;
        expire_until_gone(coordinator, "passed").await;
        assert_eq!(group_ids(coordinator), ["kept"]);
        let view = coordinator.state.groups.view();
        assert_eq!((view.offsets, view.committed, view.committed_omitted), (1, vec![], 0), "it has no lag");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_idle_groups_make_room_and_do_not_fill_the_budget() {
    let cluster = started(1).await;
    let (node, ids) = (&cluster.nodes[&2], Vec::from_iter((0..60).map(|number| format!("g{number:02}"))));
    for (number, id) in ids.iter().enumerate() {
        commit(node, id, 0).await;
        node.state.groups.evict_idle();
        assert!(number >= 30 || group_ids(node).len() == number + 1, "none is evicted below the limit");
    }
    let kept = group_ids(node);
    assert!(kept.len() >= 20 && kept.len() < 40 && ids.ends_with(&kept), "{kept:?}");
    let budgets = node.state.partitions.metrics.budgets.list();
    let level = budgets.iter().find(|budget| budget.kind == Limit::GROUPS).unwrap().level;
    assert!(level.used > level.limit / 2 && level.fullness < 0.5, "{level:?}");
    cluster.stop().await;
}
