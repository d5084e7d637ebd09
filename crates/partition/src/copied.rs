//! A partition that is filled with the batches of another log, at their own offsets. It is closed to all other writers meanwhile, and
//! then opened with a mark: see [`CopyState`].

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::tiering::TierRequest;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchHeader, Batches, NO_TIMESTAMP, emptied};
use ottla_storage::log::LogConfig;
pub use ottla_storage::log::{COPIED_OFFSET_MAX, CopyState};
use ottla_storage::producers::{EndMarker, PRODUCERS_MAX};

use crate::append::{Acks, Appended};
use crate::appender::Appender;
use crate::error::PartitionError;
use crate::guard::SyncingGuard;
use crate::partition::{Inner, Partition};

/// Well below the 31 bits of a batch's offset delta.
const EMPTY_OFFSETS_MAX: i32 = 1 << 30;

/// Whole batches of another log, with correct checksums and ascending offsets.
#[derive(Debug)]
pub struct CopiedBatches<'a>(Vec<Batch<'a>>);

/// What a copy has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedBounds {
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Where the log ended after the append. All below is committed.
    pub log_end_offset: Offset,
    /// Where the oldest transaction begins that has no committed marker, at least the log's start.
    pub first_open_offset: Option<Offset>,
}

impl<'a> CopiedBatches<'a> {
    /// Reads all bytes, so call it before any lock is taken. Decompresses no records.
    ///
    /// # Errors
    /// `Corrupt` for checksums and framing, `InvalidCopy` for what no log can hold.
    pub fn verify(records: &'a [u8]) -> Result<Self, PartitionError> {
        let (mut walk, mut batches, mut end) = (Batches::new(records).verifying(), Vec::new(), Offset(0));
        for batch in &mut walk {
            let batch = batch.map_err(|error| PartitionError::Corrupt(format!("invalid batch: {error}")))?;
            if let Some(why) = fault_of(&batch, end) {
                let offset = batch.header().base_offset;
                return Err(PartitionError::InvalidCopy(format!("the batch at offset {offset} {why}")));
            }
            end = batch.header().next_offset();
            batches.push(batch);
        }
        if !walk.rest().is_empty() {
            return Err(PartitionError::Corrupt("the last batch is incomplete".to_owned()));
        }
        Ok(Self(batches))
    }
}

/// Why a batch cannot follow one that ends at `end`.
fn fault_of(batch: &Batch<'_>, end: Offset) -> Option<String> {
    let header = batch.header();
    let offsets = i64::from(header.last_offset_delta) + 1;
    if header.base_offset < end {
        return Some(format!("begins below offset {end}"));
    }
    if header.base_offset.0.saturating_add(offsets) > COPIED_OFFSET_MAX.0 {
        return Some(format!("ends beyond offset {COPIED_OFFSET_MAX}"));
    }
    if offsets < 1 || !(0..=offsets).contains(&i64::from(header.records_count)) {
        return Some(format!("has {} records at {offsets} offsets", header.records_count));
    }
    if let Err(error) = header.attributes.compression() {
        return Some(format!("cannot be read: {error}"));
    }
    if header.attributes.is_control() && !header.attributes.is_transactional() {
        return Some("is a control batch outside of a transaction".to_owned());
    }
    // Recovery would take it for damage.
    EndMarker::of(header, batch.payload()).err().map(|error| format!("has an invalid marker: {error}"))
}

/// A batch without records that covers these offsets, or the first [`EMPTY_OFFSETS_MAX`] of them; `None` if there are none.
pub(crate) fn empty_batch(offsets: Range<Offset>, max_timestamp: i64) -> Option<Batch<'static>> {
    (!offsets.is_empty()).then(|| {
        let count = i32::try_from(offsets.end.0 - offsets.start.0).unwrap_or(i32::MAX).min(EMPTY_OFFSETS_MAX);
        let header = BatchHeader {
            base_offset: offsets.start,
            last_offset_delta: count - 1,
            max_timestamp,
            ..BatchHeader::default()
        };
        Batch::from_parts(emptied(&header), &[])
    })
}

/// The partition's part in a copy, and who may write because of it.
#[derive(Default)]
pub(crate) struct CopyStatus {
    state: CopyState,
    /// The epoch in which this replica led when it got the mark.
    opened_in_epoch: Option<LeaderEpoch>,
    /// The last epoch that this replica knew before it was closed; `None` if it was closed from its start. Closing begins an epoch.
    closed_after_epoch: Option<LeaderEpoch>,
}

impl CopyStatus {
    /// Returns whether `state` is new. `led` is the epoch in which this replica leads, `followed` that in which it follows.
    fn set(&mut self, state: CopyState, led: Option<LeaderEpoch>, followed: Option<LeaderEpoch>) -> bool {
        if self.state == state {
            return false;
        }
        let has_mark = matches!(state, CopyState::Opened { mark } if mark > Offset(0));
        let closed_after_epoch = if self.is_closed() { self.closed_after_epoch } else { led.or(followed) };
        *self = Self { state, opened_in_epoch: led.filter(|_| has_mark), closed_after_epoch };
        true
    }

    pub(crate) fn state(&self) -> CopyState {
        self.state
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.is_closed()
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.state.is_sealed()
    }

    /// Fails unless clients may write in the leadership of `epoch`.
    pub(crate) fn check_open(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        match self.state {
            CopyState::Closed { .. } => Err(PartitionError::Closed),
            CopyState::Sealed { .. } => Err(PartitionError::Sealed),
            CopyState::Opened { .. } if self.opened_in_epoch == Some(epoch) => Err(PartitionError::NotLeader),
            CopyState::None | CopyState::Opened { .. } => Ok(()),
        }
    }

    fn check_epoch(&self, asked: i32) -> Result<(), PartitionError> {
        if planted(Bug::FencedCopyAppends)
            && matches!(self.state, CopyState::Closed { epoch } if epoch > asked)
        {
            return Ok(());
        }
        match self.state {
            CopyState::Closed { epoch } | CopyState::Sealed { epoch, .. } if epoch == asked => Ok(()),
            CopyState::Closed { epoch } | CopyState::Sealed { epoch, .. } if epoch > asked => {
                Err(PartitionError::CopyFenced(format!(
                    "copy epoch {asked} is older than {epoch}: another run has taken the topic over"
                )))
            }
            CopyState::Opened { .. } => {
                Err(PartitionError::CopyFenced("the copy has ended, and the topic is open".to_owned()))
            }
            // The claim is on its way here.
            CopyState::None | CopyState::Closed { .. } | CopyState::Sealed { .. } => {
                Err(PartitionError::NotLeader)
            }
        }
    }
}

impl Inner {
    /// Sets the partition's part in a copy. A leader that gets a mark takes writes from its next epoch on: followers of this one may not
    /// know the mark, and would keep the producers of the copy.
    pub(crate) fn set_copy(&mut self, copy: CopyState) {
        let led = self.core.replica.leadership().map(|led| led.epoch);
        let followed = self.core.replica.following().map(|following| following.epoch);
        if !self.copy.set(copy, led, followed) {
            return;
        }
        let config = self.log_config();
        if let Some(log) = self.core.slot.log() {
            log.set_config(config);
        }
    }

    /// The topic's settings for the log, with this partition's part in a copy, and its start in the bucket.
    pub(crate) fn log_config(&self) -> LogConfig {
        let tiered_start = self.tier().filter(|tier| tier.uploaded.is_some()).map(|tier| tier.log_start);
        LogConfig { copy: self.copy.state, tiered_start, ..self.core.settings.log.clone() }
    }
}

impl Partition {
    /// Whether the partition is known to have records from before it was closed. Only a replica that has seen the closing knows.
    ///
    /// # Errors
    /// `NotLeader`, `CopyFenced`, `Storage`, a failed log.
    pub fn has_own_records(&self, copy_epoch: i32, now_ms: i64) -> Result<bool, PartitionError> {
        let inner = &mut self.lock();
        inner.copy.check_epoch(copy_epoch)?;
        inner.core.check_serving(LeaderEpoch::NONE)?;
        let Some(last_open) = inner.copy.closed_after_epoch else { return Ok(false) };
        let uploaded = inner.tier().and_then(|tier| tier.uploaded.as_ref().map(|it| it.end_epoch));
        let local = self.state().log(inner, now_ms)?.first_batch_epoch()?;
        Ok(uploaded.into_iter().chain(local).any(|epoch| epoch <= last_open))
    }

    /// Appends the batches that the log lacks, as with acks=all. They are all that the other log has from offset `from` on. The result
    /// ends where the log does, even if nothing was new: wait for it with [`Partition::committed`], then call
    /// [`Partition::finish_copied`].
    ///
    /// # Errors
    /// Those of any append, after which some batches may be in the log. `CopyFenced`; `NotLeader` also if the copy's epoch is not
    /// known here yet; `OutOfOrderSequence` if the log ends below `from`; `InvalidCopy` if it ends inside of a batch. `Sealed` for
    /// any batch while the partition is sealed.
    pub fn append_copied(
        self: &Arc<Self>,
        copy_epoch: i32,
        from: Offset,
        batches: &CopiedBatches<'_>,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let inner = &mut self.lock_syncing();
        inner.copy.check_epoch(copy_epoch)?;
        if inner.copy.is_sealed() && !batches.0.is_empty() {
            return Err(PartitionError::Sealed);
        }
        let epoch = inner.core.check_appending(Acks::All)?;
        let log = self.state().log(inner, now_ms)?;
        let end = log.end_offset();
        if from > end {
            let why = format!("the batches follow offset {from}, but the log ends at {end}");
            return Err(PartitionError::OutOfOrderSequence(why));
        }
        let new = &batches.0[batches.0.partition_point(|batch| batch.header().next_offset() <= end)..];
        let base_offset = new.first().map_or(end, |first| first.header().base_offset);
        if base_offset < end {
            let why = format!("the log ends at offset {end}, inside of the batch at offset {base_offset}");
            return Err(PartitionError::InvalidCopy(why));
        }
        // Open transactions are never forgotten to make room.
        if log.producers().open_count() >= PRODUCERS_MAX && !new.is_empty() {
            return Err(PartitionError::InvalidCopy(format!("{PRODUCERS_MAX} transactions are open")));
        }
        if !new.is_empty() {
            Appender::of(self.context(), inner).write_at_offsets(new, epoch, now_ms)?;
        }
        let (log, replica) = self.state().log_and_replica(inner, now_ms)?;
        let (log_start_offset, next_offset) = (log.log_start_offset(), log.end_offset());
        let is_committed = replica.high_watermark() >= next_offset
            || (new.is_empty() && planted(Bug::RepeatedCopyAnsweredEarly));
        Ok(Appended { base_offset, next_offset, epoch, is_committed, log_start_offset, duplicate_of: None })
    }

    /// Deletes the records below `log_start`, durably and whatever the cleanup policy is, once `appended` is committed. Not earlier:
    /// a follower would begin anew at that start, which may lie inside of a batch that it never gets. A tiered partition deletes nothing
    /// here: see [`Partition::copied_start_request`].
    ///
    /// # Errors
    /// `NotLeader`, `CopyFenced`, `Storage`, a failed log. `Sealed` for a new start while the partition is sealed.
    pub fn finish_copied(
        self: &Arc<Self>,
        copy_epoch: i32,
        appended: &Appended,
        log_start: Offset,
        now_ms: i64,
    ) -> Result<CopiedBounds, PartitionError> {
        let inner = &mut self.lock();
        let start = self.copied_start(inner, copy_epoch, appended, log_start, now_ms)?;
        let (log, replica) = self.state().log_and_replica(inner, now_ms)?;
        let (log_end_offset, high_watermark) = (appended.next_offset, replica.high_watermark());
        // A follower that has yet to fetch from this leader may have more, from an earlier one, and would bring that back if it led. Whoever
        // only asks for the end takes it as final. Committed new batches show that all have fetched.
        let is_asked = [appended.base_offset, log.end_offset(), high_watermark] == [log_end_offset; 3];
        if is_asked && !replica.is_shared() {
            return Err(PartitionError::NotLeader);
        }
        if start > log.start_offset() && inner.tier().is_none() {
            self.context().waiting_for_disk(|| self.delete_copied(inner, start, now_ms))?;
        }
        let log = self.state().log(inner, now_ms)?;
        let stable = log.last_stable_offset(high_watermark);
        let first_open_offset = (stable < log_end_offset).then_some(stable);
        Ok(CopiedBounds { log_start_offset: log.log_start_offset(), log_end_offset, first_open_offset })
    }

    /// The request by which a tiered partition deletes the records below `log_start`, before [`Partition::finish_copied`]; `None` if it is
    /// not tiered, or has none of them.
    ///
    /// # Errors
    /// As that.
    pub fn copied_start_request(
        &self,
        copy_epoch: i32,
        appended: &Appended,
        log_start: Offset,
        now_ms: i64,
    ) -> Result<Option<TierRequest>, PartitionError> {
        let inner = &mut self.lock();
        let start = self.copied_start(inner, copy_epoch, appended, log_start, now_ms)?;
        let is_higher = start > self.state().log(inner, now_ms)?.log_start_offset();
        Ok(self.start_request(inner, start).filter(|_| is_higher))
    }

    /// As much of `log_start` as is committed.
    fn copied_start(
        &self,
        inner: &mut Inner,
        copy_epoch: i32,
        appended: &Appended,
        log_start: Offset,
        now_ms: i64,
    ) -> Result<Offset, PartitionError> {
        inner.copy.check_epoch(copy_epoch)?;
        inner.core.check_serving(LeaderEpoch::NONE)?;
        if !inner.core.replica.has_led_since(appended.epoch) {
            return Err(PartitionError::NotLeader);
        }
        let is_sealed = inner.copy.is_sealed();
        let (log, replica) = self.state().log_and_replica(inner, now_ms)?;
        if is_sealed && log_start > log.log_start_offset() {
            return Err(PartitionError::Sealed);
        }
        Ok(log_start.min(appended.next_offset).min(replica.high_watermark()))
    }

    fn delete_copied(&self, inner: &mut Inner, start: Offset, now_ms: i64) -> Result<(), PartitionError> {
        inner.core.slot.check_online()?;
        // First, since the log forgets the transactions below its start: their records must not come back after a crash.
        if let Some(directory) = inner.core.slot.directory() {
            let raised = directory.raise_log_start(&self.context().name(), start);
            raised
                .map_err(|error| PartitionError::Storage(format!("cannot write the log's start: {error}")))?;
        }
        let log = self.state().log(inner, now_ms)?;
        let advanced = log.retention().advance_start_offset(start, now_ms);
        log.retention().start_was_written(start);
        inner.core.waiters.release_followers();
        advanced.map(drop).map_err(|error| self.context().write_error(&mut inner.core, error))
    }

    /// Fails unless clients may write, and makes sure that they do so at or above the mark. A log ends below it if the end of the copy
    /// was lost, as by an unclean election. What was written there would meet the producers of the copy, and be forgotten with them.
    pub(crate) fn begin_writing(
        self: &Arc<Self>,
        inner: &mut SyncingGuard<'_>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        inner.copy.check_open(epoch)?;
        if inner.copy.state == CopyState::None || !self.state().log(inner, now_ms)?.is_below_mark() {
            return Ok(());
        }
        let mark = inner.copy.state.mark();
        let empty = empty_batch(mark.plus(-1)..mark, NO_TIMESTAMP);
        Appender::of(self.context(), inner).write_at_offsets(empty.as_slice(), epoch, now_ms)
    }
}
