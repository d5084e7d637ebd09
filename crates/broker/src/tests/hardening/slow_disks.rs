//! Who waits for a disk, and who does not.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::limits::SLOW_DISK_TURNS;
use ottla_broker_replicas::partitions::replication::connection::{decoded, encoded};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::records::Compression;
use ottla_protocol::wire::Records;
use ottla_storage::directory::SLOW_WRITE;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::pacing::Pacer;
use ottla_transport::client::Client;

use crate::tests::copies::{bounds_of, plain};
use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, batch_of, list_offsets, until};

/// Enough for the turns, and for the broker's own work.
const BLOCKING_THREADS: usize = 2 * SLOW_DISK_TURNS + 16;
const VERSION: i16 = 12;
const SLOW_LOG: &str = "slow-0/00000000000000000000.log";

fn base_offset(frame: Bytes) -> i64 {
    let response: ProduceResponse = decoded(frame, ApiKey::Produce, VERSION).unwrap();
    response.responses[0].partition_responses[0].base_offset
}

fn produce_request(records: usize) -> Bytes {
    let data =
        PartitionProduceData { records: Records::Bytes(Bytes::from(batch(records))), ..Default::default() };
    let topic = TopicProduceData { name: "slow".into(), partition_data: vec![data], ..Default::default() };
    encoded(
        &ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() },
        VERSION,
    )
    .unwrap()
}

fn fetch_request() -> Bytes {
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "slow".into(), partitions, ..Default::default() }];
    encoded(&FetchRequest { max_bytes: 1, session_epoch: -1, topics, ..Default::default() }, VERSION).unwrap()
}

/// Has one write take so long that its directory counts as slow.
pub(super) async fn write_slowly(broker: &TestBroker, gated: &GatedFiles, duration: Duration) {
    gated.close(Gate::Write, SLOW_LOG);
    let gated = gated.clone();
    let disk = std::thread::spawn(move || {
        let began = Instant::now();
        while !gated.is_reached() && began.elapsed() < DEADLINE {
            std::thread::yield_now();
        }
        let reached = Instant::now();
        while reached.elapsed() < duration {
            std::thread::yield_now();
        }
        gated.open();
    });
    assert_eq!(broker.produce("slow", batch(1), -1).await.0, NONE);
    disk.join().unwrap();
}

#[test]
fn a_stalled_directory_with_more_clients_than_threads_holds_up_only_them() {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime =
        builder.worker_threads(2).max_blocking_threads(BLOCKING_THREADS).enable_all().build().unwrap();
    runtime.block_on(async {
        let files = FaultyFiles::new();
        let gated = GatedFiles::new(files.clone());
        let settings = ["log.dirs=/data,/more", "metadata.log.dir=/meta"];
        let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &settings).await;
        for topic in ["slow", "quick"] {
            assert_eq!(broker.create(topic, 1, &[]).await, NONE);
            assert_eq!(broker.produce(topic, batch(1), -1).await, (NONE, 0));
        }
        let exists = |path: &str| files.exists(path.as_ref()).unwrap();
        assert_ne!(exists("/data/slow-0"), exists("/data/quick-0"), "they are in different directories");
        let mut clients = Vec::new();
        for _ in 0..4 * BLOCKING_THREADS {
            clients.push(Client::connect(broker.broker.addresses()[0]).await.unwrap());
        }
        write_slowly(&broker, &gated, SLOW_WRITE).await;

        gated.close(Gate::Write, SLOW_LOG);
        // On a thread of its own: if the runtime is stuck, so are its timers.
        let (served, is_served) = channel();
        let disk = std::thread::spawn(move || {
            let is_served = is_served.recv_timeout(DEADLINE);
            gated.open();
            is_served
        });
        let (writers, readers) = clients.split_at(clients.len() / 2);
        let (mut written, mut read) = (Vec::new(), Vec::new());
        for writer in writers {
            let send = async |records| writer.send(ApiKey::Produce, VERSION, &produce_request(records)).await;
            written.push([send(1).await.unwrap(), send(2).await.unwrap()]);
        }
        for offset in 1..=10 {
            if offset == 5 {
                for reader in readers {
                    read.push(reader.send(ApiKey::Fetch, VERSION, &fetch_request()).await.unwrap());
                }
            }
            assert_eq!(broker.produce("quick", batch(1), -1).await, (NONE, offset));
            assert_eq!(broker.fetch("quick", 0).await.error_code, NONE);
        }
        served.send(()).ok();
        assert_eq!(disk.join().unwrap(), Ok(()), "the other directory was served meanwhile");

        for [first, second] in written {
            let (first, second) = (base_offset(first.await.unwrap()), base_offset(second.await.unwrap()));
            assert!(0 < first && first < second, "a connection's order is kept: {first}, {second}");
        }
        for answer in read {
            answer.await.unwrap();
        }
        broker.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_keep_their_order_while_they_wait_for_turns() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.create("slow", 1, &[]).await, NONE);
    assert_eq!(broker.produce("slow", batch(1), -1).await, (NONE, 0));
    let copy = broker.create_closed("t", &[]).await;
    copy.append(&broker.client, 0, &[plain(0)]).await;
    write_slowly(&broker, &gated, SLOW_WRITE).await;
    let mut pending = Vec::new();
    for offset in 1..20 {
        let body = encoded(&copy.request(offset, &[plain(offset)]), 0).unwrap();
        pending.push(broker.client.send(ApiKey::AppendBatches, 0, &body).await.unwrap());
    }
    for (end, response) in (2..).zip(pending) {
        let response = decoded(response.await.unwrap(), ApiKey::AppendBatches, 0).unwrap();
        assert_eq!(bounds_of(&response), Ok((0, end, -1)));
    }
    broker.stop().await;
}

/// A producer that waits for each response soon has its syncs run on its connection's thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sync_that_suddenly_hangs_delays_only_its_producer() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let settings = ["log.dirs=/data", "metadata.log.dir=/meta"];
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &settings).await;
    assert_eq!(broker.create("slow", 1, &[]).await, NONE);
    for offset in 0..200 {
        assert_eq!(broker.produce("slow", batch(1), -1).await, (NONE, offset));
    }
    gated.close(Gate::Sync, "/data/");
    let written = broker.client.send(ApiKey::Produce, VERSION, &produce_request(1)).await.unwrap();
    until("the sync", || async { gated.is_reached() }).await;
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    assert_eq!(list_offsets(&other, "slow", -2).await.offset, 0);
    let fetched = other.send(ApiKey::Fetch, VERSION, &fetch_request()).await.unwrap().await.unwrap();
    let fetched: FetchResponse = decoded(fetched, ApiKey::Fetch, VERSION).unwrap();
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 200, "the sync still hangs");
    gated.open();
    assert_eq!(base_offset(written.await.unwrap()), 200);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orderly_stop_fails_when_a_sync_hangs() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.create("slow", 1, &[]).await, NONE);
    assert_eq!(broker.produce("slow", batch(1), -1).await, (NONE, 0));
    gated.close(Gate::Sync, SLOW_LOG);
    let _written = broker.client.send(ApiKey::Produce, VERSION, &produce_request(1)).await.unwrap();
    until("the sync", || async { gated.is_reached() }).await;
    let stopped = broker.broker.stop_unless_hung(&tokio::runtime::Handle::current()).await;
    gated.open();
    assert!(stopped.unwrap_err().to_string().contains("slow-0 has not finished"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_outruns_the_disk_pauses() {
    let files = FaultyFiles::new();
    files.set_pacer(Pacer::fixed(1 << 20));
    let gated = GatedFiles::new(files.clone());
    let settings = ["log.dirs=/data", "metadata.log.dir=/meta"];
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &settings).await;
    assert_eq!(broker.create("slow", 1, &[]).await, NONE);
    for offset in 0..5 {
        assert_eq!(broker.produce("slow", batch(1), -1).await, (NONE, offset));
    }
    gated.close(Gate::Sync, "/data/");
    let writer = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let _syncing = writer.send(ApiKey::Produce, VERSION, &produce_request(1)).await.unwrap();
    until("the sync", || async { gated.is_reached() }).await;
    let large = batch_of(&[(now_ms(), &"v".repeat(128 << 10))], Compression::None);
    for offset in 6..134 {
        assert_eq!(broker.produce("slow", large.clone(), 1).await, (NONE, offset));
    }
    let mut paused = Box::pin(broker.produce("slow", batch(1), 1));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut paused).await;
    gated.open();
    assert!(early.is_err(), "it was appended behind 16 MiB of unsynced records");
    assert_eq!(paused.await, (NONE, 134));
    broker.stop().await;
}
