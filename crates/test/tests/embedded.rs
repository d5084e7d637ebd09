//! Brokers and clusters as the tests of users have them.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client_sdk::{Client, Record, StartAt};
use ottla_test::{Broker, Cluster};

const DEADLINE: Duration = Duration::from_secs(60);

async fn write(address: &str, value: &'static str) {
    let producer = Client::connect(address).await.unwrap().producer().start().await.unwrap();
    producer.send(Record::to("t").value(value)).await.unwrap().await.unwrap();
    producer.close().await.unwrap();
}

async fn read(address: &str, count: usize) -> Vec<String> {
    let client = Client::connect(address).await.unwrap();
    let group = client.consumer().start_at(StartAt::Beginning).group("g").subscribe(["t"]);
    let mut consumer = group.start().unwrap();
    let mut values = Vec::new();
    for _ in 0..count {
        let record = tokio::time::timeout(DEADLINE, consumer.recv()).await.unwrap().unwrap();
        values.push(String::from_utf8(record.value().unwrap().to_vec()).unwrap());
    }
    consumer.close().await.unwrap();
    values
}

#[tokio::test]
async fn brokers_side_by_side_share_nothing() {
    let brokers = ["a", "b", "c"].map(|value| (Broker::start().unwrap(), value));
    for (broker, value) in &brokers {
        write(broker.address(), value).await;
    }
    for (broker, value) in &brokers {
        assert_eq!(read(broker.address(), 1).await, [*value]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_outlast_the_stop_of_each_node_and_of_all() {
    let mut cluster = Cluster::start().unwrap();
    let address = cluster.address().to_owned();
    for ((id, value), node) in [(1, "a"), (2, "b"), (3, "c")].into_iter().zip(address.split(',')) {
        write(&address, value).await;
        cluster.stop_node(id).unwrap();
        assert!(TcpStream::connect(node).is_err());
        write(&address, value).await;
        cluster.start_node(id).unwrap();
        Client::connect(node).await.unwrap();
    }
    [1, 2, 3, 3].into_iter().for_each(|id| cluster.stop_node(id).unwrap());
    // The first of these is stopped again while it waits for a second node.
    cluster.start_node(2).unwrap();
    cluster.stop_node(2).unwrap();
    [1, 2, 3, 3].into_iter().for_each(|id| cluster.start_node(id).unwrap());
    assert_eq!(read(&address, 6).await, ["a", "a", "b", "b", "c", "c"]);
    assert_eq!(cluster.stop_node(0).unwrap_err().to_string(), "there is no node 0: the nodes are 1, 2 and 3");
}

#[test]
fn bad_settings_are_refused_by_name() {
    for (key, value, expected) in [
        ("num.partitons", "3", "did you mean num.partitions?"),
        ("num.partitions", "many", "num.partitions"),
        ("log.dirs", "data", "log.dirs is chosen by ottla-test"),
    ] {
        let errors = [Broker::start_with(&[(key, value)]).err(), Cluster::start_with(&[(key, value)]).err()];
        for error in errors.map(|error| error.unwrap().to_string()) {
            assert!(error.contains(expected), "{error}");
        }
    }
}

/// What a broker could leave behind in its process.
fn traces() -> String {
    let count = |path: &std::path::Path| std::fs::read_dir(path).unwrap().count();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    // Without the real-time signals, of which the C library takes some.
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    let caught = u64::from_str_radix(caught.trim(), 16).unwrap() & 0x7fff_ffff;
    format!(
        "{} threads, {} descriptors, {} temporary files, signals {caught:x}\n{}",
        count("/proc/self/task".as_ref()),
        count("/proc/self/fd".as_ref()),
        count(&std::env::temp_dir()),
        std::fs::read_to_string("/proc/self/limits").unwrap(),
    )
}

#[test]
fn the_process_is_left_as_it_was() {
    const INSIDE: &str = "OTTLA_TEST_INSIDE";
    if std::env::var_os(INSIDE).is_none() {
        // In a process of its own, without the threads and files of other tests.
        let directory = tempfile::tempdir().unwrap();
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "the_process_is_left_as_it_was"]).env(INSIDE, "1");
        let ran = test.env("TMPDIR", directory.path()).env("KAFKA_NUM_PARTITIONS", "many").output().unwrap();
        let said = String::from_utf8_lossy(&ran.stdout);
        assert!(said.contains("1 passed"), "{said}");
        return;
    }
    let clients = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // The first runtime of a process opens descriptors that tokio keeps.
    drop(clients());
    let before = traces();
    let (broker, mut cluster) = (Broker::start().unwrap(), Cluster::start().unwrap());
    for address in [broker.address(), cluster.address()] {
        clients().block_on(async {
            write(address, "a").await;
            read(address, 1).await;
        });
    }
    cluster.stop_node(1).unwrap();
    cluster.start_node(1).unwrap();
    assert_ne!(traces(), before);
    drop((broker, cluster));
    // The system lists a thread for a moment after it has been joined.
    let dropped = Instant::now();
    while traces() != before && dropped.elapsed() < Duration::from_secs(10) {
        std::thread::yield_now();
    }
    assert_eq!(traces(), before);
}
