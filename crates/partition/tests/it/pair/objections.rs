//! A leader that has started from an outdated or empty disk, and a follower that has the records.

use ottla_cluster::replica::Leadership;
use ottla_partition::PartitionError;
use ottla_partition::follow::FetchEffect;
use ottla_partition::spec::Role;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId};

use super::node::{NOW, Node, pair};

fn replicate(leader: &Node, follower: &Node, records: usize) {
    leader.append(records);
    leader.partition.flush_now();
    leader.catch_up(follower);
    follower.partition.flush_now();
    leader.hear(follower);
    leader.catch_up(follower);
}

/// A copy of the leader's disk with two committed records, and the follower after five have been committed.
fn outdated_and_current() -> (Node, Node) {
    let (leader, follower) = pair();
    replicate(&leader, &follower, 2);
    let outdated = leader.crashed();
    replicate(&leader, &follower, 3);
    assert_eq!(follower.high_watermark(), 5);
    (outdated, follower)
}

fn lead_alone(leader: &Node, follower: &Node, loss_epoch: i32) {
    let leadership = Leadership {
        epoch: LeaderEpoch(2),
        partition_epoch: 4,
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: vec![BrokerId(1)],
        min_insync_replicas: 1,
        yields_from: LeaderEpoch(loss_epoch),
        ..Leadership::default()
    };
    leader.change(|spec| spec.role = Role::Leader(leadership));
    follower.follow(1, 2);
}

fn successors(leader: &Node) -> Vec<BrokerId> {
    leader.owner.proposals.lock().unwrap().iter().filter_map(|it| it.successor_of(BrokerId(1))).collect()
}

#[test]
fn a_follower_keeps_committed_records_and_its_leader_yields() {
    for (is_empty, kept_from) in [(false, 2), (true, 0)] {
        let (outdated, follower) = outdated_and_current();
        let leader = if is_empty { Node::new(1) } else { outdated };
        lead_alone(&leader, &follower, 0);
        for _ in 0..2 {
            let kept = leader.serve(&follower);
            assert!(
                matches!(kept, Err(PartitionError::LeaderLacksRecords(Offset(from))) if from == kept_from),
                "{kept:?}"
            );
        }
        assert_eq!((follower.bounds(), successors(&leader)), ((0, 5), vec![BrokerId(2)]));
        assert!(matches!(leader.try_append(1, ProducerId::NONE, -1, -1), Err(PartitionError::NotLeader)));
        assert!(matches!(leader.partition.bounds(LeaderEpoch::NONE, NOW), Err(PartitionError::NotLeader)));
    }
}

#[test]
fn a_follower_that_has_forgotten_its_high_watermark_is_elected_for_its_longer_log() {
    let (leader, follower) = outdated_and_current();
    let follower = follower.crashed();
    lead_alone(&leader, &follower, 0);
    for _ in 0..2 {
        assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped);
    }
    assert_eq!((follower.high_watermark(), follower.bounds()), (0, (0, 5)));
    assert_eq!(successors(&leader), [BrokerId(2)]);
}

#[test]
fn a_follower_truncates_committed_records_after_an_accepted_loss() {
    let (leader, follower) = outdated_and_current();
    lead_alone(&leader, &follower, 2);
    let lost = Some((Offset(2), Offset(5)));
    assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(2), lost });
    assert_eq!(successors(&leader), []);
}
