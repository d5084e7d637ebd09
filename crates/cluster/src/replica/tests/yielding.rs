//! A leader whose disk has lost records, and the followers that still have them.

use super::*;

const ALL_SERVE: Serving<'static> = &|_| Some(7);
/// The leader has inherited 100 records of epoch 3.
const INHERITED: EpochEnd = EpochEnd { epoch: LeaderEpoch(3), end: Offset(100) };

fn led(isr: &[i32]) -> Leadership {
    Leadership {
        epoch: LeaderEpoch(5),
        partition_epoch: 9,
        replicas: [1, 2, 3].map(BrokerId).into(),
        yields_from: LeaderEpoch(0),
        ..leadership(isr, 1)
    }
}

fn restarted(leadership: Leadership) -> Replica {
    let mut replica = Replica::new(BrokerId(1), Durability::Durable, progress(100, 100), Offset(90));
    replica.handle_lead(leadership);
    replica.tick(0, ALL_SERVE);
    replica
}

fn fetch(id: i32, offset: i64, objection: Option<Objection>) -> FollowerFetch {
    FollowerFetch {
        id: BrokerId(id),
        broker_epoch: 7,
        leader_epoch: LeaderEpoch(5),
        offset: Offset(offset),
        last_epoch: INHERITED.epoch,
        log_start: Offset(0),
        objection,
    }
}

/// Broker 2 fetches from offset 1000. Returns the objection that is accepted, and the successor that is proposed.
fn diverge(
    leader: &mut Replica,
    at: EpochEnd,
    objection: Option<Objection>,
) -> (Option<Objection>, Option<BrokerId>) {
    let fetch = fetch(2, 1000, objection);
    assert_eq!(leader.handle_fetch(0, &fetch, Some(at), ALL_SERVE), FetchAnswer::Diverging(at));
    let (accepted, actions) = leader.handle_divergence(0, &fetch, at, ALL_SERVE);
    let successor = actions.iter().find_map(|action| match action {
        Action::Propose(proposal) => {
            assert_eq!(proposal.objection, objection, "it decides whether the leader's disk is suspected");
            proposal.successor_of(BrokerId(1))
        }
        Action::Committed(_) => None,
    });
    (accepted, successor)
}

#[test]
fn a_restarted_sole_leader_commits_nothing_until_all_replicas_match() {
    let mut leader = restarted(led(&[1]));
    for (id, is_comparing) in [(2, true), (3, false)] {
        assert_eq!(leader.high_watermark(), Offset(90));
        leader.handle_fetch(10, &fetch(id, 100, None), Some(INHERITED), ALL_SERVE);
        assert_eq!(leader.is_comparing(), is_comparing);
    }
}

#[test]
fn a_comparison_waits_briefly_for_absent_brokers_and_longer_for_serving_ones() {
    let none_serves: Serving<'_> = &|_| None;
    for (serving, limit_ms) in [(none_serves, 1000), (ALL_SERVE, 5000)] {
        let mut leader = restarted(led(&[1]));
        leader.tick(limit_ms - 1, serving);
        assert!(leader.is_comparing());
        assert_eq!(leader.tick(limit_ms, serving), [Action::Committed(Offset(100))]);
    }
}

#[test]
fn no_comparison_delays_a_leader_that_has_nothing_to_learn_from_it() {
    let cases = [
        ("other members of the ISR", led(&[1, 2])),
        ("a single replica", Leadership { replicas: vec![BrokerId(1)], ..led(&[1]) }),
        ("a new partition", Leadership { partition_epoch: 0, ..led(&[1]) }),
        ("an unclean election", Leadership { yields_from: LeaderEpoch(5), ..led(&[1]) }),
    ];
    for (case, leadership) in cases {
        assert!(!restarted(leadership).is_comparing(), "{case}");
    }
    let mut former_follower = Replica::new(BrokerId(1), Durability::Durable, progress(100, 100), Offset(0));
    former_follower.handle_follow(Following { leader: BrokerId(2), epoch: LeaderEpoch(4) });
    former_follower.handle_appended(progress(100, 100), Offset(100));
    former_follower.handle_lead(led(&[1]));
    assert!(!former_follower.is_comparing());
}

#[test]
fn a_restarted_sole_leader_yields_to_a_longer_log() {
    let (mut leader, longer) = (restarted(led(&[1])), Some(Objection::LongerLog));
    assert_eq!(diverge(&mut leader, INHERITED, None), (longer, None));
    assert_eq!(diverge(&mut leader, INHERITED, longer), (longer, Some(BrokerId(2))));
    leader.tick(60_000, ALL_SERVE);
    assert!(
        leader.is_comparing() && leader.high_watermark() == Offset(90),
        "the controller may have accepted"
    );
}

#[test]
fn a_serving_leader_yields_only_to_committed_records_and_only_until_it_commits_its_own() {
    let (longer, committed) = (Some(Objection::LongerLog), Some(Objection::CommittedRecords));
    for (end, objection, expected) in [
        (100, longer, (committed, None)),
        (100, committed, (committed, Some(BrokerId(2)))),
        (101, committed, (None, None)),
    ] {
        let mut leader = restarted(led(&[1]));
        leader.tick(5000, ALL_SERVE);
        leader.handle_local_progress(progress(end, end));
        assert_eq!(diverge(&mut leader, INHERITED, objection), expected);
    }
}

#[test]
fn no_objection_counts_against_an_accepted_loss() {
    let mut leader = restarted(Leadership { yields_from: LeaderEpoch(4), ..led(&[1]) });
    assert_eq!(diverge(&mut leader, INHERITED, Some(Objection::CommittedRecords)), (None, None));
}

#[test]
fn a_leader_with_records_of_a_later_epoch_yields_only_to_a_replica_that_has_all_committed_ones() {
    let (earlier, committed) = (EpochEnd { end: Offset(95), ..INHERITED }, Some(Objection::CommittedRecords));
    assert_eq!(diverge(&mut restarted(led(&[1])), earlier, committed), (None, None));
    let mut leader = restarted(Leadership { eligible: vec![BrokerId(2)], ..led(&[1]) });
    assert_eq!(diverge(&mut leader, earlier, committed), (committed, Some(BrokerId(2))));
}

#[test]
fn a_follower_objects_with_the_strongest_reason_if_the_leader_accepts_it() {
    let (longer, committed) = (Some(Objection::LongerLog), Some(Objection::CommittedRecords));
    for (to, accepted, leaders_high_watermark, continues_leaders_log, expected) in [
        (100, committed, 100, false, committed),
        (100, None, 100, true, None),
        (100, committed, 101, true, None),
        (500, committed, 100, true, None),
        (500, longer, 100, true, longer),
        (500, longer, 100, false, None),
    ] {
        let mut follower = Replica::new(BrokerId(2), Durability::Durable, progress(1000, 900), Offset(500));
        follower.handle_follow(Following { leader: BrokerId(1), epoch: LeaderEpoch(5) });
        let (to, leaders_high_watermark) = (Offset(to), Offset(leaders_high_watermark));
        let truncation = Truncation { to, accepted, leaders_high_watermark, continues_leaders_log };
        assert_eq!(follower.object_to(truncation), expected, "{truncation:?}");
        assert_eq!(follower.objection(), None, "the log is not on disk yet");
        follower.handle_local_progress(progress(1000, 1000));
        assert_eq!(follower.objection(), expected);
    }
}
