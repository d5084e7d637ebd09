//! What a follower does with its leader's answer, under the partition's lock: it appends, truncates and reports in the order that
//! the replica state machine determines.

use ottla_cluster::replica::{CompactionProgress, Durability, Fetched, FollowerAction};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batch;
use ottla_storage::log::{Log, LogError};

use crate::context::PartitionContext;
use crate::damage::Damage;
use crate::error::PartitionError;
use crate::follow::{FetchEffect, FetchedData, epoch_end, progress_of};
use crate::guard::{SyncRequest, SyncingGuard};
use crate::partition::SyncUrgency;
use crate::replica_core::ReplicaCore;
use crate::tiered::{LeaderTiers, Tiering, Witness};

/// Applies one answer of the leader. The caller has opened the log.
pub(crate) struct FetchHandler<'a> {
    pub(crate) context: &'a PartitionContext,
    pub(crate) core: &'a mut ReplicaCore,
    pub(crate) damage: &'a mut Damage,
    pub(crate) compaction: &'a mut CompactionProgress,
    pub(crate) tiering: &'a mut Option<Box<Tiering>>,
    pub(crate) leaders_start: &'a mut Offset,
    /// Whether the replica is in the ISR or eligible, so that it may be elected for what its log has.
    pub(crate) is_electable: bool,
    pub(crate) sync: SyncRequest<'a>,
}

impl<'a> FetchHandler<'a> {
    pub(crate) fn of(context: &'a PartitionContext, guard: &'a mut SyncingGuard<'_>) -> Self {
        let (inner, sync) = guard.split();
        Self {
            context,
            core: &mut inner.core,
            damage: &mut inner.damage,
            compaction: &mut inner.compaction,
            tiering: &mut inner.tiering,
            leaders_start: &mut inner.leaders_start,
            is_electable: inner.is_in_sync || inner.is_eligible,
            sync,
        }
    }

    /// See [`FollowerSide::handle_fetched`]. `batches` are the verified batches of `data`, and `fault` is what is wrong with the next one.
    pub(crate) fn handle_fetched(
        &mut self,
        data: &FetchedData<'_>,
        batches: &[Batch<'_>],
        fault: Option<PartitionError>,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let (log, replica) = (self.core.slot.usable_log()?, &mut self.core.replica);
        let local_end = data.fetched.diverging.and_then(|diverging| epoch_end(log, diverging.epoch));
        let is_known = replica.durable_report().is_some();
        let step = replica.handle_fetched(&data.fetched, local_end);
        let (start, end) = (log.start_offset(), log.end_offset());
        let last_epoch = log.epochs().latest().map(|latest| latest.epoch);
        if let FollowerAction::Truncate(to) = step
            && let Some(kept) = self.keep_log(data, local_end, to)
        {
            return kept;
        }
        if step != FollowerAction::Append {
            return self.context.waiting_for_disk(|| self.cut(step, now_ms));
        }
        if let Some(effect) = self.check_removal_offset(data, now_ms)? {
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
                && match self.ask_bucket(relied_on)? {
                    Witness::Vouches => false,
                    Witness::Doubts => true,
                    Witness::Silent => self.core.replica.high_watermark() < end,
                };
            let is_foreign = batches.first().is_some_and(|first| first.header().base_offset < end);
            // This may also affect a replica in the ISR that does not know yet what is committed. Others rely on where its log
            // ends, so the log continues there.
            if is_doubtful || is_foreign {
                if !self.may_rely_on(relied_on) {
                    return self.wait_for_bucket(data.log_start_offset, now_ms);
                }
                self.core
                    .slot
                    .usable_log()?
                    .delete_all(data.start_producers, now_ms)
                    .map_err(|error| self.copying_error(error, 0))?;
            }
        }
        // The producers come before the first segment, with which the log counts as complete.
        self.adopt_producers(data)?;
        let log = self.core.slot.usable_log()?;
        if data.high_watermark <= log.end_offset() {
            // The replica may join the ISR, and lead, without getting a record. Then only the name of its first file tells the next
            // start where the log begins.
            log.keep_start().map_err(|error| self.context.write_error(self.core, error))?;
        }
        *self.leaders_start = data.log_start_offset.max(*self.leaders_start);
        let appended = self.append_fetched(batches, data, now_ms);
        if let Some(log) = self.core.slot.log() {
            let local = progress_of(log);
            if local.end < self.core.replica.high_watermark() {
                // The empty log began at 105, and anew at 100 for a batch of the offsets 100 to 109, which could not be appended.
                self.core.replica.handle_truncated(local);
            }
            if self.core.replica.handle_appended(local, data.high_watermark) {
                self.core.release();
            }
        }
        if !is_known {
            self.context.report(self.core);
        }
        let may_be_joining = !is_known || end < data.high_watermark;
        if may_be_joining
            && self.core.replica.durability() == Durability::Replicated
            && self.core.slot.log().is_some_and(|log| log.is_dirty())
        {
            // A leader that does not know where its committed transactions end lets a replica join only with all of them on disk.
            self.context.want_flush(SyncUrgency::Later);
        }
        let unsynced = self.core.progressed();
        self.sync.after_growth(self.core, unsynced, true, now_ms);
        if matches!(appended, Err(PartitionError::NoSpace)) {
            // Deleting records makes room.
            self.raise_start(data.log_start_offset, now_ms)?;
        }
        let bytes = appended?;
        if let Some(fault) = fault {
            return Err(fault);
        }
        self.raise_start(data.log_start_offset, now_ms)?;
        Ok(FetchEffect::Appended { batches: batches.len(), bytes })
    }

    /// See [`FollowerSide::handle_out_of_range`].
    pub(crate) fn handle_out_of_range(
        &mut self,
        asked: &Fetched,
        start: Offset,
        tiers: Option<LeaderTiers>,
        leader_end: Offset,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        let local_start = tiers.map_or(start, |tiers| tiers.local_start);
        let step = self.core.replica.handle_out_of_range(asked, local_start, leader_end);
        if matches!(step, FollowerAction::Restart(_))
            && !self.may_rely_on(LeaderTiers::relied_on(tiers, start))
        {
            return self.wait_for_bucket(start, now_ms);
        }
        self.context.waiting_for_disk(|| self.cut(step, now_ms))
    }

    /// A follower that waits still deletes what lies below the log start: DeleteRecords must not depend on the bucket.
    fn wait_for_bucket(&mut self, log_start: Offset, now_ms: i64) -> Result<FetchEffect, PartitionError> {
        let is_below = self.core.slot.usable_log()?.end_offset() < log_start;
        let step = if is_below { FollowerAction::Restart(log_start) } else { FollowerAction::Drop };
        let effect = self.context.waiting_for_disk(|| self.cut(step, now_ms))?;
        self.core
            .slot
            .usable_log()?
            .keep_start()
            .map_err(|error| self.context.write_error(self.core, error))?;
        self.raise_start(log_start, now_ms)?;
        Ok(effect)
    }

    fn append_fetched(
        &mut self,
        batches: &[Batch<'_>],
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<usize, PartitionError> {
        let log = self.core.slot.usable_log()?;
        let end = log.end_offset();
        // A batch that reaches beyond the log's end has new records; those before it are known.
        let Some(known) = batches.iter().position(|batch| batch.header().next_offset() > end) else {
            return Ok(0);
        };
        let (new, fault) = up_to_wrong_epoch(log, &batches[known..], data.fetched.leader_epoch);
        // Markers are tried even if the disk counts as full, as on the leader.
        let are_markers = !new.is_empty() && new.iter().all(|batch| batch.header().attributes.is_control());
        if are_markers { self.core.slot.check_online() } else { self.core.slot.check_room() }?;
        if let Some(first) = new.first()
            && first.header().base_offset < end
        {
            self.begin_before(first.header().base_offset, now_ms)?;
            self.adopt_producers(data)?;
        }
        let acknowledged = self.core.acknowledged(true);
        let log = self.core.slot.usable_log()?;
        let bytes = new.iter().map(|batch| batch.header().size_bytes()).sum();
        let appended =
            self.context.writing(|| log.append_fetched(acknowledged, new, data.high_watermark, now_ms));
        appended.map_err(|error| self.copying_error(error, bytes))?;
        self.core.unsynced.add_bytes(bytes, are_markers);
        // Other topics are not synced after each append.
        if self.core.replica.durability() == Durability::Durable
            && let Some(directory) = self.core.slot.directory()
            && let Some(backlog) = self.context.observers.disk().backlog(directory)
        {
            self.core.unsynced.fetched.add(backlog, bytes as u64);
        }
        let ends = std::iter::once(end).chain(new.iter().map(|batch| batch.header().next_offset()));
        if new.iter().zip(ends).any(|(batch, end)| batch.header().base_offset > end) {
            // Compaction may have removed the leader's last marker. It still waits until this replica has synced that far.
            self.context.want_flush(SyncUrgency::Later);
        }
        fault.map_or(Ok(bytes), Err)
    }

    fn adopt_producers(&mut self, data: &FetchedData<'_>) -> Result<(), PartitionError> {
        let Some(producers) = data.start_producers else { return Ok(()) };
        self.core.slot.usable_log()?.adopt_producers(producers).map_err(|error| self.copying_error(error, 0))
    }

    /// The leader's log starts inside of a batch. An empty log that starts there, too, is restarted where that batch begins.
    fn begin_before(&mut self, base_offset: Offset, now_ms: i64) -> Result<(), PartitionError> {
        let log = self.core.slot.usable_log()?;
        if log.start_offset() < log.end_offset() {
            let end = log.end_offset();
            let why = format!(
                "a batch from the leader begins at offset {base_offset}, but the log already ends at {end}"
            );
            return Err(PartitionError::Corrupt(why));
        }
        self.context.lower_recovery_point(self.core, base_offset)?;
        let log = self.core.slot.usable_log()?;
        log.truncate_all_and_start_at(base_offset, now_ms)
            .map_err(|error| self.context.write_error(self.core, error))
    }

    /// Truncates the log as the replica machine has decided.
    fn cut(&mut self, step: FollowerAction, now_ms: i64) -> Result<FetchEffect, PartitionError> {
        let step = match step {
            FollowerAction::Truncate(to) => FollowerAction::Truncate(self.set_aside_committed(to)?),
            step => step,
        };
        let log = self.core.slot.usable_log()?;
        let cut = match step {
            FollowerAction::Drop | FollowerAction::Append => return Ok(FetchEffect::Dropped),
            FollowerAction::Truncate(to) => match log.truncation_point(to) {
                Err(error @ LogError::Damaged(_)) => Err(error),
                point => {
                    self.context.lower_recovery_point(self.core, point?)?;
                    self.core.slot.usable_log()?.truncate_to(to, now_ms)
                }
            },
            FollowerAction::Restart(at) => {
                // If there is no room for this, a crash may look like data loss. But the leader has everything, and an empty log
                // makes room.
                drop(self.context.lower_recovery_point(self.core, Offset(0)));
                self.core.slot.usable_log()?.truncate_all_and_start_at(at, now_ms)
            }
        };
        cut.map_err(|error| self.context.cut_error(self.core, self.damage, error))?;
        let local = progress_of(self.core.slot.usable_log()?);
        let lost = self.core.replica.handle_truncated(local);
        self.core.progressed();
        Ok(FetchEffect::Truncated { end: local.end, lost })
    }

    /// Deletes what the leader has deleted. The leader is notified once that is on disk. A flush takes care of this, so that no fetch waits
    /// for it. The flush is requested here, since an idle log may not be synced for long.
    fn raise_start(&mut self, leaders: Offset, now_ms: i64) -> Result<(), PartitionError> {
        let (log, replica) = (self.core.slot.usable_log()?, &mut self.core.replica);
        let to = leaders.min(replica.high_watermark()).min(log.end_offset());
        if to > log.start_offset()
            && let Err(error) = log.retention().advance_start_offset(to, now_ms)
        {
            return Err(self.context.write_error(self.core, error));
        }
        if log.durable_start() < leaders.min(log.start_offset()) {
            self.sync.want(SyncUrgency::Soon);
        }
        Ok(())
    }

    /// [`PartitionContext::write_error`], which also tells the owner if the disk had no room for the leader's answer with `bytes` of batches.
    pub(crate) fn copying_error(&mut self, error: LogError, bytes: usize) -> PartitionError {
        if let (LogError::NoSpace, Some(directory)) = (&error, self.core.slot.directory()) {
            self.context.observers.health().no_room(directory, bytes);
        }
        self.context.write_error(self.core, error)
    }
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
