//! Disks that hang. The brokers of a test share a runtime, which needs more workers than can be waiting for a disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_broker_replicas::partitions::takeover::{Takeover, assess};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_storage::directory::CLEAN_SHUTDOWN_FILE;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;
use tokio::task::JoinHandle;

use crate::tests::hardening::disks::{TWO_DIRS, exists, place, why_it_ends};
use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::support::{NONE, TestBroker, batch, until};
use crate::tests::replicas::support::produce_within;

async fn start_gated(settings: &[&str]) -> (Arc<TestBroker>, GatedFiles) {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    (Arc::new(TestBroker::start_on(&files, Arc::new(gated.clone()), settings).await), gated)
}

/// Broker 1, which is the controller and keeps the metadata log apart, and broker 2.
async fn two_brokers() -> [(Arc<TestBroker>, GatedFiles); 2] {
    let first = start_gated(&[
        "log.dirs=/data",
        "metadata.log.dir=/meta",
        "controller.listener.names=CONTROLLER",
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    ])
    .await;
    let quorum = format!("controller.quorum.bootstrap.servers={}", first.0.coordinator().await);
    [first, start_gated(&["log.dirs=/data", "node.id=2", "process.roles=broker", &quorum]).await]
}

/// Creates a topic of one partition, and writes to it. `leader` is the first of these brokers.
async fn create_on(leader: &TestBroker, name: &str, broker_ids: &[i32]) {
    let replicas = CreatableReplicaAssignment { broker_ids: broker_ids.to_vec(), ..Default::default() };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![replicas],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let made: CreateTopicsResponse = leader.client.call(&request, 7).await.unwrap();
    assert_eq!(made.topics[0].error_code, NONE);
    until_writable(leader, name).await;
}

async fn until_writable(broker: &TestBroker, topic: &str) {
    until("a write", || async { broker.produce(topic, batch(1), -1).await.0 == NONE }).await;
}

/// Starts a write to the topic `t`, which returns its error code.
fn write_in_background(broker: &Arc<TestBroker>) -> JoinHandle<i16> {
    let broker = broker.clone();
    tokio::spawn(async move { broker.produce("t", batch(1), -1).await.0 })
}

fn is_stopping(broker: &TestBroker) -> bool {
    broker.shell.shutdown.token().is_cancelled()
}

async fn stop(broker: Arc<TestBroker>) {
    Arc::into_inner(broker).unwrap().stop().await;
}

/// One of two directories of a single broker hangs at `gate`, and returns.
async fn check_single_broker(gate: Gate, settings: &[(&str, &str)], acks: i16) {
    let (broker, gated) = start_gated(&TWO_DIRS).await;
    for topic in ["t", "u"] {
        assert_eq!(broker.create(topic, 1, settings).await, NONE);
        assert_eq!(broker.produce(topic, batch(1), -1).await, (NONE, 0));
    }
    until("the syncs by which new logs get their names", || async {
        broker.shell.metrics.fdatasync.count() > 1 && ["t-0", "u-0"].iter().all(|log| is_stored(&broker, log))
    })
    .await;
    let bad = place(&broker.files, "t-0");
    assert_ne!(bad, place(&broker.files, "u-0"));
    gated.close(gate, bad);
    // The requests of one connection are answered in order.
    let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let written = tokio::spawn(async move { produce_within(&client, "t", 0, batch(1), acks, 60_000).await });
    let fault = format!("degraded: log directory {bad} hangs: a write or sync of t-0");
    until("the report", || async { broker.health().starts_with(&fault) }).await;
    assert!(broker.shell.is_disk_stalled.load(Ordering::Relaxed));
    assert_eq!(broker.produce("u", batch(1), -1).await, (NONE, 1));

    gated.open();
    assert_eq!(written.await.unwrap(), (ErrorCode::None, 1));
    until("the end of the report", || async { broker.health() == "ready" }).await;
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 2));
    assert!(!is_stopping(&broker));
    let files = broker.files.clone();
    stop(broker).await;
    assert!(exists(&files, &format!("{bad}/{CLEAN_SHUTDOWN_FILE}")), "the directory was never offline");
}

fn is_stored(broker: &TestBroker, log: &str) -> bool {
    ["/data", "/more"].iter().any(|dir| exists(&broker.files, &format!("{dir}/{log}")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_single_broker_waits_for_a_hanging_sync_and_serves_its_other_directory() {
    check_single_broker(Gate::Sync, &[], -1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_single_broker_waits_for_a_hanging_write_when_no_sync_is_due() {
    check_single_broker(Gate::Write, &[("ottla.durability", "replicated")], 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_broker_whose_disk_hangs_exits_after_another_one_has_taken_over() {
    let [(other, _), (leader, gated)] = two_brokers().await;
    create_on(&leader, "t", &[2, 1]).await;
    gated.close(Gate::Sync, "/data");
    let written = write_in_background(&leader);
    let why = why_it_ends(&leader).await;
    assert!(why.contains("log directory /data hangs"), "{why}");
    until_writable(&other, "t").await;
    gated.open();
    written.await.unwrap();
    let files = leader.files.clone();
    stop(leader).await;
    assert!(!exists(&files, &format!("/data/{CLEAN_SHUTDOWN_FILE}")), "the next start recovers it");
    stop(other).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_broker_with_the_only_replica_of_a_partition_hands_over_the_others_and_returns() {
    let [(other, _), (leader, gated)] = two_brokers().await;
    create_on(&leader, "t", &[2, 1]).await;
    create_on(&leader, "alone", &[2]).await;
    gated.close(Gate::Sync, "/data");
    let written = write_in_background(&leader);
    until_writable(&other, "t").await;
    gated.open();
    written.await.unwrap();
    until_writable(&leader, "alone").await;
    assert!(!is_stopping(&leader));
    stop(leader).await;
    stop(other).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn an_idle_broker_on_the_same_hanging_storage_cannot_take_over() {
    let [(idle, idle_gated), (leader, gated)] = two_brokers().await;
    create_on(&leader, "t", &[2]).await;
    create_on(&leader, "replicated", &[2, 1]).await;
    let state = leader.broker.state().clone();
    let key = state.partitions.partition_by_name(&state.image(), "t", 0).unwrap().key().clone();
    assert_eq!(assess(&state.partitions, &key, None).await, Takeover::Partial);

    [&gated, &idle_gated].iter().for_each(|it| it.close(Gate::Sync, "/data"));
    let written = write_in_background(&leader);
    until("the report", || async { leader.health().contains("/data hangs") }).await;
    assert_eq!(assess(&state.partitions, &key, None).await, Takeover::Impossible);
    // The storage returns to the other broker first.
    idle_gated.open();
    assert_eq!(assess(&state.partitions, &key, None).await, Takeover::Partial);
    gated.open();
    written.await.unwrap();
    until("the end of the report", || async { leader.health() == "ready" }).await;
    assert_eq!(leader.partition_metadata("replicated", 0).await.leader_id, 2);
    assert!(!is_stopping(&leader));
    drop(state);
    stop(leader).await;
    stop(idle).await;
}
