//! Replicas that are moved between the log directories of a running broker.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_transport::client::Client;

use crate::tests::hardening::gates::GatedFiles;
use crate::tests::hardening::support::{NONE, TestBroker, batch, code, numbered, until};

const SETTINGS: [&str; 2] = ["log.dirs=/a,/b,/c", "metadata.log.dir=/meta"];
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const RECORDS: i64 = 500;

/// A broker with a topic in `/a`, of more records than one step of a throttled move copies.
async fn with_topic(files: &FaultyFiles) -> TestBroker {
    let broker = TestBroker::start_with(files, &SETTINGS).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    for _ in 0..5 {
        assert_eq!(broker.produce("t", batch(RECORDS as usize / 5), -1).await.0, NONE);
    }
    assert_eq!(shown(&broker).await, ["/a"]);
    broker
}

pub async fn move_to(client: &Client, path: &str) -> i16 {
    let topics =
        vec![AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0], ..Default::default() }];
    let dirs = vec![AlterReplicaLogDir { path: path.into(), topics, ..Default::default() }];
    let request = AlterReplicaLogDirsRequest { dirs, ..Default::default() };
    let response: AlterReplicaLogDirsResponse = client.call(&request, 2).await.unwrap();
    response.results[0].partitions[0].error_code
}

/// The directories in which DescribeLogDirs shows the replica, and what it says of a copy.
async fn shown(broker: &TestBroker) -> Vec<String> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let response: DescribeLogDirsResponse = broker.client.call(&request, 4).await.unwrap();
    let shown = response.results.iter().filter_map(|result| {
        let replica = result.topics.first()?.partitions.first()?;
        let state = match (replica.is_future_key, replica.partition_size, replica.offset_lag) {
            (false, _, _) => "",
            (true, 1.., 1..RECORDS) => " partly",
            (true, _, _) => " future",
        };
        Some(format!("{}{state}", result.log_dir))
    });
    shown.collect()
}

/// Waits until this is shown, and no other directory has anything of the topic.
async fn settles(broker: &TestBroker, expected: &[&str]) {
    let count_in = |dir: &str| {
        broker.files.list(Path::new(dir)).unwrap().iter().filter(|entry| entry.name.starts_with("t-")).count()
    };
    let is_tidy = |dir: &str| count_in(dir) == expected.iter().filter(|it| it.starts_with(dir)).count();
    let is_reached =
        || async { shown(broker).await == expected && ["/a", "/b", "/c"].into_iter().all(is_tidy) };
    until(&format!("{expected:?}"), is_reached).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_consumers_notice_no_move_and_the_old_directory_is_not_needed_afterwards() {
    let files = FaultyFiles::new();
    let (broker, is_done) = (with_topic(&files).await, AtomicBool::new(false));
    let moves = async {
        for path in ["/b", "/a", "/b", "/c"] {
            assert_eq!(move_to(&broker.client, path).await, NONE);
            settles(&broker, &[path]).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let load = async {
        let mut sequence = 0;
        while !is_done.load(Ordering::Relaxed) {
            let offset = RECORDS + i64::from(sequence);
            assert_eq!(broker.produce("t", numbered(sequence), -1).await, (NONE, offset));
            let fetched = broker.fetch("t", offset).await;
            assert_eq!((fetched.error_code, fetched.high_watermark), (NONE, offset + 1));
            sequence += 1;
        }
        sequence
    };
    let ((), count) = tokio::join!(moves, load);
    let crashed = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    broker.stop().await;

    let broker = TestBroker::start_with(&crashed, &["log.dirs=/c", SETTINGS[1]]).await;
    until("it leads", || async { broker.partition_metadata("t", 0).await.leader_id == 1 }).await;
    let (last, end) = (numbered(count - 1), RECORDS + i64::from(count));
    assert_eq!(broker.produce("t", last, -1).await, (NONE, end - 1), "a repeated batch");
    assert_eq!(broker.bounds("t").await, (0, end));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_move_is_redirected_cancelled_resumed_and_ends_with_its_topic() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    broker.configure("", RATE, "1").await;
    // The first step uses up the rate for all of them.
    for (path, expected) in [
        ("/b", &["/a", "/b partly"][..]),
        ("/c", &["/a", "/c future"]),
        ("/a", &["/a"]),
        ("/b", &["/a", "/b future"]),
    ] {
        assert_eq!(move_to(&broker.client, path).await, NONE);
        settles(&broker, expected).await;
    }
    broker.stop().await;

    let broker = TestBroker::start_with(&files, &SETTINGS).await;
    settles(&broker, &["/a", "/b partly"]).await;
    broker.configure("", RATE, "1000000000").await;
    settles(&broker, &["/b"]).await;
    assert_eq!(broker.bounds("t").await, (0, RECORDS));

    broker.configure("", RATE, "1").await;
    assert_eq!(move_to(&broker.client, "/c").await, NONE);
    until("a copy", || async { shown(&broker).await.len() == 2 }).await;
    assert_eq!(broker.delete("t").await, NONE);
    settles(&broker, &[]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_into_a_full_or_failing_directory_is_given_up_and_nothing_goes_offline() {
    let files = FaultyFiles::new();
    let broker = with_topic(&files).await;
    let healthy = broker.health();
    files.set_available_bytes(1 << 20);
    assert_eq!(move_to(&broker.client, "/b").await, code(ErrorCode::KafkaStorageError));
    // Enough to begin, but not for the log.
    files.set_available_bytes((16 << 20) + 100);
    assert_eq!(move_to(&broker.client, "/b").await, NONE);
    settles(&broker, &["/a"]).await;
    files.set_available_bytes(u64::MAX);
    for (operation, error) in
        [(Operation::Write, ErrorKind::StorageFull), (Operation::Sync, ErrorKind::Other)]
    {
        let path_suffix = "-future/00000000000000000000.log".to_owned();
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 9 });
        assert_eq!(move_to(&broker.client, "/b").await, NONE);
        settles(&broker, &["/a"]).await;
        files.heal();
    }
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, RECORDS));
    assert_eq!(broker.health(), healthy);
    assert_eq!(move_to(&broker.client, "/b").await, NONE);
    settles(&broker, &["/b"]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_panics_is_given_up_and_can_be_repeated() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &SETTINGS).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(100), -1).await.0, NONE);
    gated.panic_once("-future/00000000000000000000.log");
    for expected in ["/a", "/b"] {
        assert_eq!(move_to(&broker.client, "/b").await, NONE);
        settles(&broker, &[expected]).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_chosen_before_its_topic_exists_is_remembered() {
    let broker = TestBroker::start_with(&FaultyFiles::new(), &SETTINGS).await;
    assert_eq!(move_to(&broker.client, "/c").await, code(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await.0, NONE);
    assert_eq!(shown(&broker).await, ["/c"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_described_as_absolute_and_named_either_way() {
    let absolute = std::env::current_dir().unwrap().join("data").display().to_string();
    let broker = TestBroker::start_with(&FaultyFiles::new(), &[&format!("log.dirs={absolute}/")]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(shown(&broker).await, [absolute.as_str()]);
    for path in [absolute.as_str(), "data", "./data/"] {
        assert_eq!(move_to(&broker.client, path).await, NONE, "{path}");
    }
    for path in ["/data", ""] {
        assert_eq!(move_to(&broker.client, path).await, code(ErrorCode::LogDirNotFound), "{path}");
    }
    broker.stop().await;
}
