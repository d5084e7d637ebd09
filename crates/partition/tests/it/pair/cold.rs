//! Reads that miss the page cache: to which class they are charged, and how many a follower gets at once.

use std::path::Path;
use std::sync::Arc;

use ottla_partition::sessions::leader::FollowerSessions;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::pacing::{IoClass, Pacer};

use super::node::{LIMITS, NOW, Node, TIME, pair, serving};
use super::sessions::{TOPIC, image, question, with_records};

const PIECE_BYTES: u64 = 100;

/// A leader that has committed ten batches alone.
fn leader(records_per_batch: usize) -> Node {
    let leader = Node::new(1);
    leader.lead(1, 0, &[1], 1);
    (0..10).for_each(|_| _ = leader.append(records_per_batch));
    leader.partition.flush_now();
    leader
}

/// Empties the node's page cache, and gives its files a new pacer.
fn evict(node: &Node) -> Arc<Pacer> {
    let pacer = Pacer::fixed(PIECE_BYTES);
    node.files.set_pacer(pacer.clone());
    node.files.set_cold(true);
    pacer
}

fn classes_of<T>(node: &Node, work: impl FnOnce() -> T) -> Vec<IoClass> {
    let pacer = evict(node);
    work();
    pacer.usage().classes.iter().filter(|it| it.bytes > 0).map(|it| it.class).collect()
}

#[test]
fn cold_reads_are_charged_to_their_class() {
    let (leader, follower, epoch) = (leader(1), Node::new(2), LeaderEpoch::NONE);
    let (partition, from) = (&leader.partition, Offset(0));
    follower.follow(1, 1);
    let slice = partition.read(from, LIMITS, epoch, NOW).unwrap().slice.unwrap().paced();
    assert_eq!(classes_of(&leader, || slice.read_at(&mut [0], 0).unwrap()), [IoClass::Reads]);
    assert_eq!(classes_of(&leader, || leader.serve(&follower).unwrap()), [IoClass::CatchUp]);
    let upload = || partition.tiering().read_for_upload(epoch, from, Offset(5), 1000, NOW).unwrap();
    assert_eq!(classes_of(&leader, upload), [IoClass::Upload]);
    let scrub = || partition.verifier().paced(IoClass::Scrub).verify_batches(from, 1000).unwrap();
    assert_eq!(classes_of(&leader, scrub), [IoClass::Scrub]);
}

#[test]
fn a_repair_is_paced_on_both_replicas() {
    let (leader, follower) = pair();
    (0..5).for_each(|_| _ = leader.append(1));
    leader.catch_up(&follower);
    [&leader, &follower].iter().for_each(|node| node.partition.flush_now());
    leader.hear(&follower);
    leader.catch_up(&follower);
    follower.files.rot(Path::new("/data/t-0/00000000000000000000.log"), 65, 1).unwrap();
    assert!(follower.partition.confirm_damage(Offset(0)));
    let pacers = [&leader, &follower].map(evict);
    assert!(follower.repair(&[&leader]));
    assert!(pacers.iter().all(|pacer| pacer.usage().classes[IoClass::CatchUp as usize].bytes > 0));
}

#[test]
fn cold_partitions_take_turns_beside_one_that_is_in_sync() {
    let leaders = [leader(1), leader(100), Node::new(1)];
    leaders[2].lead(1, 0, &[1, 2], 1);
    leaders[2].append(1);
    let (image, sessions, mut session_id) = (image(), FollowerSessions::default(), 0);
    let mut fetch = |session_epoch, indexes: &[i32]| {
        let named = |index: &i32| FetchPartition { partition_max_bytes: 1 << 20, ..question(*index, 0) };
        let partitions = indexes.iter().map(named).collect();
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: 2, replica_epoch: 2, ..Default::default() },
            session_id,
            session_epoch,
            max_bytes: 1 << 20,
            topics: vec![FetchTopic { topic_id: TOPIC, partitions, ..Default::default() }],
            ..Default::default()
        };
        let find = |_, index| Ok(leaders[usize::try_from(index).unwrap()].partition.clone());
        let answer = sessions.handle(&request, &image, find).unwrap().answer(&serving, TIME, true).unwrap();
        session_id = answer.response.session_id;
        (with_records(&answer), answer.slices[0].len_bytes() as u64)
    };
    for leader in &leaders {
        evict(leader);
    }
    let batch_bytes = leaders[1].partition.size_bytes(NOW).unwrap() / 10;
    assert_eq!(fetch(0, &[0, 1, 2]), (vec![0, 2], 4 * PIECE_BYTES));
    assert_eq!(fetch(1, &[0, 2]), (vec![1, 2], batch_bytes), "the first batch is never cut");
    leaders.iter().for_each(|leader| leader.files.set_cold(false));
    assert_eq!(fetch(2, &[1, 2]).0, [0, 1, 2]);
}
