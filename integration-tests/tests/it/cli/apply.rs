//! `ottla diff`, `apply` and `export` on real brokers.

use std::path::Path;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{end_of, interrupt, rows, run_with, spawn, text};
use ottla_integration_tests::cluster::Cluster;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::{Broker, BrokerOptions};
use serde_json::Value;
use tempfile::TempDir;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A directory of files, and the address of the cluster for them.
struct Project {
    address: String,
    directory: TempDir,
}

impl Project {
    fn new(address: String) -> Project {
        Project { address, directory: tempfile::tempdir().expect("a directory") }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).expect("a file");
    }

    /// Checks the exit code, and returns all output. `DIR` stands for the directory.
    #[track_caller]
    fn run_with(&self, line: &str, input: &str, code: i32) -> String {
        let line = line.replace("DIR", self.directory.path().to_str().expect("a path"));
        let output = run_with(&self.address, &Vec::from_iter(line.split(' ')), input.as_bytes());
        let said = text(&[output.stdout, output.stderr].concat());
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        said
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        self.run_with(line, "", code)
    }
}

/// A broker with a registry, a listener for the superuser `ANONYMOUS`, and the address of one with SCRAM.
fn secured_broker() -> (Broker, String) {
    let (open, secured) = (free_port(), free_port());
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS;User:admin")
        .set("ottla.registry.listener", format!("127.0.0.1:{}", free_port()))
        .start();
    (broker, format!("127.0.0.1:{secured}"))
}

#[test]
fn the_example_is_applied_and_its_export_has_no_difference() {
    let (broker, _) = secured_broker();
    let project = Project::new(broker.bootstrap());
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/cluster-as-files/cluster");
    for file in std::fs::read_dir(example).expect("the example").map(|entry| entry.expect("a file").path()) {
        let text = std::fs::read_to_string(&file).expect("text").replace("replicas: 3", "replicas: 1");
        let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
        project.write(name, &text.replace("passwordEnv: BILLING_PASSWORD", "passwordFile: password"));
    }
    assert!(project.run("diff DIR", 1).contains("+ topic shop.orders\n+     partitions: 6\n"));
    assert!(project.run("apply DIR --yes", 2).contains("passwordFile"));
    project.write("password", "dummy-secret\n");
    assert!(project.run("apply DIR", 2).contains("needs --yes"));
    assert!(!project.run("apply DIR --yes", 0).contains("dummy-secret"));
    assert!(project.run("diff DIR --prune shop.*", 0).ends_with("No differences.\n"));
    let exported = project.run("export", 0);
    for part in [
        "name: shop.customers",
        "retention.ms: 30d",
        "{name: billing}",
        "produce: 10MiB",
        "subject: shop.orders-value",
    ] {
        assert!(exported.contains(part), "{part}: {exported}");
    }
    project.run_with("diff - --prune *", &exported, 0);
}

#[test]
fn a_plan_that_the_cluster_refuses_or_that_loses_records_changes_nothing() {
    let broker = Broker::start_default();
    let project = Project::new(broker.bootstrap());
    project.run("topic create kept -c retention.ms=-1", 0);
    project.run("topic create orders old -c retention.ms=30d", 0);
    let hour_ago = std::time::UNIX_EPOCH.elapsed().expect("a time").as_millis() - 3_600_000;
    project.run_with(&format!("produce orders --timestamp {hour_ago}"), "a\nb\n", 0);
    let topics = |orders: &str, kept: &str| {
        project.write(
            "t.yaml",
            &format!(
                "topics:\n- name: new\n- name: orders\n  settings:\n    {orders}\n- {{name: kept, {kept}}}\n"
            ),
        );
    };
    let unlimited = "settings: {retention.ms: -1}";
    topics("retention.mss: 1d", unlimited);
    assert!(project.run("apply DIR --yes", 2).contains("t.yaml:5: topic orders: INVALID_CONFIG"));
    topics("retention.ms: 1m", unlimited);
    let refusal = project.run("apply DIR --yes", 2);
    assert!(
        refusal.contains("affects up to 2 of 2 records") && refusal.contains("requires --allow-data-loss"),
        "{refusal}"
    );
    topics("retention.ms: 1d", "partitions: 1");
    assert!(
        project.run("apply DIR --yes", 2).contains("Omitting retention.ms ends the unlimited retention.")
    );
    project.run("topic describe new", 3);

    topics("retention.ms: 1d", unlimited);
    let rows = project.run("apply DIR --prune old --yes -o json", 0);
    let rows = rows.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let done = Vec::from_iter(
        rows.filter(|row| row["kind"] == "done").map(|row| format!("{} {}", row["action"], row["name"])),
    );
    assert_eq!(done, [r#""create" "new""#, r#""change" "orders""#, r#""delete" "old""#]);
}

#[test]
fn a_plan_beyond_the_limit_of_partitions_changes_nothing() {
    let broker =
        BrokerOptions::default().set("ottla.partitions.max", "15000").set("num.partitions", "6000").start();
    let project = Project::new(broker.bootstrap());
    project.run("topic create a b --partitions 1", 0);
    for topics in [
        "{name: c}, {name: d}, {name: e}",
        "{name: a, partitions: 9000}, {name: b, partitions: 9000}",
        "{name: a, partitions: 9500}, {name: c}",
    ] {
        let said = project.run_with("apply - --yes", &format!("topics: [{topics}]"), 2);
        assert!(said.contains("the plan adds") && said.contains("at most 15000 partitions"), "{said}");
    }
    project.run_with("diff -", "topics: [{name: c}, {name: d}]", 1);
    project.run_with("diff - --prune *", "topics: [{name: a, partitions: 1}, {name: b, partitions: 1}]", 0);
}

#[test]
fn a_permission_that_the_files_lack_is_reported_or_for_a_kafka_user_revoked() {
    let (broker, _) = secured_broker();
    let project = Project::new(broker.bootstrap());
    project.write("topics.yaml", "topics: [{name: pay}]");
    project.run("apply DIR --yes", 0);
    project.run("acl add bob --allow read --topic pa*", 0);
    assert!(project.run("diff DIR", 1).contains("! ACL: User:bob may READ"));
    assert!(project.run("apply DIR --yes", 0).contains("The files lack 1 ACL"));
    project.write("bob.yaml", "{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: bob}}");
    assert!(project.run("apply DIR --yes", 0).contains("deleted ACL: User:bob may READ"));
    assert_eq!(project.run("diff DIR", 0), "No differences.\n");
}

#[test]
fn a_changed_password_is_noticed_and_a_limited_user_gets_an_incomplete_plan() {
    let (broker, secured) = secured_broker();
    let mut project = Project::new(broker.bootstrap());
    project.write("admin", "dummy-1");
    project.write("app", "dummy-2");
    project.write(
        "c.yaml",
        "topics: [{name: shop.a}, {name: shop.b}]\nusers: [{name: admin, passwordFile: admin}, {name: app, passwordFile: app}]
acls: [{user: app, allow: [describe, describe-configs], topic: shop.a}]",
    );
    project.run("apply DIR --yes", 0);
    assert!(project.run("diff DIR", 0).contains("the passwords of 2 users were not compared"));

    project.address = secured;
    let login = |user| format!("--user {user} --mechanism scram-sha-512 --password-file DIR/{user}");
    assert_eq!(project.run(&format!("diff DIR {}", login("admin")), 0), "No differences.\n");
    project.write("app", "dummy-3");
    assert!(
        project
            .run(&format!("apply DIR --yes {}", login("admin")), 0)
            .contains("changed user app (password)")
    );
    let limited = |line: &str, code| {
        project.run_with(&format!("{line} {}", login("app")), "topics: [{name: shop.a}]", code)
    };
    limited("diff -", 0);
    let misspelled = "topics: [{name: shop.a, settings: {retention.mss: 1}}]";
    assert!(
        project
            .run_with(&format!("diff - {}", login("app")), misspelled, 2)
            .contains("did you mean retention.ms?")
    );
    assert!(limited("diff - --prune shop.*", 1).contains("incomplete: there may be more topics in 'shop.*'"));
    assert!(limited("apply DIR --yes", 5).contains("lacks the Describe permission on 1 topic (shop.b)"));
}

#[test]
fn replicas_are_added_and_removed_together_with_new_partitions() {
    let cluster = Cluster::combined(&[]);
    let project = Project::new(cluster.bootstrap());
    for (partitions, replicas, minimum) in [(2, 1, 1), (4, 3, 2), (4, 2, 2)] {
        let file = format!(
            "topics: [{{name: t, partitions: {partitions}, replicas: {replicas}, settings: {{min.insync.replicas: {minimum}}}}}]"
        );
        project.run_with("apply - --yes", &file, 0);
        project.run_with("produce t", "a\n", 0);
    }
    let exported = project.run("export", 0);
    assert!(exported.starts_with("topics:\n  - name: t\n    partitions: 4\n    replicas: 2\n"), "{exported}");
    assert!(!project.run("config describe topic t", 0).contains("throttled"));
    assert!(
        project.run_with("apply - --yes", "topics: [{name: t, replicas: 4}]", 2).contains("only 3 brokers")
    );
}

#[test]
fn an_unfinished_move_is_cancelled_when_the_file_is_reverted() {
    let cluster = Cluster::combined(&[]);
    let project = Project::new(cluster.bootstrap());
    let with_replicas = |count| format!("topics: [{{name: t, partitions: 1, replicas: {count}}}]");
    project.run_with("apply - --yes", &with_replicas(1), 0);
    project.run_with("produce t --compression none", &format!("{}\n", "x".repeat(100_000)).repeat(160), 0);
    project.write("c.yaml", &with_replicas(2));
    let directory = project.directory.path().to_str().expect("a path");
    let mut slow = spawn(&cluster, &["apply", directory, "--yes", "--throttle", "1KiB"]);
    wait_until(Duration::from_secs(60), "the move", || rows(&cluster, &["topic", "move"]).pop());
    interrupt(slow.id());
    assert_eq!(end_of(&mut slow), Some(130));
    assert!(project.run("export", 1).contains("# Incomplete: topic t has no `replicas`"));

    project.run_with("apply - --yes", &with_replicas(1), 0);
    assert_eq!(rows(&cluster, &["topic", "move"]), Vec::<Value>::new());
    assert!(project.run("export", 0).contains("replicas: 1\n"));
}
