//! What a leader's session gives a follower that is throttled.

use std::task::Waker;

use ottla_cluster::replica::DurableReport;
use ottla_partition::sessions::leader::{FollowerSessions, ParkedFetch};
use ottla_partition::sessions::throttle::Throttling;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use super::node::{Node, TIME, serving};
use super::sessions::{TOPIC, image, question, with_records};

/// A leader that has committed five batches alone.
fn leader(throttling: Throttling) -> Node {
    let leader = Node::new(1);
    leader.lead(1, 0, &[1], 1);
    leader.change(|spec| spec.throttling = throttling);
    commit(&leader);
    leader
}

fn commit(leader: &Node) {
    (0..5).for_each(|_| _ = leader.append(1));
    leader.partition.flush_now();
}

fn fetch(leaders: &[Node], partitions: Vec<FetchPartition>) -> ParkedFetch {
    let request = FetchRequest {
        replica_state: ReplicaState { replica_id: 2, replica_epoch: 2, ..Default::default() },
        session_epoch: 0,
        max_bytes: 1 << 20,
        topics: vec![FetchTopic { topic_id: TOPIC, partitions, ..Default::default() }],
        ..Default::default()
    };
    let find = |_, index| Ok(leaders[usize::try_from(index).unwrap()].partition.clone());
    FollowerSessions::default().handle(&request, &image(), find).unwrap()
}

/// The partitions that get records, if the fetch was woken and has an answer.
fn woken(parked: &ParkedFetch) -> Option<Vec<i32>> {
    let answer = parked.poll_ready(Waker::noop()).then(|| parked.answer(&serving, TIME, false))??;
    Some(with_records(&answer))
}

#[test]
fn a_held_fetch_is_woken_by_its_turn_and_not_by_records() {
    let leaders = [(); 2].map(|()| leader(Throttling { as_leader: true, ..Throttling::default() }));
    let parked = fetch(&leaders, vec![question(1, 0), question(0, 0)]);
    assert_eq!(woken(&parked), Some(vec![]), "only the bounds");
    commit(&leaders[0]);
    assert!(!parked.poll_ready(Waker::noop()));
    for index in [1, 0] {
        let (usage, session) = parked.take_usage().unwrap();
        assert!(usage.wants_turn);
        session.upgrade().unwrap().grant(1);
        assert_eq!(woken(&parked), Some(vec![index]));
    }
    let (usage, _) = parked.take_usage().unwrap();
    assert_eq!((usage.overdrawn_bytes + 1, usage.wants_turn), (usage.throttled_bytes, false));
}

#[test]
fn a_follower_that_the_high_watermark_waits_for_is_not_held() {
    let leaders = [leader(Throttling { as_leader: true, ..Throttling::default() })];
    // By this the leader remembers where its log ends now.
    assert_eq!(woken(&fetch(&leaders, vec![question(0, 0)])), Some(vec![]));
    commit(&leaders[0]);
    let parked = fetch(&leaders, vec![question(0, 5)]);
    assert_eq!(woken(&parked), Some(vec![]));
    let report =
        DurableReport { id: BrokerId(2), broker_epoch: 2, leader_epoch: LeaderEpoch(1), durable: Offset(5) };
    leaders[0].partition.as_leader().handle_durable_report(&report, &serving, TIME).unwrap();
    assert_eq!(woken(&parked), Some(vec![0]));
}

#[test]
fn a_follower_that_throttles_itself_gets_a_whole_batch_behind_other_partitions() {
    let listed = Throttling { has_listed_followers: true, ..Throttling::default() };
    let leaders = [Throttling::default(), Throttling::default(), listed].map(leader);
    let parked = fetch(&leaders, (0..3).map(|index| question(index, 0)).collect());
    assert_eq!(woken(&parked), Some(vec![0, 2]));
    assert!(parked.take_usage().is_none());
}
