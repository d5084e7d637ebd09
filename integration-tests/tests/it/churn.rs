//! Topics, groups, producers, transactional ids and connections come and go. After each round, the broker's
//! memory, descriptors and files must return to their baseline. The deep tier also looks for slow leaks.

use std::path::Path;
use std::time::Duration;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::groups::commit_request;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, floods, process};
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

const PARTITIONS: i32 = 32;
/// With the metadata of their offsets, the groups of this round take 24 MiB.
const LARGE: Load =
    Load { topics: 24, groups: 200, clients: 20, metadata_bytes: 4000, commits_as_member: false };
/// This round frees too little for fragmentation to hide a leak, or to look like one.
const SMALL: Load = Load { topics: 4, groups: 20, clients: 20, metadata_bytes: 100, commits_as_member: true };
/// Memory for caches, the stacks of threads, and pages that are partly in use.
const MEMORY_TOLERANCE_BYTES: u64 = 16 << 20;
/// Small rounds that fill the coordinator's cache of 4,096 metadata records.
const WARM_UP_ROUNDS: i64 = 36;
const FLAT_ROUNDS: i64 = 64;
/// For all of those rounds together, so that a leak of about 20 KiB per round exceeds it. It allows for pages that are partly
/// in use, and for the table of recent writers, which grows by 1 KiB per round.
const HEAP_TOLERANCE_BYTES: u64 = 1 << 20;
/// The journal, the checkpoints and the indexes of internal topics are created late. These tolerances do not
/// grow with the rounds, so that one leak per topic or connection exceeds them.
const FILES_TOLERANCE: usize = 45;
const DESCRIPTORS_TOLERANCE: usize = 18;
/// The member epochs with which a member joins and leaves its group.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// What a round creates.
struct Load {
    topics: usize,
    groups: usize,
    clients: usize,
    metadata_bytes: usize,
    /// Other commits are audit events, whose cache grows to 8 MiB and is then emptied.
    commits_as_member: bool,
}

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
    for member_epoch in [JOIN, LEAVE] {
        heartbeat(&mut connection, name, topic, member_epoch);
    }
    connection
}

/// Returns the new epoch of the member, which has the name of its group.
fn heartbeat(connection: &mut Connection, group: &Str, topic: &str, member_epoch: i32) -> i32 {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: group.clone(),
        member_epoch,
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    wait_until(WAIT_MAX, "a heartbeat to be accepted", || {
        let response: ConsumerGroupHeartbeatResponse = connection.ask(&request, 1);
        (response.error_code == 0).then_some(response.member_epoch)
    })
}

fn commit_all(connection: &mut Connection, group: &Str, topic: &str, load: &Load) {
    let (epoch, member) = if load.commits_as_member {
        (heartbeat(connection, group, topic, JOIN), group.as_str())
    } else {
        (-1, "")
    };
    let mut request = commit_request(group, epoch, member, topic, 0, &"m".repeat(load.metadata_bytes));
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..PARTITIONS)
        .map(|partition_index| OffsetCommitRequestPartition { partition_index, ..first.clone() })
        .collect();
    let response: OffsetCommitResponse = connection.ask(&request, 9);
    assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == 0), "{response:?}");
    if load.commits_as_member {
        heartbeat(connection, group, topic, LEAVE);
    }
}

/// Creates state under new names, and deletes it. Returns the usage in between.
fn run_round(broker: &Broker, round: i64, load: &Load) -> Usage {
    let mut admin = Connection::open(broker.address());
    let topic_names: Vec<Str> =
        (0..load.topics).map(|number| format!("topic-{round}-{number}").into()).collect();
    for name in &topic_names {
        let topic = admin.create_topic(name, PARTITIONS, &[]);
        floods::producers(&mut admin, &topic, round * 100..(round + 1) * 100);
        // A large batch is not buffered, so the partition gets its files at once.
        assert_eq!(admin.produce(&topic, &Batch::of(&[&[7; 300_000]], 0).encode(), 9).error_code, 0);
    }
    let groups_names: Vec<Str> =
        (0..load.groups).map(|number| format!("job-{round}-{number}").into()).collect();
    let clients = groups_names
        .iter()
        .step_by(load.groups / load.clients)
        .map(|name| run_client(broker, name, &topic_names[0]));
    let _connections: Vec<Connection> = clients.collect();
    for group in &groups_names {
        commit_all(&mut admin, group, &topic_names[0], load);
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

fn start_broker(options: BrokerOptions) -> Broker {
    let broker = options
        .set("offsets.topic.num.partitions", 1)
        .set("offsets.topic.segment.bytes", 16 << 20)
        .set("transaction.state.log.num.partitions", 1)
        .set("transactional.id.expiration.ms", 1000)
        .set("log.cleaner.backoff.ms", 200)
        .set("log.cleaner.min.cleanable.ratio", 0)
        .set("log.segment.delete.delay.ms", 0)
        // The history of the last hour would not expire during the test.
        .set("ottla.history.bytes.max", 64 << 10)
        .start();
    // The internal topics belong to the baseline.
    run_client(&broker, &"first".into(), "none");
    broker
}

/// Opens and closes consumers' connections until the broker has no room to remember another one.
fn fill_closed_connections(broker: &Broker) {
    let coordinator_keys = (0..16).map(|number| format!("group-{number}").into()).collect();
    let find = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
    let fullness = "ottla_budget_fullness_ratio{budget=\"observed_closed_connections\"";
    wait_until(WAIT_MAX, "a full cache of closed connections", || {
        for _ in 0..100 {
            Connection::open(broker.address()).ask::<_, FindCoordinatorResponse>(&find, 4);
        }
        let metrics = broker.metrics();
        let (_, ratio) = metrics.lines().find(|line| line.starts_with(fullness))?.rsplit_once(' ')?;
        (ratio.parse::<f64>().expect("a number") > 0.99).then_some(())
    });
}

/// Fills the broker's caches, and then requires that its heap no longer grows.
fn check_for_slow_leaks() {
    // All allocations go to the main heap. The caches of threads are off, since the number of threads depends on the disk's speed.
    let tunables = "glibc.malloc.arena_max=1:glibc.malloc.mmap_max=0:glibc.malloc.tcache_count=0";
    let broker = start_broker(BrokerOptions::default().environment("GLIBC_TUNABLES", tunables));
    let baseline = Usage::of(&broker);
    fill_closed_connections(&broker);
    let heap_after = |round| {
        run_round(&broker, round, &SMALL);
        let bytes = process::heap_bytes(broker.pid());
        eprintln!("round {round}: heap of {bytes} bytes");
        bytes
    };
    let mut warm_up: Vec<u64> = (0..WARM_UP_ROUNDS).map(heap_after).collect();
    // The median of the last five, since a sample may follow a burst of work or a release of free pages.
    let last = warm_up.last_chunk_mut::<5>().expect("several rounds");
    last.sort_unstable();
    let heap_bytes = last[2];
    for round in WARM_UP_ROUNDS..WARM_UP_ROUNDS + FLAT_ROUNDS {
        heap_after(round);
    }
    wait_until(WAIT_MAX, &format!("a heap of {heap_bytes} bytes, and the files of {baseline:?}"), || {
        let (bytes, usage) = (process::heap_bytes(broker.pid()), Usage::of(&broker));
        eprintln!("at the end: heap of {bytes} bytes, {usage:?}");
        let [_, has_descriptors, has_files] = usage.exceeds(&baseline);
        (bytes <= heap_bytes + HEAP_TOLERANCE_BYTES && !has_descriptors && !has_files).then_some(())
    });
}

#[test]
fn memory_descriptors_and_files_return_to_their_baseline() {
    let broker = start_broker(BrokerOptions::default());
    let baseline = Usage::of(&broker);
    for round in 0..2 {
        let peak = run_round(&broker, round, &LARGE);
        assert_eq!(peak.exceeds(&baseline), [true; 3], "the round is too small: {peak:?}, {baseline:?}");
        wait_until(WAIT_MAX, &format!("{baseline:?} after round {round}"), || {
            let usage = Usage::of(&broker);
            eprintln!("round {round}: {usage:?}");
            (usage.exceeds(&baseline) == [false; 3]).then_some(())
        });
    }
    drop(broker);
    if by_tier(false, true) {
        check_for_slow_leaks();
    }
}
