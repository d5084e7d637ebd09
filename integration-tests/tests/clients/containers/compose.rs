//! Tests the compose files of `deploy`: the cluster of `make cluster-up`, which must be reachable from this machine and
//! from its own network, the same cluster with TLS and logins, and a single broker.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli;
use ottla_integration_tests::clients::{self, JavaTries};

use super::engine::{self, shell};
use crate::cluster::history::{History, wait_for_full_isrs};

const MANUAL_NETWORK: &str = "--network ottla_default";

/// A compose project with its own name and ports, so that a developer's cluster is not affected. Dropping it removes
/// it.
struct Project {
    name: String,
    ports: [u16; 3],
    /// The password of `admin`, if the cluster requires logins.
    password: Option<&'static str>,
}

impl Project {
    fn new(name: &str, password: Option<&'static str>) -> Project {
        let name = format!("ottla-it-{}-{name}", std::process::id());
        Project { name, ports: [free_port(), free_port(), free_port()], password }
    }

    fn outside(&self) -> [String; 3] {
        self.ports.map(|port| format!("127.0.0.1:{port}"))
    }

    fn run(&self, arguments: &[&str]) -> bool {
        let ports = self.ports.iter().zip(1..).map(|(port, i)| (format!("OTTLA_PORT_{i}"), port.to_string()));
        let mut command = Command::new(clients::root().join("scripts/cluster-up"));
        command.args(arguments).env("COMPOSE_PROJECT_NAME", &self.name).envs(ports).stdin(Stdio::null());
        command.env_remove("SECURE").env_remove("OTTLA_ADMIN_PASSWORD");
        if let Some(password) = self.password {
            command.envs([("SECURE", "1"), ("OTTLA_ADMIN_PASSWORD", password)]);
        }
        command.status().is_ok_and(|status| status.success())
    }

    /// Runs commands of the manual in the repository's root, with this project's network in place of that of `make cluster-up`.
    fn follow(&self, commands: &str, password: &str) -> Output {
        let script = commands.replace(MANUAL_NETWORK, &format!("--network {}_default", self.name));
        let mut shell = Command::new("bash");
        shell.args(["-ec", &script]).current_dir(clients::root()).env("OTTLA_ADMIN_PASSWORD", password);
        shell.stdin(Stdio::null()).output().expect("bash runs")
    }
}

/// The commands with which the manual runs a container on the network of the open cluster, and on that of the secure one.
fn manual_commands() -> [String; 2] {
    let page = std::fs::read_to_string(clients::root().join("docs/operate/containers.md")).expect("the page");
    let blocks: Vec<&str> = page.split("\n\n").filter(|block| block.contains(MANUAL_NETWORK)).collect();
    let [open, secure] = blocks[..] else { panic!("each of these blocks needs a test: {blocks:#?}") };
    // The other lines of the first block start monitoring and remove the cluster.
    let open = open.lines().find(|line| line.contains(MANUAL_NETWORK)).expect("the block has it");
    [open, secure].map(str::to_owned)
}

/// Asserts the outcome of a command, and that its output has `expected`.
#[track_caller]
fn check(output: &Output, succeeds: bool, expected: &str) {
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() == succeeds && said.contains(expected), "{}: {said}", output.status);
}

impl Drop for Project {
    fn drop(&mut self) {
        let removed = self.run(&["delete"]);
        assert!(removed || std::thread::panicking(), "{} is removed", self.name);
    }
}

#[test]
fn the_cluster_of_the_compose_file_serves_inside_and_outside() {
    engine::require(&engine::SERVER_IMAGES);
    let mut project = Project::new("open", None);
    assert!(project.run(&[]), "the cluster comes up");
    let outside = project.outside();
    let history = History::begin_at(&outside.join(","), "composed", Duration::from_millis(5));
    wait_for_full_isrs(&outside[1], "composed");
    let network = format!("--network={}_default", project.name);
    let inside = shell(&["--rm", &network], "kcat -L -b broker-2:9092");
    for broker in ["broker-1:9092", "broker-2:9092", "broker-3:9092"] {
        assert!(
            inside.contains(&format!(" at {broker}")),
            "{broker} is not told to others in its network:\n{inside}"
        );
    }
    let told =
        engine::docker(&["run", "--rm", &network, "ottla", "-b", "broker-1:9092", "cluster", "brokers"]);
    assert!(told.contains("broker-3:9092"), "{told}");
    let [command, _] = manual_commands();
    check(&project.follow(&command, ""), true, "healthy");
    // The relay is refused unless the brokers have racks and a bucket.
    let addresses = outside.join(",");
    cli::said(&addresses, &["config", "set", "topic", "composed", "ottla.relay.enable=true"]);
    history.wait_for_progress();
    // Changes are applied to one container after the other, while the others serve.
    project.ports[2] = free_port();
    assert!(project.run(&[]), "the change is made");
    wait_for_full_isrs(&format!("127.0.0.1:{}", project.ports[2]), "composed");
    history.wait_for_progress();
    assert!(history.end() > 0);
}

#[test]
fn the_secure_cluster_serves_who_logs_in_and_nobody_else() {
    engine::require(&engine::SERVER_IMAGES);
    let mut project = Project::new("secure", Some("kept by nobody="));
    assert!(project.run(&[]), "the cluster comes up");
    project.password = None;
    assert!(
        project.run(&["down"]) && project.run(&[]),
        "it comes up again, without a word about its security"
    );
    let (outside, ca) = (project.outside().join(","), clients::root().join("deploy/certificates/ca.pem"));
    let mut tries = JavaTries::default();
    for (password, expected) in [("kept by nobody=", "ok"), ("guessed", "Authentication failed")] {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let settings = [
            ("bootstrap.servers", outside.as_str()),
            ("security.protocol", "SASL_SSL"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", ca.to_str().expect("a path of text")),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.jaas.config", &format!("{module} required username=\"admin\" password=\"{password}\";")),
        ];
        tries.add("secured", &settings, expected);
    }
    tries.run();
    applications_in_the_network_log_in(&project, "kept by nobody=");
    let mark = format!("{}_secure", project.name);
    engine::docker(&["volume", "inspect", &mark]);
    drop(project);
    assert!(engine::try_docker(&["volume", "inspect", &mark]).is_err(), "a deleted cluster is forgotten");
}

fn applications_in_the_network_log_in(project: &Project, password: &str) {
    let [anonymous, login] = manual_commands();
    check(&project.follow(&login, password), true, "healthy");
    check(&project.follow(&login, "guessed"), false, "Authentication failed");
    // The command would retry these until its timeout.
    let briefly = |command: &str| command.replace(" -b ", " --timeout 5s -b ");
    check(&project.follow(&briefly(&anonymous), password), false, "requires TLS");
    check(
        &project.follow(&briefly(&login.replace(":9092", ":9094")), password),
        false,
        "requires a certificate",
    );

    // Each broker leads a partition, so a client has to reach and trust all of them under the names that it is told.
    let instead = |command: &str| login.replace("cluster health", command);
    check(&project.follow(&instead("topic create inside --partitions 3"), password), true, "inside");
    for partition in 0..3 {
        let produce = instead(&format!("produce inside --partition {partition} <<<record-{partition}"));
        check(&project.follow(&produce.replace("--rm", "--rm --interactive"), password), true, "1 record");
    }
    let consumed = project.follow(&instead("consume inside --from beginning --to end"), password);
    (0..3).for_each(|partition| check(&consumed, true, &format!("record-{partition}")));
}

#[test]
fn a_broker_alone_serves() {
    engine::require(&engine::SERVER_IMAGES);
    let name = format!("ottla-it-{}-single", std::process::id());
    let port = free_port().to_string();
    let compose = |arguments: &[&str]| {
        let is_plugin = engine::try_docker(&["compose", "version"]).is_ok();
        let mut command = Command::new(if is_plugin { "docker" } else { "docker-compose" });
        command.args(is_plugin.then_some("compose")).args(["--project-name", &name, "--file"]);
        command.arg(clients::root().join("deploy/single.yaml")).args(arguments).env("OTTLA_PORT", &port);
        command.status().is_ok_and(|status| status.success())
    };
    let is_up = compose(&["up", "--detach"]);
    let mut tries = JavaTries::default();
    tries.add("alone", &[("bootstrap.servers", &format!("127.0.0.1:{port}"))], "ok");
    let network = format!("--network={name}_default");
    let served = std::panic::catch_unwind(|| {
        tries.run();
        let told =
            engine::docker(&["run", "--rm", &network, "ottla", "-b", "broker:9092", "cluster", "brokers"]);
        assert!(told.contains("broker:9092"), "others in its network are sent elsewhere: {told}");
    });
    assert!(compose(&["down", "--volumes"]) && is_up, "the file is in order");
    served.expect("the broker serves");
}
