//! Share groups whose coordinator, share coordinator and leader are three different brokers.

use ottla_broker_coordination::share::persister::Persister;
use ottla_cluster::share::state::ShareStateShard;
use ottla_cluster::share::{DeliveryState, SharePartitionKey, ShareState, StateBatch};
use ottla_cluster::topic_name::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_share_group_offsets::*;
use ottla_protocol::generated::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::generated::delete_share_group_offsets::*;
use ottla_protocol::generated::describe_share_group_offsets::*;
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::wire::Message;
use tokio::task::JoinSet;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, produce_until_acknowledged, until};
use crate::tests::replicas::transactions::fence_the_dead;
use crate::tests::transactions::{known, until_ok};

const OK: ErrorCode = ErrorCode::None;

/// Broker 1 coordinates groups, 2 stores their state, and 3 leads `t`.
async fn started() -> Cluster {
    let cluster = Cluster::start(3).await;
    cluster.metadata.create_on(OFFSETS_TOPIC, &[1, 2, 3]);
    cluster.metadata.create_on(SHARE_STATE_TOPIC, &[2, 1, 3]);
    cluster.metadata.create_on("t", &[3, 1, 2]);
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    cluster
}

/// Asks the groups' coordinator until it is loaded.
async fn ask<R: Message>(cluster: &Cluster, request: &impl Message, version: i16) -> R {
    until_ok(|| async {
        let response: R = cluster.leader(OFFSETS_TOPIC).client().await.call(request, version).await.unwrap();
        let mut outcome = Ok(());
        response.error_codes(&mut |code| {
            if matches!(
                known(code),
                ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
            ) {
                outcome = Err(known(code));
            }
        });
        outcome.map(|()| response)
    })
    .await
}

async fn beat(cluster: &Cluster, group: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    let (group_id, subscribed_topic_names) = (group.into(), Some(vec!["t".into()]));
    let request = ShareGroupHeartbeatRequest {
        group_id,
        member_id: "m".into(),
        member_epoch,
        subscribed_topic_names,
        ..Default::default()
    };
    ask(cluster, &request, 1).await
}

/// Joins until the member has the partition.
async fn join(cluster: &Cluster, group: &str) -> SharePartitionKey {
    until_ok(|| async {
        let assigned = beat(cluster, group, 0).await.assignment.unwrap().topic_partitions;
        let topic = assigned.first().ok_or(ErrorCode::RequestTimedOut)?;
        Ok(SharePartitionKey {
            group_id: group.into(),
            topic_id: topic.topic_id,
            partition: topic.partitions[0],
        })
    })
    .await
}

/// Start offset and lag of each partition with state.
async fn offsets(cluster: &Cluster) -> Vec<(i64, i64)> {
    let group =
        DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    let response: DescribeShareGroupOffsetsResponse = ask(cluster, &request, 1).await;
    response.groups[0]
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|it| (it.start_offset, it.lag))
        .collect()
}

async fn reset(cluster: &Cluster, partition_index: i32, start_offset: i64) -> ErrorCode {
    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition { partition_index, start_offset, ..Default::default() }];
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions, ..Default::default() }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() };
    let response: AlterShareGroupOffsetsResponse = ask(cluster, &request, 0).await;
    known(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
}

async fn delete_offsets(cluster: &Cluster) -> ErrorCode {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "t".into(), ..Default::default() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() };
    let response: DeleteShareGroupOffsetsResponse = ask(cluster, &request, 0).await;
    known(response.responses.first().map_or(response.error_code, |topic| topic.error_code))
}

async fn delete_group(cluster: &Cluster) -> ErrorCode {
    let request = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    known(ask::<DeleteGroupsResponse>(cluster, &request, 2).await.results[0].error_code)
}

fn leader(cluster: &Cluster) -> &Persister {
    &cluster.nodes[&3].state.share_persister
}

fn stored_count(cluster: &Cluster) -> Option<usize> {
    cluster.leader(SHARE_STATE_TOPIC).state.share_states.get(0)?.read(ShareStateShard::count).ok()
}

/// One record is acknowledged, a little after the start.
fn progress(state_epoch: i32, start_offset: i64) -> ShareState {
    let (offset, state) = (start_offset + 2, DeliveryState::Acknowledged);
    let batches = vec![StateBatch { first_offset: offset, last_offset: offset, state, delivery_count: 1 }];
    ShareState { state_epoch, start_offset, delivery_complete_count: 1, batches }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_is_described_reset_and_deleted_across_brokers() {
    let cluster = started().await;
    produce_until_acknowledged(&cluster, "t", batch(&["a", "b", "c", "d", "e"].map(String::from)), 0).await;
    let key = join(&cluster, "g").await;
    assert_eq!(offsets(&cluster).await, [(-1, -1)]);
    let epoch = leader(&cluster).read(&key, 0).await.unwrap().state_epoch;
    assert_eq!(leader(&cluster).write(&key, 0, progress(epoch, 1)).await, Ok(()));
    assert_eq!(offsets(&cluster).await, [(1, 3)]);
    let refusals =
        [reset(&cluster, 0, 0).await, delete_offsets(&cluster).await, delete_group(&cluster).await];
    assert_eq!(refusals, [ErrorCode::NonEmptyGroup; 3]);

    assert_eq!(beat(&cluster, "g", -1).await.member_epoch, -1);
    assert_eq!(reset(&cluster, 1, 0).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(reset(&cluster, 0, -2).await, ErrorCode::InvalidRequest);
    assert_eq!((reset(&cluster, 0, 0).await, offsets(&cluster).await), (OK, vec![(0, 5)]));
    assert_eq!(leader(&cluster).write(&key, 0, progress(epoch, 2)).await, Err(ErrorCode::FencedStateEpoch));

    assert_eq!((delete_offsets(&cluster).await, offsets(&cluster).await), (OK, vec![]));
    assert_eq!(delete_offsets(&cluster).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(leader(&cluster).read(&key, 0).await, Err(ErrorCode::InvalidRequest));
    assert_eq!((reset(&cluster, 0, 4).await, stored_count(&cluster)), (OK, Some(1)));
    assert_eq!((delete_group(&cluster).await, stored_count(&cluster)), (OK, Some(0)));
    assert_eq!(delete_group(&cluster).await, ErrorCode::GroupIdNotFound);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_and_fencing_outlive_the_share_coordinator_but_not_the_topic() {
    let mut cluster = started().await;
    let mut keys = Vec::new();
    for group in ["a", "b", "c"] {
        keys.push(join(&cluster, group).await);
    }
    // Those of different groups wait in the same queue.
    let mut writes = JoinSet::new();
    for (start, key) in (0..).zip(keys.clone()) {
        let persister = cluster.nodes[&3].state.share_persister.clone();
        writes.spawn(async move {
            let written = progress(persister.read(&key, 4).await.unwrap().state_epoch, start);
            persister.write(&key, 4, written.clone()).await.unwrap();
            (key, written)
        });
    }
    let written = writes.join_all().await;

    cluster.kill(2).await;
    fence_the_dead(&cluster).await;
    for (key, state) in written {
        assert_eq!(leader(&cluster).read(&key, 3).await, Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(leader(&cluster).read(&key, 5).await, Ok(state));
    }
    cluster.metadata.delete("t");
    until("the removal of the state", || stored_count(&cluster) == Some(0)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_share_partition_leads_to_its_coordinator() {
    let cluster = started().await;
    let find = async |key: &str| {
        let request =
            FindCoordinatorRequest { key_type: 2, coordinator_keys: vec![key.into()], ..Default::default() };
        let found = ask::<FindCoordinatorResponse>(&cluster, &request, 6).await.coordinators.remove(0);
        (known(found.error_code), found.node_id)
    };
    let key = "g:h:AAAAAAAAAAAAAAAAAAAAAQ:0";
    assert_eq!([find(key).await, find("g").await], [(OK, 2), (ErrorCode::InvalidRequest, -1)]);
    cluster.stop().await;
}
