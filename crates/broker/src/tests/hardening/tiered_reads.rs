//! Clients read records that are only in the bucket: also while that fails, hangs or is damaged.

use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::tiering::Operation;
use ottla_broker_replicas::limits::{TIERED_CURSOR_IDLE_MAX, TIERED_CURSOR_OWED_MAX};
use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::AlterCopiesResponse;
use ottla_protocol::generated::call_registry::RegistryFetch;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse, PartitionData};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::records::Compression;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::copies::{
    aborts_of, committed_fetch, dated, marker, offsets_of, plain, read_committed, records_of, transactional,
};
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, batch_of, until};
use crate::tests::share::{GROUP, REJECT, RELEASE, ShareConsumer, initialize, shown};
use crate::tests::tiering_support::{EVERYTHING, LARGE_BYTES, TIERED, TestBucket};
use crate::tests::transactions::known;

/// A fetch that does not wait gets its records, however slow the machine is.
const PATIENT: &str = "remote.fetch.max.wait.ms=20000";
const HASTY: &str = "remote.fetch.max.wait.ms=20";
const UNAVAILABLE: &str = "remote_read_failures_total{cause=\"unavailable\"}";

/// A broker with the tiered topic `t`.
async fn started(overrides: &[&str]) -> (TestBucket, TestBroker) {
    let bucket = TestBucket::new();
    let broker = bucket.broker(&FaultyFiles::new(), overrides).await;
    broker.create_tiered("t", &[]).await;
    (bucket, broker)
}

/// Writes two large records, after which all before the second is in the bucket only.
async fn push_out(broker: &TestBroker) {
    broker.produce_segments("t", 2).await;
    broker.until_local_start("t", broker.bounds("t").await.1 - 1).await;
}

async fn produce_at(broker: &TestBroker, timestamps: &[i64]) {
    let records: Vec<_> = timestamps.iter().map(|timestamp| (*timestamp, "v")).collect();
    assert_eq!(broker.produce("t", batch_of(&records, Compression::Lz4), -1).await.0, NONE);
}

async fn fetch_until(broker: &TestBroker, offset: i64, expected: (ErrorCode, &[i64])) {
    until("the expected response", || async {
        let data = broker.fetch("t", offset).await;
        let (code, got) =
            (known(data.error_code), if data.error_code == NONE { offsets_of(&data) } else { vec![] });
        let is_expected = (code, &got[..]) == expected;
        assert!(
            is_expected || got.is_empty() && (code == ErrorCode::None || code.is_retriable()),
            "{code:?} {got:?}"
        );
        is_expected
    })
    .await;
}

/// The offsets that one fetch gets from the start of `t` and of `local`.
async fn beside_local(broker: &TestBroker) -> Vec<Vec<i64>> {
    let mut request = committed_fetch("t", 0, 600_000);
    request.topics.extend(committed_fetch("local", 0, 0).topics);
    let response: FetchResponse = broker.client.call(&request, 11).await.unwrap();
    response.responses.iter().map(|topic| offsets_of(&topic.partitions[0])).collect()
}

/// Has the broker forget what it would after `idle` without reads.
fn sweep_after(broker: &TestBroker, idle: Duration) {
    broker.broker.state().partitions.tiered_reads.sweep(tokio::time::Instant::now() + idle);
}

/// Offset and leader epoch.
async fn listed(broker: &TestBroker, timestamp: i64, timeout_ms: i32) -> Result<(i64, i32), ErrorCode> {
    let partitions = vec![ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..Default::default() };
    let response: ListOffsetsResponse = broker.client.call(&request, 11).await.unwrap();
    let answer = &response.topics[0].partitions[0];
    if answer.error_code == NONE {
        Ok((answer.offset, answer.leader_epoch))
    } else {
        Err(known(answer.error_code))
    }
}

async fn end_of(broker: &TestBroker, leader_epoch: i32) -> Result<(i32, i64), ErrorCode> {
    let partitions =
        vec![OffsetForLeaderPartition { leader_epoch, current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
    let response: OffsetForLeaderEpochResponse = broker.client.call(&request, 4).await.unwrap();
    let end = &response.topics[0].partitions[0];
    if end.error_code == NONE { Ok((end.leader_epoch, end.end_offset)) } else { Err(known(end.error_code)) }
}

/// Closing a topic for a copy and opening it again begins a new leader epoch, which is returned.
async fn next_epoch(broker: &TestBroker) -> i32 {
    let release = broker.claim("t").await.alter_request(CopyAction::Release, &[]);
    let response: AlterCopiesResponse = broker.client.call(&release, 0).await.unwrap();
    assert_eq!(response.error_code, NONE);
    listed(broker, -1, 0).await.unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_all_records_within_its_limits_and_only_one_that_goes_on_has_much_loaded() {
    let (_bucket, broker) = started(&[PATIENT]).await;
    for _ in 0..3 {
        assert_eq!(broker.produce("t", batch(2), -1).await.0, NONE);
    }
    broker.produce_segments("t", 6).await;
    broker.until_local_start("t", 11).await;
    let verified = broker.series("remote_read_bytes_total");

    let limited = async |offset, max_bytes: usize| -> PartitionData {
        let mut request = committed_fetch("t", offset, 0);
        request.topics[0].partitions[0].partition_max_bytes = max_bytes.try_into().unwrap();
        let mut response: FetchResponse = broker.client.call(&request, 4).await.unwrap();
        response.responses.remove(0).partitions.remove(0)
    };
    assert_eq!(offsets_of(&limited(3, 1).await), [2]);
    assert_eq!(offsets_of(&limited(1, 2 * batch(2).len() + 10).await), [0, 2]);
    assert!(broker.series("remote_read_bytes_total") - verified < 2 * LARGE_BYTES as u64);

    let mut all = offsets_of(&broker.fetch("t", 0).await);
    assert_eq!(all, [0, 2, 4, 6]);
    all.extend(offsets_of(&broker.fetch("t", 7).await));
    let is_ahead = || async { broker.series("remote_read_bytes_total") - verified > 5 * LARGE_BYTES as u64 };
    until("the rest is read ahead", is_ahead).await;
    broker.bucket_faults().fail(EVERYTHING);
    for offset in 8..12 {
        let data = broker.fetch("t", offset).await;
        assert_eq!((data.log_start_offset, data.high_watermark), (0, 12));
        all.extend(offsets_of(&data));
    }
    assert_eq!(all, [0, 2, 4, 6, 7, 8, 9, 10, 11]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gaps_are_passed_and_aborted_transactions_are_listed_wherever_their_markers_lie() {
    let bucket = TestBucket::new();
    let broker = bucket.broker(&FaultyFiles::new(), &[PATIENT]).await;
    let copy = broker.create_closed("t", &TIERED).await;
    let large = |offset| dated(offset, now_ms(), &vec![7; LARGE_BYTES]);
    let batches = [
        vec![plain(0), transactional(1, 8), large(2)],
        vec![large(100), marker(101, 8, true), plain(102)],
        vec![large(200)],
    ];
    for (from, batches) in [0, 3, 103].into_iter().zip(&batches) {
        copy.append(&broker.client, from, batches).await;
    }
    broker.until_local_start("t", 103).await;
    for (from, offsets, aborts) in [
        (0, vec![0, 1, 2], vec![(8, 1)]),
        (3, vec![100, 101, 102], vec![(8, 1)]),
        (102, vec![102], vec![]),
        (103, vec![200], vec![]),
    ] {
        let data = read_committed(&broker.client, "t", from).await;
        assert_eq!((offsets_of(&data), aborts_of(&data)), (offsets, aborts), "from {from}");
    }
    assert_eq!(broker.fetch("t", 0).await.aborted_transactions, None);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_fails_hangs_or_is_not_set_holds_up_only_its_readers() {
    let (_bucket, broker) = started(&[HASTY]).await;
    push_out(&broker).await;
    assert_eq!(broker.create("local", 1, &[]).await, NONE);
    assert_eq!(broker.produce("local", batch(1), -1).await.0, NONE);

    broker.bucket_faults().hang(&[Operation::Read]);
    assert_eq!(beside_local(&broker).await, [vec![], vec![0]]);
    assert!(records_of(&broker.fetch("t", 0).await).is_empty());
    let (began, request) = (Instant::now(), FetchRequest { min_bytes: 0, ..committed_fetch("t", 0, 150) });
    broker.client.call::<_, FetchResponse>(&request, 11).await.unwrap();
    assert!(began.elapsed().as_millis() >= 150, "copies take an early empty response for a gap");
    assert_eq!(listed(&broker, 0, 20).await, Err(ErrorCode::RequestTimedOut));
    assert_eq!(broker.bounds("t").await, (0, 2));

    broker.bucket_faults().fail(EVERYTHING);
    fetch_until(&broker, 0, (ErrorCode::KafkaStorageError, &[])).await;
    assert_eq!(known(broker.fetch_as(5, "t", 0, 0).await.error_code), ErrorCode::NotLeaderOrFollower);
    assert_eq!(beside_local(&broker).await, [vec![], vec![0]]);
    assert_eq!(listed(&broker, 0, 0).await, Err(ErrorCode::KafkaStorageError));
    assert!(broker.series(UNAVAILABLE) >= 3);

    let began = Instant::now();
    let (data, ()) =
        tokio::join!(broker.fetch_waiting("t", 0, 20_000), async { broker.bucket_faults().heal() });
    assert!(offsets_of(&data) == [0] && began.elapsed() < DEADLINE, "the load wakes the fetch");

    let files = broker.files.clone();
    broker.stop().await;
    let broker = TestBroker::start_with(&files, &["log.dirs=/data", HASTY]).await;
    fetch_until(&broker, 0, (ErrorCode::KafkaStorageError, &[])).await;
    assert_eq!(offsets_of(&broker.fetch("t", 1).await), [1]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_consumer_gets_the_buckets_records_beside_local_ones() {
    let (_bucket, broker) = started(&[PATIENT]).await;
    push_out(&broker).await;
    assert_eq!(broker.create("local", 1, &[]).await, NONE);
    assert_eq!(broker.produce("local", batch(1), -1).await.0, NONE);
    let miss_range = async || {
        sweep_after(&broker, TIERED_CURSOR_OWED_MAX);
        let loaded = broker.series("remote_read_bytes_total") + LARGE_BYTES as u64;
        assert_eq!(beside_local(&broker).await, [vec![], vec![0]]);
        until("the range is loaded, and dropped", || async {
            sweep_after(&broker, TIERED_CURSOR_IDLE_MAX);
            broker.series("remote_read_bytes_total") > loaded
                && broker.series("budget_used{budget=\"remote_reads\"}") == 0
        })
        .await;
    };
    miss_range().await;
    assert_eq!(beside_local(&broker).await, [[0], [0]]);

    miss_range().await;
    broker.bucket_faults().fail(EVERYTHING);
    let began = Instant::now();
    assert_eq!(beside_local(&broker).await, [vec![], vec![0]]);
    assert!(began.elapsed() < DEADLINE, "a failure ends the wait");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_of_an_epoch_waits_no_longer_than_a_fetch_and_its_load_goes_on() {
    let (_bucket, broker) = started(&[HASTY]).await;
    produce_at(&broker, &[now_ms()]).await;
    let first = listed(&broker, -1, 0).await.unwrap().1;
    next_epoch(&broker).await;
    push_out(&broker).await;

    broker.bucket_faults().hang(&[Operation::Read]);
    let (began, reads) = (Instant::now(), broker.bucket_requests(&[Operation::Read]));
    for _ in 0..2 {
        assert_eq!(end_of(&broker, first).await, Err(ErrorCode::RequestTimedOut));
    }
    assert!(began.elapsed() < DEADLINE);
    broker.bucket_faults().heal();
    until("the manifest is there", || async { listed(&broker, -2, 0).await == Ok((0, first)) }).await;
    assert_eq!(end_of(&broker, first).await, Ok((first, 1)));
    assert_eq!(broker.bucket_requests(&[Operation::Read]), reads + 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn times_above_all_uploaded_ones_are_found_without_the_bucket() {
    let (_bucket, broker) = started(&[]).await;
    let highest = now_ms() + 600_000;
    produce_at(&broker, &[highest]).await;
    push_out(&broker).await;
    broker.bucket_faults().fail(EVERYTHING);
    let offset_at = async |timestamp| listed(&broker, timestamp, 0).await.map(|(offset, _)| offset);
    produce_at(&broker, &[highest]).await;
    for asked in [highest, -3] {
        assert_eq!(offset_at(asked).await, Err(ErrorCode::KafkaStorageError), "the first is in the bucket");
    }
    produce_at(&broker, &[highest + 1]).await;
    for (asked, expected) in [(highest + 1, 4), (-3, 4), (highest + 2, -1)] {
        assert_eq!(offset_at(asked).await, Ok(expected), "{asked}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schema_registry_skips_no_record_in_the_bucket() {
    let bucket = TestBucket::new();
    let broker = bucket.broker(&FaultyFiles::new(), &[]).await;
    broker.create_tiered("_schemas", &[("cleanup.policy", "delete")]).await;
    broker.produce_segments("_schemas", 2).await;
    broker.until_local_start("_schemas", 1).await;
    let fetch = RegistryFetch { topic_id: broker.topic_id("_schemas").await, ..Default::default() };
    let next = async || broker.broker.state().registry.serve_fetch(&fetch).await.map(|it| it.next_offset);

    broker.bucket_faults().hang(&[Operation::Read]);
    assert_eq!(next().await, Err(ErrorCode::LeaderNotAvailable));
    broker.bucket_faults().fail(EVERYTHING);
    until("it fails", || async { next().await == Err(ErrorCode::KafkaStorageError) }).await;
    broker.bucket_faults().heal();
    until("the record is read", || async { next().await == Ok(1) }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_never_served_and_keeps_nobody_from_the_records_around_it() {
    let (bucket, broker) = started(&[HASTY]).await;
    let block = batch_of(&[(now_ms(), &"v".repeat(300_000))], Compression::None);
    for _ in 0..4 {
        assert_eq!(broker.produce("t", block.clone(), -1).await.0, NONE);
    }
    broker.until_local_start("t", 3).await;
    let (object, _) = bucket.files().into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
    let sound = std::fs::read(&object).unwrap();
    let mut damaged = sound.clone();
    // The last byte of the second batch's offset, which its own checksum does not cover.
    damaged[block.len() + 7] ^= 4;
    std::fs::write(&object, damaged).unwrap();

    fetch_until(&broker, 0, (ErrorCode::None, &[0])).await;
    fetch_until(&broker, 1, (ErrorCode::KafkaStorageError, &[])).await;
    fetch_until(&broker, 2, (ErrorCode::None, &[2])).await;
    assert!(broker.series("remote_read_failures_total{cause=\"damaged\"}") > 0);
    std::fs::write(&object, sound).unwrap();
    let is_mended = async || broker.fetch("t", 1).await.records.size_bytes() > 0;
    until("the mended object is read", is_mended).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_holds_loads_back_until_it_is_raised() {
    const RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
    let (_bucket, broker) = started(&[PATIENT, &format!("{RATE}=1000")]).await;
    broker.produce_segments("t", 1).await;
    push_out(&broker).await;
    let verified = broker.series("remote_read_bytes_total");
    assert_eq!(offsets_of(&broker.fetch("t", 0).await), [0]);
    let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let (data, ()) = tokio::join!(read_committed(&client, "t", 1), async {
        until("the load waits", || async { broker.series("remote_read_rate_waits_total") > 0 }).await;
        assert!(broker.series("remote_read_bytes_total") - verified < 2 * LARGE_BYTES as u64);
        broker.configure("", RATE, "1000000000").await;
    });
    assert_eq!(offsets_of(&data), [1]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_found_by_time_and_by_epoch_in_both_tiers() {
    let (_bucket, broker) = started(&[PATIENT]).await;
    let (now, first) = (now_ms(), listed(&broker, -1, 0).await.unwrap().1);
    assert_eq!([listed(&broker, -5, 0).await, listed(&broker, -6, 0).await], [Ok((-1, -1)), Ok((0, first))]);
    produce_at(&broker, &[now - 900, now + 900_000, now - 700, now + 800_000]).await;
    let second = next_epoch(&broker).await;
    broker.produce_segments("t", 1).await;
    let third = next_epoch(&broker).await;
    broker.produce_segments("t", 1).await;
    broker.until_local_start("t", 5).await;
    produce_at(&broker, &[now + 700_000]).await;
    assert!(first < second && second < third);

    broker.bucket_faults().fail(EVERYTHING);
    assert_eq!(listed(&broker, -2, 0).await.map(|(offset, _)| offset), Ok(0));
    for (asked, expected) in [(-4, (5, third)), (-5, (4, second)), (-6, (5, third))] {
        assert_eq!(listed(&broker, asked, 0).await, Ok(expected), "{asked}");
    }
    assert_eq!(
        [end_of(&broker, second).await, end_of(&broker, third).await],
        [Ok((second, 5)), Ok((third, 7))]
    );
    assert_eq!(end_of(&broker, first).await, Err(ErrorCode::KafkaStorageError));
    broker.bucket_faults().heal();
    assert_eq!(end_of(&broker, first).await, Ok((first, 4)));

    for (asked, expected) in [(-2, 0), (0, 0), (now - 800, 1), (-3, 1)] {
        assert_eq!(listed(&broker, asked, 0).await, Ok((expected, first)), "{asked}");
    }
    assert_eq!(broker.delete_records("t", 2).await, (NONE, 2));
    for (asked, expected) in [(0, 2), (now, 3), (-3, 3), (now + 850_000, -1)] {
        assert_eq!(listed(&broker, asked, 0).await.map(|(offset, _)| offset), Ok(expected), "{asked}");
    }
    assert_eq!(known(broker.fetch("t", 1).await.error_code), ErrorCode::OffsetOutOfRange);
    assert_eq!(broker.delete_records("t", 4).await, (NONE, 4));
    for asked in [-3, now + 600_000] {
        assert_eq!(listed(&broker, asked, 0).await, Ok((6, third)), "{asked}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_and_its_dead_letters_wait_for_the_bucket_and_skip_nothing() {
    let (bucket, broker) = started(&[HASTY, "share.coordinator.state.topic.num.partitions=1"]).await;
    for (name, value) in [
        ("share.auto.offset.reset", "by_duration:PT1H"),
        ("ottla.share.retry.backoff.ms", "0"),
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        broker.configure_resource(32, GROUP, name, value).await;
    }
    assert_eq!(broker.create("dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]).await, NONE);
    produce_at(&broker, &[now_ms() - 7_200_000, now_ms(), now_ms()]).await;
    broker.produce_segments("t", 1).await;
    push_out(&broker).await;
    let topic_id = broker.topic_id("t").await;
    initialize(&broker.client, topic_id, 1, -1).await;
    let client = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let mut consumer = ShareConsumer::new(client, "member", topic_id);

    broker.bucket_faults().fail(EVERYTHING);
    consumer.gets_nothing().await;
    broker.bucket_faults().heal();
    assert_eq!(consumer.fetch(10).await, [(1..4, 1)]);
    assert_eq!(consumer.fetch(10).await, [(4..5, 1)]);

    // The first range has been left behind.
    broker.bucket_faults().fail(EVERYTHING);
    let failures = broker.series(UNAVAILABLE);
    assert_eq!(consumer.acknowledge(1..3, &[REJECT, RELEASE]).await, ErrorCode::None);
    until("the dead letter waits", || async { broker.series(UNAVAILABLE) > failures }).await;
    consumer.gets_nothing().await;
    broker.bucket_faults().heal();
    let began = Instant::now();
    assert_eq!(consumer.fetch(10).await, [(2..3, 2)]);
    assert!(began.elapsed() < DEADLINE, "the load wakes the fetch");
    let letters = shown(&broker.fetch_waiting("dlq.t", 0, 20_000).await.records);
    assert_eq!(letters, ["v t 0 1 workers 1 Offset rejected by client."]);
    assert_eq!(consumer.fetch(10).await, [(5..6, 1)]);

    // A record that is lost does not hold up its letter.
    for (object, _) in bucket.files().iter().filter(|(_, bytes)| *bytes > LARGE_BYTES as u64) {
        std::fs::remove_file(object).unwrap();
    }
    sweep_after(&broker, TIERED_CURSOR_OWED_MAX);
    assert_eq!(consumer.acknowledge(2..3, &[REJECT]).await, ErrorCode::None);
    let letters = shown(&broker.fetch_waiting("dlq.t", 1, 20_000).await.records);
    assert_eq!(letters, ["- t 0 2 workers 2 Offset rejected by client."]);
    broker.stop().await;
}
