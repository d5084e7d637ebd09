//! Offsets at the edges of a log: before its start, inside a batch, between the high watermark and the end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker_clients::metrics::exposition;
use ottla_broker_records::limits::RECORD_FAULTS_MAX;
use ottla_protocol::generated::ErrorCode::{
    InvalidTimestamp, MessageTooLarge, NotLeaderOrFollower, OffsetOutOfRange, UnknownTopicOrPartition,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::records::{BatchHeader, Compression};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_transport::client::Client;

use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::support::{
    DEADLINE, NONE, TestBroker, batch, batch_of, code, list_offsets, numbered, until,
};

/// First offset of the first batch in a fetch.
fn base_offset(records: &Records) -> Option<i64> {
    let Records::Bytes(bytes) = records else { return None };
    BatchHeader::parse(bytes).ok().map(|header| header.base_offset.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_starts_inside_a_batch() {
    let files = FaultyFiles::new();
    let mut broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let now = ottla_broker_clients::clock::now_ms();
    let records: Vec<_> = (0..10).map(|i| (now + 100 - i, "v")).collect();
    assert_eq!(broker.produce("t", batch_of(&records, Compression::Lz4), -1).await, (NONE, 0));
    assert_eq!(broker.produce("t", batch_of(&records, Compression::None), -1).await, (NONE, 10));
    assert_eq!(broker.delete_records("t", 4).await, (NONE, 4));
    assert_eq!(broker.delete_records("t", 2).await, (NONE, 4), "it never goes back");
    for round in 0..2 {
        assert_eq!(broker.bounds("t").await, (4, 20), "{round}");
        // Batches come whole: the client drops what is below its offset.
        for offset in [4, 9, 10, 15] {
            let fetched = broker.fetch("t", offset).await;
            assert_eq!((fetched.error_code, fetched.log_start_offset, fetched.high_watermark), (NONE, 4, 20));
            assert_eq!(base_offset(&fetched.records), Some(offset / 10 * 10));
        }
        for outside in [0, 3, 21, i64::MAX, -1] {
            assert_eq!(broker.fetch("t", outside).await.error_code, code(OffsetOutOfRange), "{outside}");
        }
        let at_end = broker.fetch("t", 20).await;
        assert_eq!((at_end.error_code, base_offset(&at_end.records)), (NONE, None));
        // By time, nothing below the start is found.
        let by_time = broker.list_offsets("t", now).await;
        assert_eq!((by_time.offset, by_time.timestamp), (4, now + 96));
        let highest = broker.list_offsets("t", -3).await;
        assert_eq!((highest.offset, highest.timestamp), (10, now + 100));
        let later = broker.list_offsets("t", now + 98).await;
        assert_eq!((later.offset, later.timestamp), (10, now + 100));
        assert_eq!(broker.list_offsets("t", now + 101).await.offset, -1);
        for outside in [21, -2] {
            assert_eq!(broker.delete_records("t", outside).await, (code(OffsetOutOfRange), -1));
        }
        if round == 0 {
            // The same after a kill -9 at this moment: the answer to DeleteRecords is on disk.
            let killed = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
            broker.stop().await;
            broker = TestBroker::start(&killed).await;
        }
    }
    // The highest timestamp of the log's batches is not among the records that are left.
    assert_eq!(broker.delete_records("t", 13).await, (NONE, 13));
    let highest = broker.list_offsets("t", -3).await;
    assert_eq!((highest.offset, highest.timestamp), (13, now + 97));
    assert_eq!(broker.delete_records("t", -1).await, (NONE, 20), "all that is visible");
    assert_eq!(broker.list_offsets("t", -3).await.offset, -1);
    assert_eq!(broker.bounds("t").await, (20, 20));
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 20));
    assert_eq!(broker.delete_records("nothing", 0).await.0, code(UnknownTopicOrPartition));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_above_what_was_on_disk_survives_a_power_loss() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[("ottla.durability", "replicated")]).await, NONE);
    for _ in 0..3 {
        assert_eq!(broker.produce("t", batch(10), -1).await.0, NONE);
    }
    assert_eq!(broker.delete_records("t", 25).await, (NONE, 25));
    let lost = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    broker.stop().await;
    let broker = TestBroker::start(&lost).await;
    let (start, end) = broker.bounds("t").await;
    assert!(start == 25 && end >= 25, "{start}..{end}: offsets that were deleted are not given again");
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, end));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_on_disk_yet_is_not_visible() {
    use ottla_storage::files::faulty::{Fault, Operation};
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, &["log.dirs=/data,/more", "metadata.log.dir=/meta"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(10), -1).await, (NONE, 0));
    // acks=1 is answered from memory; the sync then fails, and nobody has seen the records.
    files.fail(Fault {
        operation: Operation::Sync,
        path_suffix: "t-0/00000000000000000000.log".to_owned(),
        after: 0,
        error: std::io::ErrorKind::Other,
        written_bytes: 0,
    });
    assert_eq!(broker.produce("t", batch(5), 1).await, (NONE, 10));
    let fetched = broker.fetch_waiting("t", 10, 10_000).await;
    assert_ne!(fetched.error_code, NONE, "the waiting fetch learns that the log is offline: {fetched:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_behind_a_batch_that_came_before_its_partition_waits_for_it() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    for topic in ["t", "u"] {
        for sequence in [0, 1] {
            let (error_code, _) = broker.produce(topic, numbered(sequence), -1).await;
            assert_eq!(error_code, code(UnknownTopicOrPartition));
        }
    }
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(
        broker.produce("t", numbered(1), -1).await.0,
        code(NotLeaderOrFollower),
        "the first is missing"
    );
    for sequence in [0, 1, 2] {
        assert_eq!(broker.produce("t", numbered(sequence), -1).await, (NONE, i64::from(sequence)));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_in_replies_are_counted() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    let counted = |key: i16| broker.shell.metrics.api(key).errors().collect::<Vec<_>>();
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await.0, NONE);
    assert_eq!((counted(0), counted(19)), (vec![], vec![]));
    for _ in 0..3 {
        assert_ne!(broker.produce("nothing", batch(1), -1).await.0, NONE);
    }
    assert_ne!(broker.fetch("t", 7).await.error_code, NONE);
    assert_ne!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(counted(0), vec![(3, 3)], "UNKNOWN_TOPIC_OR_PARTITION");
    assert_eq!(counted(1), vec![(1, 1)], "OFFSET_OUT_OF_RANGE");
    assert_eq!(counted(19), vec![(36, 1)], "TOPIC_ALREADY_EXISTS");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_by_time_keeps_no_producer_waiting() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let (now, value) = (ottla_broker_clients::clock::now_ms(), "v".repeat(200_000));
    assert_eq!(broker.produce("t", batch_of(&[(now, &value)], Compression::None), -1).await, (NONE, 0));
    gated.close(Gate::ReadRecords, "t-0");
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let asked = tokio::spawn(async move { list_offsets(&other, "t", now).await.offset });
    until("records are read", || async { gated.is_reached() }).await;
    let produced = tokio::time::timeout(DEADLINE, broker.produce("t", batch(1), -1)).await;
    gated.open();
    assert_eq!((produced, asked.await.unwrap()), (Ok((NONE, 1)), 0));
    broker.stop().await;
}

/// What a start has not read of closed segments is read then.
#[tokio::test(flavor = "multi_thread")]
async fn who_asks_by_time_after_a_start_keeps_no_producer_waiting() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[("segment.bytes", "1048576")]).await, NONE);
    let (now, value) = (ottla_broker_clients::clock::now_ms(), "v".repeat(700_000));
    for offset in [0, 1] {
        let one = batch_of(&[(now + offset, &value)], Compression::None);
        assert_eq!(broker.produce("t", one, -1).await, (NONE, offset));
    }
    broker.stop().await;
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 2));
    gated.close(Gate::Read, "t-0/00000000000000000000");
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let asked = tokio::spawn(async move { list_offsets(&other, "t", now + 1).await.offset });
    until("the first segment is read", || async { gated.is_reached() }).await;
    let produced = tokio::time::timeout(DEADLINE, broker.produce("t", batch(1), -1)).await;
    gated.open();
    assert_eq!((produced, asked.await.unwrap()), (Ok((NONE, 3)), 1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_its_least_bytes_only_where_there_is_no_more() {
    let broker = TestBroker::start(&FaultyFiles::new()).await.overlapping().await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let one = batch_of(&[(ottla_broker_clients::clock::now_ms(), &"v".repeat(100_000))], Compression::None);
    for offset in 0..3 {
        assert_eq!(broker.produce("t", one.clone(), -1).await, (NONE, offset));
    }
    let fetch = async |fetch_offset, min_bytes| {
        let partition = FetchPartition { fetch_offset, partition_max_bytes: 250_000, ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: i32::MAX,
            min_bytes,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![FetchTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() }],
            ..Default::default()
        };
        let response = tokio::time::timeout(DEADLINE, broker.client.call(&request, 12)).await;
        let response: FetchResponse = response.expect("it waits for what cannot come").unwrap();
        response.responses[0].partitions[0].records.as_bytes().map_or(0, bytes::Bytes::len)
    };
    assert_eq!(fetch(0, 250_000).await, 2 * one.len(), "a third does not fit");
    // The broker has the fetch first.
    let (fetched, produced) = tokio::join!(fetch(2, 150_000), broker.produce("t", one.clone(), -1));
    assert_eq!((fetched, produced), (2 * one.len(), (NONE, 3)), "one is too little");
    broker.stop().await;
}

/// Clients that keep a deleted topic among others ask for all of them again at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_also_where_one_of_its_topics_is_gone() {
    let broker = TestBroker::start(&FaultyFiles::new()).await.overlapping().await;
    assert_eq!(broker.create("idle", 1, &[]).await, NONE);
    let fetch = async |topics: &[&str], max_wait_ms| {
        let partitions = || vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topic = |name: &&str| FetchTopic {
            topic: (*name).into(),
            partitions: partitions(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: topics.iter().map(topic).collect(),
            ..Default::default()
        };
        let response = tokio::time::timeout(DEADLINE, broker.client.call(&request, 12)).await;
        let response: FetchResponse = response.expect("it waits for what cannot come").unwrap();
        response.responses.iter().map(|topic| topic.partitions[0].error_code).collect::<Vec<_>>()
    };
    let gone = code(UnknownTopicOrPartition);
    assert_eq!(fetch(&["gone"], i32::MAX).await, [gone]);
    let began = Instant::now();
    assert_eq!(fetch(&["gone", "idle"], 100).await, [gone, NONE]);
    assert!(began.elapsed() >= Duration::from_millis(100));
    // What is deleted while it waits is news.
    let (fetched, deleted) = tokio::join!(fetch(&["gone", "idle"], i32::MAX), broker.delete("idle"));
    assert_eq!((fetched[0], deleted), (gone, NONE));
    assert!([gone, code(NotLeaderOrFollower)].contains(&fetched[1]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_that_nobody_has_used_since_the_start_have_a_size() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let one = batch(10);
    let expected = format!("\nottla_log_size_bytes{{topic=\"t\"}} {}\n", one.len());
    assert_eq!(broker.produce("t", one, -1).await, (NONE, 0));
    assert!(exposition::text(&broker.shell.metrics).contains(&expected));
    broker.stop().await;
    let broker = TestBroker::start(&files).await;
    assert!(exposition::text(&broker.shell.metrics).contains(&expected));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_the_disk_holds_no_memory_of_requests() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = Arc::new(TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await);
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0));
    gated.close(Gate::Sync, "t-0");
    let producer = broker.clone();
    let produced = tokio::spawn(async move { producer.produce("t", batch(1000), -1).await });
    until("it waits", || async { gated.is_reached() }).await;
    let is_free = || exposition::text(&broker.shell.metrics).contains("\nottla_request_memory_bytes 0\n");
    until("its memory is free", || async { is_free() }).await;
    assert!(!produced.is_finished());
    gated.open();
    assert_eq!(produced.await.unwrap(), (NONE, 1));
    Arc::into_inner(broker).unwrap().stop().await;
}

/// The value of a counter or gauge.
pub(super) fn measured(broker: &TestBroker, name: &str) -> u64 {
    let text = exposition::text(&broker.shell.metrics);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.parse().ok()).expect("a series without labels")
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_records_holds_no_memory_of_requests() {
    let broker = Arc::new(TestBroker::start(&FaultyFiles::new()).await.overlapping().await);
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let received = measured(&broker, "ottla_network_received_bytes_total");
    let consumer = broker.clone();
    let fetched = tokio::spawn(async move { consumer.fetch_waiting("t", 0, i32::MAX).await });
    let waits = || measured(&broker, "ottla_network_received_bytes_total") > received;
    until("it waits", || async { waits() }).await;
    until("its memory is free", || async { measured(&broker, "ottla_request_memory_bytes") == 0 }).await;
    assert!(!fetched.is_finished());
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0));
    assert_eq!(fetched.await.unwrap().high_watermark, 1);
    Arc::into_inner(broker).unwrap().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_is_fetched_once_however_often_it_is_named() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    let named = |partition| FetchPartition { partition, ..Default::default() };
    let partitions = (0..1000).map(|number| named(number % 2)).collect();
    let topic = FetchTopic { topic: "t".into(), partitions, ..Default::default() };
    let request = FetchRequest { session_epoch: -1, topics: vec![topic], ..Default::default() };
    let response: FetchResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(response.responses[0].partitions.len(), 2);
    // No more often than there are partitions, but it has to wait.
    let topic = FetchTopic { topic: "t".into(), partitions: vec![named(0); 2], ..Default::default() };
    let request = FetchRequest {
        max_wait_ms: 1,
        min_bytes: 1,
        max_bytes: 1,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let response: FetchResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(response.responses[0].partitions.len(), 1);
    broker.stop().await;
}

/// Each is checked aside, in its turn, and the requests behind it keep their order.
#[tokio::test(flavor = "multi_thread")]
async fn batches_that_grow_large_are_taken_in_order() {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let (now, value) = (ottla_broker_clients::clock::now_ms(), "v".repeat(3_000_000));
    let large = batch_of(&[(now, &value), (now, "w")], Compression::Zstd(3));
    assert!(large.len() < 64 * 1024, "{} bytes would go aside by their size", large.len());
    let produced = tokio::join!(
        broker.produce("t", large.clone(), -1),
        broker.produce("t", batch(1), -1),
        broker.produce("t", large.clone(), -1),
        broker.produce("t", batch(1), -1),
    );
    assert_eq!(produced, ((NONE, 0), (NONE, 2), (NONE, 3), (NONE, 5)));
    // Several in one request, each in a turn of its own.
    let data = |batch: &[u8]| PartitionProduceData {
        records: Records::Bytes(Bytes::copy_from_slice(batch)),
        ..Default::default()
    };
    let partition_data = vec![data(&large), data(&batch(1)), data(&large), data(&large)];
    let topic = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() };
    let response: ProduceResponse = broker.client.call(&request, 12).await.unwrap();
    let answers = response.responses[0].partition_responses.iter();
    let offsets: Vec<(i16, i64)> = answers.map(|answer| (answer.error_code, answer.base_offset)).collect();
    assert_eq!(offsets, [(NONE, 6), (NONE, 8), (NONE, 9), (NONE, 11)]);
    let bomb = "v".repeat(130 << 20);
    let bomb = batch_of(&[(now, &bomb)], Compression::Zstd(3));
    assert_eq!(broker.produce("t", bomb, -1).await.0, code(MessageTooLarge));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_at_fault_are_named_up_to_a_number() {
    const EACH: usize = 100;
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let tomorrow = ottla_broker_clients::clock::now_ms() + 24 * 3_600_000;
    let batch = Bytes::from(batch_of(&[(tomorrow, "v"); EACH], Compression::Lz4));
    let data = PartitionProduceData { records: Records::Bytes(batch), ..Default::default() };
    let partition_data = vec![data; RECORD_FAULTS_MAX / EACH + 1];
    let topic = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    let request = ProduceRequest { acks: -1, topic_data: vec![topic], ..Default::default() };
    let response: ProduceResponse = broker.client.call(&request, 12).await.unwrap();
    let (last, before) = response.responses[0].partition_responses.split_last().unwrap();
    assert!(before.iter().all(|answer| answer.record_errors.len() == EACH));
    assert_eq!((last.record_errors.len(), last.error_code), (0, code(InvalidTimestamp)));
    assert!(last.error_message.as_ref().unwrap().starts_with("100 records"), "{:?}", last.error_message);
    broker.stop().await;
}
