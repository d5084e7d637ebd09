//! `ottla dump proxy` between real clients and a real broker: it shows their whole sessions, and every frame decodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ottla_client_sdk::{Client, Compression, NewTopic, Record, StartAt};
use ottla_integration_tests::broker::{built, free_port, wait_for_end};
use ottla_integration_tests::clients::JavaTries;
use ottla_integration_tests::{BrokerOptions, Cluster, cli, clients, wait_until, work_directory};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::tls::CertificateFiles;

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

    /// Stops the proxy cleanly, and returns the frames that it has shown.
    pub fn stop(self) -> Vec<Value> {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("own child");
        let status = wait_for_end(self.child, TIMEOUT, "the proxy", self.out.path());
        assert!(status.success(), "{status}");
        let text = std::fs::read_to_string(self.out.path()).expect("the file");
        let rows = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        rows.filter(|row| row["direction"] != "closed").collect()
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

#[test]
fn sessions_with_tls_on_both_sides_are_seen_whole() {
    const PASSWORD: &str = "correct-horse";
    let files = CertificateFiles::new();
    let store = files.store("host.pem", &files.authority.host(&["localhost", "127.0.0.1"]));
    let (ca, client) = (files.path("ca.pem"), files.path("client-store.pem"));
    let (open, with_password, mutual) = (free_port(), free_port(), free_port());
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let _broker = BrokerOptions::default()
        .port(open)
        .set(
            "listeners",
            format!(
                "PLAINTEXT://127.0.0.1:{open},SASL_SSL://localhost:{with_password},SSL://localhost:{mutual}"
            ),
        )
        .set("ssl.keystore.location", &store)
        .set("ssl.truststore.location", &ca)
        .set("listener.name.ssl.ssl.client.auth", "required")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.sasl_ssl.plain.sasl.jaas.config", format!("{module} user_alice=\"{PASSWORD}\";"))
        .set("group.initial.rebalance.delay.ms", 0)
        .start();
    let jaas = format!("{module} username=\"alice\" password=\"{PASSWORD}\";");
    files.write("record", "needle-cat\n");
    for (port, protocol, options, of_java, of_kcat) in [
        (
            with_password,
            "SASL_SSL",
            &[][..],
            [("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas.as_str())],
            &[("sasl.mechanism", "PLAIN"), ("sasl.username", "alice"), ("sasl.password", PASSWORD)][..],
        ),
        (
            mutual,
            "SSL",
            &["--certificate", &client, "--listen-ca", &ca],
            [("ssl.keystore.type", "PEM"), ("ssl.keystore.location", &client)],
            &[("ssl.certificate.location", &client), ("ssl.key.location", &client)],
        ),
    ] {
        let options = [&["--ca", &ca, "--listen-certificate", &store], options].concat();
        let proxy = Proxy::start(&format!("localhost:{port}"), &options);
        let common = [("bootstrap.servers", proxy.address.as_str()), ("security.protocol", protocol)];
        let mut java = JavaTries::default();
        java.add(
            protocol,
            &[&common[..], &[("ssl.truststore.type", "PEM"), ("ssl.truststore.location", &ca)], &of_java]
                .concat(),
            "ok",
        );
        java.run();
        let settings = [&common[..], &[("ssl.ca.location", &ca)], of_kcat].concat();
        let settings = Vec::from_iter(settings.iter().map(|(key, value)| format!("-X{key}={value}")));
        let record = files.path("record");
        clients::kcat(&Vec::from_iter(
            settings.iter().map(String::as_str).chain(["-P", "-t", protocol, "-l", &record]),
        ));
        let rows = proxy.stop();
        let apis = judge(protocol, &rows);
        assert!(["Produce", "Fetch", "JoinGroup"].iter().all(|api| apis.contains(*api)), "{apis:?}");
        assert_eq!(apis.contains("SaslAuthenticate"), port == with_password);
        let text = Value::from(rows).to_string();
        assert!(text.contains("needle-cat") && !text.contains(PASSWORD));
    }
}

#[test]
fn a_client_certificate_is_not_lent_to_other_hosts() {
    let files = CertificateFiles::new();
    let (broker, certificate) = (format!("127.0.0.1:{}", free_port()), files.path("client-store.pem"));
    let output =
        cli::run(&broker, &["dump", "proxy", "--listen", "0.0.0.0:0", "--certificate", &certificate]);
    assert_eq!(output.status.code(), Some(2));
    assert!(cli::text(&output.stderr).contains("--listen-ca FILE"), "{output:?}");
}
