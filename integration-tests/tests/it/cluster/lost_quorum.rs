//! What reports say and what clients can do when a majority of the coordinators is down.

use std::collections::BTreeSet;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::{TIMEOUT, partial_rows, rows, run, said, said_with, text};
use ottla_integration_tests::requests::{produce_request, records};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::produce::ProduceResponse;
use serde_json::{Value, json};

/// The JSON lines of a command that may fail.
fn report(cluster: &Cluster, arguments: &[&str]) -> Vec<Value> {
    let output = run(cluster, &[arguments, &["--output", "json"]].concat());
    text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn causes(cluster: &Cluster, arguments: &[&str]) -> Vec<String> {
    report(cluster, arguments).iter().filter_map(|row| Some(row["cause"].as_str()?.to_owned())).collect()
}

/// Creates the topic `t` with one leader on each broker, and waits until all of them know it.
fn create_topic(cluster: &Cluster) {
    said(cluster, &["topic", "create", "t", "--partitions", "3", "--replication-factor", "3"]);
    for broker in &cluster.brokers {
        let mut connection = Connection::open(broker.socket_address());
        wait_until(TIMEOUT, "the topic", || {
            (connection.metadata("t").topics[0].error_code == 0).then_some(())
        });
    }
}

/// Kills all brokers but one, and waits until that has noticed.
fn leave_only(cluster: &mut Cluster, id: i32) -> &Node {
    let index = usize::try_from(id - 1).expect("a broker's id");
    cluster.brokers.iter_mut().enumerate().filter(|(other, _)| *other != index).for_each(|(_, it)| it.kill());
    let survivor = &cluster.brokers[index];
    wait_until(TIMEOUT, "the isolation", || survivor.health().filter(|it| it.1.starts_with("isolated: ")));
    survivor
}

#[test]
fn the_partitions_of_dead_brokers_are_reported_as_offline() {
    let mut cluster = Cluster::combined(&[]);
    create_topic(&cluster);
    let survivor = leave_only(&mut cluster, 3);
    assert!(!survivor.log_text().contains("this broker is fenced"));

    let health = wait_until(TIMEOUT, "both dead brokers to be reported", || {
        report(&cluster, &["health"]).pop().filter(|it| it["brokers"] == 1)
    });
    let counts = ["controller", "offline", "under_min_isr", "broken_links"].map(|key| health[key].clone());
    assert_eq!(counts, [json!(null), json!(2), json!(1), json!([])], "{health}");
    assert_eq!(causes(&cluster, &["topic", "why", "t"]), ["no-controller", "no-leader", "too-few-replicas"]);
}

#[test]
fn the_command_reads_and_describes_a_topic_on_the_last_broker() {
    let mut cluster = Cluster::combined(&[]);
    said(&cluster, &["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"]);
    said_with(&cluster, &["produce", "t"], b"a\nb\n");
    let leader = rows(&cluster, &["topic", "describe", "t"])[0]["leader"].as_i64().expect("a leader");
    leave_only(&mut cluster, i32::try_from(leader).expect("a broker's id"));

    let output = run(&cluster, &["consume", "t"]);
    let remarks = text(&output.stderr);
    assert_eq!((text(&output.stdout).as_str(), output.status.code()), ("a\nb\n", Some(1)), "{remarks}");
    assert!(remarks.contains("records from offset 2 on may exist on other brokers"), "{remarks}");
    assert_eq!(said(&cluster, &["consume", "t", "--count", "1"]), "a\n");
    assert_eq!(said(&cluster, &["consume", "t", "--from", "-1", "--follow", "--count", "1"]), "b\n");
    let described = &partial_rows(&cluster, &["topic", "describe", "t"])[0];
    assert_eq!((&described["replicas"][0], &described["end"]), (&json!(leader), &json!(null)), "{described}");
}

#[test]
fn commands_say_when_no_broker_can_confirm_its_metadata() {
    const UNCONFIRMED: &str = "metadata may be out of date";
    let mut cluster = Cluster::combined(&[]);
    create_topic(&cluster);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("topics.yaml");
    std::fs::write(&file, said(&cluster, &["export"])).expect("a file");
    let diff = ["diff", file.to_str().expect("text")];
    assert_eq!(run(&cluster, &diff).status.code(), Some(0));
    assert_eq!(text(&run(&cluster, &["topic", "list"]).stderr), "");
    leave_only(&mut cluster, 3);

    for (arguments, code) in [
        (&["topic", "list"][..], 1),
        (&["quota", "list"], 1),
        (&["export", "--timeout", "2s"], 4),
        (&[&diff[..], &["--timeout", "2s"]].concat(), 4),
    ] {
        let output = run(&cluster, arguments);
        assert!(text(&output.stderr).contains(UNCONFIRMED), "{arguments:?}: {output:?}");
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
    }
}

#[test]
fn dead_coordinators_are_not_reported_as_broken_links() {
    let mut cluster = Cluster::start(&[]);
    create_topic(&cluster);
    cluster.coordinators.iter_mut().for_each(Node::kill);
    let health = wait_until(TIMEOUT, "the coordinators to be reported", || {
        report(&cluster, &["health"]).pop().filter(|it| it["unreachable_coordinators"] != json!([]))
    });
    let counts = ["is_healthy", "brokers", "offline", "broken_links"].map(|key| health[key].clone());
    assert_eq!(counts, [json!(false), json!(3), json!(0), json!([])], "{health}");
    assert_eq!(causes(&cluster, &["topic", "why", "t"]), ["no-controller"]);
}

#[test]
fn the_last_broker_keeps_the_connection_of_librdkafka_and_serves_reads() {
    let mut cluster = Cluster::combined(&[]);
    let mut admin = Connection::open(cluster.brokers[0].socket_address());
    let (topic, record) = (admin.create_replicated_topic("t", 1, 3, &[]), Batch::of(&[b"v"], 0).encode());
    let leader_on = |connection: &mut Connection| connection.metadata("t").topics[0].partitions[0].leader_id;
    let leader = leader_on(&mut admin);
    let address = cluster.brokers[usize::try_from(leader - 1).expect("a leader")].socket_address();
    let mut client = Connection::open(address);
    let software = ApiVersionsRequest {
        client_software_name: "librdkafka".into(),
        client_software_version: "2.0.2".into(),
        ..Default::default()
    };
    let _: ApiVersionsResponse = client.ask(&software, 3);
    wait_until(TIMEOUT, "a write", || (client.produce(&topic, &record, 9).error_code == 0).then_some(()));
    leave_only(&mut cluster, leader);

    let mut detours = BTreeSet::new();
    wait_until(TIMEOUT, "detours to both other brokers", || {
        let response: ProduceResponse = client.ask(&produce_request(&topic, &record, 1, 9), 9);
        if response.responses[0].partition_responses[0].error_code == ErrorCode::NotLeaderOrFollower.code() {
            detours.insert(leader_on(&mut client));
            assert_eq!(leader_on(&mut client), leader);
        }
        (detours.len() == 2).then_some(())
    });
    assert_eq!(detours, (1..=3).filter(|id| *id != leader).collect());
    assert!(!records(&client.fetch(&topic, 0, 11)).is_empty());
}

#[test]
fn the_console_of_a_broker_without_a_quorum_says_that_it_is_starting() {
    let mut cluster = Cluster::prepare_combined(&[("ottla.console.enable", "false")]);
    cluster.brokers[1].start();
    let (status, text) = wait_until(TIMEOUT, "the HTTP listener", || {
        cluster.brokers[1].get("/console/").filter(|it| it.0 != 404)
    });
    assert!(status == 503 && text.starts_with("the broker is starting"), "{status} {text}");
    [0, 2].into_iter().for_each(|index| cluster.brokers[index].start());
    wait_until(TIMEOUT, "the end of the start", || {
        cluster.brokers[1].get("/console/").filter(|it| it.0 == 404)
    });
}
