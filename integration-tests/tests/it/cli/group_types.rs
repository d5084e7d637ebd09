//! `ottla group` and `ottla config` with consumer, share and streams groups. The members are raw requests, which stay until told to leave.

use ottla_client_sdk::Client;
use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with, text};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology,
};
use serde_json::{Value, json};

const LEAVE: i32 = -1;
const RESET: [&str; 7] = ["group", "reset", "g", "--topic", "t", "--to", "2"];

/// A broker with five records in the only partition of `t`.
fn started() -> (Broker, Connection) {
    let broker = BrokerOptions::default().set("group.streams.initial.rebalance.delay.ms", 0).start();
    said(&broker, &["topic", "create", "t", "--partitions", "1"]);
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n4\n5\n");
    let connection = Connection::open(broker.address());
    (broker, connection)
}

fn described(broker: &Broker, fields: &[&str]) -> Value {
    let row = rows(broker, &["group", "describe", "g"]).remove(0);
    fields.iter().map(|field| row[field].clone()).collect()
}

/// Goes through the commands with the group `g`. `heartbeat` sends one of the member `m` with an epoch, and returns the member's next
/// epoch and whether it has got its work.
fn administer(broker: &Broker, group_type: &str, mut heartbeat: impl FnMut(i32) -> (i32, bool)) {
    let mut epoch = 0;
    wait_until(TIMEOUT, "an assignment", || {
        let is_assigned;
        (epoch, is_assigned) = heartbeat(epoch);
        is_assigned.then_some(())
    });
    let listed = rows(broker, &["group", "list", "--type", group_type]);
    assert_eq!((&listed[0]["group"], &listed[0]["group_type"]), (&json!("g"), &json!(group_type)));
    assert!(rows(broker, &["group", "list", "--type", "classic"]).is_empty());
    let fields = ["group_type", "state", "topic", "member_ids", "member_epoch"];
    assert_eq!(described(broker, &fields), json!([group_type, "Stable", "t", ["m"], epoch]));
    assert!(said(broker, &["group", "describe", "g"]).contains(&format!("type {group_type}, epoch {epoch}")));
    assert!(text(&run(broker, &RESET).stderr).contains("has members"));
    assert!(!run(broker, &["group", "delete", "g", "--yes"]).status.success());

    heartbeat(LEAVE);
    said(broker, &RESET);
    said(broker, &["group", "reset", "g", "--all-topics", "--shift", "1"]);
    let fields = ["group_type", "state", "committed", "lag"];
    assert_eq!(described(broker, &fields), json!([group_type, "Empty", 3, 2]));
    said(broker, &["group", "delete", "g", "--yes"]);
    assert_eq!(run(broker, &["group", "describe", "g"]).status.code(), Some(3));
}

#[test]
fn a_consumer_group_is_administered() {
    let (broker, mut connection) = started();
    administer(&broker, "consumer", |member_epoch| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let reply: ConsumerGroupHeartbeatResponse = connection.ask(&request, 1);
        (reply.member_epoch, reply.assignment.is_some_and(|it| !it.topic_partitions.is_empty()))
    });
}

#[test]
fn a_share_group_is_administered() {
    let (broker, mut connection) = started();
    administer(&broker, "share", |member_epoch| {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        let reply: ShareGroupHeartbeatResponse = connection.ask(&request, 1);
        (reply.member_epoch, reply.assignment.is_some_and(|it| !it.topic_partitions.is_empty()))
    });
}

#[test]
fn a_streams_group_is_administered() {
    let (broker, connection) = started();
    administer(&broker, "streams", streams_member(connection, &["t"]));
}

#[test]
fn a_task_has_no_partition_in_a_source_that_is_too_small() {
    let (broker, connection) = started();
    said(&broker, &["topic", "create", "u", "--partitions", "2"]);
    let mut heartbeat = streams_member(connection, &["t", "u"]);
    wait_until(TIMEOUT, "tasks", || heartbeat(0).1.then_some(()));
    let rows = rows(&broker, &["group", "describe", "g"]);
    let places: Value = rows.iter().map(|row| json!([row["topic"], row["partition"]])).collect();
    assert_eq!(places, json!([["t", 0], ["u", 0], ["u", 1]]));
}

/// The heartbeat, as [`administer`] needs it, of a member whose only subtopology reads `sources`.
fn streams_member(mut connection: Connection, sources: &[&str]) -> impl FnMut(i32) -> (i32, bool) {
    let source_topics = sources.iter().map(|topic| (*topic).into()).collect();
    let part = Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() };
    move |member_epoch| {
        let request = StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            process_id: Some("p".into()),
            rebalance_timeout_ms: 60_000,
            topology: (member_epoch == 0)
                .then(|| Topology { subtopologies: vec![part.clone()], ..Default::default() }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        let reply: StreamsGroupHeartbeatResponse = connection.ask(&request, 0);
        (reply.member_epoch, reply.active_tasks.is_some_and(|tasks| !tasks.is_empty()))
    }
}

#[test]
fn a_share_group_is_created_by_its_start_offsets_and_forgets_a_topic() {
    let (broker, _) = started();
    said(&broker, &[&RESET[..], &["--share"]].concat());
    assert_eq!(described(&broker, &["group_type", "committed"]), json!(["share", 2]));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let admin = Client::connect(&broker.bootstrap()).await.expect("connected").admin();
        admin.delete_share_offsets("g", &["t"]).await.expect("deleted");
        assert!(admin.share_offsets("g").await.expect("offsets").is_empty());
    });
}

#[test]
fn a_dead_letter_topic_that_is_missing_or_not_enabled_causes_a_warning() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "dlq.plain"]);
    said(&broker, &["topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true"]);
    let warning = |topic: &str| {
        let setting = format!("errors.deadletterqueue.topic.name={topic}");
        let output = run(&broker, &["config", "set", "group", "g", &setting]);
        assert!(output.status.success(), "{output:?}");
        text(&output.stderr)
    };
    assert!(warning("dlq.typo").contains("dlq.typo does not exist"));
    assert!(warning("dlq.plain").contains("dlq.plain is not enabled"));
    assert_eq!([warning("dlq.jobs"), warning("")], ["", ""]);
    let illegal = run(&broker, &["config", "set", "group", "g", "errors.deadletterqueue.topic.name=dlq.a b"]);
    assert!(text(&illegal.stderr).contains("Topic name is invalid"), "{illegal:?}");
}

#[test]
fn the_settings_of_a_group_are_set_and_unset() {
    const KEY: &str = "consumer.session.timeout.ms";
    let broker = Broker::start_default();
    said(&broker, &["config", "set", "group", "g", &format!("{KEY}=50000")]);
    let set = rows(&broker, &["config", "describe", "group", "g"]);
    assert_eq!((set.len(), &set[0]["value"]), (1, &json!("50000")));
    let refused = run(&broker, &["config", "set", "group", "g", &format!("{KEY}=5")]);
    assert!(text(&refused.stderr).contains("in the range 45000 to 60000"));
    assert_eq!(run(&broker, &["config", "unset", "group", "g", "typo"]).status.code(), Some(3));
    said(&broker, &["config", "unset", "group", "g", KEY]);
    assert!(rows(&broker, &["config", "describe", "group", "g"]).is_empty());
}
