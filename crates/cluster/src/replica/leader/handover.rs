//! A leader hands its partition over without losing the records that it has acknowledged with `acks=1`.
//!
//! 1. The controller lists the successors in the partition's metadata ([`Handover`](crate::image::Handover)).
//! 2. The leader refuses further writes with `acks=0` or `acks=1`, until a successor has all that it has acknowledged.
//! 3. It names that successor in a proposal, and the controller elects it.
//!
//! Writes with `acks=all` continue throughout, since every successor has what is committed. So a partition without
//! other writes is handed over at once.
//!
//! If no successor fetches the records in time, the leader declines and continues, unless the handover is required.
//! Then it names the successor with the longest log, and the proposal says which records are lost.
//!
//! A leader that is stopping or has a full disk waits longer before it gives records up: for as long as a successor makes
//! progress, within the time that a controlled shutdown may take. Progress in any partition of this broker counts, since a
//! follower with a large backlog fetches its partitions in turn.

use std::cmp::Reverse;
use std::ops::Range;

use ottla_protocol::ids::{BrokerId, Offset};

use super::{Action, LeaderState, Proposal};
use crate::planted::{Bug, planted};
use crate::replica::{Replica, Role, Serving};
use crate::timeouts::{
    HANDOVER_ANSWER_MS, HANDOVER_DRAIN_MS, HANDOVER_PAUSE_MS, LEAVING_DRAIN_MS, LEAVING_PROGRESS_MS,
    SILENCE_MS,
};

/// A leader's answer to the controller's request to hand over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandoverAnswer {
    /// One of the successors, or the leader itself if it declines.
    pub next_leader: BrokerId,
    /// The offsets that the successor lacks, up to the last acknowledged record. Empty unless the handover is required.
    pub lost: Range<Offset>,
}

/// Writes with `acks=1` are accepted only in the first phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Serving,
    /// A successor has been fetching the last records since this time.
    Draining(i64),
    /// A successor was named at this time.
    Proposed(i64),
    /// The controller has responded, and the metadata will show the outcome.
    Answered,
}

#[derive(Debug, Default)]
pub(super) struct HandoverState {
    phase: Phase,
    /// The end of the records that this leader, or an earlier one, may have acknowledged before they were committed.
    acknowledged_end: Offset,
    /// After a wait in vain, writes are not refused again before this time.
    paused_until_ms: Option<i64>,
    /// The partition epoch of the last request that was declined.
    declined_in: Option<i32>,
}

impl HandoverState {
    pub(super) fn new(inherited_end: Offset) -> Self {
        Self { acknowledged_end: inherited_end, ..Self::default() }
    }

    /// The log was opened, or has begun anew, and ends here.
    pub(super) fn begin_at(&mut self, inherited_end: Offset) {
        self.acknowledged_end = inherited_end;
    }

    pub(super) fn is_draining(&self) -> bool {
        matches!(self.phase, Phase::Draining(_))
    }

    pub(super) fn handle_stale_answer(&mut self) {
        if matches!(self.phase, Phase::Proposed(_)) {
            self.phase = Phase::Answered;
        }
    }
}

impl LeaderState {
    /// Takes the next step of a handover. Called after every input that has a time.
    pub(super) fn hand_over(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
        serving: Serving<'_>,
    ) -> Option<Action> {
        let (request, phase) = (&self.leadership.handover, self.handover.phase);
        if self.proposal.is_some() {
            return match phase {
                // The quorum may be lost. The answer that replaces this one is repeated until the controller responds.
                Phase::Proposed(since_ms) if now_ms - since_ms >= HANDOVER_ANSWER_MS => Some(self.decline()),
                Phase::Draining(_) => {
                    self.handover.phase = Phase::Serving;
                    None
                }
                Phase::Serving | Phase::Proposed(_) | Phase::Answered => None,
            };
        }
        if request.successors.is_empty() || !self.may_propose(now_ms) {
            self.handover.phase = Phase::Serving;
            return None;
        }

        let owed = if planted(Bug::HandoverIgnoresLogs) { Offset(0) } else { self.handover.acknowledged_end };
        let end_of = |id: BrokerId| {
            self.followers.get(&id).map_or(high_watermark, |it| it.progress.end.max(high_watermark))
        };
        let may_wait = match phase {
            Phase::Draining(since_ms) => now_ms - since_ms < HANDOVER_DRAIN_MS,
            Phase::Serving | Phase::Proposed(_) | Phase::Answered => {
                request.is_required || self.handover.paused_until_ms.is_none_or(|until_ms| until_ms <= now_ms)
            }
        };
        let is_fetching = |id: BrokerId| {
            let last_ms = self.followers.get(&id).and_then(|it| it.advanced_ms.max(it.caught_up_ms));
            last_ms.is_some_and(|at_ms| now_ms - at_ms < SILENCE_MS)
        };
        let successors = || request.successors.iter().copied();
        // Much can be lost to a replica outside the ISR. The controller may yet learn that it cannot commit either.
        let is_doubtful = |id: BrokerId| request.is_required && !self.leadership.isr.contains(&id);
        let awaited = successors()
            .find(|id| end_of(*id) >= owed || (may_wait && (is_fetching(*id) || is_doubtful(*id))));
        if awaited.map_or_else(|| self.waits_before_leaving(now_ms, serving), |id| end_of(id) < owed) {
            if !self.handover.is_draining() {
                self.handover.phase = Phase::Draining(now_ms);
            }
            return None;
        }
        let longest = || successors().min_by_key(|id| Reverse(end_of(*id))).filter(|_| request.is_required);
        if let Some(next_leader) = awaited.or_else(longest) {
            let lost = end_of(next_leader).min(owed)..owed;
            self.handover.phase = Phase::Proposed(now_ms);
            return Some(self.answer(HandoverAnswer { next_leader, lost }));
        }
        if self.handover.is_draining() {
            self.handover.paused_until_ms = Some(now_ms + HANDOVER_PAUSE_MS);
        }
        self.handover.phase = Phase::Serving;
        (self.handover.declined_in != Some(self.leadership.partition_epoch)).then(|| self.decline())
    }

    /// Whether a leader that cannot stay keeps waiting, although no successor has its records yet.
    fn waits_before_leaving(&self, now_ms: i64, serving: Serving<'_>) -> bool {
        let request = &self.leadership.handover;
        let is_leaving = serving(self.me).is_none() || self.leadership.kept_out.contains(&self.me);
        let waited_ms = match self.handover.phase {
            Phase::Draining(since_ms) => now_ms - since_ms,
            Phase::Serving | Phase::Proposed(_) | Phase::Answered => 0,
        };
        let makes_progress = |id: &BrokerId| {
            let last_ms = self.followers.get(id).and_then(|it| it.advanced_ms.max(it.served_ms));
            last_ms.is_some_and(|at_ms| now_ms - at_ms < LEAVING_PROGRESS_MS)
        };
        // The progress in other partitions is reported only after the wait has begun.
        let is_promising = waited_ms < SILENCE_MS || request.successors.iter().any(makes_progress);
        request.is_required && is_leaving && is_promising && waited_ms < LEAVING_DRAIN_MS
    }

    fn decline(&mut self) -> Action {
        self.handover.phase = Phase::Serving;
        self.handover.declined_in = Some(self.leadership.partition_epoch);
        self.answer(HandoverAnswer { next_leader: self.me, lost: Range::default() })
    }

    fn answer(&mut self, answer: HandoverAnswer) -> Action {
        let proposal = Proposal {
            leader_epoch: self.leadership.epoch,
            partition_epoch: self.leadership.partition_epoch,
            isr: self.leadership.isr.iter().map(|id| (*id, -1)).collect(),
            handover: Some(answer),
            objection: None,
        };
        self.proposal = Some(proposal.clone());
        Action::Propose(proposal)
    }
}

/// Inputs for a leader. On other replicas these do nothing.
impl Replica {
    /// The records below `end` are acknowledged without waiting for their commit.
    #[inline]
    pub fn handle_acknowledged(&mut self, end: Offset) {
        if let Role::Leader(state) = &mut self.role {
            state.handover.acknowledged_end = end;
        }
    }

    /// This broker has last sent records of any partition to the follower `id` at `at_ms`. Needed only during a required handover.
    pub fn handle_follower_served(&mut self, id: BrokerId, at_ms: i64) {
        if let Role::Leader(state) = &mut self.role
            && let Some(follower) = state.followers.get_mut(&id)
        {
            follower.served_ms = Some(at_ms);
        }
    }

    /// Whether this leader has to refuse writes with `acks=0` or `acks=1`, since its successor would lack them.
    #[inline]
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        matches!(&self.role, Role::Leader(state) if state.handover.phase != Phase::Serving)
    }
}
