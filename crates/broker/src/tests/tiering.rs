//! What a broker writes to its bucket, and deletes there and on its disk.

use ottla_broker_clients::metrics::tiering::Operation;
use ottla_broker_replicas::partitions::maintenance;
use ottla_cluster::image::PartitionTier;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_test_support::InTime as _;

use super::hardening::support::{DEADLINE, NONE, TestBroker, batch, code, until};
use super::tiering_support::{EVERYTHING, LARGE_BYTES, TIERED, TestBucket};

async fn started(overrides: &[&str]) -> (TestBucket, TestBroker) {
    let bucket = TestBucket::new();
    let broker = bucket.broker(&FaultyFiles::new(), overrides).await;
    (bucket, broker)
}

fn tier(broker: &TestBroker, topic: &str) -> PartitionTier {
    broker.broker.state().image().topic_by_name(topic).unwrap().tier(0).unwrap()
}

/// How many segments' worth the bucket has.
fn stored(bucket: &TestBucket) -> u64 {
    bucket.files().iter().map(|(_, bytes)| bytes).sum::<u64>() / LARGE_BYTES as u64
}

async fn until_series(broker: &TestBroker, name: &str, value: u64) {
    until(name, || async { broker.series(name) == value }).await;
}

/// A topic whose first `count` records are in the bucket only.
async fn uploaded(broker: &TestBroker, topic: &str, count: u8) {
    broker.create_tiered(topic, &[]).await;
    broker.produce_segments(topic, usize::from(count) + 1).await;
    broker.until_local_start(topic, count.into()).await;
}

async fn explained(broker: &TestBroker) -> ExplainBrokerResponse {
    let request = ExplainBrokerRequest { check_remote_storage: true, ..Default::default() };
    broker.client.call(&request, 0).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_segments_leave_the_disk_for_the_bucket_and_the_log_keeps_its_start() {
    let (bucket, broker) = started(&[]).await;
    uploaded(&broker, "t", 2).await;
    assert_eq!((stored(&bucket), broker.bounds("t").await), (2, (0, 3)));
    until_series(&broker, "remote_upload_lag_bytes", 0).await;
    for name in ["remote_size_bytes{topic=\"t\"}", "remote_written_bytes_total"] {
        assert_eq!(broker.series(name) / LARGE_BYTES as u64, 2, "{name}");
    }

    let files = broker.files.clone();
    broker.stop().await;
    let broker = bucket.broker(&files, &[]).await;
    assert_eq!((broker.bounds("t").await, broker.local_start("t")), ((0, 3), 2));
    broker.produce_segments("t", 1).await;
    broker.until_local_start("t", 3).await;
    assert_eq!(stored(&bucket), 3);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_leaves_the_disk_before_it_is_written_and_its_manifest_is_read() {
    let (bucket, broker) = started(&[]).await;
    broker.create_tiered("t", &[]).await;
    broker.bucket_faults().fail(EVERYTHING);
    broker.produce_segments("t", 3).await;
    until_series(&broker, "remote_partitions_failing", 1).await;
    until_series(&broker, "remote_upload_lag_segments", 2).await;
    maintenance::retain(&broker.broker.state().partitions);
    assert_eq!((broker.local_start("t"), tier(&broker, "t").uploaded), (0, None));

    broker.configure("t", "local.retention.bytes", "-2").await;
    broker.bucket_faults().heal();
    until_series(&broker, "remote_upload_lag_segments", 0).await;
    until_series(&broker, "remote_partitions_failing", 0).await;

    // The next process has not read the manifest.
    let files = broker.files.clone();
    broker.stop().await;
    let broker = bucket.broker(&files, &[]).await;
    broker.bucket_faults().fail(&[Operation::Read]);
    broker.configure("t", "local.retention.bytes", "1").await;
    until_series(&broker, "remote_partitions_failing", 1).await;
    maintenance::retain(&broker.broker.state().partitions);
    assert_eq!(broker.local_start("t"), 0);
    assert!(broker.series("remote_errors_total{operation=\"read\"}") > 0);
    broker.bucket_faults().heal();
    broker.until_local_start("t", 2).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_uploads_show_as_lag_and_hold_up_neither_other_rounds_nor_the_stop() {
    let (_bucket, broker) = started(&[]).await;
    broker.create_tiered("kept", &[("local.retention.bytes", "-2")]).await;
    broker.produce_segments("kept", 2).await;
    until("it is uploaded", || async { tier(&broker, "kept").uploaded.is_some() }).await;
    broker.bucket_faults().hang(&[Operation::Write]);
    let writes = broker.bucket_requests(&[Operation::Write]);
    for topic in ["a", "b", "c", "d", "e"] {
        broker.create_tiered(topic, &[]).await;
        broker.produce_segments(topic, 2).await;
    }
    // More for a partition whose round hangs, and for one that has to wait.
    broker.produce_segments("a", 1).await;
    broker.produce_segments("kept", 1).await;
    until_series(&broker, "remote_upload_lag_segments", 7).await;
    assert_eq!(broker.series("remote_upload_lag_bytes") / LARGE_BYTES as u64, 7);
    until("four hang", || async { broker.bucket_requests(&[Operation::Write]) >= writes + 4 }).await;
    assert_eq!(broker.bucket_requests(&[Operation::Write]), writes + 4);

    broker.configure("kept", "local.retention.bytes", "1").await;
    broker.until_local_start("kept", 1).await;
    broker.configure("e", "retention.bytes", "1").await;
    until("retention goes on", || async { broker.bounds("e").await == (1, 2) }).await;
    tokio::time::timeout(DEADLINE, broker.stop()).await.in_time("the stop");
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_records_needs_no_bucket_and_like_retention_shrinks_it() {
    let (bucket, broker) = started(&[]).await;
    uploaded(&broker, "t", 4).await;
    broker.bucket_faults().fail(EVERYTHING);
    assert_eq!(broker.delete_records("t", 1).await, (NONE, 1));
    assert_eq!(broker.delete_records("t", 0).await, (NONE, 1), "it never goes back");
    assert_eq!(broker.delete_records("t", 6).await.0, code(ErrorCode::OffsetOutOfRange));
    assert_eq!((broker.bounds("t").await, stored(&bucket)), ((1, 5), 4));
    broker.bucket_faults().heal();
    until("the object is deleted", || async { stored(&bucket) == 3 }).await;

    broker.configure("t", "retention.bytes", &(2 * LARGE_BYTES).to_string()).await;
    until("retention deletes objects", || async { stored(&bucket) == 1 }).await;
    assert_eq!(broker.bounds("t").await, (3, 5));
    assert_eq!(broker.delete_records("t", -1).await, (NONE, 5));
    until("all objects are deleted", || async { stored(&bucket) == 0 }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_leaves_the_bucket_with_its_late_uploads_and_its_successor_stays() {
    let (bucket, broker) = started(&[]).await;
    uploaded(&broker, "t", 1).await;
    let (late, _) = bucket.files().into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
    let retired = || broker.broker.state().image().retired_tiers().count();
    broker.bucket_faults().fail(&[Operation::Delete]);
    assert_eq!(broker.delete("t").await, NONE);
    until("it fails", || async { broker.series("remote_errors_total{operation=\"delete\"}") > 0 }).await;
    assert_eq!((retired(), stored(&bucket)), (1, 1));
    broker.bucket_faults().heal();
    let directory = late.ancestors().nth(2).unwrap();
    until("it is emptied", || async { !directory.exists() }).await;

    broker.bucket_faults().hang(&[Operation::List]);
    assert_eq!(retired(), 1);
    std::fs::create_dir_all(late.parent().unwrap()).unwrap();
    std::fs::write(&late, "late").unwrap();
    broker.bucket_faults().heal();
    uploaded(&broker, "t", 2).await;
    until("the controller is told", || async { retired() == 0 }).await;
    assert_eq!((directory.exists(), stored(&bucket)), (false, 2));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_off_empties_the_bucket_and_switching_on_begins_anew() {
    let (bucket, broker) = started(&[]).await;
    uploaded(&broker, "t", 2).await;
    let generation = tier(&broker, "t").generation;
    broker.configure("t", "remote.log.delete.on.disable", "true").await;
    broker.configure("t", "remote.storage.enable", "false").await;
    until("it is emptied", || async { stored(&bucket) == 0 }).await;
    broker.produce_segments("t", 1).await;
    maintenance::retain(&broker.broker.state().partitions);
    assert_eq!((broker.bounds("t").await, broker.local_start("t")), ((2, 4), 2));

    broker.configure("t", "remote.storage.enable", "true").await;
    broker.until_local_start("t", 3).await;
    assert_eq!((broker.bounds("t").await, stored(&bucket)), ((2, 4), 1));
    assert!(tier(&broker, "t").generation > generation);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_partitions_cause_no_request_and_a_changed_topic_one() {
    // At another address, the restarted broker would not look for garbage.
    let address = ["advertised.listeners=PLAINTEXT://127.0.0.1:1"];
    let (bucket, broker) = started(&address).await;
    uploaded(&broker, "t", 1).await;
    until("it has looked for garbage", || async { broker.bucket_requests(&[Operation::List]) > 1 }).await;
    let requests = broker.bucket_requests(EVERYTHING);
    assert_eq!(broker.create("empty", 20, &TIERED).await, NONE);
    broker.create_tiered("small", &[]).await;
    broker.produce("small", batch(1), -1).await;
    broker.configure("empty", "retention.ms", "77777777").await;
    broker.configure("t", "retention.ms", "77777777").await;
    let describes = |text: &str| {
        let mut descriptions = bucket.files().into_iter().filter(|(path, _)| path.ends_with("topic.json"));
        descriptions.any(|(path, _)| std::fs::read_to_string(path).unwrap().contains(text))
    };
    until("the description is written", || async { describes("77777777") }).await;
    assert_eq!(broker.bucket_requests(EVERYTHING), requests + 1);
    let state = broker.broker.state();
    let empty = state.partitions.partition_by_name(&state.image(), "empty", 0).unwrap();
    assert!(state.partitions.logs.directory_of(empty.key()).is_none());
    drop(empty);

    broker.bucket_faults().fail(EVERYTHING);
    broker.configure("t", "retention.ms", "88888888").await;
    let files = broker.files.clone();
    broker.stop().await;
    let broker = bucket.broker(&files, &address).await;
    until("the change is made up for", || async { describes("88888888") }).await;
    uploaded(&broker, "other", 1).await;
    until("it has looked for garbage", || async { broker.bucket_requests(&[Operation::List]) > 1 }).await;
    assert_eq!(broker.bucket_requests(&[Operation::List]), 2, "only where it has uploaded");
    broker.stop().await;
}

async fn problem_kinds(broker: &TestBroker) -> Vec<String> {
    let request = ExplainBrokerRequest { include_problems: true, ..Default::default() };
    let response: ExplainBrokerResponse = broker.client.call(&request, 0).await.unwrap();
    response.problems.iter().map(|problem| problem.kind.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_manifest_is_a_problem_until_it_is_back_and_so_is_a_full_disk() {
    let (bucket, broker) = started(&[]).await;
    uploaded(&broker, "t", 1).await;
    let (manifest, _) =
        bucket.files().into_iter().find(|(path, _)| path.extension() == Some("manifest".as_ref())).unwrap();
    let away = bucket.path().join("away");
    std::fs::rename(&manifest, &away).unwrap();
    broker.produce_segments("t", 1).await;
    until_series(&broker, "remote_partitions_unreadable", 1).await;
    assert_eq!(problem_kinds(&broker).await, ["tiered-records"]);
    std::fs::rename(away, manifest).unwrap();
    broker.until_local_start("t", 2).await;
    until("it is forgotten", || async { problem_kinds(&broker).await.is_empty() }).await;

    broker.files.set_available_bytes(0);
    assert!(
        broker
            .broker
            .state()
            .partitions
            .logs
            .online()
            .all(|directory| directory.mark_full() || directory.is_full())
    );
    assert_eq!(problem_kinds(&broker).await, ["disk-full"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_keep_to_a_rate_that_can_be_changed() {
    let rate = "remote.log.manager.copy.max.bytes.per.second";
    let (bucket, broker) = started(&[&format!("{rate}=1")]).await;
    broker.create_tiered("t", &[]).await;
    for lag in 0..3 {
        broker.produce_segments("t", 1).await;
        until_series(&broker, "remote_upload_lag_segments", lag).await;
    }
    assert_eq!(stored(&bucket), 0);
    broker.configure("", rate, "1000000000").await;
    broker.until_local_start("t", 2).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_without_a_usable_bucket_and_says_so() {
    let (bucket, broker) = started(&[]).await;
    let told = explained(&broker).await;
    assert!(told.remote_storage.unwrap().contains(bucket.path().to_str().unwrap()));
    assert_eq!((told.remote_storage_problem, broker.bucket_requests(EVERYTHING)), (None, 1));
    broker.create_tiered("t", &[("local.retention.bytes", "-2")]).await;
    broker.produce_segments("t", 2).await;
    until("it is uploaded", || async { tier(&broker, "t").uploaded.is_some() }).await;
    let files = broker.files.clone();
    broker.stop().await;

    let broker = TestBroker::start(&files).await;
    let told = explained(&broker).await;
    assert!(told.remote_storage.is_none() && told.remote_storage_problem.unwrap().contains("no bucket"));
    broker.stop().await;

    let ((file, _), empty) = (bucket.files().remove(0), TestBucket::new());
    for (wrong, is_empty) in [(file, false), (empty.path().to_owned(), true)] {
        let place = format!("ottla.remote.storage=file://{}", wrong.display());
        let settings = ["log.dirs=/data", "remote.log.storage.system.enable=true", &place];
        let broker = TestBroker::start_with(&files, &settings).await;
        until_series(&broker, "remote_ownership_in_doubt", 1).await;
        let problem = explained(&broker).await.remote_storage_problem.unwrap();
        assert_eq!(problem.contains("does not have what was uploaded"), is_empty, "{problem}");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_deletes_only_what_it_finds_in_its_own_bucket() {
    let (bucket, elsewhere) = (TestBucket::new(), TestBucket::new());
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let names = "controller.listener.names=CONTROLLER";
    let leader = bucket.broker(&FaultyFiles::new(), &[listeners, names]).await;
    let quorum = format!("controller.quorum.bootstrap.servers={}", leader.coordinator().await);
    let rarely = ["remote.log.manager.task.interval.ms=2000", "log.retention.check.interval.ms=3600000"];
    let settings = [&["node.id=2", "process.roles=broker", names, &quorum][..], &rarely].concat();
    // The leader has marked its bucket before the follower can.
    uploaded(&leader, "first", 1).await;
    let place = elsewhere.settings();
    let settings: Vec<&str> =
        place.iter().map(String::as_str).chain(["log.dirs=/data"]).chain(settings).collect();
    let follower = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    let assignment = CreatableReplicaAssignment { broker_ids: vec![1, 2], ..Default::default() };
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assignment],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let created: CreateTopicsResponse = leader.client.call(&request, 7).await.unwrap();
    assert_eq!(created.topics[0].error_code, NONE);
    leader.configure("t", "segment.bytes", "1048576").await;
    leader.produce_segments("t", 3).await;
    for (key, value) in TIERED.into_iter().rev() {
        leader.configure("t", key, value).await;
    }
    leader.until_local_start("t", 2).await;
    until_series(&follower, "remote_ownership_in_doubt", 1).await;
    assert_eq!(follower.local_start("t"), 0);

    // As if the bucket were mounted there now.
    let cluster = bucket.path().read_dir().unwrap().next().unwrap().unwrap();
    std::os::unix::fs::symlink(cluster.path(), elsewhere.path().join(cluster.file_name())).unwrap();
    follower.until_local_start("t", 2).await;
    assert_eq!(follower.bucket_requests(&[Operation::Write, Operation::Delete]), 0);
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_evicts_uploaded_segments_unless_copying_is_disabled() {
    // The files are in memory, but the usage is that of the real directory.
    let disk = tempfile::tempdir().unwrap();
    let log_dirs = format!("log.dirs={}", disk.path().display());
    let (bucket, broker) = started(&[&log_dirs]).await;
    for topic in ["kept", "evicted"] {
        broker.create_tiered(topic, &[("local.retention.bytes", "-2")]).await;
        broker.produce_segments(topic, 2).await;
        until("the upload", || async { tier(&broker, topic).uploaded.is_some() }).await;
    }
    broker.configure("kept", "remote.log.copy.disable", "true").await;
    let files = broker.files.clone();
    broker.stop().await;

    let broker = bucket.broker(&files, &[&log_dirs, "ottla.local.retention.disk.percent=0"]).await;
    broker.until_local_start("evicted", 1).await;
    // This takes another check of the disk, so the first one has had its full effect.
    broker.produce_segments("evicted", 1).await;
    broker.until_local_start("evicted", 2).await;
    assert_eq!(broker.local_start("kept"), 0);
    broker.stop().await;
}
