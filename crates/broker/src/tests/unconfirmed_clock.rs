//! What a broker deletes while its clock is in doubt, and after it was behind.

use std::path::Path;
use std::sync::atomic::AtomicI64;

use ottla_broker_clients::clock::system_ms;
use ottla_broker_replicas::partitions::maintenance;
use ottla_broker_replicas::partitions::maintenance::clock_file::CLOCK_FILE;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::files::faulty::FaultyFiles;

use super::hardening::support::{NONE, TestBroker, batch, numbered, until};
use super::tiering_support::TestBucket;

const DAY_MS: i64 = 86_400_000;

/// Stores the state of a guard whose clock has jumped. The times are relative to the present.
fn store_guard(files: &FaultyFiles, expected_ms: i64, left_ms: i64, earlier_ms: i64) {
    let now_ms = system_ms();
    let (expected_ms, earlier_ms) = (now_ms + expected_ms, now_ms + earlier_ms);
    let text = format!("0\n{now_ms}\n{expected_ms}\n{left_ms}\n{earlier_ms}\n{expected_ms}\n{now_ms}\n");
    write_atomically(&*files.shared(), &Path::new("/data").join(CLOCK_FILE), text.as_bytes()).unwrap();
}

fn stored_guard(files: &FaultyFiles) -> Option<Vec<u8>> {
    read_whole(&*files.shared(), &Path::new("/data").join(CLOCK_FILE)).unwrap()
}

/// Commits offset 0 with a retention time of 0.
async fn commit_expired(broker: &TestBroker) -> bool {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: "by-time".into(), partitions, ..Default::default() }];
    let request =
        OffsetCommitRequest { group_id: "g".into(), retention_time_ms: 0, topics, ..Default::default() };
    let response: OffsetCommitResponse = broker.client.call(&request, 2).await.unwrap();
    response.topics[0].partitions[0].error_code == NONE
}

#[tokio::test(flavor = "multi_thread")]
async fn only_retention_by_size_and_local_retention_run_until_the_clock_is_confirmed() {
    let bucket = TestBucket::new();
    // The response to a heartbeat would tell the broker that it has no peers.
    let settings = [
        "broker.heartbeat.interval.ms=600000",
        "broker.session.timeout.ms=3600000",
        "producer.id.expiration.ms=1",
    ];
    let broker = bucket.broker(&FaultyFiles::new(), &settings).await;
    assert_eq!(broker.create("by-time", 1, &[("retention.ms", "1")]).await, NONE);
    assert_eq!(broker.create("by-size", 1, &[("retention.bytes", "0")]).await, NONE);
    broker.create_tiered("tiered", &[("retention.ms", "1")]).await;
    assert_eq!(broker.find_coordinator("g", 0).await.error_code, NONE);
    let state = broker.broker.state();
    let expire = || {
        maintenance::retain(&state.partitions);
        maintenance::expire_producers(&state.partitions);
        state.groups.expire(&state.high_watermarks);
    };

    state.partitions.logs.clock.start(2);
    assert_eq!(broker.produce("by-time", numbered(0), -1).await, (NONE, 0));
    assert_eq!(broker.produce("by-size", batch(1), -1).await, (NONE, 0));
    until("the offset is committed", || commit_expired(&broker)).await;
    expire();
    broker.produce_segments("tiered", 3).await;
    until("the eviction of uploaded segments", async || broker.local_start("tiered") >= 2).await;
    expire();
    for (topic, bounds) in [("by-time", (0, 1)), ("by-size", (1, 1)), ("tiered", (0, 3))] {
        assert_eq!(broker.bounds(topic).await, bounds, "{topic}");
    }
    assert_eq!(broker.produce("by-time", numbered(0), -1).await, (NONE, 0), "the producer is still known");
    assert_eq!(broker.committed("g", "by-time").await, 0);
    assert_eq!(broker.series("clock_retention_paused"), 1);

    state.partitions.logs.clock.compare(&[system_ms(); 2], 0);
    expire();
    assert_eq!((broker.bounds("by-time").await, broker.series("clock_retention_paused")), ((1, 1), 0));
    until("the expiry of the objects", async || broker.bounds("tiered").await == (3, 3)).await;
    until("the expiry of the offset", async || broker.committed("g", "by-time").await == -1).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grace_period_of_a_single_broker_survives_restarts_and_its_file_goes_with_it() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[("retention.ms", "1")]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0));
    broker.stop().await;
    assert_eq!(stored_guard(&files), None);

    store_guard(&files, -DAY_MS, 3_600_000, -DAY_MS);
    for _ in 0..2 {
        let before = stored_guard(&files);
        let broker = TestBroker::start(&files).await;
        maintenance::retain(&broker.broker.state().partitions);
        assert_eq!((broker.bounds("t").await, broker.series("clock_retention_paused")), ((0, 1), 1));
        broker.stop().await;
        assert!(stored_guard(&files).is_some_and(|after| Some(after) != before), "a stop renews the file");
    }

    store_guard(&files, -DAY_MS, 0, -DAY_MS);
    let broker = TestBroker::start(&files).await;
    maintenance::retain(&broker.broker.state().partitions);
    assert_eq!(broker.bounds("t").await, (1, 1));
    broker.stop().await;
    assert_eq!(stored_guard(&files), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_clock_was_behind_only_what_has_timestamps_of_brokers_is_kept_longer() {
    let files = FaultyFiles::new();
    TestBroker::start(&files).await.stop().await;
    store_guard(&files, 0, 0, -DAY_MS);
    let broker = TestBroker::start_with(&files, &["log.dirs=/data", "producer.id.expiration.ms=1"]).await;
    let topics = [
        ("stamped", ("message.timestamp.type", "LogAppendTime"), 0),
        ("dlq.t", ("errors.deadletterqueue.group.enable", "true"), 0),
        ("by-time", ("message.timestamp.type", "CreateTime"), 1),
    ];
    for (topic, setting, _) in topics {
        assert_eq!(broker.create(topic, 1, &[("retention.ms", "1"), setting]).await, NONE);
        assert_eq!(broker.produce(topic, numbered(0), -1).await, (NONE, 0));
    }
    assert_eq!(broker.find_coordinator("g", 0).await.error_code, NONE);
    until("the offset is committed", || commit_expired(&broker)).await;
    let state = broker.broker.state();
    until("the expiry of the producer's record", async || {
        state.groups.expire(&state.high_watermarks);
        maintenance::retain(&state.partitions);
        broker.bounds("by-time").await == (1, 1)
    })
    .await;
    maintenance::expire_producers(&state.partitions);
    for (topic, _, start) in topics {
        assert_eq!(broker.bounds(topic).await, (start, 1), "{topic}");
    }
    assert_eq!(broker.produce("stamped", numbered(0), -1).await, (NONE, 0), "the producer is still known");
    assert_eq!(broker.committed("g", "by-time").await, 0);
    assert_eq!(broker.series("clock_retention_paused"), 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_deleted_segments_do_not_wait_for_a_clock_that_was_set_back() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    let settings = [("retention.bytes", "0"), ("file.delete.delay.ms", "3600000")];
    assert_eq!(broker.create("t", 1, &settings).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0));
    let partitions = &broker.broker.state().partitions;
    maintenance::retain(partitions);
    for (last_run_ms, are_kept) in [(system_ms() - 1000, true), (system_ms() + DAY_MS, false)] {
        maintenance::remove_deleted(partitions, &AtomicI64::new(last_run_ms));
        let entries = files.shared().list(Path::new("/data/t-0")).unwrap();
        assert_eq!(entries.iter().any(|entry| entry.name.ends_with(".deleted")), are_kept);
    }
    broker.stop().await;
}
