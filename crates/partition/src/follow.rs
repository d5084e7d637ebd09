//! Following: what is fetched from the leader, and what happens with its answers. Appends, truncates and reports in the order that
//! the replica state machine determines.

use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{
    CompactionReport, Durability, EpochEnd, Fetched, FollowerAction, Following, Objection, Progress,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchHeader, Batches};
use ottla_storage::log::{Log, LogError};
use ottla_storage::producers::ProducerStates;

use crate::appender::Appender;
use crate::error::PartitionError;
use crate::guard::SyncingGuard;
use crate::objection::keep_log;
use crate::observers::SyncObserver;
use crate::partition::{Inner, Partition, SyncUrgency};
use crate::sessions::throttle::Traffic;
use crate::tiered::{LeaderTiers, Witness};
use crate::tombstones::report_of;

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

    /// What to fetch from the leader; `None` if this replica does not follow. Opens the log.
    ///
    /// # Errors
    /// The log failed, or cannot be opened. `Storage` while it waits for its repair.
    pub fn fetch_position(&self, now_ms: i64) -> Result<Option<FetchPosition>, PartitionError> {
        let mut inner = self.lock();
        let Some(following) = inner.core.replica.following() else { return Ok(None) };
        let opened = self.log(&mut inner, now_ms).map(drop);
        if inner.awaits_repair() {
            return Err(PartitionError::Storage("the log is damaged, and waits for its repair".to_owned()));
        }
        opened?;
        let (traffic, objection) = (inner.throttling.as_follower, inner.core.replica.objection());
        let log = self.log(&mut inner, now_ms)?;
        Ok(Some(FetchPosition {
            leader: following.leader,
            leader_epoch: following.epoch,
            offset: log.end_offset(),
            last_epoch: log.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            log_start_offset: log.durable_start(),
            traffic,
            objection,
            compaction: report_of(log),
        }))
    }

    /// Where the log begins, as reported to its leader: this also holds after a crash. `None` if the log is not open.
    #[must_use]
    pub fn durable_start(&self) -> Option<Offset> {
        self.lock().core.slot.log().map(|log| log.durable_start())
    }

    /// Handles the leader's answer to a fetch: appends the batches unchanged, or truncates what the leader does not have. Verifies
    /// the checksums of the batches.
    ///
    /// # Errors
    /// `Corrupt`: batches before the bad one were appended; fetch again. `NoSpace`, `Storage`: fetch again later. `Failed`.
    pub fn handle_fetched(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        // Before the lock is taken, since this reads all bytes.
        let (batches, fault) = verified(data.records);
        let inner = &mut self.lock_syncing_in(syncs);
        let (log, replica) = self.log_and_replica(inner, now_ms)?;
        let local_end = data.fetched.diverging.and_then(|diverging| epoch_end(log, diverging.epoch));
        let is_known = replica.durable_report().is_some();
        let step = replica.handle_fetched(&data.fetched, local_end);
        let (start, end) = (log.start_offset(), log.end_offset());
        let last_epoch = log.epochs().latest().map(|latest| latest.epoch);
        if let FollowerAction::Truncate(to) = step
            && let Some(kept) = keep_log(inner, data, local_end, to)
        {
            return kept;
        }
        if step != FollowerAction::Append {
            return self.context().waiting_for_disk(|| self.cut(inner, step, now_ms));
        }
        if let Some(effect) = self.check_removal_offset(inner, data, now_ms)? {
            return Ok(effect);
        }
        if start < end && data.tiers.map_or(data.log_start_offset, |tiers| tiers.local_start) >= end {
            // The leader has deleted everything that this log holds, with the epochs, so the logs cannot be compared. Records that
            // are not known to be committed may be of another leadership, unless the log ends in this one. They are deleted
            // immediately: they must not come back after a crash, nor count for the producers' state. After an unclean election,
            // even committed records may not be the leader's: then the leader has a batch that begins before this log's end.
            let is_leaders = is_known || last_epoch == Some(data.fetched.leader_epoch);
            let relied_on = LeaderTiers::relied_on(data.tiers, data.log_start_offset);
            let is_doubtful = !is_leaders
                && match inner.ask_bucket(relied_on)? {
                    Witness::Vouches => false,
                    Witness::Doubts => true,
                    Witness::Silent => inner.core.replica.high_watermark() < end,
                };
            let is_foreign = batches.first().is_some_and(|first| first.header().base_offset < end);
            // This may also affect a replica in the ISR that does not know yet what is committed. Others rely on where its log
            // ends, so the log continues there.
            if is_doubtful || is_foreign {
                if !inner.may_rely_on(self.context(), relied_on) {
                    return self.wait_for_bucket(inner, data.log_start_offset, now_ms);
                }
                self.log(inner, now_ms)?
                    .delete_all(data.start_producers, now_ms)
                    .map_err(|error| self.context().copying_error(&mut inner.core, error, 0))?;
            }
        }
        // The producers come before the first segment, with which the log counts as complete.
        self.adopt_producers(inner, data, now_ms)?;
        let log = self.log(inner, now_ms)?;
        if data.high_watermark <= log.end_offset() {
            // The replica may join the ISR, and lead, without getting a record. Then only the name of its first file tells the next
            // start where the log begins.
            log.keep_start().map_err(|error| self.context().write_error(&mut inner.core, error))?;
        }
        inner.leaders_start = inner.leaders_start.max(data.log_start_offset);
        let appended = self.append_fetched(inner, &batches, data, now_ms);
        if let Some(log) = inner.core.slot.log() {
            let local = progress_of(log);
            if local.end < inner.core.replica.high_watermark() {
                // The empty log began at 105, and anew at 100 for a batch of the offsets 100 to 109, which could not be appended.
                inner.core.replica.handle_truncated(local);
            }
            if inner.core.replica.handle_appended(local, data.high_watermark) {
                inner.core.release();
            }
        }
        if !is_known {
            self.context().report(&inner.core);
        }
        let may_be_joining = !is_known || end < data.high_watermark;
        if may_be_joining
            && inner.core.replica.durability() == Durability::Replicated
            && inner.core.slot.log().is_some_and(|log| log.is_dirty())
        {
            // A leader that does not know where its committed transactions end lets a replica join only with all of them on disk.
            self.context().observers.syncs().wants_flush(self, SyncUrgency::Later);
        }
        Appender::of(self.context(), inner).after_progress(true, now_ms);
        if matches!(appended, Err(PartitionError::NoSpace)) {
            // Deleting records makes room.
            self.raise_start(inner, data.log_start_offset, now_ms)?;
        }
        let bytes = appended?;
        if let Some(fault) = fault {
            return Err(fault);
        }
        self.raise_start(inner, data.log_start_offset, now_ms)?;
        Ok(FetchEffect::Appended { batches: batches.len(), bytes })
    }

    /// Handles an answer that the requested offset is not in the leader's log, which is `start..leader_end`, or not on its disk.
    ///
    /// # Errors
    /// As [`Partition::handle_fetched`].
    pub fn handle_out_of_range(
        self: &Arc<Self>,
        asked: &Fetched,
        start: Offset,
        tiers: Option<LeaderTiers>,
        leader_end: Offset,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let inner = &mut self.lock_syncing();
        self.log(inner, now_ms)?;
        let local_start = tiers.map_or(start, |tiers| tiers.local_start);
        let step = inner.core.replica.handle_out_of_range(asked, local_start, leader_end);
        if matches!(step, FollowerAction::Restart(_))
            && !inner.may_rely_on(self.context(), LeaderTiers::relied_on(tiers, start))
        {
            return self.wait_for_bucket(inner, start, now_ms);
        }
        self.context().waiting_for_disk(|| self.cut(inner, step, now_ms))
    }

    /// A follower that waits still deletes what lies below the log start: DeleteRecords must not depend on the bucket.
    fn wait_for_bucket(
        self: &Arc<Self>,
        inner: &mut SyncingGuard<'_>,
        log_start: Offset,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let is_below = self.log(inner, now_ms)?.end_offset() < log_start;
        let step = if is_below { FollowerAction::Restart(log_start) } else { FollowerAction::Drop };
        let effect = self.context().waiting_for_disk(|| self.cut(inner, step, now_ms))?;
        self.log(inner, now_ms)?
            .keep_start()
            .map_err(|error| self.context().write_error(&mut inner.core, error))?;
        self.raise_start(inner, log_start, now_ms)?;
        Ok(effect)
    }

    /// The leadership to report to, and the offset below which everything is on disk here. `None` while that would mean nothing to
    /// the leader.
    #[must_use]
    pub fn durable_report(&self) -> Option<(Following, Offset)> {
        let inner = self.lock();
        Some((inner.core.replica.following()?, inner.core.replica.durable_report()?))
    }

    /// Reports once more what is on disk here: the last report may have been lost, or ignored by the leader.
    pub(crate) fn report_again(&self) {
        self.context().report(&self.lock().core);
    }

    fn append_fetched(
        self: &Arc<Self>,
        inner: &mut Inner,
        batches: &[Batch<'_>],
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<usize, PartitionError> {
        let log = self.log(inner, now_ms)?;
        let end = log.end_offset();
        // A batch that reaches beyond the log's end has new records; those before it are known.
        let Some(known) = batches.iter().position(|batch| batch.header().next_offset() > end) else {
            return Ok(0);
        };
        let (new, fault) = up_to_wrong_epoch(log, &batches[known..], data.fetched.leader_epoch);
        // Markers are tried even if the disk counts as full, as on the leader.
        let are_markers = !new.is_empty() && new.iter().all(|batch| batch.header().attributes.is_control());
        if are_markers { inner.core.slot.check_online() } else { inner.core.slot.check_room() }?;
        if let Some(first) = new.first()
            && first.header().base_offset < end
        {
            self.begin_before(inner, first.header().base_offset, now_ms)?;
            self.adopt_producers(inner, data, now_ms)?;
        }
        let acknowledged = inner.core.acknowledged(true);
        let log = self.log(inner, now_ms)?;
        let bytes = new.iter().map(|batch| batch.header().size_bytes()).sum();
        let appended =
            self.context().writing(|| log.append_fetched(acknowledged, new, data.high_watermark, now_ms));
        appended.map_err(|error| self.context().copying_error(&mut inner.core, error, bytes))?;
        inner.core.unsynced.add_bytes(bytes);
        let ends = std::iter::once(end).chain(new.iter().map(|batch| batch.header().next_offset()));
        if new.iter().zip(ends).any(|(batch, end)| batch.header().base_offset > end) {
            // Compaction may have removed the leader's last marker. It still waits until this replica has synced that far.
            self.context().observers.syncs().wants_flush(self, SyncUrgency::Later);
        }
        fault.map_or(Ok(bytes), Err)
    }

    fn adopt_producers(
        &self,
        inner: &mut Inner,
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let Some(producers) = data.start_producers else { return Ok(()) };
        self.log(inner, now_ms)?
            .adopt_producers(producers)
            .map_err(|error| self.context().copying_error(&mut inner.core, error, 0))
    }

    /// The leader's log starts inside of a batch. An empty log that starts there, too, is restarted where that batch begins.
    fn begin_before(
        &self,
        inner: &mut Inner,
        base_offset: Offset,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let log = self.log(inner, now_ms)?;
        if log.start_offset() < log.end_offset() {
            let end = log.end_offset();
            let why = format!(
                "a batch from the leader begins at offset {base_offset}, but the log already ends at {end}"
            );
            return Err(PartitionError::Corrupt(why));
        }
        self.context().lower_recovery_point(&inner.core, base_offset)?;
        let log = self.log(inner, now_ms)?;
        log.truncate_all_and_start_at(base_offset, now_ms)
            .map_err(|error| self.context().write_error(&mut inner.core, error))
    }

    /// Truncates the log as the replica machine has decided.
    fn cut(
        self: &Arc<Self>,
        inner: &mut Inner,
        step: FollowerAction,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let step = match step {
            FollowerAction::Truncate(to) => {
                FollowerAction::Truncate(self.set_aside_committed(inner, to, now_ms)?)
            }
            step => step,
        };
        let log = self.log(inner, now_ms)?;
        let cut = match step {
            FollowerAction::Drop | FollowerAction::Append => return Ok(FetchEffect::Dropped),
            FollowerAction::Truncate(to) => match log.truncation_point(to) {
                Err(error @ LogError::Damaged(_)) => Err(error),
                point => {
                    self.context().lower_recovery_point(&inner.core, point?)?;
                    self.log(inner, now_ms)?.truncate_to(to, now_ms)
                }
            },
            FollowerAction::Restart(at) => {
                // If there is no room for this, a crash may look like data loss. But the leader has everything, and an empty log
                // makes room.
                drop(self.context().lower_recovery_point(&inner.core, Offset(0)));
                self.log(inner, now_ms)?.truncate_all_and_start_at(at, now_ms)
            }
        };
        cut.map_err(|error| self.context().cut_error(&mut inner.core, &mut inner.damage, error))?;
        let local = progress_of(self.log(inner, now_ms)?);
        let lost = inner.core.replica.handle_truncated(local);
        inner.core.progressed();
        Ok(FetchEffect::Truncated { end: local.end, lost })
    }

    /// Deletes what the leader has deleted. The leader is notified once that is on disk. A flush takes care of this, so that no fetch waits
    /// for it. The flush is requested here, since an idle log may not be synced for long.
    fn raise_start(
        &self,
        inner: &mut SyncingGuard<'_>,
        leaders: Offset,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let (log, replica) = self.log_and_replica(inner, now_ms)?;
        let to = leaders.min(replica.high_watermark()).min(log.end_offset());
        if to > log.start_offset()
            && let Err(error) = log.retention().advance_start_offset(to, now_ms)
        {
            return Err(self.context().write_error(&mut inner.core, error));
        }
        if log.durable_start() < leaders.min(log.start_offset()) {
            inner.want_sync(SyncUrgency::Soon);
        }
        Ok(())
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

/// The batches up to the first one with an impossible leader epoch. Epochs ascend within a log, and none is above that of the
/// leadership from which it was fetched.
fn up_to_wrong_epoch<'a, 'b>(
    log: &Log,
    batches: &'b [Batch<'a>],
    leaders: LeaderEpoch,
) -> (&'b [Batch<'a>], Option<PartitionError>) {
    let mut latest = log.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
    for (index, batch) in batches.iter().enumerate() {
        let epoch = batch.header().partition_leader_epoch;
        if epoch > leaders || epoch < latest {
            let why = format!(
                "the leader of epoch {leaders} sent a batch of epoch {epoch} after one of epoch {latest}"
            );
            return (&batches[..index], Some(PartitionError::Corrupt(why)));
        }
        latest = epoch;
    }
    (batches, None)
}

/// Where `epoch` ends in the log, as in the answer to OffsetForLeaderEpoch.
pub(crate) fn epoch_end(log: &Log, epoch: LeaderEpoch) -> Option<EpochEnd> {
    let found = log.epochs().end_offset_for(epoch, log.end_offset())?;
    Some(EpochEnd { epoch: found.epoch, end: found.end_offset })
}

pub(crate) fn progress_of(log: &Log) -> Progress {
    Progress { end: log.end_offset(), durable: log.durable_offset() }
}
