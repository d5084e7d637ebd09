//! A leader that may have lost records compares its log with its followers', and yields to one that has more (see `replica::objection`).
//!
//! A comparison begins when a replica leads as the only member of the ISR and no other replica has confirmed its log since its broker
//! started. It also begins with the first objection of a leadership. Meanwhile the leader serves no clients, commits nothing and leaves
//! the ISR as it is.
//!
//! Clients get NOT_LEADER_OR_FOLLOWER during the comparison, and retry. The leader waits for up to five
//! seconds for a replica whose broker is running, and for one second for the others.

use ottla_protocol::ids::{BrokerId, LeaderEpoch};

use super::{Action, FollowerFetch, LeaderState, Proposal};
use crate::planted::{Bug, planted};
use crate::replica::{EpochEnd, Objection, Replica, Role, Serving};

/// How long a comparison waits for a replica whose broker serves, or for the election of one that has objected.
const COMPARISON_MS_MAX: i64 = 5000;
/// How long it waits for a replica whose broker does not serve. After a restart of the whole cluster, that broker may be about to.
const ABSENT_MS_MAX: i64 = 1000;

/// The state of a leadership's comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Comparison {
    /// It is not needed, or is over.
    #[default]
    None,
    /// Its time limit begins with the next input that has a time.
    Due,
    /// It has been running since this time.
    Since(i64),
}

impl LeaderState {
    /// Begins a comparison if no member of the ISR would object to records that this leader has lost.
    pub(in crate::replica) fn compare_if_alone(&mut self) {
        let led = &self.leadership;
        // A new partition has no records, and the loss with which this leadership has begun is accepted.
        let may_lack_records = led.partition_epoch > 0 && led.yields_from < led.epoch;
        if may_lack_records && led.isr.len() == 1 && led.replicas.len() > 1 {
            self.comparison = Comparison::Due;
        }
    }

    pub(in crate::replica) fn is_comparing(&self) -> bool {
        let is_yielding = self.proposal.as_ref().is_some_and(|it| it.successor_of(self.me).is_some());
        self.comparison != Comparison::None || is_yielding
    }

    /// Ends the comparison once every replica that can be expected has a log that matches, or when its time is over.
    pub(super) fn update_comparison(&mut self, now_ms: i64, serving: Serving<'_>) {
        if self.comparison == Comparison::Due {
            self.comparison = Comparison::Since(now_ms);
        }
        let Comparison::Since(since_ms) = self.comparison else { return };
        let is_awaited = |id: &BrokerId| {
            let follower = self.followers.get(id);
            let is_present = serving(*id).is_some() || follower.is_some_and(|it| it.has_diverged);
            let limit_ms = if is_present { COMPARISON_MS_MAX } else { ABSENT_MS_MAX };
            *id != self.me && !follower.is_some_and(|it| it.matches) && now_ms - since_ms < limit_ms
        };
        if !self.leadership.replicas.iter().any(is_awaited) {
            self.comparison = Comparison::None;
        }
    }
}

impl Proposal {
    /// The follower to which `leader` yields, if this ISR does not contain the leader.
    #[must_use]
    pub fn successor_of(&self, leader: BrokerId) -> Option<BrokerId> {
        match self.isr[..] {
            [(id, _)] if id != leader => Some(id),
            _ => None,
        }
    }
}

/// Inputs for a leader. On other replicas these do nothing.
impl Replica {
    /// Whether this replica leads, but may be about to yield. It must not serve clients: they could take missing records for deleted ones.
    #[must_use]
    pub fn is_comparing(&self) -> bool {
        matches!(&self.role, Role::Leader(state) if state.is_comparing())
    }

    /// [`Replica::handle_fetch`] has found that the follower's log diverges `at` this epoch's end. Returns the weakest objection that is
    /// accepted, for the response, and the proposal to yield if the fetch has such an objection.
    pub fn handle_divergence(
        &mut self,
        now_ms: i64,
        fetch: &FollowerFetch,
        at: EpochEnd,
        serving: Serving<'_>,
    ) -> (Option<Objection>, Vec<Action>) {
        let accepted = self.accepted_objection(fetch.id, fetch.last_epoch, at);
        let Role::Leader(state) = &mut self.role else { return (None, Vec::new()) };
        state.followers.entry(fetch.id).and_modify(|follower| follower.has_diverged = true);
        if accepted.is_none() || fetch.objection < accepted {
            return (accepted, Vec::new());
        }
        // Only the first objection interrupts the service: the controller may refuse this follower again and again.
        if !std::mem::replace(&mut state.has_had_objection, true) {
            state.comparison = Comparison::Since(now_ms);
        }
        let may_propose = state.proposal.is_none()
            && state.no_proposal_before_ms.is_none_or(|before| before <= now_ms)
            && serving(fetch.id) == Some(fetch.broker_epoch);
        if !may_propose {
            return (accepted, Vec::new());
        }
        let proposal = Proposal {
            leader_epoch: state.leadership.epoch,
            partition_epoch: state.leadership.partition_epoch,
            isr: vec![(fetch.id, fetch.broker_epoch)],
            handover: None,
            objection: fetch.objection,
        };
        state.proposal = Some(proposal.clone());
        (accepted, vec![Action::Propose(proposal)])
    }

    /// The weakest objection of a follower that lets it lead without the loss of anything that may have been committed here.
    fn accepted_objection(&self, id: BrokerId, last_epoch: LeaderEpoch, at: EpochEnd) -> Option<Objection> {
        let Role::Leader(state) = &self.role else { return None };
        let led = &state.leadership;
        // What a follower has from before an accepted loss is meant to be lost.
        let is_explained = last_epoch < led.yields_from;
        let has_committed = self.high_watermark > self.inherited_end;
        // Otherwise this log has inherited records of a later epoch than the follower's last, which may have been committed.
        let is_as_recent = at.end >= self.inherited_end;
        let has_all_committed = led.isr.contains(&id) || led.eligible.contains(&id);
        if is_explained || has_committed || planted(Bug::ShortLeaderKept) {
            None
        } else if is_as_recent && state.is_comparing() {
            Some(Objection::LongerLog)
        } else {
            (is_as_recent || has_all_committed).then_some(Objection::CommittedRecords)
        }
    }
}
