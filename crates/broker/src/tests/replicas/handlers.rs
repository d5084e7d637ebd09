//! Handlers by themselves: how much they do on a connection's thread, and whose metadata they go by.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_clients::limits::DESCRIPTIONS_MAX;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::records::produce;
use ottla_broker_records::api::records::produce::{Arrival, ProduceReply};
use ottla_broker_records::api::request::Context;
use ottla_broker_records::limits::{DECOMPRESSED_INLINE_BYTES, REQUEST_INLINE_BYTES_MAX};
use ottla_groups::Client;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::{Builder, Compression};
use ottla_protocol::wire::Records;
use ottla_transport::server::{ClientKey, ConnectionInfo};

use crate::api::cluster::describe_log_dirs;
use crate::api::groups::offset_fetch;
use crate::api::topics::metadata;
use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::connection_on;
use crate::tests::replicas::support::until;

/// So many compressed batches of one record for partition 0 of `t`, or of the topic with that id.
fn batches(topic_id: Uuid, count: usize) -> ProduceRequest {
    let mut builder = Builder::new(Compression::Lz4);
    builder.append(ottla_broker_clients::clock::now_ms(), None, Some(b"v"), &[]).unwrap();
    let records = Records::Bytes(Bytes::from(builder.finish().unwrap()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }; count];
    let topic = TopicProduceData { name: "t".into(), topic_id, partition_data, ..Default::default() };
    ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() }
}

fn arrival(connection: &Arc<ConnectionInfo>) -> Arrival<'_> {
    Arrival { connection, received: std::time::Instant::now(), may_sync_here: false }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_many_compressed_batches_few_are_checked_on_the_connections_thread() {
    let cluster = Cluster::start(1).await;
    cluster.create("t", &[]).await;
    cluster.create("keyed", &[("cleanup.policy", "compact")]).await;
    let state = &cluster.nodes[&1].state;
    let handle = |topic: &'static str, count| {
        let mut request = batches(Uuid::ZERO, count);
        request.topic_data[0].name = topic.into();
        produce::handle(state, arrival(&connection_on("PLAINTEXT")), state.image(), request, 12, None)
    };
    let few = usize::try_from(REQUEST_INLINE_BYTES_MAX / DECOMPRESSED_INLINE_BYTES.start()).unwrap();
    // These are decompressed, and refused for lack of a key. Appends would also be deferred if a busy machine makes the disk look slow.
    let Ok(ProduceReply::Now(refused)) = handle("keyed", few) else { panic!("they need no turn") };
    let codes = refused.responses[0].partition_responses.iter().map(|answer| answer.error_code);
    assert_eq!(codes.collect::<Vec<_>>(), vec![ErrorCode::InvalidRecord.code(); few]);
    assert!(handle("keyed", few + 1).is_err(), "the last one is no less work than the others");

    let Err(deferred) = handle("t", few + 1) else { panic!("the last one needs a turn") };
    let client = ClientKey::Network([10, 0, 0, 1].into());
    let ProduceReply::Now(response) = deferred.finish(client).await else {
        panic!("acks=1 waits for nobody")
    };
    let answers = response.responses[0].partition_responses.iter();
    let offsets: Vec<_> = answers.map(|answer| usize::try_from(answer.base_offset).unwrap()).collect();
    assert_eq!(offsets, (0..=few).collect::<Vec<_>>());
    cluster.stop().await;
}

/// Each takes a thread of those that read from the disk.
#[tokio::test(flavor = "multi_thread")]
async fn few_log_directories_are_described_at_once() {
    let cluster = Cluster::start(1).await;
    let state = &cluster.nodes[&1].state;
    let address = ([10, 0, 0, 1], 1).into();
    let connection = Arc::new(ConnectionInfo::new(1, address, address, "PLAINTEXT".into()));
    let context = Context { state: state.clone(), connection, version: 4, meter: None };
    let mut permits = Vec::new();
    for _ in 0..DESCRIPTIONS_MAX {
        permits.push(state.work_queues.descriptions.acquire(context.client()).await);
    }
    let describing = describe_log_dirs::handle(context, DescribeLogDirsRequest::default());
    let mut describing = pin!(describing);
    tokio::select! {
        biased;
        _ = &mut describing => panic!("it has no turn"),
        () = std::future::ready(()) => {}
    }
    drop(permits);
    assert_eq!(describing.await.results.len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_offsets_of_a_group_are_told_aside_and_some_at_once() {
    let cluster = Cluster::start(1).await;
    let (state, address) = (&cluster.nodes[&1].state, SocketAddr::from(([127, 0, 0, 1], 1)));
    let connection = Arc::new(ConnectionInfo::new(1, address, address, "PLAINTEXT".into()));
    let handle =
        |request, version| offset_fetch::handle(state, &connection, &Client::default(), request, version);
    let old = |topics| OffsetFetchRequest { group_id: "g".into(), topics, ..Default::default() };
    let new = |topics| {
        let group = OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
        OffsetFetchRequest { groups: vec![group], ..Default::default() }
    };
    for (request, version) in [(old(Some(Vec::new())), 7), (new(Some(Vec::new())), 8)] {
        assert!(matches!(handle(request, version), HandlerResponse::Now(_)), "version {version}");
    }
    for (request, version) in [(old(None), 7), (new(None), 8)] {
        let HandlerResponse::Held(answer) = handle(request, version) else { panic!("version {version}") };
        assert_eq!(answer.await.groups.len(), usize::from(version == 8));
    }
    cluster.stop().await;
}

/// As where a listener was added to one broker, and not yet to the others.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_the_clients_listener_is_none_for_it() {
    let cluster = Cluster::start(1).await;
    cluster.create("t", &[]).await;
    let (state, address) = (&cluster.nodes[&1].state, SocketAddr::from(([127, 0, 0, 1], 1)));
    for (listener, version, leader, code) in [
        ("PLAINTEXT", 12, 1, ErrorCode::None),
        ("ADDED", 12, -1, ErrorCode::ListenerNotFound),
        ("ADDED", 5, -1, ErrorCode::LeaderNotAvailable),
    ] {
        let connection = Arc::new(ConnectionInfo::new(1, address, address, listener.into()));
        let request = MetadataRequest { topics: None, ..Default::default() };
        let context = Context { state: state.clone(), connection, version, meter: None };
        let answered = metadata::handle(context, &state.image(), request);
        let HandlerResponse::Now(response) = answered else { panic!("there is nothing to make") };
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id, partition.error_code), (leader, code.code()), "{listener}");
    }
    cluster.stop().await;
}

/// A broker may learn of a topic, or of its end, between the two.
#[tokio::test(flavor = "multi_thread")]
async fn topics_are_looked_up_where_rights_were_judged() {
    let cluster = Cluster::start(2).await;
    cluster.metadata.cut_off(2);
    cluster.metadata.create("t", 1, &[]);
    let (with, without) = (&cluster.nodes[&1].state, &cluster.nodes[&2].state);
    until("the topic", || with.image().topic_by_name("t").is_some()).await;
    let topic_id = with.image().topic_by_name("t").unwrap().id;

    let produced = produce::handle(
        with,
        arrival(&connection_on("PLAINTEXT")),
        without.image(),
        batches(topic_id, 1),
        13,
        None,
    );
    let Ok(ProduceReply::Now(response)) = produced else { panic!("acks=1 waits for nobody") };
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!(answer.error_code, ErrorCode::UnknownTopicId.code(), "nobody has judged a right to it");

    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let connection = Arc::new(ConnectionInfo::new(1, address, address, "PLAINTEXT".into()));
    let topics = Some(vec![MetadataRequestTopic { name: Some("t".into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    let context = Context { state: without.clone(), connection, version: 12, meter: None };
    let answered = metadata::handle(context, &with.image(), request);
    assert!(matches!(answered, HandlerResponse::Now(_)), "nobody has judged a right to make it");
    cluster.stop().await;
}
