//! Following: what is fetched from the leader, and what is reported to it. [`crate::fetched`] applies the leader's answers.

use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{CompactionReport, EpochEnd, Fetched, Following, Objection, Progress};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchHeader, Batches};
use ottla_storage::log::Log;
use ottla_storage::producers::ProducerStates;

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::fetched::FetchHandler;
use crate::guard::SyncingLock;
use crate::observers::SyncObserver;
use crate::partition::{Inner, Partition};
use crate::sessions::throttle::Traffic;
use crate::state_lock::StateLock;
use crate::tiered::LeaderTiers;
use crate::tombstones::report_of;
use crate::wait::Waiter;

/// What to fetch from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader.
    pub leader: BrokerId,
    /// Epoch of its leadership.
    pub leader_epoch: LeaderEpoch,
    /// First offset to fetch.
    pub offset: Offset,
    /// Epoch of the last record before that; -1 when the log has none.
    pub last_epoch: LeaderEpoch,
    /// First offset on this disk, as it would be after a crash.
    pub log_start_offset: Offset,
    /// What this broker's throttle does with the records, as far as the metadata tells.
    pub traffic: Traffic,
    /// Why this replica keeps records that the leader lacks.
    pub objection: Option<Objection>,
    /// How far the log is compacted, if the leader has to know.
    pub compaction: Option<CompactionReport>,
    /// Whether this replica is in the ISR, as far as the metadata tells.
    pub is_in_sync: bool,
}

/// A leader's answer without an error.
#[derive(Clone, Copy, Debug)]
pub struct FetchedData<'a> {
    /// What was requested, and whether the logs diverge.
    pub fetched: Fetched,
    /// If they do, the weakest objection to the truncation that the leader accepts.
    pub accepted_objection: Option<Objection>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// First offset of the leader's log; -1 if it is not given.
    pub log_start_offset: Offset,
    /// Set if that log begins in the bucket.
    pub tiers: Option<LeaderTiers>,
    /// The leader may have removed tombstones and markers below this offset.
    pub removal_offset: Option<Offset>,
    /// Batches; the last may be incomplete.
    pub records: &'a [u8],
    /// The producers of the records that the leader has deleted, if this replica may not know them.
    pub start_producers: Option<&'a ProducerStates>,
}

/// What an answer has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchEffect {
    /// It was ignored: it does not match the current request, what it skips is not confirmed to be in the bucket, or this replica objects
    /// to the truncation.
    Dropped,
    /// The answer's batches were appended; there may have been none.
    Appended {
        /// Number of batches.
        batches: usize,
        /// Their size.
        bytes: usize,
    },
    /// The log was truncated, and ends at `end` now: fetch again from there.
    Truncated {
        /// End of the log.
        end: Offset,
        /// Committed records that were lost by an unclean election, as first offset and end.
        lost: Option<(Offset, Offset)>,
    },
}

/// Fetches from a leader, and reports to it. Each call takes the lock and checks the role, which may change between two calls.
pub struct FollowerSide<'a> {
    context: &'a PartitionContext,
    state: StateLock<'a>,
    syncing: SyncingLock<'a>,
}

impl Partition {
    /// This replica follows another broker's leadership from now on. Those that wait for its own leadership are released.
    pub(crate) fn follow(&self, following: Following) {
        self.lock().follow(following);
    }

    /// The leadership that this replica follows.
    #[must_use]
    pub fn following(&self) -> Option<Following> {
        self.lock().core.replica.following()
    }

    /// The current leadership, as far as this replica knows: it learns of an election before the metadata with it is published.
    #[must_use]
    pub fn leader(&self) -> Option<Following> {
        self.lock().core.replica.leader()
    }

    /// The follower's side of replication.
    #[must_use]
    pub fn as_follower(self: &Arc<Self>) -> FollowerSide<'_> {
        FollowerSide { context: self.context(), state: self.state(), syncing: SyncingLock::of(self) }
    }
}

impl Inner {
    /// Returns whether this leadership is new.
    pub(crate) fn follow(&mut self, following: Following) -> bool {
        let before = self.core.replica.following();
        self.core.replica.handle_follow(following);
        let is_new = self.core.replica.following() != before;
        if is_new {
            // This leader's log may begin earlier.
            self.leaders_start = Offset(0);
            self.core.slot.reopen_if_damaged();
            self.core.waiters.release_all();
        }
        is_new
    }
}

impl FollowerSide<'_> {
    /// Where the log begins, as reported to its leader: this also holds after a crash. `None` if the log is not open.
    #[must_use]
    pub fn durable_start(&self) -> Option<Offset> {
        self.state.lock().core.slot.log().map(|log| log.durable_start())
    }

    /// What to fetch from the leader; `None` if this replica does not follow. Opens the log.
    ///
    /// # Errors
    /// The log failed, or cannot be opened. `Storage` while it waits for its repair.
    pub fn fetch_position(&self, now_ms: i64) -> Result<Option<FetchPosition>, PartitionError> {
        let mut inner = self.state.lock();
        let Some(following) = inner.core.replica.following() else { return Ok(None) };
        let opened = self.state.log(&mut inner, now_ms).map(drop);
        if inner.awaits_repair() {
            return Err(PartitionError::Storage("the log is damaged, and waits for its repair".to_owned()));
        }
        opened?;
        let (traffic, objection) = (inner.throttling.as_follower, inner.core.replica.objection());
        let is_in_sync = inner.is_in_sync;
        let log = self.state.log(&mut inner, now_ms)?;
        Ok(Some(FetchPosition {
            leader: following.leader,
            leader_epoch: following.epoch,
            offset: log.end_offset(),
            last_epoch: log.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            log_start_offset: log.durable_start(),
            traffic,
            objection,
            compaction: report_of(log),
            is_in_sync,
        }))
    }

    /// Whether this replica should fetch no more until its next sync has ended; see [`crate::backlog`].
    pub(crate) fn is_backlogged(&self) -> bool {
        let core = &self.state.lock_to_look().core;
        let is_contended = || core.slot.directory().is_some_and(|it| it.pacer().device().avoids_bursts());
        core.unsynced.fetched.is_excessive(is_contended)
    }

    /// Handles the leader's answer to a fetch: appends the batches unchanged, or truncates what the leader does not have. Verifies
    /// the checksums of the batches.
    ///
    /// # Errors
    /// `Corrupt`: batches before the bad one were appended; fetch again. `NoSpace`, `Storage`: fetch again later. `Failed`.
    pub fn handle_fetched(
        &self,
        syncs: &dyn SyncObserver,
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        // Before the lock is taken, since this reads all bytes.
        let (batches, fault) = verified(data.records);
        let inner = &mut self.syncing.lock_in(syncs);
        self.state.log(inner, now_ms)?;
        FetchHandler::of(self.context, inner).handle_fetched(data, &batches, fault, now_ms)
    }

    /// Handles an answer that the requested offset is not in the leader's log, which is `start..leader_end`, or not on its disk.
    ///
    /// # Errors
    /// As [`FollowerSide::handle_fetched`].
    pub fn handle_out_of_range(
        &self,
        asked: &Fetched,
        start: Offset,
        tiers: Option<LeaderTiers>,
        leader_end: Offset,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let inner = &mut self.syncing.lock_in(self.context.observers.syncs());
        self.state.log(inner, now_ms)?;
        FetchHandler::of(self.context, inner).handle_out_of_range(asked, start, tiers, leader_end, now_ms)
    }

    /// The leadership to report to, and the offset below which everything is on disk here. `None` while that would mean nothing to
    /// the leader.
    #[must_use]
    pub fn durable_report(&self) -> Option<(Following, Offset)> {
        let inner = self.state.lock();
        Some((inner.core.replica.following()?, inner.core.replica.durable_report()?))
    }

    /// Reports once more what is on disk here: the last report may have been lost, or ignored by the leader.
    pub(crate) fn report_again(&self) {
        self.context.report(&self.state.lock().core);
    }

    /// This follower gets nothing from its leader. It refuses consumers until it does again, also those that wait.
    pub fn handle_leader_lost(&self) {
        let mut inner = self.state.lock();
        if inner.core.replica.has_all_committed() {
            inner.core.replica.handle_leader_lost();
            inner.core.waiters.release_commits();
        }
    }

    /// Wakes `waiter` when this follower's high watermark passes `beyond`, or when it no longer serves consumers.
    pub fn watch(&self, beyond: Offset, waiter: &Arc<Waiter>) {
        let mut inner = self.state.lock();
        let is_over = !inner.core.replica.has_all_committed() || inner.core.slot.failure().is_some();
        if is_over || inner.core.replica.high_watermark() > beyond {
            waiter.wake();
        } else {
            inner.core.waiters.commits.add(beyond, waiter);
        }
    }

    /// See [`report_of`]; `None`, too, if the log is not open.
    pub(crate) fn compaction_report(&self) -> Option<CompactionReport> {
        report_of(self.state.lock().core.slot.log()?)
    }
}

/// The batches with a correct checksum, up to the first bad one. The checksum covers neither offset nor leader epoch. If those of a
/// batch are lower than they can be after the previous one, either of the two may be wrong, so neither is taken.
fn verified(records: &[u8]) -> (Vec<Batch<'_>>, Option<PartitionError>) {
    let mut found: Vec<Batch<'_>> = Vec::new();
    if planted(Bug::ChecksumsIgnored) {
        return (Batches::new(records).map_while(Result::ok).collect(), None);
    }
    for batch in Batches::new(records).verifying() {
        match batch {
            Ok(batch) if found.pop_if(|last| !may_follow(last.header(), batch.header())).is_some() => {
                let BatchHeader { base_offset, partition_leader_epoch: epoch, .. } = batch.header();
                let why = format!(
                    "the leader sent a batch with offset {base_offset} and epoch {epoch} out of order"
                );
                return (found, Some(PartitionError::Corrupt(why)));
            }
            Ok(batch) => found.push(batch),
            Err(error) => {
                let why = format!("the leader sent an invalid batch: {error}");
                return (found, Some(PartitionError::Corrupt(why)));
            }
        }
    }
    (found, None)
}

fn may_follow(last: &BatchHeader, next: &BatchHeader) -> bool {
    last.next_offset() <= next.base_offset && last.partition_leader_epoch <= next.partition_leader_epoch
}

/// Where `epoch` ends in the log, as in the answer to OffsetForLeaderEpoch.
pub(crate) fn epoch_end(log: &Log, epoch: LeaderEpoch) -> Option<EpochEnd> {
    let found = log.epochs().end_offset_for(epoch, log.end_offset())?;
    Some(EpochEnd { epoch: found.epoch, end: found.end_offset })
}

pub(crate) fn progress_of(log: &Log) -> Progress {
    Progress { end: log.end_offset(), durable: log.durable_offset() }
}
