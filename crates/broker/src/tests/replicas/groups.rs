//! Groups move with the leader of their partition.

use std::sync::Arc;
use std::time::Instant;

use ottla_broker_coordination::shards::placement::partition_of;
use ottla_broker_replicas::partitions::reconciler::{InternalPartition, InternalTopic as _};
use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::TransactionVersion;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use ottla_protocol::generated::txn_offset_commit::TxnOffsetCommitResponse;
use ottla_protocol::ids::BrokerId;
use ottla_test_support::{InTime as _, TimedOut};
use ottla_transport::client::Client;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{DEADLINE, pause, until};
use crate::tests::replicas::transactions::{fence_the_dead, init, started};
use crate::tests::transactions::{TestProducer, known, retried};

pub(super) const OFFSETS: &str = "__consumer_offsets";

async fn commit(client: &Client, offset: i64) -> ErrorCode {
    commit_of(client, "g", offset).await
}

pub(super) async fn commit_of(client: &Client, group: &str, offset: i64) -> ErrorCode {
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic =
        OffsetCommitRequestTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() };
    let response: OffsetCommitResponse = client.call(&request, 7).await.unwrap();
    ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
}

pub(super) async fn commit_in_time(client: &Client, offset: i64) {
    let deadline = Instant::now() + DEADLINE;
    while commit(client, offset).await != ErrorCode::None {
        TimedOut::check(deadline, format_args!("{offset}"));
        pause().await;
    }
}

/// The last committed offset, as who only looks is told it.
async fn committed(client: &Client) -> (ErrorCode, i64) {
    fetched(client, false).await
}

async fn fetched(client: &Client, require_stable: bool) -> (ErrorCode, i64) {
    let topic =
        OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let topics = Some(vec![topic]);
    let request = OffsetFetchRequest { group_id: "g".into(), topics, require_stable, ..Default::default() };
    let response: OffsetFetchResponse = client.call(&request, 7).await.unwrap();
    let told = response.topics.first().map(|topic| &topic.partitions[0]);
    let code = told.map_or(response.error_code, |partition| partition.error_code);
    (ErrorCode::from_code(code).unwrap(), told.map_or(-1, |partition| partition.committed_offset))
}

/// A consumer goes on here, once the groups are loaded.
pub(super) async fn assert_committed(client: &Client, expected: i64) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match fetched(client, true).await {
            (ErrorCode::None, offset) => return assert_eq!(offset, expected),
            (code, _) => TimedOut::check(deadline, format_args!("{code:?}")),
        }
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_offsets_are_there_on_the_next_leader() {
    let mut cluster = Cluster::start(2).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact")]).await;
    for round in 0..3 {
        commit_in_time(&cluster.leader(OFFSETS).client().await, 40 + round).await;
        let leader = cluster.leader(OFFSETS).id;
        let disk = cluster.kill(leader).await;
        cluster.metadata.pass(20_000, &[&cluster.nodes[&(3 - leader)]]);
        let client = cluster.leader(OFFSETS).client().await;
        assert_committed(&client, 40 + round).await;
        cluster.start_node(leader, disk).await;
        cluster.until_in_sync(OFFSETS, 2).await;
    }
    cluster.stop().await;
}

async fn commit_in_transaction(client: &Client, producer: &TestProducer, offset: i64) -> ErrorCode {
    let response: TxnOffsetCommitResponse =
        client.call(&producer.offset_request(0, offset), 5).await.unwrap();
    known(response.topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_offsets_wait_on_the_next_leader_for_the_marker_of_another_broker() {
    let mut cluster = started(&[3], &[("t", &[3]), (OFFSETS, &[1, 2])]).await;
    let coordinator = cluster.leader(TRANSACTIONS_TOPIC).client().await;
    let producer = init(&cluster, 7, TransactionVersion::V2).await;
    let client = cluster.leader(OFFSETS).client().await;
    retried(|| commit_in_transaction(&client, &producer, 40)).await;
    let producer = producer.end(&coordinator, true).await;
    assert_committed(&client, 40).await;
    retried(|| commit_in_transaction(&client, &producer, 41)).await;

    cluster.kill(1).await;
    fence_the_dead(&cluster).await;
    let client = cluster.leader(OFFSETS).client().await;
    retried(|| async { committed(&client).await.0 }).await;
    assert_eq!(committed(&client).await, (ErrorCode::None, 40));
    assert_eq!(fetched(&client, true).await.0, ErrorCode::UnstableOffsetCommit);
    producer.end(&coordinator, true).await;
    assert_committed(&client, 41).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_stay_loaded_where_another_replica_goes_and_the_leader_stays() {
    let cluster = Cluster::start(3).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact")]).await;
    let leader = cluster.leader(OFFSETS);
    let client = leader.client().await;
    commit_in_time(&client, 40).await;
    let shard = || leader.state.groups.shard_of(&leader.state.image(), "g").unwrap();
    cluster.until_in_sync(OFFSETS, 3).await;
    let (before, epoch) = (shard(), cluster.metadata.partition(OFFSETS).leader_epoch);
    cluster.metadata.keep_on(OFFSETS, &[leader.id, leader.id % 3 + 1]);
    assert!(cluster.metadata.partition(OFFSETS).leader_epoch > epoch);
    leader.catch_up(&cluster.metadata).await;
    assert!(Arc::ptr_eq(&before, &shard()));
    assert_eq!(committed(&client).await, (ErrorCode::None, 40));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_replica_in_sync_tells_offsets_though_it_can_commit_no_more() {
    let mut cluster = Cluster::start(2).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact"), ("min.insync.replicas", "2")]).await;
    commit_in_time(&cluster.leader(OFFSETS).client().await, 40).await;
    let last = cluster.leader(OFFSETS).id;
    let other_disk = cluster.kill(3 - last).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&last]]);
    assert_eq!(cluster.metadata.partition(OFFSETS).eligible, [BrokerId(3 - last)]);
    // It comes back without knowing how far its log was committed.
    let disk = cluster.kill(last).await;
    cluster.metadata.pass(20_000, &[]);
    cluster.start_node(last, disk).await;
    let client = cluster.leader(OFFSETS).client().await;
    assert_committed(&client, 40).await;
    assert_eq!(commit(&client, 41).await, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(committed(&client).await, (ErrorCode::None, 40));
    cluster.start_node(3 - last, other_disk).await;
    commit_in_time(&client, 42).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_work_although_the_last_in_sync_replica_does_not_return() {
    let mut cluster = Cluster::start(3).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact"), ("min.insync.replicas", "2")]).await;
    commit_in_time(&cluster.leader(OFFSETS).client().await, 7).await;
    let mut disks = Vec::new();
    for id in [3, 2, 1] {
        disks.push((id, cluster.kill(id).await));
        cluster.metadata.pass(20_000, &cluster.nodes.values().collect::<Vec<_>>());
    }
    for (id, disk) in disks.into_iter().take(2) {
        cluster.start_node(id, disk).await;
    }
    assert_eq!(cluster.metadata.partition(OFFSETS).leader, BrokerId(2));
    let client = cluster.leader(OFFSETS).client().await;
    assert_committed(&client, 7).await;
    commit_in_time(&client, 8).await;
    cluster.stop().await;
}

/// What was on its way when the other replica died is never committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_is_stuck_holds_up_neither_others_nor_a_stop() {
    let settings = &["replica.lag.time.max.ms=600000", "offsets.commit.timeout.ms=600000"];
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact"), ("min.insync.replicas", "2")]).await;
    commit_in_time(&cluster.leader(OFFSETS).client().await, 40).await;
    let last = cluster.leader(OFFSETS).id;
    cluster.kill(3 - last).await;
    let client = cluster.nodes[&last].client().await;
    let stuck = tokio::spawn(async move { commit(&client, 41).await });
    let partition = cluster.partition(last, OFFSETS).unwrap();
    let is_open = || partition.with_open_log(|log| log.end_offset()) > Some(partition.high_watermark());
    until("a commit that nobody acknowledges", is_open).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&last]]);
    until("the other to leave the ISR", || partition.as_leader().is_under_replicated()).await;
    let client = cluster.nodes[&last].client().await;
    let refused = tokio::time::timeout(DEADLINE, commit(&client, 42)).await;
    assert_eq!(refused.unwrap(), ErrorCode::CoordinatorNotAvailable);
    tokio::time::timeout(DEADLINE, cluster.stop()).await.in_time("an answer");
    assert_eq!(stuck.await.unwrap(), ErrorCode::NotCoordinator);
}

/// Its client has been told that it failed, starts anew, and would read on from where it had been before.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_asks_again_while_a_commit_is_stuck_and_who_looks_is_told_the_one_before() {
    let settings = &["replica.lag.time.max.ms=600000", "offsets.commit.timeout.ms=200"];
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact")]).await;
    commit_in_time(&cluster.leader(OFFSETS).client().await, 40).await;
    let leader = cluster.leader(OFFSETS).id;
    cluster.kill(3 - leader).await;
    let client = cluster.nodes[&leader].client().await;
    assert_eq!(commit(&client, 41).await, ErrorCode::CoordinatorNotAvailable);
    let client = cluster.nodes[&leader].client().await;
    assert_eq!(committed(&client).await, (ErrorCode::None, 40));
    assert_eq!(fetched(&client, true).await, (ErrorCode::UnstableOffsetCommit, 40));
    let all =
        OffsetFetchRequest { group_id: "g".into(), topics: None, require_stable: true, ..Default::default() };
    let response: OffsetFetchResponse = client.call(&all, 7).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::CoordinatorLoadInProgress.code());
    // The other one leaves the ISR.
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    assert_committed(&client, 41).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_has_failed_and_is_in_the_log_nevertheless_is_seen_at_once() {
    let settings = &["replica.lag.time.max.ms=600000", "offsets.commit.timeout.ms=600000"];
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact")]).await;
    commit_in_time(&cluster.leader(OFFSETS).client().await, 40).await;
    let leader = cluster.leader(OFFSETS).id;
    cluster.kill(3 - leader).await;
    let client = cluster.nodes[&leader].client().await;
    let stuck = tokio::spawn(async move { commit(&client, 41).await });
    let partition = cluster.partition(leader, OFFSETS).unwrap();
    let is_open = || partition.with_open_log(|log| log.end_offset()) > Some(partition.high_watermark());
    until("a commit that nobody acknowledges", is_open).await;
    partition.as_leader().handle_left(BrokerId(3 - leader), cluster.metadata.partition(OFFSETS).leader_epoch);
    assert_eq!(stuck.await.unwrap(), ErrorCode::NotCoordinator);
    assert_eq!(cluster.nodes[&leader].state.groups.view().shards_loading, 1);
    // Nobody else came to lead, and it goes on alone.
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    assert_committed(&cluster.nodes[&leader].client().await, 41).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_cannot_hear_that_another_coordinates_tells_no_old_offsets() {
    let cluster = Cluster::start(3).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(OFFSETS, &[("cleanup.policy", "compact"), ("min.insync.replicas", "2")]).await;
    let old = cluster.leader(OFFSETS);
    let client = old.client().await;
    commit_in_time(&client, 40).await;
    cluster.metadata.cut_off(old.id);
    let others: Vec<_> = cluster.nodes.values().filter(|node| node.id != old.id).collect();
    cluster.metadata.pass(20_000, &others);
    let partition = cluster.partition(old.id, OFFSETS).unwrap();
    until("its followers to leave", || partition.is_stale_leader()).await;
    assert_eq!(committed(&client).await.0, ErrorCode::NotCoordinator);
    cluster.stop().await;
}

/// As many as may be loaded at once wait for a follower that says nothing.
#[tokio::test(flavor = "multi_thread")]
async fn groups_that_cannot_be_loaded_hold_up_no_others() {
    let mut cluster = Cluster::start_with(2, &["replica.lag.time.max.ms=600000"]).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.metadata.create(OFFSETS, 6, &[("cleanup.policy", "compact")]);
    let state = cluster.nodes[&1].state.clone();
    until("the topic to be there", || state.image().topic_by_name(OFFSETS).is_some()).await;
    let image = state.image();
    let topic = image.topic_by_name(OFFSETS).unwrap();
    let led = topic.partitions().filter(|(_, partition)| partition.leader.0 == 1);
    let led: Vec<_> = led.map(|(index, partition)| (index, partition.leader_epoch)).collect();
    let named = |of: i32| (0..).map(|n| format!("g{n}")).find(|name| partition_of(name, 6) == of).unwrap();
    let client = cluster.nodes[&1].client().await;
    for (index, _) in &led {
        let deadline = Instant::now() + DEADLINE;
        while commit_of(&client, &named(*index), 1).await != ErrorCode::None {
            TimedOut::check(deadline, format_args!("nothing is committed in {index}"));
            pause().await;
        }
    }

    cluster.kill(2).await;
    let (stuck, last) = led.split_at(led.len() - 1);
    assert!(stuck.len() >= 2, "{led:?}");
    let partition = |index: i32| state.partitions.partition_by_name(&image, OFFSETS, index).unwrap();
    for (index, _) in stuck {
        let (client, group) = (cluster.nodes[&1].client().await, named(*index));
        tokio::spawn(async move { commit_of(&client, &group, 2).await });
        let partition = partition(*index);
        let is_open = || partition.with_open_log(|log| log.end_offset()) > Some(partition.high_watermark());
        until("a commit that nobody acknowledges", is_open).await;
    }
    for (index, epoch) in stuck.iter().chain(last) {
        state.groups.resign(*index);
        state.groups.lead(InternalPartition {
            partition: partition(*index),
            epoch: *epoch,
            batch_bytes_max: 1 << 20,
        });
    }
    let read = |index: i32| state.groups.shard_of(&image, &named(index)).unwrap().read(|_| ());
    until("the others to be loaded", || read(last[0].0).is_ok()).await;
    for (index, _) in stuck {
        assert_eq!(read(*index), Err(ErrorCode::CoordinatorLoadInProgress));
    }
    cluster.stop().await;
}
