//! Leading followers: their fetches and reports, proposals for the ISR, and the time limit for late followers.

use std::sync::Arc;

use ottla_cluster::replica::{
    Action, BrokerStanding, CompactionReport, DurableReport, EpochEnd, FetchAnswer, FetchRefusal,
    FollowerFetch, Leadership, Objection, Proposal, ProposalAnswer, ProposalError, Replica, Serving,
};
use ottla_protocol::generated::fetch::RelayedBatch;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_storage::log::LogSlice;
use ottla_storage::producers::ProducerStates;

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::follow::epoch_end;
use crate::partition::{Inner, Partition};
use crate::read::ReadLimits;
use crate::relay::{Delivery, RelayObject};
use crate::sessions::throttle::{Throttling, Traffic};
use crate::state_lock::StateLock;
use crate::tiered::LeaderTiers;
use crate::tombstones::offset_for_followers;
use crate::wait::{ReadyList, Waiter};

/// Limit of the records in one response to a follower that are not in the page cache, in pieces of the pacer.
/// The other partitions of its session wait while these are read.
const COLD_PIECES_MAX: u64 = 4;

/// The current time by two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The wall clock, in ms since 1970: for the age of files and records.
    pub wall_ms: i64,
    /// A clock that cannot be set, in ms since any moment: for followers' delays.
    pub steady_ms: i64,
}

/// The result of a follower's fetch.
#[derive(Debug)]
pub struct FollowerRead {
    /// The batches as they are stored; `None` if there are none.
    pub slice: Option<LogSlice>,
    /// Where the logs diverge, if they do: the follower has to truncate, and gets nothing else.
    pub diverging: Option<EpochEnd>,
    /// The weakest objection to that truncation for which this leader yields.
    pub accepted_objection: Option<Objection>,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Set if it begins in the bucket.
    pub tiers: Option<LeaderTiers>,
    /// The removal offset for tombstones and markers, if the log is or was compacted.
    pub removal_offset: Option<Offset>,
    /// The producers of deleted records, for a follower that may not know them.
    pub start_producers: Option<ProducerStates>,
    /// What this broker's throttle does with the batches.
    pub traffic: Traffic,
    /// Set if the batches are not in the page cache: the limit for such batches in one response.
    pub cold_bytes_max: Option<usize>,
    /// Instead of `slice`: references to batches that the follower has loaded from the bucket.
    pub references: Vec<RelayedBatch>,
    /// The size of these batches.
    pub referenced_bytes: usize,
    /// Set if the follower gets the next batch only when this object is settled.
    pub awaited: Option<Arc<RelayObject>>,
    /// Whether the partition is relayed, so that its followers serve consumers.
    pub is_relayed: bool,
}

impl FollowerRead {
    pub(crate) fn has_batches(&self) -> bool {
        self.slice.is_some() || !self.references.is_empty()
    }
}

/// Whether a follower's read may return batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WithBatches {
    /// The follower requests only the bounds of the log.
    Never,
    UnlessThrottled,
    /// It is the follower's turn at the throttle.
    Always,
}

/// Whether the owner calls [`LeaderSide::tick`], and whether it has to although no follower is known to lag.
#[derive(Default)]
pub(crate) struct Ticks {
    are_requested: bool,
    /// Set when a leadership begins or a replica may return to the ISR, until the next tick: on an idle partition, only a tick notices a
    /// late or returning follower.
    awaits_first: bool,
}

impl Ticks {
    pub(crate) fn await_first(&mut self) {
        self.awaits_first = true;
    }

    /// Whether a follower lacks something, or has not fetched yet.
    fn are_needed(&self, replica: &Replica) -> bool {
        // This is checked with each append: a partition without followers is done here.
        let Some(leadership) = replica.leadership().filter(|it| it.replicas.len() > 1) else { return false };
        let is_asked_to_leave = !leadership.handover.successors.is_empty() || replica.is_handing_over();
        let is_behind = replica.high_watermark() < replica.local().end;
        let is_awaited =
            replica.next_deadline_ms().is_some() || replica.is_being_joined() || replica.is_comparing();
        self.awaits_first || is_behind || is_awaited || is_asked_to_leave
    }

    /// Asks the owner for ticks, once, when a time limit applies to a follower.
    pub(crate) fn request_if_needed(&mut self, replica: &Replica, context: &PartitionContext) {
        if !self.are_requested && self.are_needed(replica) {
            self.are_requested = true;
            context.want_ticks();
        }
    }
}

/// Serves followers, and keeps the ISR. Each call takes the lock and checks the role, which may change between two calls.
pub struct LeaderSide<'a> {
    context: &'a PartitionContext,
    state: StateLock<'a>,
}

impl Partition {
    /// Whether another replica leads although the metadata here does not say so yet. Never blocks: while the partition is locked,
    /// this is the previous answer.
    #[must_use]
    pub fn is_stale_leader(&self) -> bool {
        self.context().published.is_stale_leader()
    }

    /// See [`Replica::is_isolated`]. Never blocks.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.context().published.is_isolated()
    }

    /// Sets the standing of this broker, and fails the waiting writes if it affects this partition. It has to be
    /// set again after the partition's metadata has changed.
    pub fn set_standing(&self, standing: &BrokerStanding) {
        let mut inner = self.lock();
        if inner.core.replica.handle_standing(standing) {
            inner.core.waiters.release_all();
        }
    }

    /// Sets `replica.lag.time.max.ms`: how long a follower may lack what the leader has before it leaves the ISR.
    pub fn set_lag_limit(&self, lag_ms_max: i64) {
        self.lock().core.replica.handle_lag_limit(lag_ms_max);
    }

    /// The high watermark, as far as it is known here.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.lock().core.replica.high_watermark()
    }

    /// See [`Replica::is_shared`].
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.lock().core.replica.is_shared()
    }

    /// See [`Replica::has_led_since`].
    #[must_use]
    pub fn has_led_since(&self, epoch: LeaderEpoch) -> bool {
        self.lock().core.replica.has_led_since(epoch)
    }

    /// Whether no other replica could lead: none is in the ISR, or may have joined it by now, and none is eligible.
    #[must_use]
    pub fn is_led_alone(&self) -> bool {
        let inner = self.lock();
        let is_alone = |led: &Leadership| led.isr.len() <= 1 && led.eligible.is_empty();
        inner.core.replica.proposal().is_none() && inner.core.replica.leadership().is_some_and(is_alone)
    }

    /// Whether this replica alone decides what is committed: everything on its disk is.
    #[must_use]
    pub fn commits_alone(&self) -> bool {
        self.lock().core.commits_alone()
    }

    /// The leader's side of replication.
    #[must_use]
    pub fn as_leader(&self) -> LeaderSide<'_> {
        LeaderSide { context: self.context(), state: self.state() }
    }
}

impl Inner {
    /// Sets the throttles that apply to this replica, and returns those that did before.
    pub(crate) fn set_throttling(&mut self, throttling: Throttling) -> Throttling {
        let before = std::mem::replace(&mut self.throttling, throttling);
        if before.as_leader && !throttling.as_leader {
            self.core.waiters.release_followers();
        }
        before
    }

    /// Whether a follower lacks committed records, and nobody waits for it.
    fn is_catching_up(&self, fetch: &FollowerFetch) -> bool {
        fetch.offset < self.core.replica.high_watermark() && !self.core.replica.waits_for(fetch.id)
    }

    fn traffic_to(&self, fetch: &FollowerFetch) -> Traffic {
        if !self.throttling.as_leader {
            Traffic::Free
        } else if self.is_catching_up(fetch) {
            Traffic::Throttled
        } else {
            Traffic::Counted
        }
    }

    pub(crate) fn want_ticks(&mut self, context: &PartitionContext) {
        self.ticks.request_if_needed(&self.core.replica, context);
    }
}

impl LeaderSide<'_> {
    /// Handles a follower's fetch: takes account of what the follower has, and returns what follows, committed or not. A follower
    /// that is throttled gets no batches.
    ///
    /// # Errors
    /// Not the leader, or the follower is no replica; another epoch; an earlier registration of the broker; an offset that is not
    /// on this disk (the error has the bounds of the log, [`LeaderSide::leader_tiers`] the rest); a failed log.
    pub fn read_for_follower(
        &self,
        fetch: &FollowerFetch,
        limits: ReadLimits,
        serving: Serving<'_>,
        now: Now,
    ) -> Result<FollowerRead, PartitionError> {
        self.serve_follower(fetch, limits, WithBatches::UnlessThrottled, serving, now)
    }

    /// Like [`LeaderSide::read_for_follower`], with a choice of when the follower gets batches.
    pub(crate) fn serve_follower(
        &self,
        fetch: &FollowerFetch,
        limits: ReadLimits,
        with_batches: WithBatches,
        serving: Serving<'_>,
        now: Now,
    ) -> Result<FollowerRead, PartitionError> {
        let mut inner = self.state.lock();
        inner.core.check_leader(fetch.leader_epoch)?;
        let log = self.state.log(&mut inner, now.wall_ms)?;
        let (log_start_offset, start, end) = (log.log_start_offset(), log.start_offset(), log.end_offset());
        let local_end = epoch_end(log, fetch.last_epoch);
        let out_of_range =
            || PartitionError::OffsetOutOfRange { asked: fetch.offset, start: log_start_offset, end };
        let diverging = match inner.core.replica.handle_fetch(now.steady_ms, fetch, local_end, serving) {
            FetchAnswer::Serve(actions) => {
                self.perform(&mut inner, actions);
                inner.core.waiters.release_started(fetch.log_start);
                None
            }
            FetchAnswer::Diverging(at) => Some(at),
            FetchAnswer::OutOfRange => return Err(out_of_range()),
            FetchAnswer::Refused(refusal) => return Err(refused(&inner, fetch.leader_epoch, refusal)),
        };
        if fetch.offset < start {
            return Err(out_of_range());
        }
        let accepted_objection = diverging.and_then(|at| {
            let (accepted, actions) = inner.core.replica.handle_divergence(now.steady_ms, fetch, at, serving);
            self.perform(&mut inner, actions);
            accepted
        });
        let (traffic, tiers) = (inner.traffic_to(fetch), inner.leader_tiers());
        // A follower that throttles itself may ask for less than a batch. It would get nothing while other partitions are busy.
        let at_least_one_batch = limits.at_least_one_batch
            || (inner.throttling.has_listed_followers && inner.is_catching_up(fetch));
        let is_held = match with_batches {
            WithBatches::Never => true,
            WithBatches::UnlessThrottled => traffic == Traffic::Throttled,
            WithBatches::Always => false,
        };
        let (mut references, mut referenced_bytes, mut awaited, mut until) =
            (Vec::new(), 0, None, fetch.offset);
        if diverging.is_none() && !is_held {
            match inner.delivery_to(fetch, end) {
                Delivery::Direct(end) => until = end,
                Delivery::References(batches, bytes) => (references, referenced_bytes) = (batches, bytes),
                Delivery::After(object) => awaited = Some(object),
            }
        }
        let is_relayed = inner.is_relayed();
        let (log, replica) = self.state.log_and_replica(&mut inner, now.wall_ms)?;
        let high_watermark = replica.high_watermark();
        let removal_offset = offset_for_followers(log);
        let slice = if fetch.offset >= until {
            None
        } else {
            match log.reader().read_for_follower(fetch.offset, until, limits.max_bytes, at_least_one_batch) {
                Ok(slice) => Some(slice).filter(|slice| slice.len_bytes() > 0),
                Err(error) => {
                    drop(inner);
                    return Err(self.state.verifier().read_error(fetch.offset, error));
                }
            }
        };
        // A follower begins anew if it has nothing, or only deleted records that are not known to be of this leadership.
        let is_doubtful = fetch.log_start < start && fetch.last_epoch != fetch.leader_epoch;
        let is_blank = fetch.last_epoch == LeaderEpoch::NONE;
        // Replicas begin at different offsets: a follower may have skipped to the start of an earlier leader.
        let begins = diverging.is_none() && (is_blank || (is_doubtful && fetch.offset == start));
        let start_producers = if begins { log.start_producers(fetch.offset, now.wall_ms)? } else { None };
        let slice =
            slice.map(|slice| (inner.readers.of_follower(fetch.id, fetch.offset, high_watermark), slice));
        drop(inner);
        // Records that are not committed yet were written a moment ago, and need no probe.
        let committed = slice.as_ref().filter(|_| fetch.offset < high_watermark);
        let pacer = committed.and_then(|(_, slice)| slice.pacer_if_cold());
        let cold_bytes_max = pacer.map(|pacer| (COLD_PIECES_MAX * pacer.piece_bytes()) as usize);
        let slice = slice
            .map(|(scrutiny, slice)| (scrutiny, slice.limited_to(cold_bytes_max.unwrap_or(usize::MAX))))
            .map(|(scrutiny, slice)| self.state.verifier().scrutinize(scrutiny, fetch.offset, slice))
            .transpose()?;
        Ok(FollowerRead {
            slice,
            diverging,
            accepted_objection,
            high_watermark,
            log_start_offset,
            tiers,
            removal_offset,
            start_producers,
            traffic,
            cold_bytes_max,
            references,
            referenced_bytes,
            awaited,
            is_relayed,
        })
    }

    /// A follower reports that it no longer fetches from the leadership of `epoch`. If it is in the ISR, waiters and clients learn
    /// immediately that another replica leads: the metadata may take long to say so if only the connection to the coordinators is cut.
    /// Without this report, clients that ask this broker for metadata would be sent to it again. While all coordinators are down nobody
    /// leaves, and the leader continues.
    pub fn handle_left(&self, follower: BrokerId, epoch: LeaderEpoch) {
        let mut inner = self.state.lock();
        if inner.core.replica.handle_left(follower, epoch) {
            inner.core.waiters.release_all();
        }
    }

    /// The offset below which every replica that is eligible, or whose broker serves, has deleted its records; -1 while one of them
    /// has not reported. `waiter` is woken when it may have reached `awaited`, or when the leadership ends: the caller then has to
    /// check again.
    ///
    /// # Errors
    /// Not the leader, a failed log.
    pub fn low_watermark(
        &self,
        awaited: Offset,
        waiter: &Arc<Waiter>,
        serving: Serving<'_>,
        now_ms: i64,
    ) -> Result<Offset, PartitionError> {
        let mut inner = self.state.lock();
        // Checkpoints skip a directory that has failed, so that the start offset may be only in memory.
        inner.core.slot.check_online()?;
        let log_start = self.state.log(&mut inner, now_ms)?.log_start_offset();
        let low = inner.core.replica.low_watermark(log_start, serving).ok_or(PartitionError::NotLeader)?;
        if low < awaited {
            inner.core.waiters.starts.add(awaited, waiter);
        }
        Ok(low)
    }

    /// Handles a follower's report of what it has on disk.
    ///
    /// # Errors
    /// Not the leader, or the follower is no replica; another epoch; an earlier registration of the broker; a failed log.
    pub fn handle_durable_report(
        &self,
        report: &DurableReport,
        serving: Serving<'_>,
        now: Now,
    ) -> Result<(), PartitionError> {
        let mut inner = self.state.lock();
        inner.core.check_leader(report.leader_epoch)?;
        self.state.log(&mut inner, now.wall_ms)?;
        let may_be_held = inner.throttling.as_leader && !inner.core.replica.waits_for(report.id);
        match inner.core.replica.handle_durable_report(now.steady_ms, report, serving) {
            Ok(actions) => {
                if may_be_held && inner.core.replica.waits_for(report.id) {
                    // From now on, producers would wait with it.
                    inner.core.waiters.release_followers();
                }
                self.perform(&mut inner, actions);
                Ok(())
            }
            Err(refusal) => Err(refused(&inner, report.leader_epoch, refusal)),
        }
    }

    /// Handles the controller's answer to a proposal of [`ReplicationObserver::propose`], or the error if it could not be asked.
    ///
    /// [`ReplicationObserver::propose`]: crate::observers::ReplicationObserver::propose
    pub fn handle_proposal_answer(
        &self,
        proposal: &Proposal,
        answer: Result<ProposalAnswer, ProposalError>,
        serving: Serving<'_>,
        steady_ms: i64,
    ) {
        let mut inner = self.state.lock();
        let actions = inner.core.replica.handle_proposal_answer(steady_ms, proposal, answer, serving);
        self.perform(&mut inner, actions);
        inner.core.after_isr_change();
    }

    /// See [`Replica::handle_follower_served`].
    pub fn handle_follower_served(&self, id: BrokerId, at_ms: i64) {
        self.state.lock().core.replica.handle_follower_served(id, at_ms);
    }

    /// Time has passed. False if further ticks would change nothing: [`ReplicationObserver::wants_ticks`] is called when that changes.
    ///
    /// [`ReplicationObserver::wants_ticks`]: crate::observers::ReplicationObserver::wants_ticks
    pub fn tick(&self, serving: Serving<'_>, steady_ms: i64) -> bool {
        let mut inner = self.state.lock();
        inner.ticks.awaits_first = false;
        if inner.core.slot.failure().is_some() {
            // Its followers get no answers from it. So they are not late, and may be the last ones that have the records.
            inner.ticks.are_requested = false;
            return false;
        }
        if (inner.core.slot.lacks_files() && inner.core.replica.leadership().is_some()) || inner.is_cut_off()
        {
            // Its followers get no answers until the log is opened, or has begun anew.
            return true;
        }
        let actions = inner.core.replica.tick(steady_ms, serving);
        self.perform(&mut inner, actions);
        let wants = inner.ticks.are_needed(&inner.core.replica);
        inner.ticks.are_requested = wants;
        wants
    }

    /// When [`LeaderSide::tick`] will have something to decide, by the steady clock; `None` if nothing is pending.
    #[must_use]
    pub fn next_deadline(&self) -> Option<i64> {
        self.state.lock().core.replica.next_deadline_ms()
    }

    /// First offset of the log and the high watermark, as reported to followers; `None` if the log is not open.
    #[must_use]
    pub fn told_bounds(&self) -> Option<(Offset, Offset)> {
        let mut inner = self.state.lock();
        let high_watermark = inner.core.replica.high_watermark();
        inner.core.slot.log().map(|log| (log.log_start_offset(), high_watermark))
    }

    /// What followers are told besides, if the log begins in the bucket.
    #[must_use]
    pub fn leader_tiers(&self) -> Option<LeaderTiers> {
        self.state.lock().leader_tiers()
    }

    /// The high watermark (0 before the log was opened), and how many records each follower lacks. `None` if this broker does not
    /// lead, or the log has failed.
    #[must_use]
    pub fn lead_view(&self) -> Option<(Offset, Vec<(BrokerId, u64)>)> {
        let inner = self.state.lock();
        inner.core.replica.leadership().filter(|_| inner.core.slot.failure().is_none())?;
        Some((inner.core.replica.high_watermark(), inner.core.replica.follower_lags()))
    }

    /// Whether this broker leads and a replica is outside of the ISR. Call [`LeaderSide::tick`] when such a replica's broker serves
    /// again: on an idle partition, nothing else may trigger the check.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        let inner = self.state.lock();
        inner
            .core
            .replica
            .leadership()
            .is_some_and(|leadership| leadership.isr.len() < leadership.replicas.len())
    }

    /// Puts `number` into `ready_list` when the log has records at `from` or above, or starts elsewhere than at `start`, or when
    /// the leadership of `epoch` is over.
    pub fn watch_bounds(
        &self,
        (start, from): (Offset, Offset),
        epoch: LeaderEpoch,
        ready_list: &Arc<ReadyList>,
        number: u32,
    ) {
        let mut inner = self.state.lock();
        let leads = inner.core.check_leader(epoch).is_ok();
        let is_same = inner
            .core
            .slot
            .log()
            .is_some_and(|log| log.log_start_offset() == start && log.end_offset() <= from);
        if !leads || !is_same {
            ready_list.put(number);
        } else {
            inner.core.waiters.ends.add(from, ready_list, number);
        }
    }

    /// [`LeaderSide::watch_bounds`] for a follower that waits for its turn: new records are no news to it, but the end of the throttle is.
    pub(crate) fn watch_held(
        &self,
        start: Offset,
        fetch: &FollowerFetch,
        ready_list: &Arc<ReadyList>,
        number: u32,
    ) {
        let mut inner = self.state.lock();
        let leads = inner.core.check_leader(fetch.leader_epoch).is_ok();
        let is_same = inner.core.slot.log().is_some_and(|log| log.log_start_offset() == start);
        if leads && is_same && inner.traffic_to(fetch) == Traffic::Throttled {
            // No log gets there, so this ends only when all followers are released.
            inner.core.waiters.ends.add(Offset(i64::MAX - 1), ready_list, number);
        } else {
            ready_list.put(number);
        }
    }

    fn perform(&self, inner: &mut Inner, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Committed(_) => inner.core.release(),
                Action::Propose(proposal) if inner.core.slot.failure().is_none() => {
                    self.context.propose(proposal)
                }
                Action::Propose(_) => {}
            }
        }
        inner.want_ticks(self.context);
    }

    /// Takes the report that came with a fetch, after the follower's log was found to match.
    pub fn handle_compaction_report(&self, fetch: &FollowerFetch, report: CompactionReport) {
        self.state.lock().compaction.handle_report(fetch.leader_epoch, fetch.id, report);
    }

    /// See [`Replica::preferred_replica`].
    ///
    /// [`Replica::preferred_replica`]: ottla_cluster::replica::Replica::preferred_replica
    #[must_use]
    pub fn preferred_replica(&self, offset: Offset, candidates: &[BrokerId]) -> Option<BrokerId> {
        self.state.lock().core.replica.preferred_replica(offset, candidates)
    }
}

fn refused(inner: &Inner, asked: LeaderEpoch, refusal: FetchRefusal) -> PartitionError {
    let current = inner.core.replica.leadership().map_or(LeaderEpoch::NONE, |leadership| leadership.epoch);
    match refusal {
        FetchRefusal::NotLeader => PartitionError::NotLeader,
        FetchRefusal::FencedLeaderEpoch => PartitionError::FencedEpoch { asked, current },
        FetchRefusal::UnknownLeaderEpoch => PartitionError::UnknownEpoch { asked, current },
        FetchRefusal::StaleBrokerEpoch => PartitionError::StaleBrokerEpoch,
    }
}
