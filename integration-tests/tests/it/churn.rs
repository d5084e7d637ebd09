//! Topics, groups, producers, transactional ids and connections come and go. After each round, the broker's
//! memory, descriptors and files must return to their baseline.

use std::path::Path;
use std::time::Duration;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::groups::commit_request;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, floods, process};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::offset_commit::{OffsetCommitRequestPartition, OffsetCommitResponse};
use ottla_protocol::wire::Str;
use ottla_test_support::by_tier;

const TOPICS: usize = 24;
const PARTITIONS: i32 = 32;
/// With the metadata of their offsets, the groups of one round take 24 MiB.
const GROUPS: usize = 200;
const METADATA_BYTES: usize = 4000;
/// Memory for caches, the stacks of threads, and pages that are partly in use.
const MEMORY_TOLERANCE_BYTES: u64 = 16 << 20;
/// Added for each round after the second. The caches of repeated audit events, recent metadata records and
/// closed connections are bounded, but are still filling during the test.
const CACHE_GROWTH_BYTES: u64 = 2 << 20;
/// The journal, the checkpoints and the indexes of internal topics are created late. These tolerances do not
/// grow with the rounds, so that one leak per topic or connection exceeds them.
const FILES_TOLERANCE: usize = 45;
const DESCRIPTORS_TOLERANCE: usize = 18;
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Usage {
    memory_bytes: u64,
    descriptors: usize,
    files: usize,
}

impl Usage {
    fn of(broker: &Broker) -> Self {
        Self {
            memory_bytes: process::anonymous_bytes(broker.pid()),
            descriptors: process::descriptors(broker.pid()),
            files: count_files(broker.directory()),
        }
    }

    /// Whether the memory, the descriptors and the files are above the baseline.
    fn exceeds(&self, baseline: &Self) -> [bool; 3] {
        [
            self.memory_bytes > baseline.memory_bytes + MEMORY_TOLERANCE_BYTES,
            self.descriptors > baseline.descriptors + DESCRIPTORS_TOLERANCE,
            self.files > baseline.files + FILES_TOLERANCE,
        ]
    }
}

/// Counts directories too. The broker may delete them meanwhile.
fn count_files(directory: &Path) -> usize {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| 1 + count_files(&entry.path())).sum()
}

/// Connects, starts a transactional producer, and joins and leaves a group, all under one name.
fn run_client(broker: &Broker, name: &Str, topic: &str) -> Connection {
    let mut connection = Connection::open(broker.address());
    for key_type in [0, 1] {
        let find = FindCoordinatorRequest { key: name.clone(), key_type, ..Default::default() };
        wait_until(WAIT_MAX, "a coordinator", || {
            (connection.ask::<_, FindCoordinatorResponse>(&find, 3).error_code == 0).then_some(())
        });
    }
    let transactional_id = Some(name.clone());
    let init = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 1000, ..Default::default() };
    wait_until(WAIT_MAX, "a producer id", || {
        (connection.ask::<_, InitProducerIdResponse>(&init, 2).error_code == 0).then_some(())
    });
    for member_epoch in [0, -1] {
        let heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: name.clone(),
            member_id: name.clone(),
            member_epoch,
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec![topic.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        wait_until(WAIT_MAX, "a heartbeat to be accepted", || {
            (connection.ask::<_, ConsumerGroupHeartbeatResponse>(&heartbeat, 1).error_code == 0).then_some(())
        });
    }
    connection
}

fn commit_all(connection: &mut Connection, group: &str, topic: &str) {
    let mut request = commit_request(group, -1, "", topic, 0, &"m".repeat(METADATA_BYTES));
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..PARTITIONS)
        .map(|partition_index| OffsetCommitRequestPartition { partition_index, ..first.clone() })
        .collect();
    let response: OffsetCommitResponse = connection.ask(&request, 8);
    assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == 0), "{response:?}");
}

/// Creates state under new names, and deletes it. Returns the usage in between.
fn run_round(broker: &Broker, round: i64) -> Usage {
    let mut admin = Connection::open(broker.address());
    let topic_names: Vec<Str> = (0..TOPICS).map(|number| format!("topic-{round}-{number}").into()).collect();
    for name in &topic_names {
        let topic = admin.create_topic(name, PARTITIONS, &[]);
        floods::producers(&mut admin, &topic, round * 100..(round + 1) * 100);
        // A large batch is not buffered, so the partition gets its files at once.
        assert_eq!(admin.produce(&topic, &Batch::of(&[&[7; 300_000]], 0).encode(), 9).error_code, 0);
    }
    let groups_names: Vec<Str> = (0..GROUPS).map(|number| format!("job-{round}-{number}").into()).collect();
    let clients = groups_names.iter().step_by(10).map(|name| run_client(broker, name, &topic_names[0]));
    let _connections: Vec<Connection> = clients.collect();
    for group in &groups_names {
        commit_all(&mut admin, group, &topic_names[0]);
    }
    let peak = Usage::of(broker);
    let groups: DeleteGroupsResponse =
        admin.ask(&DeleteGroupsRequest { groups_names, ..Default::default() }, 2);
    assert!(groups.results.iter().all(|group| group.error_code == 0), "{groups:?}");
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
    let topics: DeleteTopicsResponse = admin.ask(&request, 5);
    assert!(topics.responses.iter().all(|topic| topic.error_code == 0), "{topics:?}");
    peak
}

#[test]
fn memory_descriptors_and_files_return_to_their_baseline() {
    let broker = Broker::start_with(&[
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.segment.bytes", "16777216"),
        ("transaction.state.log.num.partitions", "1"),
        ("transactional.id.expiration.ms", "1000"),
        ("log.cleaner.backoff.ms", "200"),
        ("log.cleaner.min.cleanable.ratio", "0"),
        ("log.segment.delete.delay.ms", "0"),
        // The history of the last hour would not expire during the test.
        ("ottla.history.bytes.max", "1048576"),
    ]);
    // The internal topics belong to the baseline.
    run_client(&broker, &"first".into(), "none");
    let mut baseline = Usage::of(&broker);
    for round in 0..by_tier(2, 8) {
        if round >= 2 {
            baseline.memory_bytes += CACHE_GROWTH_BYTES;
        }
        let peak = run_round(&broker, round);
        assert_eq!(peak.exceeds(&baseline), [true; 3], "the round is too small: {peak:?}, {baseline:?}");
        wait_until(WAIT_MAX, &format!("{baseline:?} after round {round}"), || {
            let usage = Usage::of(&broker);
            eprintln!("round {round}: {usage:?}");
            (usage.exceeds(&baseline) == [false; 3]).then_some(())
        });
    }
}
