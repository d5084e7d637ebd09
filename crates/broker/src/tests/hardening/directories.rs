//! Data directories that come, go and change places between two starts.

use std::io::ErrorKind;
use std::path::Path;

use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::checkpoint::write_atomically;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation};
use ottla_storage::meta::MetaProperties;

use crate::tests::hardening::support::{NONE, TestBroker, batch};

/// The metadata log has a directory of its own.
const BESIDE: &str = "metadata.log.dir=/meta";

/// What a broker leaves that had one topic with three records.
async fn used(settings: &[&str]) -> FaultyFiles {
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(3), -1).await, (NONE, 0));
    broker.stop().await;
    files
}

/// A broker starts, and the records are there.
async fn serves(files: &FaultyFiles, settings: &[&str]) {
    let broker = TestBroker::start_with(files, settings).await;
    assert_eq!(broker.bounds("t").await, (0, 3));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_move_the_metadata_log_found_no_new_cluster() {
    let files = used(&["log.dirs=/data"]).await;
    for (settings, expected) in [
        (&["log.dirs=/more,/data"][..], "from /data into /more"),
        (&["log.dirs=/data", BESIDE][..], "from /data into /meta"),
    ] {
        let refused = TestBroker::refusal(&files, settings).await;
        assert!(refused.contains("set metadata.log.dir=/data, or move"), "{refused}");
        assert!(refused.contains(expected), "{refused}");
    }
    serves(&files, &["log.dirs=/data"]).await;
    // It does as it was told, in both ways.
    serves(&files, &["log.dirs=/more,/data", "metadata.log.dir=/data"]).await;
    let log = |dir: &str| Path::new(dir).join("__cluster_metadata-0");
    files.rename(&log("/data"), &log("/more")).unwrap();
    serves(&files, &["log.dirs=/more,/data"]).await;
    files.rename(&log("/more"), &log("/meta")).unwrap();
    serves(&files, &["log.dirs=/more,/data", BESIDE]).await;
    serves(&files, &["log.dirs=/data,/more", BESIDE]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_is_founded_that_would_not_know_the_partitions() {
    for (settings, lost) in [
        (&["log.dirs=/data"][..], &["/data/__cluster_metadata-0", "/data/.ottla-quorum-member"][..]),
        (&["log.dirs=/data", BESIDE][..], &["/meta"][..]),
    ] {
        let files = used(settings).await;
        for path in lost.iter().map(Path::new) {
            files.remove_dir_all(path).or_else(|_no_directory| files.remove_file(path)).unwrap();
        }
        let refused = TestBroker::refusal(&files, settings).await;
        assert!(refused.contains("/data holds partitions (t-0, ...)"), "{refused}");
        assert!(files.exists(Path::new("/data/t-0")).unwrap(), "it is not set aside");
    }
}

/// The file system refuses `/data` from now on.
fn refuse_data(files: &FaultyFiles) {
    for path in ["/data/meta.properties", "/data/__cluster_metadata-0/quorum-state"] {
        refuse(files, Operation::Read, path);
    }
}

fn refuse(files: &FaultyFiles, operation: Operation, path: &str) {
    files.fail(Fault {
        operation,
        path_suffix: path.to_owned(),
        after: 0,
        error: ErrorKind::PermissionDenied,
        written_bytes: 0,
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_is_founded_while_a_log_directory_cannot_be_read() {
    let files = used(&["log.dirs=/data"]).await;
    refuse_data(&files);
    let refused = TestBroker::refusal(&files, &["log.dirs=/new,/data"]).await;
    assert!(refused.contains("/data cannot be read"), "{refused}");
    files.heal();
    let refused = TestBroker::refusal(&files, &["log.dirs=/new,/data"]).await;
    assert!(refused.contains("from /data into /new"), "{refused}");
    serves(&files, &["log.dirs=/data"]).await;
}

/// The coordinators would only say that it belongs to another cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_coordinator_is_told_that_its_directory_is_apache_kafkas() {
    let other = TestBroker::combined(1, "").await;
    let quorum = format!("controller.quorum.bootstrap.servers={}", other.coordinator().await);
    let (files, log) = (FaultyFiles::new(), Path::new("/data/__cluster_metadata-0"));
    files.create_dir_all(log).unwrap();
    let (cluster_id, directory_id) = ("q94HsDmOQB2N0MRuyM8UHw".to_owned(), Uuid([7; 16]));
    let meta = MetaProperties { cluster_id, node_id: BrokerId(2), directory_id };
    meta.write(&files, Path::new("/data")).unwrap();
    let state = br#"{"leaderId":1,"leaderEpoch":4,"votedId":-1,"data_version":0}"#;
    write_atomically(&files, &log.join("quorum-state"), state).unwrap();
    let settings = ["log.dirs=/data", "node.id=2", "process.roles=broker", &quorum];
    let refused = TestBroker::refusal(&files, &settings).await;
    assert!(refused.contains("quorum-state was written by Apache Kafka"), "{refused}");
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_does_without_a_log_directory_that_cannot_be_made() {
    let files = FaultyFiles::new();
    refuse(&files, Operation::CreateDir, "/more");
    let broker = TestBroker::start_with(&files, &["log.dirs=/data,/more"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    broker.stop().await;
}

/// Produces to the partition that is not in `/data`: it gets `expected` as its offset.
async fn goes_on(files: &FaultyFiles, log_dirs: &str, partition: i32, expected: i64) {
    let broker = TestBroker::start_with(files, &[log_dirs, BESIDE]).await;
    let answer = broker.try_produce(("t", partition), batch(1), -1).await.unwrap();
    assert_eq!((answer.error_code, answer.base_offset), (NONE, expected));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stays_who_it_is_whatever_becomes_of_its_first_log_directory() {
    let files = FaultyFiles::new();
    let broker = TestBroker::start_with(&files, &["log.dirs=/data,/more", BESIDE]).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    for index in 0..2 {
        let answer = broker.try_produce(("t", index), batch(1), -1).await.unwrap();
        assert_eq!(answer.error_code, NONE);
    }
    broker.stop().await;
    let is_safe = |index: &i32| files.exists(Path::new(&format!("/more/t-{index}"))).unwrap();
    let safe = (0..2).find(is_safe).expect("partitions are spread");

    refuse_data(&files);
    goes_on(&files, "log.dirs=/data,/more", safe, 1).await;
    files.heal();
    files.remove_dir_all(Path::new("/data")).unwrap();
    goes_on(&files, "log.dirs=/data,/more", safe, 2).await;
    goes_on(&files, "log.dirs=/more,/data", safe, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_data_directory_has_an_id_of_its_own() {
    for (metadata, dir) in [("metadata.log.dir=/more", "/more"), (BESIDE, "/meta")] {
        let settings = ["log.dirs=/data,/more", metadata];
        let files = used(&settings).await;
        let id = |dir: &str| MetaProperties::read(&files, Path::new(dir)).unwrap().unwrap().directory_id;
        assert_ne!(id("/data"), id(dir));
        serves(&files, &settings).await;
        assert!(!files.exists(&Path::new(dir).join(".ottla-directory-id")).unwrap(), "it is in one place");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_must_not_create_a_cluster_starts_only_with_its_data() {
    let settings = ["log.dirs=/data", "ottla.cluster.create.enable=false"];
    let refused = TestBroker::refusal(&FaultyFiles::new(), &settings).await;
    assert!(refused.contains("/data has no metadata log") && refused.contains("mount"), "{refused}");
    serves(&used(&settings[..1]).await, &settings).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_log_directories_with_one_id_are_refused() {
    let files = used(&["log.dirs=/data", BESIDE]).await;
    files.create_dir_all(Path::new("/copy")).unwrap();
    let meta = MetaProperties::read(&files, Path::new("/data")).unwrap().unwrap();
    meta.write(&files, Path::new("/copy")).unwrap();
    let settings = ["log.dirs=/data,/copy", BESIDE];
    let refused = TestBroker::refusal(&files, &settings).await;
    assert!(refused.contains("/data and /copy have the same directory.id"), "{refused}");
    files.remove_dir_all(Path::new("/copy")).unwrap();
    serves(&files, &settings).await;
}
