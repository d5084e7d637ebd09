//! The leader's side: followers' progress, the resulting high watermark, and the ISR that the leader proposes.

mod handover;
mod invariants;
mod yielding;

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::image::Handover;
use crate::invariants::ARE_CHECKED;
use crate::limits::DEGRADED_ISR_MIN;
use crate::planted::{Bug, planted};
use crate::timeouts::PROBATION_MS;

use super::{BrokerStanding, EpochEnd, Leadership, Measure, Objection, Progress, Replica, Role, Serving};
pub use handover::HandoverAnswer;
use handover::HandoverState;
use yielding::Comparison;

/// A follower outside the ISR that had caught up this recently is about to join, and the high watermark waits for it. Under load the
/// follower would otherwise never reach the high watermark.
const JOIN_MS_MAX: i64 = 1000;
/// Delay of the next proposal after the controller has refused one.
const REFUSED_MS: i64 = 500;
/// The leader's log end is recorded in steps of this length for the last [`RECENT_STEPS`] steps, and in coarser steps before.
const RECENT_STEP_MS: i64 = 125;
/// Number of these steps in [`JOIN_MS_MAX`].
const RECENT_STEPS: usize = 8;
/// A follower's lag is measured in steps of at least this fraction of the limit.
const LAG_STEPS: i64 = 16;

/// A follower's fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub id: BrokerId,
    /// Epoch of its registration; -1 when not given.
    pub broker_epoch: i64,
    /// The leader epoch it knows; -1 when not given.
    pub leader_epoch: LeaderEpoch,
    /// The offset it fetches from: it has all records before.
    pub offset: Offset,
    /// Epoch of the last record before `offset`; -1 when its log is empty.
    pub last_epoch: LeaderEpoch,
    /// First offset of its log.
    pub log_start: Offset,
    /// Why it keeps records that the leader lacks.
    pub objection: Option<Objection>,
}

/// What a follower has on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurableReport {
    /// The follower.
    pub id: BrokerId,
    /// Epoch of its registration.
    pub broker_epoch: i64,
    /// The leader epoch in which it fetched.
    pub leader_epoch: LeaderEpoch,
    /// First offset that it may lose.
    pub durable: Offset,
}

/// The result of a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchAnswer {
    /// Records from its offset on may be sent.
    Serve(Vec<Action>),
    /// The logs diverge: the response says where (`DivergingEpoch`), and the follower truncates.
    Diverging(EpochEnd),
    /// The offset is beyond the leader's log, or of an epoch that the leader does not know.
    OutOfRange,
    /// Not served.
    Refused(FetchRefusal),
}

/// Why a fetch or report is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchRefusal {
    /// This replica does not lead, or the follower is no replica.
    NotLeader,
    /// The follower has an older leader epoch (FENCED_LEADER_EPOCH).
    FencedLeaderEpoch,
    /// The follower has a newer leader epoch (UNKNOWN_LEADER_EPOCH).
    UnknownLeaderEpoch,
    /// It was sent under an earlier registration of the broker (STALE_BROKER_EPOCH).
    StaleBrokerEpoch,
}

/// What the driver has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The high watermark has reached this offset: answer the requests that wait for it.
    Committed(Offset),
    /// Send AlterPartition and hand the answer to [`Replica::handle_proposal_answer`].
    Propose(Proposal),
}

/// An ISR that the leader proposes to the controller. At most one proposal is in flight. An ISR without the leader elects its only member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// Epoch of the leadership.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch on which it is based.
    pub partition_epoch: i32,
    /// The members with the epochs of their brokers; -1 where unknown.
    pub isr: Vec<(BrokerId, i64)>,
    /// Set if this answers a request to hand over. The ISR is then the present one.
    pub handover: Option<HandoverAnswer>,
    /// Set if the leader yields to the only member because of this objection.
    pub objection: Option<Objection>,
}

/// The controller's answer to a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalAnswer {
    /// Epoch of the leadership.
    pub leader_epoch: LeaderEpoch,
    /// The new epoch of the partition.
    pub partition_epoch: i32,
    /// The ISR that is committed.
    pub isr: Vec<BrokerId>,
}

/// Why a proposal was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalError {
    /// It has had no effect and will have none: INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED.
    Refused,
    /// The leader's metadata is outdated: FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION, NEW_LEADER_ELECTED, UNKNOWN_TOPIC_ID and the like.
    /// Until newer metadata arrives, the proposal may have been committed.
    Stale,
    /// The outcome is unknown: no answer, NOT_CONTROLLER, a timeout. The same proposal is sent again.
    Unknown,
}

/// What the leader knows of a follower.
#[derive(Clone, Debug)]
struct Follower {
    broker_epoch: i64,
    progress: Progress,
    /// First offset of its log; -1 before its first fetch.
    log_start: Offset,
    /// Whether it has fetched in this leadership, so that its log is known to match up to where it fetched.
    matches: bool,
    /// The last time at which it had everything that the leader had then; `None` when never.
    caught_up_ms: Option<i64>,
    /// The last time at which its log was found to have grown.
    advanced_ms: Option<i64>,
    /// The last time at which it was sent records of any partition; see [`Replica::handle_follower_served`].
    served_ms: Option<i64>,
    /// When and from which offset it has first fetched in this leadership.
    first_fetch: Option<(i64, Offset)>,
    /// Until when it may not join the ISR although it has caught up. Empty responses pass a link that loses large packets.
    probation_end_ms: Option<i64>,
    /// Whether it lacked records at the last update.
    lags: bool,
    /// Whether it is outside the ISR and about to be proposed.
    joins: bool,
    /// Whether it has announced that it no longer fetches from this leader.
    has_left: bool,
    /// Whether it has fetched with a log that diverges.
    has_diverged: bool,
}

/// State of a replica that leads.
#[derive(Debug)]
pub(super) struct LeaderState {
    me: BrokerId,
    leadership: Leadership,
    /// Where the log ended when this leadership began.
    epoch_start: Offset,
    /// Clients have been told that everything below is deleted. A follower that still has some of it may not join the ISR: as a leader it
    /// would serve these records again.
    deleted_to: Offset,
    followers: BTreeMap<BrokerId, Follower>,
    /// Earlier log ends of the leader with their times, recorded while a follower lags.
    ends: VecDeque<(i64, Offset)>,
    proposal: Option<Proposal>,
    no_proposal_before_ms: Option<i64>,
    comparison: Comparison,
    has_had_objection: bool,
    suspicion: Option<Suspicion>,
    handover: HandoverState,
}

/// The [`BrokerStanding`] of a broker, for a leadership that it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suspicion {
    Isolated,
    Replaced,
}

impl LeaderState {
    pub(super) fn new(me: BrokerId, leadership: Leadership, epoch_start: Offset) -> Self {
        Self {
            me,
            leadership,
            epoch_start,
            deleted_to: Offset(-1),
            followers: BTreeMap::new(),
            ends: VecDeque::new(),
            proposal: None,
            no_proposal_before_ms: None,
            comparison: Comparison::None,
            has_had_objection: false,
            suspicion: None,
            handover: HandoverState::new(epoch_start),
        }
    }

    pub(super) fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// Sets the log's end once the log has been opened.
    pub(super) fn begin_at(&mut self, epoch_start: Offset) {
        self.epoch_start = epoch_start;
        self.handover.begin_at(epoch_start);
    }

    /// Forgets what followers had of the log before it began anew.
    pub(super) fn restart_at(&mut self, start: Offset) {
        self.begin_at(start);
        self.followers.clear();
        self.ends.clear();
    }

    /// Takes further metadata of this leadership.
    pub(super) fn renew(&mut self, leadership: Leadership) {
        if leadership.partition_epoch < self.leadership.partition_epoch {
            self.leadership.min_insync_replicas = leadership.min_insync_replicas;
            self.leadership.guards_acks_one = leadership.guards_acks_one;
            return;
        }
        let is_settled = |proposal: &Proposal| proposal.partition_epoch < leadership.partition_epoch;
        if self.proposal.as_ref().is_some_and(is_settled) {
            self.proposal = None;
        }
        self.followers.retain(|id, _| leadership.replicas.contains(id));
        self.leadership = leadership;
        for (id, follower) in &mut self.followers {
            follower.joins &= !self.leadership.isr.contains(id) && !self.leadership.kept_out.contains(id);
        }
    }

    /// [`Self::shared`], but `None` while the committed ISR is smaller than `min.insync.replicas`, so that replicas that left it can lead
    /// (KIP-966), and while this leader may be about to yield.
    pub(super) fn committed(&self, local: Progress, measure: Measure) -> Option<Offset> {
        let may_commit = self.leadership.has_enough_replicas() && !self.is_comparing();
        may_commit.then(|| self.shared(local, measure)).flatten()
    }

    /// The offset up to which every member of the maximal ISR has the log.
    pub(super) fn shared(&self, local: Progress, measure: Measure) -> Option<Offset> {
        let has = |id: &BrokerId| {
            let known = if *id == self.me { Some(local) } else { self.followers.get(id).map(|f| f.progress) };
            known.unwrap_or_default().counted(measure)
        };
        let isr = self.leadership.isr.iter().map(has).min();
        let proposal = self.proposal.as_ref().filter(|_| !planted(Bug::CommittedIsrOnly));
        let proposed = proposal.and_then(|proposal| proposal.isr.iter().map(|(id, _)| has(id)).min());
        let joining = self.followers.values().filter(|follower| follower.joins);
        let joining = joining.map(|follower| follower.progress.counted(measure)).min();
        [isr, proposed, joining].into_iter().flatten().min()
    }

    /// See [`Replica::is_stale_leader`].
    fn is_stale_leader(&self) -> bool {
        let has_left = self.followers.iter().any(|(id, it)| it.has_left && self.leadership.isr.contains(id));
        (has_left || self.suspicion == Some(Suspicion::Replaced)) && !planted(Bug::ReplacedLeaderServes)
    }

    /// The lag in records of each follower that has fetched in this leadership.
    pub(super) fn lags(&self, local: Progress, measure: Measure) -> Vec<(BrokerId, u64)> {
        let lag = |follower: &Follower| local.end.0 - follower.progress.counted(measure).0;
        let known = self.followers.iter().filter(|(_, follower)| follower.matches);
        known.map(|(id, follower)| (*id, u64::try_from(lag(follower)).unwrap_or(0))).collect()
    }

    /// The follower's state under this registration of its broker.
    fn follower(
        &mut self,
        id: BrokerId,
        broker_epoch: i64,
        now_ms: i64,
    ) -> Result<&mut Follower, FetchRefusal> {
        if id == self.me || !self.leadership.replicas.contains(&id) {
            return Err(FetchRefusal::NotLeader);
        }
        // A member of the ISR had everything when this leadership began.
        let caught_up_ms = self.leadership.isr.contains(&id).then_some(now_ms);
        let new = Follower {
            broker_epoch,
            progress: Progress::default(),
            log_start: Offset(-1),
            matches: false,
            caught_up_ms,
            advanced_ms: None,
            served_ms: None,
            first_fetch: None,
            probation_end_ms: None,
            lags: true,
            joins: false,
            has_left: false,
            has_diverged: false,
        };
        let known = self.followers.entry(id).or_insert_with(|| new.clone());
        if broker_epoch >= 0 && known.broker_epoch >= 0 && broker_epoch < known.broker_epoch {
            return Err(FetchRefusal::StaleBrokerEpoch);
        }
        if broker_epoch > known.broker_epoch {
            // The broker has restarted, and may have lost what it had.
            let first_heard = known.broker_epoch < 0 && !known.matches;
            *known = if first_heard { Follower { broker_epoch, ..known.clone() } } else { new };
        }
        Ok(known)
    }

    /// Updates the lags. Called after every input that has a time.
    fn update_lags(&mut self, now_ms: i64, context: &LagContext<'_>) {
        // A member of the ISR that has sent nothing in this leadership begins to lag now.
        let is_unheard = |id: &BrokerId| *id != self.me && !self.followers.contains_key(id);
        let unheard: Vec<_> = self.leadership.isr.iter().copied().filter(is_unheard).collect();
        for id in unheard {
            self.follower(id, -1, now_ms).ok();
        }
        let (end, ends) = (context.local.end, &self.ends);
        let mut any_lags = false;
        let can_spare =
            self.leadership.isr.len() >= self.leadership.min_insync_replicas.max(DEGRADED_ISR_MIN);
        for (id, follower) in &mut self.followers {
            let counted = follower.progress.counted(context.measure);
            if follower.matches && counted >= end {
                (follower.lags, follower.caught_up_ms) = (false, Some(now_ms));
            } else {
                if !follower.lags {
                    // It had everything at the last update, so that it lags only from now on.
                    follower.caught_up_ms = Some(now_ms);
                }
                follower.lags = true;
                let reached = ends.iter().rev().find(|(_, end)| follower.matches && counted >= *end);
                let reached_ms = reached.map(|(at_ms, _)| *at_ms);
                follower.caught_up_ms = follower.caught_up_ms.max(reached_ms);
                any_lags = true;
            }
            let recent = follower.caught_up_ms.is_some_and(|at_ms| now_ms - at_ms <= context.join_ms());
            let is_kept_out = self.leadership.isr.contains(id) || self.leadership.kept_out.contains(id);
            if follower.matches && follower.first_fetch.is_none() {
                follower.first_fetch = Some((now_ms, follower.progress.end));
            }
            let is_untested = |offset: Offset| {
                can_spare && self.leadership.returning.contains(id) && follower.progress.end <= offset
            };
            let untested_since = follower.first_fetch.filter(|(_, offset)| is_untested(*offset));
            follower.probation_end_ms =
                untested_since.map(|(at_ms, _)| at_ms + PROBATION_MS).filter(|end_ms| now_ms < *end_ms);
            follower.joins = !is_kept_out
                && follower.probation_end_ms.is_none()
                && recent
                && follower.matches
                && follower.log_start >= self.deleted_to
                && context.serves(*id, follower);
        }
        if any_lags {
            self.remember_end(now_ms, end, context.lag_ms_max);
        } else {
            self.ends.clear();
        }
    }

    fn remember_end(&mut self, now_ms: i64, end: Offset, lag_ms_max: i64) {
        let coarse_ms = (lag_ms_max / LAG_STEPS).max(1);
        let fine_ms = RECENT_STEP_MS.min(coarse_ms);
        if self.ends.back().is_some_and(|(at_ms, _)| now_ms - at_ms < fine_ms) {
            return;
        }
        self.ends.push_back((now_ms, end));
        // The newest one that is kept in coarse steps: it stays only if it is far enough from the one before.
        if let Some(old) = self.ends.len().checked_sub(RECENT_STEPS + 1).filter(|old| *old > 0)
            && self.ends[old].0 - self.ends[old - 1].0 < coarse_ms
        {
            self.ends.remove(old);
        }
        while self.ends.front().is_some_and(|(at_ms, _)| now_ms - at_ms > 2 * lag_ms_max) {
            self.ends.pop_front();
        }
    }

    /// The ISR to propose, when it differs from the present one.
    fn wanted_isr(
        &self,
        now_ms: i64,
        high_watermark: Offset,
        context: &LagContext<'_>,
    ) -> Option<Vec<BrokerId>> {
        let is_late = |id: &BrokerId| {
            let follower = self.followers.get(id);
            let since = follower.filter(|follower| follower.lags).and_then(|follower| follower.caught_up_ms);
            since.is_some_and(|since| now_ms - since > context.lag_ms_max)
        };
        let isr = &self.leadership.isr;
        let stay = isr.iter().filter(|id| **id == self.me || !is_late(id));
        let from = high_watermark.max(self.epoch_start);
        let has_all = |f: &Follower| {
            let is_on_disk = f.progress.durable >= context.measure.unseen_end;
            (f.progress.counted(context.measure) >= from && is_on_disk) || planted(Bug::JoinsBehind)
        };
        let join = self.followers.iter().filter(|(_, follower)| follower.joins && has_all(follower));
        let wanted = stay.chain(join.map(|(id, _)| id));
        (!wanted.clone().eq(isr)).then(|| wanted.copied().collect())
    }

    fn may_propose(&self, now_ms: i64) -> bool {
        let is_early = self.no_proposal_before_ms.is_some_and(|before| now_ms < before);
        self.proposal.is_none() && !is_early && !self.is_comparing()
    }

    fn propose(&mut self, now_ms: i64, high_watermark: Offset, context: &LagContext<'_>) -> Option<Action> {
        if !self.may_propose(now_ms) || self.handover.is_draining() {
            return None;
        }
        let isr = self.wanted_isr(now_ms, high_watermark, context)?;
        let epoch_of = |id: BrokerId| {
            let told =
                self.followers.get(&id).map(|follower| follower.broker_epoch).filter(|epoch| *epoch >= 0);
            told.or_else(|| (context.serving)(id)).unwrap_or(-1)
        };
        let proposal = Proposal {
            leader_epoch: self.leadership.epoch,
            partition_epoch: self.leadership.partition_epoch,
            isr: isr.into_iter().map(|id| (id, epoch_of(id))).collect(),
            handover: None,
            objection: None,
        };
        if ARE_CHECKED {
            self.assert_may_propose(&proposal, high_watermark, context.measure);
        }
        self.proposal = Some(proposal.clone());
        Some(Action::Propose(proposal))
    }

    fn next_deadline_ms(&self, lag_ms_max: i64) -> Option<i64> {
        let lagging = self.followers.iter().filter(|(_, follower)| follower.lags);
        let deadlines = lagging.filter_map(|(id, follower)| {
            let since_ms = follower.caught_up_ms?;
            if follower.joins {
                // The high watermark stops waiting for it then, whether anything can be proposed or not.
                return Some(since_ms + JOIN_MS_MAX.min(lag_ms_max) + 1);
            }
            // With a proposal in flight, nothing can be proposed before its answer.
            let can_leave = self.leadership.isr.contains(id) && self.proposal.is_none();
            let late_ms = since_ms + lag_ms_max + 1;
            can_leave.then(|| self.no_proposal_before_ms.map_or(late_ms, |before| late_ms.max(before)))
        });
        deadlines.chain(self.followers.values().filter_map(|it| it.probation_end_ms)).min()
    }
}

/// What lags are measured against.
struct LagContext<'a> {
    local: Progress,
    measure: Measure,
    lag_ms_max: i64,
    serving: Serving<'a>,
}

impl LagContext<'_> {
    fn join_ms(&self) -> i64 {
        JOIN_MS_MAX.min(self.lag_ms_max)
    }

    /// Whether a follower's broker serves under the registration under which the follower caught up.
    fn serves(&self, id: BrokerId, follower: &Follower) -> bool {
        let registered = (self.serving)(id);
        registered.is_some_and(|epoch| follower.broker_epoch < 0 || follower.broker_epoch == epoch)
    }
}

/// Inputs for a leader. On other replicas these do nothing.
impl Replica {
    /// A follower fetches. `local_end` says where `fetch.last_epoch` ends in the leader's own log, `None` when that epoch is unknown
    /// there. The log must contain the leader's own epoch from the start of its leadership on.
    pub fn handle_fetch(
        &mut self,
        now_ms: i64,
        fetch: &FollowerFetch,
        local_end: Option<EpochEnd>,
        serving: Serving<'_>,
    ) -> FetchAnswer {
        let end = self.local.end;
        let Role::Leader(state) = &mut self.role else {
            return FetchAnswer::Refused(FetchRefusal::NotLeader);
        };
        if let Err(refusal) = check_epoch(state.leadership.epoch, fetch.leader_epoch) {
            return FetchAnswer::Refused(refusal);
        }
        let follower = match state.follower(fetch.id, fetch.broker_epoch, now_ms) {
            Ok(follower) => follower,
            Err(refusal) => return FetchAnswer::Refused(refusal),
        };
        follower.has_left = false;
        if fetch.last_epoch >= LeaderEpoch(0) {
            let Some(known) = local_end else { return FetchAnswer::OutOfRange };
            if known.epoch < fetch.last_epoch || known.end < fetch.offset {
                return FetchAnswer::Diverging(known);
            }
        }
        if fetch.offset > end {
            return FetchAnswer::OutOfRange;
        }
        let offset = fetch.offset;
        if offset > follower.progress.end {
            follower.advanced_ms = Some(now_ms);
        }
        if fetch.broker_epoch < 0 {
            // The broker may have restarted and lost records.
            follower.progress.end = offset;
            follower.progress.durable = follower.progress.durable.min(offset);
        } else {
            // While the follower's broker runs and this leadership lasts, a log that matches is never truncated. So a fetch from a lower
            // offset is an older request.
            follower.progress.end = follower.progress.end.max(offset);
        }
        follower.log_start = follower.log_start.max(fetch.log_start);
        follower.matches = true;
        FetchAnswer::Serve(self.update_isr(now_ms, serving))
    }

    /// A follower no longer fetches from the leadership of `epoch`, since its metadata names another one. Returns
    /// [`Replica::is_stale_leader`]. A notice for an earlier epoch is ignored: its sender may well follow the present leadership.
    pub fn handle_left(&mut self, id: BrokerId, epoch: LeaderEpoch) -> bool {
        if let Role::Leader(state) = &mut self.role
            && state.leadership.epoch == epoch
            && let Some(follower) = state.followers.get_mut(&id)
        {
            follower.has_left = true;
        }
        self.is_stale_leader()
    }

    /// Sets the standing of this replica's broker, for the present leader epoch. Returns
    /// [`Replica::is_isolated`].
    pub fn handle_standing(&mut self, standing: &BrokerStanding) -> bool {
        if let Role::Leader(state) = &mut self.role {
            let proposed = state.proposal.iter().flat_map(|proposal| &proposal.isr).map(|(id, _)| id);
            let candidates = state.leadership.isr.iter().chain(&state.leadership.eligible).chain(proposed);
            let is_affected = standing.affects(candidates) && !planted(Bug::ReplacedLeaderServes);
            let is_replaced = *standing == BrokerStanding::Replaced;
            state.suspicion =
                is_affected.then_some(if is_replaced { Suspicion::Replaced } else { Suspicion::Isolated });
        }
        self.is_isolated()
    }

    /// Whether this leader refuses writes because of its broker's [`BrokerStanding`]. It serves reads unless it is
    /// also stale.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        matches!(&self.role, Role::Leader(state) if state.suspicion.is_some())
    }

    /// Whether this leader epoch has ended although the metadata here does not say so: the broker is fenced, or
    /// a member of the ISR has left, without which nothing new can be committed. Followers outside the ISR do
    /// not count: a follower also leaves when its replica is removed, and the leader can continue without it.
    #[must_use]
    pub fn is_stale_leader(&self) -> bool {
        match &self.role {
            Role::Leader(state) => state.is_stale_leader(),
            Role::Idle | Role::Follower(_) => false,
        }
    }

    /// A follower reports what it has on disk. The report counts only after a fetch has shown that the follower's log matches.
    pub fn handle_durable_report(
        &mut self,
        now_ms: i64,
        report: &DurableReport,
        serving: Serving<'_>,
    ) -> Result<Vec<Action>, FetchRefusal> {
        let end = self.local.end;
        let Role::Leader(state) = &mut self.role else { return Err(FetchRefusal::NotLeader) };
        check_epoch(state.leadership.epoch, report.leader_epoch)?;
        let follower = state.follower(report.id, report.broker_epoch, now_ms)?;
        if !follower.matches && !planted(Bug::ReportBeforeMatch) {
            return Ok(Vec::new());
        }
        // What it wrote since its last fetch came from this leader, too. Reports may arrive out of order.
        let durable = report.durable.min(end);
        follower.progress.durable = follower.progress.durable.max(durable);
        if durable > follower.progress.end {
            (follower.progress.end, follower.advanced_ms) = (durable, Some(now_ms));
        }
        Ok(self.update_isr(now_ms, serving))
    }

    /// The lowest log start among the replicas whose brokers serve and those that are eligible: records below are deleted everywhere, as
    /// Kafka's DeleteRecords requires. `local_start` is the leader's own. -1 while a replica has not fetched yet; `None` when this
    /// replica does not lead.
    #[must_use]
    pub fn low_watermark(&mut self, local_start: Offset, serving: Serving<'_>) -> Option<Offset> {
        let Role::Leader(state) = &mut self.role else { return None };
        state.deleted_to = state.deleted_to.max(local_start);
        if planted(Bug::DeletedHereOnly) {
            return Some(local_start);
        }
        let counts = |id: &BrokerId| serving(*id).is_some() || state.leadership.eligible.contains(id);
        let others = state.leadership.replicas.iter().filter(|id| **id != state.me && counts(id));
        let starts =
            others.map(|id| state.followers.get(id).map_or(Offset(-1), |follower| follower.log_start));
        starts.chain([local_start]).min()
    }

    /// The one of `candidates` from which a consumer should read `offset` (KIP-392): the most caught-up follower in the ISR that has it.
    /// `None` above the high watermark, where a follower would refuse, while the leader lets the consumer wait.
    #[must_use]
    pub fn preferred_replica(&self, offset: Offset, candidates: &[BrokerId]) -> Option<BrokerId> {
        let Role::Leader(state) = &self.role else { return None };
        let end_of = |id: &BrokerId| {
            let follower = state.followers.get(id).filter(|_| state.leadership.isr.contains(id))?;
            let (start, end) = (follower.log_start, follower.progress.end);
            let has_offset = (start..=end.min(self.high_watermark)).contains(&offset);
            (follower.matches && !follower.has_left && has_offset).then_some((end, *id))
        };
        candidates.iter().filter_map(end_of).max().map(|(_, id)| id)
    }

    /// Time has passed. To be called at [`Replica::next_deadline_ms`], and occasionally on partitions whose high watermark is behind.
    pub fn tick(&mut self, now_ms: i64, serving: Serving<'_>) -> Vec<Action> {
        self.update_isr(now_ms, serving)
    }

    /// When a lagging follower exceeds its limit; `None` when none lags, or nothing can be decided before the controller answers.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<i64> {
        match &self.role {
            Role::Leader(state) => state.next_deadline_ms(self.lag_ms_max),
            Role::Idle | Role::Follower(_) => None,
        }
    }

    /// Whether a follower is about to join the ISR. Ticks are needed until it has joined or falls behind, since what keeps it out may end
    /// without an input. A follower whose broker does not serve is not about to join: it needs a tick when the broker serves again.
    #[must_use]
    pub fn is_being_joined(&self) -> bool {
        match &self.role {
            Role::Leader(state) => state.followers.values().any(|follower| follower.joins),
            Role::Idle | Role::Follower(_) => false,
        }
    }

    /// Whether the high watermark waits for a follower: it is in the ISR, or about to join it.
    #[must_use]
    pub fn waits_for(&self, id: BrokerId) -> bool {
        let Role::Leader(state) = &self.role else { return false };
        state.leadership.isr.contains(&id) || state.followers.get(&id).is_some_and(|follower| follower.joins)
    }

    /// The controller answered `proposal`, or could not be reached.
    pub fn handle_proposal_answer(
        &mut self,
        now_ms: i64,
        proposal: &Proposal,
        answer: Result<ProposalAnswer, ProposalError>,
        serving: Serving<'_>,
    ) -> Vec<Action> {
        let Role::Leader(state) = &mut self.role else { return Vec::new() };
        let in_flight = state.proposal.as_ref() == Some(proposal);
        let is_smaller = |answer: &ProposalAnswer| {
            answer.partition_epoch > state.leadership.partition_epoch
                && state.leadership.isr.iter().any(|id| !answer.isr.contains(id))
        };
        match answer {
            // A smaller ISR takes effect only with the metadata, which also names the eligible replicas: while there are some, nothing is
            // committed.
            Ok(answer) if is_smaller(&answer) => {}
            Ok(answer) if answer.leader_epoch == state.leadership.epoch => {
                if in_flight {
                    state.proposal = None;
                }
                if answer.partition_epoch > state.leadership.partition_epoch {
                    // Only the metadata says whether a handover is still requested.
                    let (ProposalAnswer { partition_epoch, isr, .. }, handover) =
                        (answer, Handover::default());
                    state.renew(Leadership { partition_epoch, isr, handover, ..state.leadership.clone() });
                }
            }
            Err(ProposalError::Unknown) if in_flight => return vec![Action::Propose(proposal.clone())],
            Err(ProposalError::Refused) if in_flight => {
                state.proposal = None;
                state.no_proposal_before_ms = Some(now_ms + REFUSED_MS);
            }
            Err(ProposalError::Stale) if in_flight => state.handover.handle_stale_answer(),
            Ok(_) | Err(ProposalError::Unknown | ProposalError::Refused | ProposalError::Stale) => {}
        }
        self.update_isr(now_ms, serving)
    }

    /// The proposal in flight.
    #[must_use]
    pub fn proposal(&self) -> Option<&Proposal> {
        match &self.role {
            Role::Leader(state) => state.proposal.as_ref(),
            Role::Idle | Role::Follower(_) => None,
        }
    }

    fn update_isr(&mut self, now_ms: i64, serving: Serving<'_>) -> Vec<Action> {
        let Self { local, measure, lag_ms_max, .. } = *self;
        let context = LagContext { local, measure, lag_ms_max, serving };
        let Role::Leader(state) = &mut self.role else { return Vec::new() };
        state.update_comparison(now_ms, serving);
        self.is_log_confirmed |= !state.is_comparing();
        state.update_lags(now_ms, &context);
        let answer = state.hand_over(now_ms, self.high_watermark, serving);
        let proposed = answer.or_else(|| state.propose(now_ms, self.high_watermark, &context));
        let committed = self.advance().then_some(Action::Committed(self.high_watermark));
        committed.into_iter().chain(proposed).collect()
    }
}

/// Checks that a follower's request is for the present leadership.
fn check_epoch(mine: LeaderEpoch, told: LeaderEpoch) -> Result<(), FetchRefusal> {
    if told == LeaderEpoch::NONE || told == mine {
        return Ok(());
    }
    Err(if told < mine { FetchRefusal::FencedLeaderEpoch } else { FetchRefusal::UnknownLeaderEpoch })
}
