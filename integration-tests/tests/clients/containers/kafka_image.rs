//! The image `ottla-kafka` in the place of apache/kafka: started by Testcontainers' module for Rust, and used by the commands of
//! compose files. The modules for Java, Go, Python and Node are in `examples`.

use std::process::{Command, Output};
use std::time::Duration;

use ottla_integration_tests::clients;
use ottla_integration_tests::wait::wait_until;
use testcontainers::ImageExt as _;
use testcontainers::runners::SyncRunner as _;
use testcontainers_modules::kafka::apache::{KAFKA_PORT, Kafka};

use super::engine::{self, docker};

const IMAGE: &str = "ottla-kafka";
const READY_LINES: [&str; 2] = ["Transitioning from RECOVERY to RUNNING", "Kafka Server started"];
const PATIENCE: Duration = Duration::from_secs(60);

/// A container that runs the image's own command, without a network. Dropping it removes it.
struct Node {
    name: String,
}

impl Node {
    fn start(name: &str, options: &[&str]) -> Node {
        let node = Node { name: container_name(name) };
        docker(&[&["run", "--detach", "--network=none", "--name", &node.name], options, &[IMAGE]].concat());
        node
    }

    /// Its standard output so far.
    fn said(&self) -> String {
        docker(&["logs", &self.name])
    }

    fn wait_until_it_says_ready(&self) {
        let is_ready = |said: String| READY_LINES.iter().all(|line| said.contains(line));
        wait_until(PATIENCE, "the ready lines", || is_ready(self.said()).then_some(()));
    }

    fn exec(&self, script: &str) -> Output {
        Command::new("docker").args(["exec", &self.name, "sh", "-c", script]).output().expect("docker runs")
    }

    /// Asserts a script's exit code, and returns its standard output, or the error output if it is to fail.
    #[track_caller]
    fn ends_with(&self, code: i32, script: &str) -> String {
        let output = self.exec(script);
        assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
        String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).expect("it is text")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Otherwise `scripts/test/containers` removes it.
        engine::try_docker(&["rm", "--force", "--volumes", &self.name]).ok();
    }
}

fn container_name(name: &str) -> String {
    format!("ottla-it-{}-kafka-{name}", std::process::id())
}

#[test]
fn the_module_for_rust_starts_it() {
    engine::require(&[IMAGE]);
    let image = Kafka::default().with_name(IMAGE).with_tag("latest");
    let kafka = image.with_container_name(container_name("module")).start().unwrap();
    let address = format!("127.0.0.1:{}", kafka.get_host_port_ipv4(KAFKA_PORT).unwrap());
    // Each file is one record.
    let file = clients::root().join("rustfmt.toml");
    clients::kcat(&["-b", &address, "-P", "-t", "files", file.to_str().unwrap()]);
    let read = clients::kcat(&["-b", &address, "-C", "-t", "files", "-e", "-f", "%s"]);
    assert_eq!(read.trim(), std::fs::read_to_string(file).unwrap().trim());
}

#[test]
fn commands_of_compose_files_work_and_sigterm_stops_it_cleanly() {
    engine::require(&[IMAGE]);
    let node = Node::start("commands", &[]);
    node.wait_until_it_says_ready();
    let topics = |code, options: &str| {
        node.ends_with(
            code,
            &format!("/opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 {options}"),
        )
    };
    node.ends_with(0, "nc -z localhost 9092 && bash -c 'echo >/dev/tcp/localhost/9092'");
    node.ends_with(1, "nc -z localhost 9099");
    let brokers = node.ends_with(0, "kafka-broker-api-versions.sh --bootstrap-server=localhost:9092");
    assert_eq!(brokers, "localhost:9092 (id: 1 rack: null)\n");
    node.ends_with(1, "kafka-broker-api-versions.sh --bootstrap-server localhost:9099");
    node.ends_with(1, "kafka-topics --bootstrap-server localhost:9099 --list");

    let create = "--create --topic orders --partitions 3 --replication-factor=1 --config retention.ms=7000";
    assert_eq!(topics(0, create), "Created topic orders.\n");
    topics(1, create);
    assert_eq!(topics(0, &format!("{create} --if-not-exists")), "");
    topics(0, "--create --topic other");
    assert_eq!(topics(0, "--list --exclude-internal"), "orders\nother\n");
    assert_eq!(topics(0, "--list --topic 'or.*'"), "orders\n");
    let described = topics(0, "--describe --topic orders");
    assert!(described.contains("partitions 3") && described.contains("retention.ms=7000"), "{described}");
    assert!(topics(1, "--alter --topic orders").contains("lacks the option --alter"));
    assert!(topics(1, "--create --topic").contains("--topic needs a value"));
    topics(0, "--delete --topic other");
    assert_eq!(topics(0, "--list --exclude-internal"), "orders\n");
    node.ends_with(0, "cd /usr/share/doc && ls bash/copyright libc6/copyright ../common-licenses/GPL-3");

    docker(&["stop", "--time=60", &node.name]);
    assert_eq!(docker(&["wait", &node.name]), "0");
    let log = Command::new("docker").args(["logs", &node.name]).output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&log).trim_end().ends_with("stopped"));
}

#[test]
fn confluents_start_creates_the_users_of_kafka_storage_and_refuses_a_zookeeper_elsewhere() {
    engine::require(&[IMAGE]);
    let start = |name: &str, zookeeper: &str| {
        let zookeeper = format!("--env=KAFKA_ZOOKEEPER_CONNECT={zookeeper}:2181");
        Node::start(name, &["--entrypoint=/etc/confluent/docker/run", &zookeeper])
    };
    let refused = start("zookeeper", "zookeeper");
    assert_ne!(docker(&["wait", &refused.name]), "0");

    let node = start("confluent", "localhost");
    node.wait_until_it_says_ready();
    assert!(node.ends_with(1, "kafka-storage format --feature a=1").contains("lacks the option --feature"));
    let format = "kafka-storage format -t id --add-scram 'SCRAM-SHA-512=[name=ann,password=secret]'";
    node.ends_with(0, &format!("echo \"{format}\" >>/etc/confluent/docker/configure"));
    docker(&["restart", &node.name]);
    let has_user = || node.exec("ottla user list | grep ann").status.success();
    wait_until(PATIENCE, "the user", || has_user().then_some(()));
}

#[test]
fn a_broker_that_does_not_serve_is_not_announced() {
    engine::require(&[IMAGE]);
    let without_quorum = Node::start(
        "waiting",
        &[
            "--env=KAFKA_PROCESS_ROLES=broker",
            "--env=KAFKA_NODE_ID=2",
            "--env=KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
            "--env=KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094",
            "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092",
        ],
    );
    let is_alive = || without_quorum.exec("ottla-broker health --live").status.success();
    wait_until(PATIENCE, "the broker to be alive", || is_alive().then_some(()));
    let refused = Node::start("refused", &["--env=KAFKA_NUM_PARTITIONS=many"]);
    assert_ne!(docker(&["wait", &refused.name]), "0");
    assert_eq!([without_quorum.said(), refused.said()], ["", ""]);
}
