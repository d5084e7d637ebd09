//! What holds after each step of a replica, whatever followers and the controller have sent. `ottla_partition` checks that it agrees with
//! its log.

use ottla_protocol::ids::{BrokerId, Offset};

use super::{LeaderState, Proposal};
use crate::planted::{Bug, planted};
use crate::replica::{Measure, Progress, Replica, Role};

impl Replica {
    /// `has_committed`: the step has raised a leader's high watermark.
    pub(in crate::replica) fn assert_invariants(&self, has_committed: bool) {
        assert!(self.leads_since <= self.epoch, "a leadership began in a known epoch: {self:?}");
        assert!(
            self.leader().is_none_or(|it| it.epoch == self.epoch),
            "a role has the latest epoch: {self:?}"
        );
        let Role::Leader(state) = &self.role else { return };
        state.assert_followers();
        if let Some(Proposal { leader_epoch, partition_epoch, .. }) = state.proposal {
            let is_based = leader_epoch == self.epoch && partition_epoch <= state.leadership.partition_epoch;
            assert!(is_based, "a proposal is based on the leadership: {self:?}");
        }
        if has_committed {
            assert!(state.leadership.has_enough_replicas(), "too few replicas commit nothing: {self:?}");
            // The simulation has to notice that bug by what clients see.
            let proposed = state.proposal.iter().filter(|_| !planted(Bug::CommittedIsrOnly));
            let proposed = proposed.flat_map(|proposal| proposal.isr.iter().map(|(id, _)| id));
            for id in state.leadership.isr.iter().chain(proposed) {
                let progress = if *id == self.me { self.local } else { state.progress_of(*id) };
                let has_all = progress.counted(self.measure) >= self.high_watermark;
                assert!(has_all, "whoever may lead next has what is committed: {id} in {self:?}");
            }
        }
    }
}

impl LeaderState {
    fn progress_of(&self, id: BrokerId) -> Progress {
        self.followers.get(&id).map(|follower| follower.progress).unwrap_or_default()
    }

    fn assert_followers(&self) {
        let led = &self.leadership;
        for (id, follower) in &self.followers {
            let progress = follower.progress;
            assert!(
                *id != self.me && led.replicas.contains(id),
                "only other replicas follow: {id} in {self:?}"
            );
            assert!(progress.durable <= progress.end, "a follower has what is on its disk: {id} in {self:?}");
            let is_known =
                follower.matches || progress == Progress::default() || planted(Bug::ReportBeforeMatch);
            assert!(is_known, "only a log that matches counts: {id} in {self:?}");
            let may_join = follower.matches && !led.isr.contains(id) && !led.kept_out.contains(id);
            assert!(
                may_join || !follower.joins,
                "only an outsider that matches and is not kept out joins: {id} in {self:?}"
            );
        }
    }

    pub(super) fn assert_may_propose(&self, proposal: &Proposal, high_watermark: Offset, measure: Measure) {
        let isr = &self.leadership.isr;
        assert_eq!(self.proposal, None, "one proposal is in flight at a time");
        let stays = proposal.isr.iter().any(|(id, _)| *id == self.me);
        assert!(stays || !isr.contains(&self.me), "a leader stays in its ISR: {proposal:?}");
        for (id, _) in proposal.isr.iter().filter(|(id, _)| !isr.contains(id) && !planted(Bug::JoinsBehind)) {
            let has_all = self.progress_of(*id).counted(measure) >= high_watermark.max(self.epoch_start);
            assert!(has_all, "a new member of the ISR has all that may be committed: {id} in {self:?}");
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use crate::replica::{Durability, Leadership};

    const TEN: Progress = Progress { end: Offset(10), durable: Offset(10) };

    /// It has ten records, and its follower has not fetched yet.
    fn leader() -> Replica {
        let mut replica = Replica::new(BrokerId(1), Durability::Durable, TEN, Offset(0));
        let both = vec![BrokerId(1), BrokerId(2)];
        replica.handle_lead(Leadership { replicas: both.clone(), isr: both, ..Leadership::default() });
        replica.tick(0, &|_| Some(0));
        replica
    }

    #[test]
    #[should_panic(expected = "only a log that matches counts")]
    fn progress_of_a_log_that_was_not_compared_is_noticed() {
        let mut replica = leader();
        let Role::Leader(state) = &mut replica.role else { unreachable!() };
        state.followers.values_mut().for_each(|follower| follower.progress = TEN);
        replica.handle_local_progress(TEN);
    }

    #[test]
    #[should_panic(expected = "whoever may lead next has what is committed")]
    fn a_commit_without_a_member_of_the_isr_is_noticed() {
        Replica { high_watermark: TEN.end, ..leader() }.assert_invariants(true);
    }
}
