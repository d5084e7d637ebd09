//! Kafka's tools for groups print the same against Ottla as against Kafka. The members are raw requests, so that their
//! ids and the order of their steps are the same on both sides.

use std::fmt::Write as _;
use std::net::SocketAddr;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::requests::Topic;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, groups, wait_until};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::offset_commit::OffsetCommitResponse;
use ottla_protocol::generated::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
};
use ottla_protocol::generated::share_fetch::{
    FetchPartition, FetchTopic, ShareFetchRequest, ShareFetchResponse,
};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo, Topology,
};

use super::{Tools, WAIT_MAX};

const TOPIC: &str = "orders";
/// Share sessions need an id in the form of a UUID.
const MEMBER: &str = "b3R0bGEtdGVzdC1tZW1iZQ";
const LEAVE: i32 = -1;

/// The members send no heartbeats while the tools run.
const SETTINGS: [(&str, &str); 12] = [
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.consumer.session.timeout.ms", "600000"),
    ("group.consumer.max.session.timeout.ms", "600000"),
    ("group.share.session.timeout.ms", "600000"),
    ("group.share.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
];

/// While each group but `archive`, which only has offsets, has a member.
const WITH_MEMBERS: &str = "\
    groups --list
    groups --list --consumer
    groups --list --share
    groups --list --streams
    groups --list --group-type classic
    consumer --list
    consumer --list --state --type
    consumer --list --state stable --type consumer
    consumer --describe --all-groups
    consumer --describe --group readers --offsets --verbose
    consumer --describe --group readers --members --verbose
    consumer --describe --group readers --state --verbose
    consumer --describe --group archive --state --verbose
    consumer --describe --group workers
    consumer --describe --group missing
    consumer --reset-offsets --group readers --topic orders --to-earliest --execute
    consumer --delete-offsets --group readers --topic orders
    consumer --delete --group readers
    share --list --state
    share --describe --group workers --offsets --verbose
    share --describe --group workers --members --verbose
    share --describe --group workers --state --verbose
    share --describe --group readers
    share --describe --group missing
    share --reset-offsets --group workers --topic orders --to-earliest --execute
    share --delete-offsets --group workers --topic orders
    share --delete --group workers
    streams --list --state
    streams --describe --group counting --offsets --verbose
    streams --describe --group counting --members --verbose
    streams --describe --group counting --state --verbose
    streams --describe --group readers
    streams --delete-offsets --group counting --input-topic orders
    streams --delete --group counting";

const WITHOUT_MEMBERS: &str = "\
    consumer --describe --group readers --state --verbose
    consumer --reset-offsets --group readers --topic orders:0 --shift-by -1 --execute
    consumer --describe --group readers
    consumer --delete-offsets --group readers --topic orders
    consumer --delete --group readers --group missing
    share --describe --group workers --state
    share --reset-offsets --group workers --topic orders --to-latest --execute
    share --describe --group workers
    share --delete-offsets --group workers --topic orders
    share --describe --group workers
    share --delete --group workers
    streams --describe --group counting --state
    streams --reset-offsets --group counting --all-input-topics --to-offset 1 --execute
    streams --describe --group counting
    streams --delete-offsets --group counting --all-input-topics
    streams --delete --group counting
    groups --list";

#[test]
fn print_the_same_as_against_kafka() {
    let mut tools = Tools::start();
    let kafka = Kafka::start_briefly(&SETTINGS);
    let expected = transcript(&mut tools, kafka.address());
    drop(kafka);
    let all = expected.concat();
    println!("{all}");
    for part in ["readers Consumer consumer", "workers Share share", "counting Streams streams", MEMBER] {
        assert!(all.contains(part), "the tools do not show {part}");
    }
    let ottla = Broker::start_with(&SETTINGS);
    let mut differences = String::new();
    for (found, expected) in transcript(&mut tools, ottla.address()).iter().zip(&expected) {
        if found != expected {
            writeln!(differences, "Kafka: {expected}Ottla: {found}").expect("a string");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

/// Each command with its output.
fn transcript(tools: &mut Tools, address: SocketAddr) -> Vec<String> {
    let mut connection = Connection::open(address);
    let topic = fill(&mut connection);
    assert_eq!(connection.commit_alone("archive", TOPIC, 1, ""), 0);
    join_consumer_group(&mut connection);
    join_share_group(&mut connection);
    accept_two(&mut connection, &topic);
    join_streams_group(&mut connection);
    let mut said: Vec<_> = WITH_MEMBERS.lines().map(|line| run(tools, address, line.trim())).collect();
    leave(&mut connection);
    said.extend(WITHOUT_MEMBERS.lines().map(|line| run(tools, address, line.trim())));
    said
}

/// The output without what may differ: the broker's port, widths of columns, the order of lines, and stack traces.
fn run(tools: &mut Tools, address: SocketAddr, command: &str) -> String {
    let (tool, options) = command.split_once(' ').expect("a tool and its options");
    let class = match tool {
        "consumer" => "consumer.group.ConsumerGroupCommand",
        "share" => "consumer.group.ShareGroupCommand",
        "streams" => "streams.StreamsGroupCommand",
        _ => "GroupsCommand",
    };
    tools.begin(&format!("{class} --bootstrap-server {address} {options}"));
    let said = tools.read_until("exit ").replace(&address.to_string(), "BROKER");
    let lines = said.lines().filter(|line| !line.starts_with('\t') && !line.starts_with("SLF4J"));
    let mut lines: Vec<_> = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    lines.retain(|line| !line.is_empty());
    lines.sort();
    format!("{command}\n  {}\n", lines.join("\n  "))
}

/// Creates the topic with five records in the first of two partitions, and waits for the coordinator.
fn fill(connection: &mut Connection) -> Topic {
    let topic = connection.create_topic(TOPIC, 2, &[("retention.ms", "-1")]);
    connection.create_topic("counting-last-changelog", 2, &[]);
    connection.configure_group("workers", &[("share.auto.offset.reset", "earliest")]);
    let batch = Batch::of(&[b"0", b"1", b"2", b"3", b"4"], 1_700_000_000_000).encode();
    wait_until(WAIT_MAX, "a write", || {
        (connection.produce(&topic, &batch, 12).error_code == 0).then_some(())
    });
    let request = FindCoordinatorRequest { key: "archive".into(), ..Default::default() };
    wait_until(WAIT_MAX, "a coordinator", || {
        let is_found = connection.ask::<_, FindCoordinatorResponse>(&request, 3).error_code == 0;
        (is_found && connection.committed("archive", TOPIC, 1).is_ok()).then_some(())
    });
    topic
}

fn commit(connection: &mut Connection, group: &str, epoch: i32, offset: i64) {
    let request = groups::commit_request(group, epoch, MEMBER, TOPIC, offset, "");
    let reply: OffsetCommitResponse = connection.ask(&request, 9);
    assert_eq!(reply.topics[0].partitions[0].error_code, 0, "{group}");
}

fn consumer_heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let (group_id, member_id) = ("readers".into(), MEMBER.into());
    ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() }
}

fn share_heartbeat(member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let (group_id, member_id) = ("workers".into(), MEMBER.into());
    ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() }
}

fn streams_heartbeat(member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    let (group_id, member_id) = ("counting".into(), MEMBER.into());
    StreamsGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() }
}

fn join_consumer_group(connection: &mut Connection) {
    let mut request = ConsumerGroupHeartbeatRequest {
        instance_id: Some("first".into()),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..consumer_heartbeat(0)
    };
    let epoch = wait_until(WAIT_MAX, "partitions of the consumer", || {
        let reply: ConsumerGroupHeartbeatResponse = connection.ask(&request, 1);
        assert_eq!(reply.error_code, 0, "{reply:?}");
        request = consumer_heartbeat(reply.member_epoch);
        (!reply.assignment?.topic_partitions.is_empty()).then_some(reply.member_epoch)
    });
    commit(connection, "readers", epoch, 3);
}

fn join_share_group(connection: &mut Connection) {
    let mut request =
        ShareGroupHeartbeatRequest { subscribed_topic_names: Some(vec![TOPIC.into()]), ..share_heartbeat(0) };
    wait_until(WAIT_MAX, "partitions of the share consumer", || {
        let reply: ShareGroupHeartbeatResponse = connection.ask(&request, 1);
        assert_eq!(reply.error_code, 0, "{reply:?}");
        request = share_heartbeat(reply.member_epoch);
        (!reply.assignment?.topic_partitions.is_empty()).then_some(())
    });
}

/// Acquires the records, accepts the first two, and closes the session.
fn accept_two(connection: &mut Connection, topic: &Topic) {
    let (group_id, member_id) = (Some("workers".into()), Some(MEMBER.into()));
    let partitions = vec![FetchPartition::default()];
    let mut fetch = ShareFetchRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        max_wait_ms: 500,
        min_bytes: 1,
        max_records: 5,
        batch_size: 5,
        topics: vec![FetchTopic { topic_id: topic.id, partitions, ..Default::default() }],
        ..Default::default()
    };
    wait_until(WAIT_MAX, "acquired records", || {
        let reply: ShareFetchResponse = connection.ask(&fetch, 2);
        assert_eq!(reply.error_code, 0, "{reply:?}");
        fetch.share_session_epoch += 1;
        reply.responses.first()?.partitions.first()?.acquired_records.first().map(|_| ())
    });
    let accepted = AcknowledgementBatch { last_offset: 1, acknowledge_types: vec![1], ..Default::default() };
    let partitions =
        vec![AcknowledgePartition { acknowledgement_batches: vec![accepted], ..Default::default() }];
    let topics = vec![AcknowledgeTopic { topic_id: topic.id, partitions, ..Default::default() }];
    let request = ShareAcknowledgeRequest {
        group_id,
        member_id,
        share_session_epoch: -1,
        topics,
        ..Default::default()
    };
    let reply: ShareAcknowledgeResponse = connection.ask(&request, 2);
    assert_eq!(reply.responses[0].partitions[0].error_code, 0, "{reply:?}");
}

fn join_streams_group(connection: &mut Connection) {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![TOPIC.into()],
        state_changelog_topics: vec![TopicInfo {
            name: "counting-last-changelog".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut request = StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..streams_heartbeat(0)
    };
    let epoch = wait_until(WAIT_MAX, "tasks", || {
        let reply: StreamsGroupHeartbeatResponse = connection.ask(&request, 0);
        assert_eq!(reply.error_code, 0, "{reply:?}");
        request = streams_heartbeat(reply.member_epoch);
        (!reply.active_tasks?.is_empty()).then_some(reply.member_epoch)
    });
    commit(connection, "counting", epoch, 4);
}

fn leave(connection: &mut Connection) {
    let request =
        ConsumerGroupHeartbeatRequest { instance_id: Some("first".into()), ..consumer_heartbeat(LEAVE) };
    assert_eq!(connection.ask::<_, ConsumerGroupHeartbeatResponse>(&request, 1).error_code, 0);
    assert_eq!(connection.ask::<_, ShareGroupHeartbeatResponse>(&share_heartbeat(LEAVE), 1).error_code, 0);
    assert_eq!(
        connection.ask::<_, StreamsGroupHeartbeatResponse>(&streams_heartbeat(LEAVE), 0).error_code,
        0
    );
}
