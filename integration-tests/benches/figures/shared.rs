//! How closely quotas and throttles hold their rates, against clients and followers that take all they get.
//!
//! `shared` sets quotas and replication throttles to 2 MB/s, and measures each rate for ten seconds with
//! batches of 64 KiB. The clients never pause by themselves, and count from their first throttled response.
//! The throttles apply to three partitions that get a second replica.

use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::{Topic, fetch_request, produce_request, records};
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, repeat_until};
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::produce::ProduceResponse;

use crate::Options;
use crate::load::{PATIENCE, RECORD_BYTES, now_ms};
use crate::report::Report;
use crate::sample::Sample;

/// Bytes per second of every quota and throttle.
const RATE: u32 = 2_000_000;
const MEASURED_MS: u64 = 10_000;
const BATCH_RECORDS: usize = 64;
const VERSION: i16 = 12;
/// Resource types of IncrementalAlterConfigs.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub fn figures(options: &Options, report: &mut Report) {
    let batch = Batch::of(&[&[b'x'; RECORD_BYTES][..]; BATCH_RECORDS], now_ms()).encode();
    let (length, turns) = (options.time(MEASURED_MS), 0..options.turns());
    // These loads mostly wait, so all turns run at once, each with its own brokers.
    let (throttled, limited): (Vec<_>, Vec<_>) = std::thread::scope(|scope| {
        let spawn = |_| (scope.spawn(|| throttles(length, &batch)), scope.spawn(|| quotas(length, &batch)));
        let threads: Vec<_> = turns.map(spawn).collect();
        threads
            .into_iter()
            .map(|(one, other)| (one.join().expect("it succeeds"), other.join().expect("it succeeds")))
            .unzip()
    });
    let ([leader, both, follower], [produced, fetched]) =
        (Sample::columns(&throttled), Sample::columns(&limited));
    for (name, rates) in [
        ("produce quota", produced),
        ("fetch quota", fetched),
        ("replication throttle of the leader", leader),
        ("replication throttle of the follower", follower),
        ("replication throttle of both", both),
    ] {
        let ratios: Sample = rates.0.iter().map(|rate| rate / f64::from(RATE)).collect();
        report.row(&format!("{name}: measured rate / configured rate"), &ratios, "-");
    }
}

/// Writes one batch. Returns the throttle time.
fn produce(connection: &mut Connection, topic: &Topic, index: i32, batch: &[u8]) -> i32 {
    let mut request = produce_request(topic, batch, -1, VERSION);
    request.topic_data[0].partition_data[0].index = index;
    let response: ProduceResponse = connection.ask(&request, VERSION);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

/// Bytes per second that a producer and a consumer get at the same time. Neither pauses when it is told to.
fn quotas(length: Duration, batch: &[u8]) -> [f64; 2] {
    let broker = Broker::start_default();
    let [mut producer, mut consumer] = [(); 2].map(|()| Connection::open(broker.address()));
    let topic = producer.create_topic("limited", 1, &[]);
    (0..16).for_each(|_| _ = produce(&mut producer, &topic, 0, batch));
    let set = |key: &str| OpData { key: key.into(), value: RATE.into(), ..Default::default() };
    let entry = RequestEntryData {
        entity: vec![RequestEntityData {
            entity_type: "client-id".into(),
            entity_name: None,
            ..Default::default()
        }],
        ops: vec![set("producer_byte_rate"), set("consumer_byte_rate")],
        ..Default::default()
    };
    let response: AlterClientQuotasResponse =
        producer.ask(&AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }, 1);
    assert_eq!(response.entries[0].error_code, 0);
    let write = || (batch.len(), produce(&mut producer, &topic, 0, batch));
    let read = || {
        let response: FetchResponse = consumer.ask(&fetch_request(&topic, 0, 0, VERSION), VERSION);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        (partitions.map(|data| records(data).len()).sum(), response.throttle_time_ms)
    };
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| rate_after_burst(length, write));
        let fetched = rate_after_burst(length, read);
        [writing.join().expect("the producer has not failed"), fetched]
    })
}

/// Repeats a request that returns its bytes and its throttle time. Returns the bytes per second from the first throttle on.
fn rate_after_burst(length: Duration, mut request: impl FnMut() -> (usize, i32)) -> f64 {
    repeat_until(PATIENCE, "a throttle", || (request().1 > 0).then_some(()));
    let (began, mut bytes) = (Instant::now(), 0);
    while began.elapsed() < length {
        bytes += request().0;
    }
    bytes as f64 / began.elapsed().as_secs_f64()
}

/// Bytes per second at which broker 2 copies three partitions from broker 1: throttled by the leader, by both, and by the follower.
fn throttles(length: Duration, batch: &[u8]) -> [f64; 3] {
    let cluster = Cluster::combined(&[]);
    let leader = &cluster.brokers[0];
    let mut connection = Connection::open(leader.socket_address());
    let topic = connection.create_replicated_topic("moved", 9, 1, &[]);
    let partitions = connection.metadata(&topic.name).topics.remove(0).partitions;
    let led: Vec<i32> =
        partitions.iter().filter(|it| it.leader_id == 1).map(|it| it.partition_index).collect();
    // Enough for all three measurements at twice the rate.
    let batches = (6.0 * length.as_secs_f64() * f64::from(RATE)) as usize / batch.len();
    for index in led.iter().cycle().take(batches) {
        produce(&mut connection, &topic, *index, batch);
    }
    let list = |connection: &mut Connection, side: &str, replicas: &str| {
        configure(
            connection,
            TOPIC,
            &topic.name,
            &format!("{side}.replication.throttled.replicas"),
            replicas,
        );
    };
    for side in ["leader", "follower"] {
        configure(
            &mut connection,
            BROKER,
            "",
            &format!("{side}.replication.throttled.rate"),
            &RATE.to_string(),
        );
    }
    list(&mut connection, "leader", "*");
    add_second_replicas(&mut connection, &topic, &led);
    let sent = || leader.metric("ottla_replicated_bytes_total").expect("the broker reports it");
    let measure = || {
        let (began, before) = (Instant::now(), sent());
        let_pass(length);
        (sent() - before) as f64 / began.elapsed().as_secs_f64()
    };
    let by_leader = measure();
    list(&mut connection, "follower", "*");
    let by_both = measure();
    list(&mut connection, "leader", "");
    [by_leader, by_both, measure()]
}

fn configure(connection: &mut Connection, resource_type: i8, resource: &str, name: &str, value: &str) {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resource_name = resource.into();
    let resources =
        vec![AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() }];
    let response: IncrementalAlterConfigsResponse =
        connection.ask(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1);
    assert_eq!(response.responses[0].error_code, 0, "{name}");
}

fn add_second_replicas(connection: &mut Connection, topic: &Topic, indexes: &[i32]) {
    let partitions = indexes.iter().map(|&partition_index| ReassignablePartition {
        partition_index,
        replicas: Some(vec![1, 2]),
        ..Default::default()
    });
    let name = topic.name.as_str().into();
    let topics = vec![ReassignableTopic { name, partitions: partitions.collect(), ..Default::default() }];
    let response: AlterPartitionReassignmentsResponse =
        connection.ask(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0);
    assert!(response.responses[0].partitions.iter().all(|partition| partition.error_code == 0));
}
