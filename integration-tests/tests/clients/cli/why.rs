//! `ottla errors`, `ottla topic why`, and what `ottla group why` says beyond its findings.

use ottla_integration_tests::cli::{
    TIMEOUT, end_of, interrupt, lines_of, quick_groups, rows, run, said, said_with, spawn, text,
};
use ottla_integration_tests::{Broker, wait_until};
use ottla_test_support::InTime as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::rd::config_at;

/// The lines of one kind, also of a command that ends with 3.
fn of_kind(broker: &Broker, kind: &str, line: &str) -> Vec<Value> {
    let arguments: Vec<&str> = line.split(' ').chain(["--output", "json"]).collect();
    let lines = text(&run(broker, &arguments).stdout);
    let rows = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    rows.filter(|row| row["kind"] == kind).collect()
}

fn causes(broker: &Broker, kind: &str, line: &str) -> Vec<Value> {
    of_kind(broker, kind, line).iter().map(|row| row["cause"].clone()).collect()
}

fn producer(broker: &Broker, settings: &[(&str, &str)]) -> BaseProducer {
    config_at(&broker.bootstrap(), settings).create().expect("a producer")
}

fn send(producer: &BaseProducer, topic: &str) {
    producer.send(BaseRecord::<(), str>::to(topic).payload("x")).expect("room");
    producer.flush(TIMEOUT).expect("an answer");
}

#[test]
fn a_refused_producer_is_named_wherever_one_asks() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t", "--config", "cleanup.policy=compact"]);
    said(&broker, &["group", "reset", "g", "--topic", "t", "--to", "beginning"]);
    let mut follower = spawn(&broker, &["errors", "--follow", "--topic", "t"]);
    let lines = lines_of(follower.stdout.take());
    let client_id = format!("keyless\u{1b}[2J{}", "x".repeat(100));
    let keyless = producer(&broker, &[("client.id", &client_id)]);
    for count in 1..=2 {
        send(&keyless, "t");
        let line = lines.recv_timeout(TIMEOUT).in_time("a line");
        assert!(line.contains(&format!("INVALID_RECORD Produce #{count} client \"keyless")), "{line}");
    }
    interrupt(follower.id());
    assert_eq!(end_of(&mut follower), Some(0));

    for line in ["errors --api produce --error invalid-record", "topic why t", "group why g"] {
        let errors = of_kind(&broker, "error", line);
        let found: Vec<_> =
            errors.iter().map(|it| json!([it["client_id"], it["error"], it["count"]])).collect();
        assert_eq!(found, [json!([client_id, "INVALID_RECORD", 2])], "{line}");
        let shown = said(&broker, &line.split(' ').collect::<Vec<_>>());
        assert!(shown.contains("INVALID_RECORD") && !shown.contains('\u{1b}'), "{shown}");
    }
    assert_eq!(causes(&broker, "finding", "topic why t"), ["producer-refused"]);
    assert!(rows(&broker, &["errors", "--topic", "other"]).is_empty());
    assert_eq!(run(&broker, &["errors", "--api", "prodcue"]).status.code(), Some(2));
}

#[test]
fn a_group_that_never_came_to_exist_shows_its_errors() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    let settings = [("group.id", "g"), ("session.timeout.ms", "3000"), ("heartbeat.interval.ms", "1000")];
    let member: BaseConsumer = config_at(&broker.bootstrap(), &settings).create().expect("a consumer");
    member.subscribe(&["t"]).expect("a subscription");
    let error = wait_until(TIMEOUT, "the refusal", || {
        drop(member.poll(std::time::Duration::ZERO));
        of_kind(&broker, "error", "group why g")
            .into_iter()
            .find(|row| row["error"] == "INVALID_SESSION_TIMEOUT")
    });
    assert_eq!((&error["tie"], &error["api"]), (&json!("group"), &json!("JoinGroup")));
    let output = run(&broker, &["group", "why", "g"]);
    assert!(text(&output.stdout).starts_with("problem (member-refused): "), "{output:?}");
    assert!(output.status.code() == Some(3) && !text(&output.stderr).contains("hint"), "{output:?}");
}

#[test]
fn an_expired_transactional_id_is_named() {
    let broker = Broker::start_with(&[("transactional.id.expiration.ms", "500")]);
    said(&broker, &["topic", "create", "t"]);
    let idle = producer(&broker, &[("transactional.id", "idle")]);
    idle.init_transactions(TIMEOUT).expect("an id");
    wait_until(TIMEOUT, "the expiry", || rows(&broker, &["transaction", "list"]).is_empty().then_some(()));
    idle.begin_transaction().expect("a transaction");
    idle.send(BaseRecord::<(), str>::to("t").payload("x")).expect("room");
    for line in ["errors", "topic why t"] {
        let error = wait_until(TIMEOUT, "the refusal", || {
            of_kind(&broker, "error", line).into_iter().find(|it| it["transactional_id"] == "idle")
        });
        assert!(error["reason"].to_string().contains("the transactional id has expired"), "{error}");
    }
}

#[test]
fn a_topic_tells_who_writes_and_where_its_records_go() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "orders", "ordres"]);
    assert_eq!(causes(&broker, "finding", "topic why orders"), ["nobody-writes"]);
    send(&producer(&broker, &[("client.id", "shop")]), "ordres");
    assert_eq!(causes(&broker, "finding", "topic why orders"), ["similar-topic"]);
    assert_eq!(causes(&broker, "finding", "topic why Ordres"), ["topic-missing", "similar-topic"]);
    assert_eq!(run(&broker, &["topic", "why", "Ordres"]).status.code(), Some(3));
    assert_eq!(of_kind(&broker, "writer", "topic why ordres")[0]["client_id"], "shop");
    said(&broker, &["group", "reset", "g", "--topic", "orders", "--to", "beginning"]);
    assert_eq!(causes(&broker, "topic-finding", "group why g"), ["similar-topic"]);
}

#[test]
fn records_of_a_transaction_are_held_back_and_then_aborted() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said(&broker, &["group", "reset", "g", "--topic", "t", "--to", "beginning"]);
    let sink = producer(&broker, &[("transactional.id", "sink"), ("transaction.timeout.ms", "900000")]);
    sink.init_transactions(TIMEOUT).expect("an id");
    sink.begin_transaction().expect("a transaction");
    (0..3).for_each(|_| send(&sink, "t"));
    for arguments in [&["group", "list"][..], &["group", "describe", "g"], &["group", "why", "g"]] {
        let row = rows(&broker, arguments).pop().expect("a row");
        assert_eq!((&row["lag"], &row["held_back"]), (&json!(0), &json!(3)), "{arguments:?}");
        assert!(said(&broker, arguments).contains("HELD BACK"), "{arguments:?}");
    }
    let await_cause = |cause: &str| {
        wait_until(TIMEOUT, cause, || (causes(&broker, "finding", "topic why t") == [cause]).then_some(()));
    };
    await_cause("open-transaction");
    sink.abort_transaction(TIMEOUT).expect("aborted");
    await_cause("only-aborted");
}

#[test]
fn a_program_that_commits_without_joining_has_its_commits_seen() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n2\n3\n");
    let job: BaseConsumer =
        config_at(&broker.bootstrap(), &[("group.id", "job")]).create().expect("a consumer");
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("t", 0, Offset::Offset(1)).expect("a valid offset");
    wait_until(TIMEOUT, "a commit", || job.commit(&offsets, CommitMode::Sync).ok());
    let partition = rows(&broker, &["group", "why", "job"]).pop().expect("the partition comes last");
    assert_eq!((&partition["progress"], &partition["since_generation"]), (&json!("moving"), &Value::Null));
    assert!(partition["commit_timestamp_ms"].is_i64(), "{partition}");
    let shown = said(&broker, &["group", "why", "job"]);
    assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
}
