//! A broker that clients can reach, but whose heartbeats get no response.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use ottla_broker_node::membership::lifecycle::{HeartbeatContext, Heartbeats};
use ottla_broker_node::membership::registration;
use ottla_broker_replicas::partitions::standing;
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_coordinator::{CoordinatorHandle, RemoteOptions};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::ids::ProducerId;
use ottla_test_support::TimedOut;
use ottla_transport::client::Client;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::tests::replicas::cluster::{CLUSTER, Cluster, Node};
use crate::tests::replicas::groups::{OFFSETS, assert_committed, commit_in_time};
use crate::tests::replicas::lifecycle::context;
use crate::tests::replicas::support::{DEADLINE, assert_holds, batch, delete_records, pause, produce, until};

const SETTINGS: &[&str] = &["broker.session.timeout.ms=1000", "replica.lag.time.max.ms=600000"];

/// Sends heartbeats to a coordinator that never responds, until the result is dropped.
async fn lose_coordinators(node: &Node) -> (Heartbeats, DropGuard, TcpListener) {
    let (partitions, silent) = (&node.state.partitions, TcpListener::bind("127.0.0.1:0").unwrap());
    let options = RemoteOptions::new(vec![silent.local_addr().unwrap().to_string()], "broker".to_owned());
    let (handle, stop) = (CoordinatorHandle::remote(options), CancellationToken::new());
    let registration = registration::request(&partitions.config, CLUSTER, &[], None, &[]);
    let context = context(handle, registration, partitions.images.clone(), Duration::from_millis(100));
    let context = HeartbeatContext { session: partitions.config.session_timeout, ..context };
    // Heartbeats begin when it asks to serve.
    timeout(Duration::ZERO, node.lifecycle.serve(partitions.images.clone())).await.unwrap_err();
    tokio::spawn(standing::run(partitions.clone(), node.lifecycle.clone(), stop.clone()));
    (node.lifecycle.clone().start_heartbeats(context, &Handle::current()), stop.drop_guard(), silent)
}

async fn write(client: &Client, topic: &str, acks: i16) -> ErrorCode {
    produce(client, topic, batch(&["v".to_owned()]), acks).await.0
}

/// The leader of the topic `t`; `None` if the broker closes the connection.
async fn leader(client: &Client) -> Option<i32> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response: MetadataResponse = client.call(&request, 9).await.ok()?;
    let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap();
    Some(topic.partitions[0].leader_id)
}

/// The first error of a fetch session that waits at `fetch_offset` of the topic `t`.
async fn first_fetch_error(client: &Client, fetch_offset: i64) -> i16 {
    let partitions = vec![FetchPartition { fetch_offset, partition_max_bytes: 1000, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let mut request =
        FetchRequest { max_wait_ms: 50, min_bytes: 1, session_epoch: 0, topics, ..Default::default() };
    let deadline = Instant::now() + DEADLINE;
    loop {
        let response: FetchResponse = client.call(&request, 11).await.unwrap();
        assert_ne!(response.session_id, 0);
        match response.responses.first().map_or(0, |topic| topic.partitions[0].error_code) {
            0 => TimedOut::check(deadline, "a fetch to be refused"),
            code => return code,
        }
        (request.session_id, request.topics) = (response.session_id, Vec::new());
        request.session_epoch += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_followers_learns_from_a_peer_that_it_is_fenced() {
    let cluster = Cluster::start_with(2, SETTINGS).await;
    let (node, peer) = (&cluster.nodes[&1], &cluster.nodes[&2]);
    cluster.metadata.create_on("t", &[1]);
    node.catch_up(&cluster.metadata).await;
    peer.catch_up(&cluster.metadata).await;
    cluster.metadata.cut_off(1);
    let (lost, client) = (lose_coordinators(node).await, node.client().await);
    until("the session to expire", || node.lifecycle.detector().is_disconnected()).await;
    assert_eq!(write(&client, "t", -1).await, ErrorCode::None, "only the quorum is lost");

    cluster.metadata.pass(20_000, &[peer]);
    let partition = cluster.partition(1, "t").unwrap();
    until("the peer's response", || partition.is_stale_leader()).await;
    assert_eq!(leader(&node.client().await).await, None);
    assert_eq!(write(&client, "t", 1).await, ErrorCode::NotLeaderOrFollower);
    assert_eq!([leader(&client).await, leader(&client).await], [Some(-1), None]);
    drop(lost);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_redirects_clients_and_stays_readable() {
    let mut cluster = Cluster::start_with(2, SETTINGS).await;
    cluster.metadata.create_on("t", &[1, 2]);
    cluster.metadata.create_on("alone", &[1]);
    cluster.nodes[&1].catch_up(&cluster.metadata).await;
    let (producer, consumer) = (cluster.nodes[&1].client().await, cluster.nodes[&1].client().await);
    assert_eq!(write(&producer, "t", -1).await, ErrorCode::None);
    let files = cluster.kill(2).await;
    let node = &cluster.nodes[&1];
    let lost = lose_coordinators(node).await;

    let refused = ErrorCode::NotLeaderOrFollower;
    let waiting = tokio::join!(write(&producer, "t", -1), first_fetch_error(&consumer, 1));
    assert_eq!(waiting, (refused, refused.code()));
    assert_eq!(write(&producer, "t", 1).await, refused);
    assert_eq!(delete_records(&producer, "t", 1, 1000).await.0, refused);
    let (partition, writer) = (cluster.partition(1, "t").unwrap(), Producer { id: ProducerId(7), epoch: 0 });
    let verification = partition.begin_verification(writer, TransactionVersion::V1, 0, 0);
    assert_eq!(verification.err().map(|error| error.code()), Some(refused));
    assert_eq!(write(&producer, "alone", -1).await, ErrorCode::None);
    for client in [producer, consumer] {
        assert_eq!([leader(&client).await, leader(&client).await], [Some(-1), None]);
    }
    let client = node.client().await;
    assert_eq!(leader(&client).await, Some(1));
    assert_holds(&client, "t", &["v".to_owned()]).await;

    // A client with a separate connection for metadata.
    assert_eq!(write(&node.client().await, "t", 1).await, refused);
    assert_eq!(leader(&client).await, Some(-1));

    cluster.metadata.pass(20_000, &[node]);
    cluster.start_node(2, files).await;
    cluster.until_in_sync("t", 2).await;
    until("the isolation to end", || !cluster.nodes[&1].lifecycle.is_isolated()).await;
    // A task passes each standing to the partitions, and may still be busy with the previous one.
    let deadline = Instant::now() + DEADLINE;
    loop {
        match write(&client, "t", 1).await {
            ErrorCode::None => break,
            error => assert_eq!(error, refused),
        }
        TimedOut::check(deadline, "a write to be accepted");
        pause().await;
    }
    drop(lost);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_coordinator_answers_reads_without_a_quorum_but_not_without_its_followers() {
    let settings = &["broker.session.timeout.ms=1500", "replica.lag.time.max.ms=600000"];
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.metadata.create_on("t", &[1]);
    cluster.metadata.create_on(OFFSETS, &[1, 2]);
    let node = &cluster.nodes[&1];
    node.catch_up(&cluster.metadata).await;
    let (consumer, admin) = (node.client().await, node.client().await);
    commit_in_time(&consumer, 100).await;
    let lost = lose_coordinators(node).await;
    until("the session to expire", || node.lifecycle.detector().is_disconnected()).await;
    assert_committed(&consumer, 100).await;

    // The broker cannot distinguish this from a follower that has taken over.
    cluster.kill(2).await;
    let state = &cluster.nodes[&1].state;
    let is_overdue = || !state.controller.partitions_in_doubt(OFFSETS).is_empty();
    until("the follower's fetch to be overdue", is_overdue).await;
    let fetch = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    let describe = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    let (fetched, described): (Result<OffsetFetchResponse, _>, Result<DescribeGroupsResponse, _>) =
        tokio::join!(consumer.call(&fetch, 7), admin.call(&describe, 5));
    // If it is isolated before the OffsetFetch arrives, it closes the connection.
    assert!(!fetched.is_ok_and(|response| response.error_code == 0));
    assert_eq!(described.unwrap().groups[0].error_code, ErrorCode::NotCoordinator.code());
    drop(lost);
    cluster.stop().await;
}
