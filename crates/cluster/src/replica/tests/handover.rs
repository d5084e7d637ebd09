//! A leader that is asked to hand over. It has acknowledged ten records with `acks=1`, and its followers have five.

use super::*;
use crate::image::Handover;
use crate::timeouts::{
    HANDOVER_ANSWER_MS, HANDOVER_DRAIN_MS, HANDOVER_PAUSE_MS, LEAVING_DRAIN_MS, LEAVING_PROGRESS_MS,
    PROBATION_MS, SILENCE_MS,
};

const ALL_SERVE: Serving<'static> = &|_| Some(7);

const LEADER_STOPS: Serving<'static> = &|id| (id != BrokerId(1)).then_some(7);

struct Leader(Replica, Serving<'static>);

impl Leader {
    fn new() -> Self {
        let mut leader =
            Self(Replica::new(BrokerId(1), Durability::Durable, progress(0, 0), Offset(0)), ALL_SERVE);
        leader.0.handle_lead(leadership(&[1, 2, 3], 2));
        leader.0.handle_local_progress(progress(10, 10));
        leader.0.handle_acknowledged(Offset(10));
        assert_eq!([leader.fetch(0, 2, 5), leader.fetch(0, 3, 5)], [None, None]);
        leader
    }

    fn asked(is_required: bool) -> Self {
        let mut leader = Self::new();
        leader.ask(is_required);
        leader
    }

    fn stopping() -> Self {
        let mut leader = Self(Self::asked(true).0, LEADER_STOPS);
        assert_eq!(leader.tick(0), None);
        leader
    }

    fn ask(&mut self, is_required: bool) {
        let handover = Handover { successors: vec![BrokerId(2), BrokerId(3)], is_required };
        self.0.handle_lead(Leadership { partition_epoch: 1, handover, ..leadership(&[1, 2, 3], 2) });
    }

    fn fetch(&mut self, now_ms: i64, id: i32, offset: i64) -> Option<(i32, i64)> {
        let fetch = FollowerFetch {
            id: BrokerId(id),
            broker_epoch: 7,
            leader_epoch: LeaderEpoch(0),
            offset: Offset(offset),
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset(0),
            objection: None,
        };
        let FetchAnswer::Serve(actions) = self.0.handle_fetch(now_ms, &fetch, None, self.1) else {
            panic!("the fetch is refused")
        };
        named(&actions)
    }

    fn catch_up(&mut self, now_ms: i64, id: i32, offset: i64) {
        self.fetch(now_ms, id, offset);
        let report = DurableReport {
            id: BrokerId(id),
            broker_epoch: 7,
            leader_epoch: LeaderEpoch(0),
            durable: Offset(offset),
        };
        self.0.handle_durable_report(now_ms, &report, ALL_SERVE).unwrap();
    }

    fn tick(&mut self, now_ms: i64) -> Option<(i32, i64)> {
        named(&self.0.tick(now_ms, self.1))
    }

    fn answer(&mut self, now_ms: i64, error: Option<ProposalError>) -> Option<(i32, i64)> {
        let proposal = self.0.proposal().unwrap().clone();
        let isr = self.0.leadership().unwrap().isr.clone();
        let unchanged = ProposalAnswer { leader_epoch: LeaderEpoch(0), partition_epoch: 1, isr };
        named(&self.0.handle_proposal_answer(now_ms, &proposal, error.map_or(Ok(unchanged), Err), ALL_SERVE))
    }
}

/// The next leader that is proposed, and the number of lost records.
fn named(actions: &[Action]) -> Option<(i32, i64)> {
    actions.iter().find_map(|action| match action {
        Action::Propose(it) => {
            it.handover.as_ref().map(|it| (it.next_leader.0, it.lost.end.0 - it.lost.start.0))
        }
        Action::Committed(_) => None,
    })
}

#[test]
fn the_leader_stops_acknowledging_until_the_best_successor_has_its_records() {
    let mut leader = Leader::asked(false);
    assert_eq!((leader.tick(1), leader.0.is_handing_over()), (None, true));
    assert_eq!(
        [leader.fetch(2, 3, 10), leader.fetch(3, 2, 9), leader.fetch(4, 2, 10)],
        [None, None, Some((2, 0))]
    );
    leader.answer(5, Some(ProposalError::Stale));
    assert_eq!((leader.tick(2 * HANDOVER_ANSWER_MS), leader.0.is_handing_over()), (None, true));
}

#[test]
fn a_successor_that_does_not_fetch_is_passed_over() {
    let mut leader = Leader::new();
    leader.fetch(SILENCE_MS, 3, 10);
    leader.ask(false);
    assert_eq!(leader.tick(SILENCE_MS), Some((3, 0)));
}

#[test]
fn records_that_were_not_acknowledged_do_not_delay_a_handover() {
    let mut leader = Leader::asked(false);
    leader.0.handle_acknowledged(Offset(5));
    assert_eq!(leader.tick(1), Some((2, 0)));
}

#[test]
fn if_nobody_fetches_the_longest_log_leads_only_in_a_required_handover() {
    for (is_required, expected) in [(true, (3, 3)), (false, (1, 0))] {
        let mut leader = Leader::new();
        leader.fetch(0, 3, 7);
        leader.ask(is_required);
        assert_eq!((leader.tick(SILENCE_MS), leader.0.is_handing_over()), (Some(expected), is_required));
    }
}

#[test]
fn a_leader_that_is_stopping_or_full_waits_while_a_successor_makes_progress() {
    let mut full = Leader::asked(true);
    let leadership = full.0.leadership().unwrap().clone();
    full.0.handle_lead(Leadership { kept_out: vec![BrokerId(1)], ..leadership });
    for mut leader in [Leader::stopping(), full] {
        for (now_ms, offset) in [(1000, 6), (5000, 7), (9000, 8), (13_000, 9)] {
            assert_eq!([leader.tick(now_ms), leader.fetch(now_ms, 3, offset)], [None; 2]);
        }
        assert_eq!(leader.fetch(14_000, 3, 10), Some((3, 0)));
    }
}

#[test]
fn progress_in_other_partitions_keeps_a_stopping_leader_waiting_until_its_time_is_over() {
    let mut leader = Leader::stopping();
    for now_ms in (1000..LEAVING_DRAIN_MS).step_by(1000) {
        leader.0.handle_follower_served(BrokerId(3), now_ms);
        assert_eq!(leader.tick(now_ms), None);
    }
    assert_eq!(leader.tick(LEAVING_DRAIN_MS), Some((2, 5)));
}

#[test]
fn a_stopping_leader_does_not_wait_long_for_stalled_followers() {
    assert_eq!(Leader::stopping().tick(LEAVING_PROGRESS_MS), Some((2, 5)));

    let mut leader = Leader::stopping();
    assert_eq!([leader.fetch(1, 3, 10), leader.tick(SILENCE_MS)], [None, Some((3, 0))]);
}

#[test]
fn a_wait_in_vain_ends_in_time_and_is_not_repeated_soon() {
    let mut leader = Leader::asked(false);
    assert_eq!(
        [leader.tick(0), leader.fetch(1500, 2, 6), leader.fetch(HANDOVER_DRAIN_MS - 1, 2, 7)],
        [None; 3]
    );
    assert_eq!(leader.tick(HANDOVER_DRAIN_MS), Some((1, 0)));
    assert_eq!([leader.answer(HANDOVER_DRAIN_MS, None), leader.fetch(5000, 2, 8)], [None; 2]);
    assert!(!leader.0.is_handing_over());
    leader.0.handle_lag_limit(i64::MAX);
    leader.fetch(HANDOVER_DRAIN_MS + HANDOVER_PAUSE_MS, 2, 9);
    assert!(leader.0.is_handing_over());
}

#[test]
fn writes_resume_while_the_controller_does_not_respond() {
    let mut leader = Leader::asked(true);
    assert_eq!([leader.fetch(0, 2, 10), leader.answer(1, Some(ProposalError::Unknown))], [Some((2, 0)); 2]);
    assert_eq!(leader.tick(HANDOVER_ANSWER_MS), Some((1, 0)));
    assert_eq!(leader.answer(9000, Some(ProposalError::Unknown)), Some((1, 0)));
    assert!(!leader.0.is_handing_over());
    assert_eq!(leader.answer(9001, None), Some((2, 0)));
}

#[test]
fn records_are_given_up_for_a_replica_outside_the_isr_only_after_the_whole_wait() {
    let mut leader = Leader::new();
    let handover = Handover { successors: vec![BrokerId(2)], is_required: true };
    leader.0.handle_lead(Leadership {
        partition_epoch: 1,
        handover,
        isr: vec![BrokerId(1)],
        ..leadership(&[1, 2, 3], 2)
    });
    assert_eq!([leader.tick(SILENCE_MS), leader.tick(SILENCE_MS + HANDOVER_DRAIN_MS - 1)], [None, None]);
    assert_eq!(leader.tick(SILENCE_MS + HANDOVER_DRAIN_MS), Some((2, 5)));
}

#[test]
fn a_former_leader_rejoins_once_it_has_fetched_records_or_is_needed() {
    let returning = |min_insync_replicas: usize| {
        let mut leader =
            Leader(Replica::new(BrokerId(1), Durability::Durable, progress(10, 10), Offset(10)), ALL_SERVE);
        let (isr, returning) = (vec![BrokerId(1), BrokerId(2)], vec![BrokerId(3)]);
        leader.0.handle_lead(Leadership { isr, returning, ..leadership(&[1, 2, 3], min_insync_replicas) });
        leader.catch_up(0, 2, 10);
        leader.catch_up(0, 3, 10);
        leader
    };
    assert!(returning(3).0.proposal().is_some());

    let mut leader = returning(2);
    assert_eq!((leader.0.proposal(), leader.0.next_deadline_ms()), (None, Some(PROBATION_MS)));
    leader.tick(PROBATION_MS);
    assert!(leader.0.proposal().is_some());

    let mut leader = returning(2);
    leader.0.handle_local_progress(progress(11, 11));
    leader.catch_up(1, 3, 11);
    assert!(leader.0.proposal().is_some());
}
