//! `ottla group why` names each cause that librdkafka is made to suffer, and none for healthy groups.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_integration_tests::cli::{
    ClusterAddress, TIMEOUT, lines_of, rows, run, said, said_with, spawn, text,
};
use ottla_integration_tests::{Broker, Cluster, wait_until};
use ottla_test_support::InTime as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;

use crate::rd::config_at;

const POLL: Duration = Duration::from_millis(200);

fn broker() -> Broker {
    Broker::start_with(&[
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.min.session.timeout.ms", "100"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ])
}

fn fill(cluster: &impl ClusterAddress, topic: &str) {
    said(cluster, &["topic", "create", topic]);
    said_with(cluster, &["produce", topic], b"1\n2\n3\n");
}

/// All members have the same client id, unless `settings` has another.
fn client(cluster: &impl ClusterAddress, group: &str, settings: &[(&str, &str)]) -> BaseConsumer {
    let usual = [("group.id", group), ("auto.offset.reset", "earliest"), ("auto.commit.interval.ms", "500")];
    config_at(&cluster.addresses(), &[&usual[..], settings].concat())
        .create()
        .expect("settings that librdkafka knows")
}

fn member(
    cluster: &impl ClusterAddress,
    group: &str,
    topic: &str,
    settings: &[(&str, &str)],
) -> BaseConsumer {
    let member = client(cluster, group, settings);
    member.subscribe(&[topic]).expect("a subscription");
    member
}

fn read(member: &BaseConsumer, count: usize) {
    for _ in 0..count {
        wait_until(TIMEOUT, "a record", || member.poll(POLL)?.ok().map(drop));
    }
}

fn offsets(topic: &str, offset: i64) -> TopicPartitionList {
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(offset)).expect("a valid offset");
    offsets
}

fn findings(cluster: &impl ClusterAddress, group: &str) -> Vec<Value> {
    let lines = text(&run(cluster, &["group", "why", group, "--output", "json"]).stdout);
    let rows = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    rows.filter(|row| row["kind"] == "finding").collect()
}

/// Polls the members until the group has findings. All have to have this cause, and these words.
fn expect(cluster: &impl ClusterAddress, group: &str, members: &[&BaseConsumer], cause: &str, words: &str) {
    let found = wait_until(TIMEOUT, cause, || {
        members.iter().for_each(|member| drop(member.poll(POLL)));
        Some(findings(cluster, group)).filter(|found| !found.is_empty())
    });
    let causes: BTreeSet<_> = found.iter().filter_map(|row| row["cause"].as_str()).collect();
    assert_eq!(causes, BTreeSet::from([cause]), "{found:#?}");
    assert!(found[0].to_string().contains(words), "{found:#?}");
}

fn transaction(cluster: &impl ClusterAddress, id: &str) -> BaseProducer {
    let producer: BaseProducer =
        config_at(&cluster.addresses(), &[("transactional.id", id)]).create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("an id");
    producer.begin_transaction().expect("a transaction");
    producer
}

fn side_by_side(cases: &[fn(&Broker)]) {
    let broker = &broker();
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || case(broker));
        }
    });
}

#[test]
fn each_cause_is_named_and_a_healthy_group_has_none() {
    side_by_side(&[
        healthy,
        started_at_end,
        topic_missing,
        topic_denied,
        group_denied,
        spare_member,
        open_transaction,
        offsets_in_a_transaction,
        offset_out_of_range,
        closed_static_member,
        killed_member,
        forbidden_visit,
        not_fetching,
        not_committing,
        endless_rebalances,
        throttled,
    ]);
}

/// They share their client id with the other cases, and live longer than any rule waits.
fn healthy(broker: &Broker) {
    fill(broker, "healthy");
    said(broker, &["topic", "create", "empty"]);
    let members = [
        ("healthy", member(broker, "healthy", "healthy", &[])),
        ("modern", member(broker, "modern", "healthy", &[("group.protocol", "consumer")])),
        ("idle", member(broker, "idle", "empty", &[("auto.offset.reset", "latest")])),
    ];
    let began = Instant::now();
    members[..2].iter().for_each(|(_, member)| read(member, 3));
    wait_until(TIMEOUT, "the groups to age", || {
        let is_old = began.elapsed() > Duration::from_secs(14);
        for (group, member) in &members {
            drop(member.poll(POLL));
            assert_eq!(findings(broker, group), [] as [Value; 0]);
        }
        is_old.then_some(())
    });
}

fn started_at_end(broker: &Broker) {
    fill(broker, "late");
    for protocol in ["classic", "consumer"] {
        let group = format!("late {protocol}");
        let member =
            member(broker, &group, "late", &[("auto.offset.reset", "latest"), ("group.protocol", protocol)]);
        expect(
            broker,
            &group,
            &[&member],
            "started-at-end",
            &format!("reset '{group}' --topic late --to beginning"),
        );
    }
}

fn topic_missing(broker: &Broker) {
    fill(broker, "orders");
    let modern = member(broker, "modern typo", "ordrs", &[("group.protocol", "consumer")]);
    expect(broker, "modern typo", &[&modern], "topic-missing", "Did you mean orders?");
    let member = member(broker, "typo", "ordres", &[("client.id", "typo\u{1b}[2J")]);
    expect(broker, "typo", &[&member], "topic-missing", "Did you mean orders?");
    let output = run(broker, &["group", "why", "typo"]);
    let shown = text(&output.stdout);
    assert_eq!(output.status.code(), Some(3));
    assert!(shown.starts_with("hint (topic-missing): ") && !shown.contains('\u{1b}'), "{shown}");
}

fn topic_denied(broker: &Broker) {
    fill(broker, "secret");
    said(broker, &["acl", "add", "ANONYMOUS", "--allow", "describe", "--topic", "secret"]);
    let member = member(broker, "curious", "secret", &[]);
    expect(
        broker,
        "curious",
        &[&member],
        "topic-denied",
        "ottla acl add ANONYMOUS --allow read --topic secret",
    );
    said(broker, &["acl", "add", "ANONYMOUS", "--allow", "read", "--topic", "secret"]);
    read(&member, 3);
    wait_until(TIMEOUT, "the finding to go", || findings(broker, "curious").is_empty().then_some(()));
}

fn group_denied(broker: &Broker) {
    fill(broker, "public");
    said(broker, &["acl", "add", "ANONYMOUS", "--allow", "describe", "--group", "closed"]);
    let member = member(broker, "closed", "public", &[("client.id", "outsider")]);
    expect(broker, "closed", &[&member], "group-denied", "--allow read --group closed");
}

fn spare_member(broker: &Broker) {
    said(broker, &["topic", "create", "narrow"]);
    let member = || member(broker, "crowd", "narrow", &[("heartbeat.interval.ms", "300")]);
    expect(
        broker,
        "crowd",
        &[&member(), &member()],
        "more-members-than-partitions",
        "alter narrow --partitions 2",
    );
}

fn open_transaction(broker: &Broker) {
    said(broker, &["topic", "create", "held"]);
    let producer = transaction(broker, "stuck");
    producer.send(BaseRecord::<(), str>::to("held").payload("x")).expect("room");
    producer.flush(TIMEOUT).expect("written");
    expect(
        broker,
        "held",
        &[&member(broker, "held", "held", &[])],
        "open-transaction",
        "transaction abort stuck`. If it belongs to a Flink job",
    );
}

fn offsets_in_a_transaction(broker: &Broker) {
    fill(broker, "input");
    let producer = transaction(broker, "copier");
    let group = client(broker, "copy", &[]).group_metadata().expect("a group");
    producer.send_offsets_to_transaction(&offsets("input", 2), &group, TIMEOUT).expect("sent");
    expect(
        broker,
        "copy",
        &[&member(broker, "copy", "input", &[])],
        "open-transaction",
        "transaction abort copier",
    );
}

fn offset_out_of_range(broker: &Broker) {
    fill(broker, "short");
    let ahead = client(broker, "ahead", &[]);
    wait_until(TIMEOUT, "a commit", || ahead.commit(&offsets("short", 99), CommitMode::Sync).ok());
    expect(
        broker,
        "ahead",
        &[],
        "offset-out-of-range",
        "offset 99 of short-0, which starts at 0 and ends at 3",
    );
    let partition = rows(broker, &["group", "why", "ahead"]).pop().expect("the partition comes last");
    assert_eq!(partition["progress"], "stuck");
}

fn closed_static_member(broker: &Broker) {
    for protocol in ["classic", "consumer"] {
        let name = format!("static-{protocol}");
        fill(broker, &name);
        read(&member(broker, &name, &name, &[("group.instance.id", "one"), ("group.protocol", protocol)]), 3);
        said_with(broker, &["produce", &name], b"4\n");
        expect(broker, &name, &[], "member-disconnected", "`group.instance.id=one`");
    }
}

/// The member has the client id of the command that examines it.
fn killed_member(broker: &Broker) {
    fill(broker, "killed");
    let mut member = spawn(broker, &["consume", "killed", "--group", "killed", "--follow"]);
    wait_until(TIMEOUT, "an assignment", || {
        let described = text(&run(broker, &["group", "describe", "killed"]).stdout);
        (described.contains("Stable") && described.contains("ottla-cli")).then_some(())
    });
    let lines = lines_of(member.stdout.take());
    lines.recv_timeout(TIMEOUT).in_time("a record");
    member.kill().expect("it runs");
    member.wait().expect("it ends");
    said_with(broker, &["produce", "killed"], b"4\n");
    expect(broker, "killed", &[], "member-disconnected", "was killed");
    let partition = rows(broker, &["group", "why", "killed"]).pop().expect("the partition comes last");
    assert!(!partition["reason"].to_string().contains("busy"), "{partition}");
}

fn forbidden_visit(broker: &Broker) {
    fill(broker, "visited");
    said(broker, &["group", "reset", "visited", "--topic", "visited", "--to", "end"]);
    said(broker, &["acl", "add", "alice", "--allow", "describe", "--group", "visited"]);
    assert_eq!(run(broker, &["group", "why", "visited"]).status.code(), Some(5));
    said(broker, &["acl", "add", "ANONYMOUS", "--allow", "describe", "--group", "visited"]);
    let shown = said(broker, &["group", "why", "visited"]);
    assert!(!shown.contains("GROUP_AUTHORIZATION_FAILED"), "{shown}");
}

fn not_fetching(broker: &Broker) {
    fill(broker, "paused");
    let member = member(broker, "paused", "paused", &[("fetch.wait.max.ms", "50")]);
    read(&member, 3);
    member.pause(&member.assignment().expect("a partition")).expect("paused");
    said_with(broker, &["produce", "paused"], b"4\n5\n");
    expect(broker, "paused", &[&member], "not-fetching", "2 unread records in paused-0");
}

fn not_committing(broker: &Broker) {
    fill(broker, "forgotten");
    let member = member(broker, "forgetful", "forgotten", &[("enable.auto.commit", "false")]);
    read(&member, 3);
    expect(broker, "forgetful", &[&member], "not-committing", "from offset 0 to 3");
}

/// The member polls only after it has been too slow.
fn endless_rebalances(broker: &Broker) {
    said(broker, &["topic", "create", "restless"]);
    let settings = [
        ("client.id", "slow"),
        ("max.poll.interval.ms", "1000"),
        ("session.timeout.ms", "1000"),
        ("heartbeat.interval.ms", "200"),
    ];
    let member = member(broker, "restless", "restless", &settings);
    let count = |kind: &str| {
        let lines = text(&run(broker, &["group", "why", "restless", "--output", "json"]).stdout);
        lines.matches(&format!(r#""event":"{kind}""#)).count()
    };
    for round in 1..=4 {
        wait_until(TIMEOUT, "it to join", || {
            drop(member.poll(POLL));
            // librdkafka begins to measure once the program has taken its partitions.
            (member.assignment().ok()?.count() == 1 && count("joined") >= round).then_some(())
        });
        wait_until(TIMEOUT, "it to go", || (count("empty") >= round).then_some(()));
    }
    expect(broker, "restless", &[], "endless-rebalances", "Client slow");
}

fn throttled(broker: &Broker) {
    said(broker, &["topic", "create", "large"]);
    said_with(broker, &["produce", "large"], format!("{}\n", "x".repeat(1000)).repeat(20).as_bytes());
    said(broker, &["quota", "set", "--client-id", "greedy", "--fetch", "1KiB"]);
    let member = member(broker, "greedy", "large", &[("client.id", "greedy")]);
    expect(broker, "greedy", &[&member], "throttled", "quota resolve ANONYMOUS --client-id greedy");
}

#[test]
fn a_partition_without_a_leader_is_named() {
    let mut cluster = Cluster::combined(&[("group.initial.rebalance.delay.ms", "0")]);
    said(&cluster, &["topic", "create", "t", "--partitions", "3", "--replicas", "1"]);
    let member = member(&cluster, "g", "t", &[]);
    wait_until(TIMEOUT, "partitions", || {
        drop(member.poll(POLL));
        (member.assignment().ok()?.count() == 3).then_some(())
    });
    cluster.brokers[2].stop();
    expect(&cluster, "g", &[&member], "no-leader", "Topic t has no leader for 1 of its 3 partitions");
    for line in [&["group", "describe", "g"][..], &["group", "list"]] {
        let output = run(&cluster, line);
        assert!(
            output.status.code() == Some(1) && text(&output.stderr).contains("has no leader"),
            "{output:?}"
        );
    }
}

#[test]
fn a_transaction_that_cannot_end_without_the_second_broker_is_not_to_be_aborted() {
    let mut cluster = Cluster::prepare_with_defaults(&[
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ]);
    cluster.brokers.truncate(2);
    let mut cluster = cluster.begin();
    fill(&cluster, "t");
    said(&cluster, &["group", "reset", "g", "--topic", "t", "--to", "end"]);
    let producer = transaction(&cluster, "open");
    producer.send(BaseRecord::<(), str>::to("t").payload("x")).expect("room");
    producer.flush(TIMEOUT).expect("written");
    cluster.brokers[1].stop();
    let address = cluster.brokers[0].address();
    for line in [["group", "why", "g"], ["topic", "why", "t"]] {
        let output = wait_until(TIMEOUT, "the finding", || {
            Some(run(&address, &line)).filter(|it| text(&it.stdout).starts_with("problem (too-few-replicas)"))
        });
        let shown = text(&output.stdout);
        assert!(shown.contains("__transaction_state") && !shown.contains("abort"), "{shown}");
        assert_eq!(output.status.code(), Some(1), "a broker did not respond");
    }
}
