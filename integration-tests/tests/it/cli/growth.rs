//! `ottla topic alter` and `ottla group why` when a topic gets more partitions. The members are raw requests.

use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with, text};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo, Topology,
};
use serde_json::Value;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

fn started() -> (Broker, Connection) {
    let options = BrokerOptions::default().set("group.streams.initial.rebalance.delay.ms", 0);
    let broker = options.set("group.consumer.assignment.interval.ms", 0).start();
    said(&broker, &["topic", "create", "t", "--partitions", "1"]);
    let connection = Connection::open(broker.address());
    (broker, connection)
}

/// Returns all that the command prints.
fn grow(broker: &Broker) -> String {
    let output = run(broker, &["topic", "alter", "t", "--partitions", "2"]);
    assert!(output.status.success(), "{output:?}");
    Vec::from_iter((text(&output.stdout) + &text(&output.stderr)).split_whitespace()).join(" ")
}

fn findings(broker: &Broker) -> Vec<Value> {
    let rows = rows(broker, &["group", "why", "g"]).into_iter();
    rows.filter(|row| row["kind"] == "finding" || row["kind"] == "incomplete").collect()
}

/// Sends heartbeats until the member has this many partitions.
fn await_assignment(connection: &mut Connection, epoch: &mut i32, count: usize) {
    wait_until(TIMEOUT, "an assignment", || {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: *epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let reply: ConsumerGroupHeartbeatResponse = connection.ask(&request, 1);
        *epoch = reply.member_epoch;
        (reply.assignment?.topic_partitions.first()?.partitions.len() == count).then_some(())
    });
}

/// Does what a consumer without a committed offset does in partition 1.
fn start_reading(connection: &mut Connection, timestamp: i64) {
    let partitions = vec![ListOffsetsPartition { partition_index: 1, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
    let listed: ListOffsetsResponse =
        connection.ask(&ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 7);
    let fetch_offset = listed.topics[0].partitions[0].offset;
    let partitions = vec![FetchPartition {
        partition: 1,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let fetched: FetchResponse = connection.ask(&FetchRequest { topics, ..Default::default() }, 12);
    assert_eq!(fetched.responses[0].partitions[0].error_code, 0);
}

#[test]
fn a_group_is_warned_and_only_a_start_at_the_end_is_reported() {
    for start in [LATEST, EARLIEST] {
        let (broker, mut connection) = started();
        let mut epoch = 0;
        await_assignment(&mut connection, &mut epoch, 1);
        let warnings = grow(&broker);
        assert!(warnings.contains("Group g may skip") && !warnings.contains("keys"), "{warnings}");
        said_with(&broker, &["produce", "t", "--partition", "1"], b"1\n2\n3\n");
        await_assignment(&mut connection, &mut epoch, 2);
        start_reading(&mut connection, start);
        let found = findings(&broker);
        if start == EARLIEST {
            assert_eq!(found, [] as [Value; 0]);
        } else {
            assert_eq!(found[0]["cause"], "new-partitions-skipped", "{found:#?}");
            assert!(found[0]["hint"] == false && found[0].to_string().contains("3 records"), "{found:#?}");
        }
    }
}

#[test]
fn the_changelog_that_stops_a_streams_group_is_named_before_and_after() {
    let (broker, mut connection) = started();
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "g-sums-changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("p".into()),
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let mut has_tasks = || {
        let reply: StreamsGroupHeartbeatResponse = connection.ask(&request, 0);
        reply.active_tasks.is_some_and(|tasks| !tasks.is_empty())
    };
    wait_until(TIMEOUT, "tasks", || has_tasks().then_some(()));
    let misfit = "internal topic g-sums-changelog has 1 partition, but needs 2 to match topic t";
    let warnings = grow(&broker);
    assert!(warnings.contains(&format!("application g will stop processing: {misfit}")), "{warnings}");
    wait_until(TIMEOUT, "the tasks to be revoked", || (!has_tasks()).then_some(()));
    let found = findings(&broker);
    assert_eq!(found[0]["cause"], "internal-topic-mismatch", "{found:#?}");
    assert!(found[0]["hint"] == false && found[0].to_string().contains(misfit), "{found:#?}");
}

#[test]
fn growing_the_input_of_a_running_processor_warns_that_it_will_stop() {
    let (broker, mut connection) = started();
    said(&broker, &["topic", "create", "g-t-changelog", "--partitions", "1"]);
    await_assignment(&mut connection, &mut 0, 1);
    let warnings = grow(&broker);
    assert!(warnings.contains("The stateful application g will stop processing"), "{warnings}");
    assert!(warnings.contains("runs again with a new group"), "{warnings}");
}
