//! Disks that fail or are full.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use ottla_process::shutdown::Reason;
use ottla_protocol::generated::ErrorCode::{
    CoordinatorLoadInProgress, KafkaStorageError, LeaderNotAvailable, NotLeaderOrFollower,
};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_storage::directory::{CLEAN_SHUTDOWN_FILE, RESERVE_FILE};
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};

use crate::tests::hardening::support::{NONE, TestBroker, batch, code, until};

const TWO_DIRS_PATHS: [&str; 2] = ["/data", "/more"];
pub(super) const TWO_DIRS: [&str; 2] = ["log.dirs=/data,/more", "metadata.log.dir=/meta"];

fn fault(operation: Operation, path_suffix: &str, error: ErrorKind) -> Fault {
    Fault { operation, path_suffix: path_suffix.to_owned(), after: 0, error, written_bytes: 7 }
}

pub(super) fn exists(files: &FaultyFiles, path: &str) -> bool {
    files.exists(Path::new(path)).unwrap()
}

/// In which of the two directories a partition lies.
pub(super) fn place(files: &FaultyFiles, partition: &str) -> &'static str {
    ["/data", "/more"].into_iter().find(|dir| exists(files, &format!("{dir}/{partition}"))).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_takes_its_directory_offline_and_the_others_go_on() {
    for operation in [Operation::Sync, Operation::Write] {
        let files = FaultyFiles::new();
        let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
        assert_eq!(broker.create("t", 4, &[]).await, NONE);
        for index in 0..4 {
            assert_eq!(broker.try_produce(("t", index), batch(1), -1).await.unwrap().error_code, NONE);
        }
        let bad = place(&files, "t-0");
        let same: Vec<i32> = (0..4).filter(|i| place(&files, &format!("t-{i}")) == bad).collect();
        assert_eq!(same.len(), 2, "partitions are spread");
        files.fail(fault(operation, "t-0/00000000000000000000.log", ErrorKind::Other));
        let refused = broker.try_produce(("t", 0), batch(1), -1).await.unwrap();
        assert_eq!(refused.error_code, code(KafkaStorageError), "{:?}", refused.error_message);
        // Nothing is retried, whatever the disk does from now on.
        files.heal();
        for index in 0..4 {
            let offline = same.contains(&index);
            until("the directory's partitions are offline", || async {
                broker.partition_metadata("t", usize::try_from(index).unwrap()).await.leader_id
                    == if offline { -1 } else { 1 }
            })
            .await;
            let answer = broker.try_produce(("t", index), batch(1), -1).await.unwrap();
            assert_eq!(answer.error_code, if offline { code(KafkaStorageError) } else { NONE }, "{index}");
        }
        let metadata = broker.partition_metadata("t", 0).await;
        assert_eq!(
            (metadata.error_code, metadata.offline_replicas.to_vec()),
            (code(LeaderNotAvailable), vec![1])
        );
        assert_eq!(broker.fetch("t", 0).await.error_code, code(KafkaStorageError));
        until("health says so", || async { broker.health().contains(&format!("{bad} is offline")) }).await;
        // The controller was told where they lie, and takes their leadership away.
        until("a new leader epoch", || async { broker.partition_metadata("t", 0).await.leader_epoch == 1 })
            .await;
        // New partitions go where they can be written.
        assert_eq!(broker.create("new", 2, &[]).await, NONE);
        for index in 0..2 {
            assert_eq!(broker.try_produce(("new", index), batch(1), -1).await.unwrap().error_code, NONE);
        }
        broker.stop().await;
        let other = if bad == "/data" { "/more" } else { "/data" };
        assert!(!exists(&files, &format!("{bad}/{CLEAN_SHUTDOWN_FILE}")), "the next start recovers it");
        assert!(exists(&files, &format!("{other}/{CLEAN_SHUTDOWN_FILE}")));
        let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
        assert_eq!(broker.try_produce(("t", 0), batch(1), -1).await.unwrap().error_code, NONE, "repaired");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_an_authorizer_the_health_check_does_not_name_the_topic_that_has_failed() {
    let broker = super::rights::started(&TWO_DIRS).await;
    assert_eq!(broker.create("merger", 1, &[]).await, NONE);
    assert_eq!(broker.produce("merger", batch(1), -1).await, (NONE, 0));
    broker.files.fail(fault(Operation::Sync, "merger-0/00000000000000000000.log", ErrorKind::Other));
    assert_eq!(broker.produce("merger", batch(1), -1).await.0, code(KafkaStorageError));
    let offline = format!("{} is offline", place(&broker.files, "merger-0"));
    until("the report", || async { broker.health().contains(&offline) }).await;
    assert!(!broker.health().contains("merger"), "{}", broker.health());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_stops_when_its_only_directory_fails() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    files.fail(fault(Operation::Sync, "t-0/00000000000000000000.log", ErrorKind::Other));
    assert_eq!(broker.produce("t", batch(1), -1).await.0, code(KafkaStorageError));
    let why = why_it_ends(&broker).await;
    assert!(
        why.contains("all log directories have failed") && why.contains("sync failed in /data/t-0"),
        "{why}"
    );
    broker.stop().await;
    assert!(!exists(&files, &format!("/data/{CLEAN_SHUTDOWN_FILE}")));
    files.heal();
    let broker = TestBroker::start(&files).await;
    assert!(broker.bounds("t").await.1 >= 3, "what was acknowledged is there");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_removed_or_unmounted_is_offline() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    for index in 0..2 {
        assert_eq!(broker.try_produce(("t", index), batch(1), -1).await.unwrap().error_code, NONE);
    }
    let (gone, other) = if place(&files, "t-0") == "/data" { (0, 1) } else { (1, 0) };
    files.remove_dir_all(Path::new(TWO_DIRS_PATHS[gone])).unwrap();
    until("nothing more is acknowledged there", || async {
        broker.try_produce(("t", 0), batch(1), -1).await.unwrap().error_code != NONE
    })
    .await;
    assert_eq!(broker.try_produce(("t", 1), batch(1), -1).await.unwrap().error_code, NONE);
    files.remove_dir_all(Path::new(TWO_DIRS_PATHS[other])).unwrap();
    let why = why_it_ends(&broker).await;
    assert!(why.contains("no longer exists"), "{why}");
    broker.stop().await;
}

/// What the broker cannot go on for. The deadline is kept where no disk holds it up.
pub(super) async fn why_it_ends(broker: &TestBroker) -> String {
    let shutdown = broker.shell.shutdown.clone();
    let asked = async move { tokio::time::timeout(Duration::from_secs(60), shutdown.requested()).await };
    let reason = broker.shell.control.spawn(asked).await.unwrap();
    let Ok(Reason::Fatal(why)) = reason else { panic!("{reason:?}") };
    why
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_writes_reads_and_deletes_and_takes_writes_again() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    for topic in ["t", "u"] {
        assert_eq!(broker.create(topic, 1, &[]).await, NONE);
        assert_eq!(broker.produce(topic, batch(10), -1).await, (NONE, 0));
    }
    files.set_available_bytes(0);
    files.fail(fault(Operation::Write, ".log", ErrorKind::StorageFull));
    let full = broker.produce("t", batch(10), -1).await;
    assert_eq!(full.0, code(KafkaStorageError));
    assert!(!exists(&files, &format!("/data/{RESERVE_FILE}")), "the reserve is there for deletions");
    until("health says so", || async { broker.health().contains("/data has no space left") }).await;
    // Refused before it is tried, in every partition of the directory.
    files.heal();
    assert_eq!(broker.produce("u", batch(1), 1).await.0, code(KafkaStorageError));
    // What was there before is read and deleted, and nothing of the torn write is seen.
    let fetched = broker.fetch("t", 0).await;
    assert_eq!((fetched.error_code, fetched.high_watermark), (NONE, 10));
    assert_eq!(broker.delete_records("t", 4).await, (NONE, 4));
    assert_eq!(broker.delete("u").await, NONE);
    files.set_available_bytes(64 << 20);
    until("writes are taken again", || async { broker.produce("t", batch(1), -1).await == (NONE, 10) }).await;
    assert!(exists(&files, &format!("/data/{RESERVE_FILE}")), "the reserve is taken again");
    until("health says so", || async { broker.health() == "ready" }).await;
    assert_eq!(broker.bounds("t").await, (4, 11));
    broker.stop().await;
    assert!(exists(&files, &format!("/data/{CLEAN_SHUTDOWN_FILE}")), "a full disk is no damage");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_without_room_for_checkpoints_gives_up_deleted_topics_and_takes_new_ones_later() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(5), -1).await, (NONE, 0));
    assert_eq!(broker.delete_records("t", 3).await, (NONE, 3));
    files.fail(fault(Operation::Write, "offset-checkpoint.tmp", ErrorKind::StorageFull));
    assert_eq!(broker.delete("t").await, NONE);
    let is_left =
        || files.list(Path::new("/data")).unwrap().iter().any(|entry| entry.name.starts_with("t-0"));
    until("its files are removed", || async { !is_left() }).await;
    // What is still noted of the old one would hide records of the new one after a crash.
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await.0, code(KafkaStorageError));
    files.heal();
    until("writes are taken", || async { broker.produce("t", batch(1), -1).await == (NONE, 0) }).await;
    let crashed = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    broker.stop().await;
    let broker = TestBroker::start(&crashed).await;
    assert_eq!(broker.bounds("t").await, (0, 1), "what was acknowledged is there");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_is_offline_and_the_others_go_on() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    for topic in ["bad", "good"] {
        assert_eq!(broker.create(topic, 1, &[]).await, NONE);
        for _ in 0..3 {
            assert_eq!(broker.produce(topic, batch(1), -1).await.0, NONE);
        }
    }
    let at = files.operation_count();
    let crashed = files.crash_image(at, ottla_storage::files::faulty::Survival::All, 0);
    broker.stop().await;
    // In the first of three batches: whole ones follow, so that it is no torn end.
    crashed.flip(Path::new("/data/bad-0/00000000000000000000.log"), 70, 0xff).unwrap();
    for round in 0..2 {
        let broker = TestBroker::start(&crashed).await;
        assert_eq!(broker.fetch("bad", 0).await.error_code, code(KafkaStorageError), "{round}");
        for (version, told) in [(5, NotLeaderOrFollower), (6, KafkaStorageError)] {
            assert_eq!(broker.fetch_as(version, "bad", 0, 0).await.error_code, code(told), "{version}");
        }
        assert_eq!(broker.produce("bad", batch(1), -1).await.0, code(KafkaStorageError));
        assert_eq!(broker.partition_metadata("bad", 0).await.leader_id, -1);
        assert_eq!(broker.produce("good", batch(1), -1).await.0, NONE);
        until("health says so", || async { broker.health().contains("1 partition is offline") }).await;
        broker.stop().await;
        assert!(
            !exists(&crashed, &format!("/data/{CLEAN_SHUTDOWN_FILE}")),
            "a stop that is marked as clean would let the next start open the damaged log"
        );
    }
    let broker = TestBroker::start(&crashed).await;
    assert_eq!(broker.fetch("bad", 0).await.error_code, code(KafkaStorageError));
    until("health says so", || async { broker.health().contains("1 partition is offline") }).await;
    assert_eq!(broker.delete("bad").await, NONE);
    until("health says that nothing is offline any more", || async { broker.health() == "ready" }).await;
    broker.stop().await;
    assert!(exists(&crashed, &format!("/data/{CLEAN_SHUTDOWN_FILE}")), "what is left is whole");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_directory_is_lost_does_not_begin_anew_by_itself() {
    for settings in [&["log.dirs=/data"][..], &TWO_DIRS] {
        let files = FaultyFiles::new();
        let broker = TestBroker::start_with(&files, settings).await;
        assert_eq!(broker.create("t", 1, &[]).await, NONE);
        assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
        broker.stop().await;
        let lay = place(&files, "t-0");
        files.remove_dir_all(&Path::new(lay).join("t-0")).unwrap();
        // After an orderly stop, and after one that is not marked as such.
        for round in 0..2 {
            let broker = TestBroker::start_with(&files, settings).await;
            assert_ne!(broker.produce("t", batch(1), -1).await.0, NONE, "{round}");
            until("health says so", || async { broker.health().contains("1 partition is offline") }).await;
            broker.stop().await;
            assert!(!exists(&files, &format!("{lay}/{CLEAN_SHUTDOWN_FILE}")), "{round}");
        }
        let broker = TestBroker::start_with(&files, settings).await;
        assert_eq!(broker.delete("t").await, NONE);
        assert_eq!(broker.create("t", 1, &[]).await, NONE);
        assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0), "this one is new");
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_was_moved_to_another_log_directory_is_not_lost() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    broker.stop().await;
    let from = place(&files, "t-0");
    let to = TWO_DIRS_PATHS.into_iter().find(|path| *path != from).unwrap();
    files.rename(&Path::new(from).join("t-0"), &Path::new(to).join("t-0")).unwrap();
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    until("it serves", || async { broker.produce("t", batch(1), -1).await.0 == NONE }).await;
    assert_eq!((broker.bounds("t").await, place(&files, "t-0")), ((0, 4), to));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_stops_when_the_metadata_log_fails() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    files.fail(fault(Operation::Sync, "__cluster_metadata-0/00000000000000000000.log", ErrorKind::Other));
    assert_eq!(broker.create("u", 1, &[]).await, code(KafkaStorageError));
    let why = why_it_ends(&broker).await;
    assert!(why.contains("the metadata log has failed"), "{why}");
    broker.stop().await;
    files.heal();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 0));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_new_topics_and_takes_them_again() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    files.fail(fault(Operation::Write, ".log", ErrorKind::StorageFull));
    assert_eq!(broker.create("u", 1, &[]).await, code(KafkaStorageError));
    files.heal();
    assert_eq!(broker.create("u", 1, &[]).await, NONE);
    assert_eq!(broker.produce("u", batch(1), -1).await, (NONE, 0));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_without_an_id_comes_again_while_the_controller_can_give_none() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    let ask = async || -> i16 {
        let request = InitProducerIdRequest::default();
        let response: InitProducerIdResponse = broker.client.call(&request, 4).await.unwrap();
        response.error_code
    };
    files.fail(fault(Operation::Write, ".log", ErrorKind::StorageFull));
    assert_eq!(ask().await, code(CoordinatorLoadInProgress));
    files.heal();
    assert_eq!(ask().await, NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_cannot_be_written_is_not_promised() {
    for (error, fatal) in [(ErrorKind::StorageFull, false), (ErrorKind::Other, true)] {
        let files = FaultyFiles::new();
        let broker = TestBroker::start(&files).await;
        assert_eq!(broker.create("t", 1, &[]).await, NONE);
        assert_eq!(broker.produce("t", batch(5), -1).await, (NONE, 0));
        files.fail(fault(Operation::Write, "log-start-offset-checkpoint.tmp", error));
        assert_eq!(broker.delete_records("t", 3).await, (code(KafkaStorageError), -1));
        if fatal {
            let why = why_it_ends(&broker).await;
            assert!(why.contains("cannot write the checkpoints"), "{why}");
        } else {
            files.heal();
            assert_eq!(broker.delete_records("t", 3).await, (NONE, 3));
        }
        broker.stop().await;
        assert_eq!(exists(&files, &format!("/data/{CLEAN_SHUTDOWN_FILE}")), !fatal);
    }
}

/// Index of the last metadata entry that the broker has applied.
fn metadata_index(broker: &TestBroker) -> u64 {
    let text = ottla_broker_clients::metrics::exposition::text(&broker.shell.metrics);
    let index = text.lines().find_map(|line| line.strip_prefix("ottla_metadata_index "));
    index.expect("it is told").parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_opened_is_offline_and_the_others_serve() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    let before = metadata_index(&broker);
    assert_eq!(broker.create("t", 4, &[]).await, NONE);
    for index in 0..4 {
        assert_eq!(broker.try_produce(("t", index), batch(1), -1).await.unwrap().error_code, NONE);
    }
    // Where they lie is told in an entry of its own.
    until("the controller knows where they lie", || async { metadata_index(&broker) >= before + 2 }).await;
    let is_there = |index: i32| place(&files, &format!("t-{index}")) == "/data";
    assert_eq!((0..4).filter(|index| is_there(*index)).count(), 2, "partitions are spread");
    broker.stop().await;

    files.fail(fault(Operation::Read, "/more/meta.properties", ErrorKind::Other));
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    until("health says so", || async { broker.health().contains("/more is offline") }).await;
    for index in 0..4 {
        let leader = broker.partition_metadata("t", usize::try_from(index).unwrap()).await.leader_id;
        assert_eq!(leader, if is_there(index) { 1 } else { -1 });
        let answer = broker.try_produce(("t", index), batch(1), -1).await.unwrap();
        assert_eq!(answer.error_code == NONE, is_there(index), "{index}: {answer:?}");
    }
    assert_eq!(broker.create("new", 2, &[]).await, NONE);
    for index in 0..2 {
        assert_eq!(broker.try_produce(("new", index), batch(1), -1).await.unwrap().error_code, NONE);
    }
    broker.stop().await;

    files.heal();
    let broker = TestBroker::start_with(&files, &TWO_DIRS).await;
    for index in 0..4 {
        let answer = broker.try_produce(("t", index), batch(1), -1).await.unwrap();
        assert_eq!((answer.error_code, answer.base_offset), (NONE, if is_there(index) { 2 } else { 1 }));
    }
    assert_eq!(broker.health(), "ready");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_is_offline_until_the_loss_of_a_segment_is_accepted() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.create("t", 1, &[("segment.bytes", "1048576")]).await, NONE);
    let mut builder = ottla_protocol::records::Builder::new(ottla_protocol::records::Compression::None);
    builder.append(ottla_broker_clients::clock::now_ms(), None, Some(&vec![7; 600_000]), &[]).unwrap();
    let large = builder.finish().unwrap();
    for offset in 0..3 {
        assert_eq!(broker.produce("t", large.clone(), -1).await, (NONE, offset));
    }
    broker.stop().await;
    let dir = Path::new("/data/t-0");
    assert!(files.list(dir).unwrap().iter().any(|entry| entry.name.starts_with("segments.0.")));
    files.remove_file(&dir.join("00000000000000000000.log")).unwrap();
    // This damage is repaired without an operator.
    files.flip(&dir.join("partition.metadata"), 25, 1).unwrap();
    for _ in 0..2 {
        let broker = TestBroker::start(&files).await;
        assert_eq!(broker.fetch("t", 1).await.error_code, code(KafkaStorageError));
        broker.stop().await;
    }
    let found = ottla_storage::mending::examine(&files, dir, ottla_protocol::ids::Offset(3)).unwrap();
    ottla_storage::mending::mend(&files, dir, &found).unwrap();
    let broker = TestBroker::start(&files).await;
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 3));
    assert_eq!(broker.fetch("t", 0).await.error_code, NONE);
    broker.stop().await;
}
