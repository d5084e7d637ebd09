//! `ottla dump proxy` between real clients and a real broker: it shows their whole sessions, and every frame decodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ottla_client_sdk::{Client, Compression, NewTopic, Record, StartAt};
use ottla_integration_tests::broker::{built, free_port, wait_for_end};
use ottla_integration_tests::{BrokerOptions, Cluster, clients, wait_until, work_directory};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Proxy {
    pub address: String,
    child: Child,
    out: NamedTempFile,
}

impl Proxy {
    pub fn start(upstream: &str, more: &[&str]) -> Proxy {
        let address = format!("127.0.0.1:{}", free_port());
        let out = NamedTempFile::new_in(work_directory()).expect("a file");
        let mut command = Command::new(built("ottla"));
        command.args(["dump", "proxy", "--listen", &address, "--upstream", upstream]);
        command.args(["--output", "json"]).args(more).stdout(File::create(out.path()).expect("the file"));
        let child = command.stderr(Stdio::null()).spawn().expect("cargo build -p ottla makes it");
        wait_until(TIMEOUT, "the proxy", || TcpStream::connect(&address).ok());
        Proxy { address, child, out }
    }

    /// Stops the proxy cleanly, and returns all that it has shown.
    pub fn stop(self) -> Vec<Value> {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("own child");
        let status = wait_for_end(self.child, TIMEOUT, "the proxy", self.out.path());
        assert!(status.success(), "{status}");
        let text = std::fs::read_to_string(self.out.path()).expect("the file");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

/// Asserts that every frame was decoded and that every response has its request. Returns the APIs that were seen.
fn judge(client: &str, rows: &[Value]) -> BTreeSet<String> {
    let mut open: BTreeMap<(u64, i64), usize> = BTreeMap::new();
    for row in rows {
        // librdkafka sends extra bytes after its Metadata request. They are noted, and are no error.
        let is_whole = row.get("rest").is_none() || row.get("note").is_some();
        assert!(row.get("error").is_none() && is_whole, "{client}: {row}");
        let connection = row["connection"].as_u64().expect("a number");
        let key = (connection, row["correlation_id"].as_i64().expect("a number"));
        if row["direction"] == "request" {
            *open.entry(key).or_default() += 1;
        } else {
            assert!(row["latency_us"].is_u64(), "{client}: {row}");
            let waits = open.get_mut(&key).unwrap_or_else(|| panic!("{client}: an answer to nothing: {row}"));
            *waits -= 1;
        }
    }
    rows.iter().map(|row| row["api"].as_str().expect("a name").to_owned()).collect()
}

async fn all_that_the_sdk_does(bootstrap: &str) {
    let client = Client::connect(bootstrap).await.expect("a broker");
    let admin = client.admin();
    admin.create_topic(&NewTopic::new("seen").partitions(2)).await.expect("created");
    for compression in [Compression::None, Compression::Gzip(-1), Compression::Snappy, Compression::Zstd(3)] {
        let producer = client.producer().compression(compression).start().await.expect("a producer");
        let record = Record::to("seen").key("k").value("needle-sdk").header("h", Some(b"x"));
        producer.send(record).await.expect("queued").await.expect("written");
        producer.close().await.expect("closed");
    }
    let consumer = client.consumer().start_at(StartAt::Beginning).group("seen").subscribe(["seen"]);
    let mut consumer = consumer.start().expect("a member");
    for _ in 0..4 {
        consumer.recv().await.expect("a record");
    }
    admin.explain_group("seen").await.expect("an explanation");
    consumer.close().await.expect("left");
    admin.describe_quorum().await.expect("a quorum");
    admin.describe_features().await.expect("features");
    admin.delete_topic("seen").await.expect("deleted");
}

#[test]
fn sessions_of_five_clients_are_seen_whole() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    let session = |client: &str, talk: &dyn Fn(&str), needle: &str, apis: usize| {
        let proxy = Proxy::start(&broker.bootstrap(), &[]);
        talk(&proxy.address);
        let rows = proxy.stop();
        let seen = judge(client, &rows);
        println!("{client}: {} frames, {} APIs", rows.len(), seen.len());
        assert!(seen.len() >= apis, "{client}: {seen:?}");
        assert!(rows.iter().any(|row| row.to_string().contains(needle)), "{client}: no {needle}");
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    session("ottla-client-sdk", &|to| runtime.block_on(all_that_the_sdk_does(to)), "needle-sdk", 15);
    let cat = |to: &str| {
        let path = work_directory().join(format!("needle-{}", std::process::id()));
        std::fs::write(&path, "needle-cat\n").expect("a file");
        clients::kcat(&["-b", to, "-P", "-t", "cat", "-p", "0", "-l", path.to_str().expect("a path")]);
        std::fs::remove_file(&path).expect("own file");
        let read = clients::kcat(&["-b", to, "-C", "-t", "cat", "-p", "0", "-o", "beginning", "-e", "-q"]);
        assert_eq!(read, "needle-cat\n");
        clients::kcat(&["-b", to, "-L"]);
    };
    session("kcat", &cat, "needle-cat", 5);
    for (script, apis) in [("confluent.py", 10), ("kafka_python.py", 10), ("aio.py", 8)] {
        let talk = |to: &str| {
            let text = clients::python(script, &[to]);
            assert!(text.ends_with("all checks hold\n"), "{text}");
        };
        session(script, &talk, "\"value\"", apis);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_with_three_brokers_is_seen_whole() {
    let cluster = Cluster::start(&[]);
    let proxy = Proxy::start(&cluster.brokers[0].address(), &[]);
    let client = Client::connect(&proxy.address).await.expect("a broker");
    client.admin().create_topic(&NewTopic::new("spread").partitions(3)).await.expect("created");
    let producer = client.producer().start().await.expect("a producer");
    for partition in 0..3 {
        let record = Record::to("spread").partition(partition).value("needle");
        producer.send(record).await.expect("queued").await.expect("written");
    }
    producer.close().await.expect("closed");
    let leaders = client.admin().describe_topic("spread").await.expect("there").partitions;
    let leaders: BTreeSet<_> = leaders.iter().filter_map(|partition| partition.leader).collect();
    let rows = proxy.stop();
    judge("ottla-client-sdk", &rows);
    let produced = rows.iter().filter(|row| row["api"] == "Produce" && row["direction"] == "request");
    let connections: BTreeSet<_> = produced.map(|row| row["connection"].as_u64()).collect();
    assert_eq!((leaders.len(), connections.len()), (3, 3), "{leaders:?}, {connections:?}");
}
