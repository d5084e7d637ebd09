//! Removes the start of a log: by retention, by local retention of a tiered topic, and by DeleteRecords.
//!
//! On a full disk, writes resume once there is room for 2 MiB and the largest refused batch. The broker keeps
//! one of these MiB as a reserve.
//!
//! Deleting a segment can itself need space. The broker first needs a producer snapshot that covers the
//! segment, so that it recognizes a retried batch after a crash. Most segments have one; for the others the
//! broker frees its reserve and writes one. If the snapshot still does not fit, the segment stays until there
//! is room, or until the partition has had no write for ten more minutes and two retention checks. That is
//! longer than clients retry by default. Only in this last case can a restart forget the segment's producers.

use ottla_protocol::ids::Offset;

use super::copy_mark::CopyMark;
use super::epoch_file::EpochFile;
use super::roll::Roller;
use super::snapshots::Snapshots;
use super::store::SegmentStore;
use super::{LocalTier, Log, LogConfig, LogError, SegmentReader};
use crate::producers::ProducerStates;
use crate::segment::{Segment, SegmentError};

/// A segment that was removed from the log. Its files are deleted after `file.delete.delay.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedSegment {
    /// First offset of the segment.
    pub base_offset: Offset,
    /// Bytes of its `.log`.
    pub size_bytes: u64,
}

/// Removes a log's oldest segments, and later their files. The leader epochs and copied transactions of the removed records go with
/// them, and their producers are saved in a snapshot first.
#[derive(Debug)]
pub struct LogRetention<'a> {
    pub(super) store: &'a mut SegmentStore,
    config: &'a LogConfig,
    epochs: &'a mut EpochFile,
    producers: &'a mut ProducerStates,
    snapshots: &'a mut Snapshots,
}

impl Log {
    /// Retention and DeleteRecords.
    #[must_use]
    pub fn retention(&mut self) -> LogRetention<'_> {
        LogRetention {
            store: &mut self.store,
            config: &self.config,
            epochs: &mut self.epochs,
            producers: &mut self.producers,
            snapshots: &mut self.snapshots,
        }
    }
}

impl LogRetention<'_> {
    /// DeleteRecords: the log starts at `offset`, which is at most its end, and segments wholly below are removed. The owner has to
    /// checkpoint the new [`Log::start_offset`] durably before it answers. An offset at or below the start changes nothing.
    ///
    /// # Errors
    /// `OffsetOutOfRange` above the end; `Io`.
    pub fn advance_start_offset(
        &mut self,
        offset: Offset,
        now_ms: i64,
    ) -> Result<Vec<RemovedSegment>, LogError> {
        if offset > self.store.end_offset() {
            let (start, end) = (self.store.start_offset(), self.store.end_offset());
            return Err(LogError::OffsetOutOfRange { asked: offset, start, end });
        }
        if offset > self.store.start_offset() {
            self.set_start(offset);
        }
        self.remove_first(self.store.segments.count_below_start(), now_ms)
    }

    /// Removes segments by `retention.ms` and `retention.bytes`, and those below the start, but nothing at or above
    /// `high_watermark`. If everything has expired or was deleted, the active segment is closed and removed, too.
    ///
    /// # Errors
    /// `Io` (what exceeds `retention.bytes` was removed nevertheless), `Failed`.
    pub fn apply_retention(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Result<Vec<RemovedSegment>, LogError> {
        let mut removed = self.apply_size_retention(now_ms, high_watermark)?;
        if self.has_retention() {
            let expired =
                self.reader().expired_count(self.config.retention_ms, now_ms, high_watermark, |it| {
                    self.reader().aged_from_ms(it)
                })?;
            removed.extend(self.remove_oldest(expired, now_ms)?);
        }
        Ok(removed)
    }

    /// [`LogRetention::apply_retention`] without `retention.ms`.
    ///
    /// # Errors
    /// `Io`, `Failed`.
    pub fn apply_size_retention(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Result<Vec<RemovedSegment>, LogError> {
        let mut removed = self.remove_below_start(now_ms)?;
        if self.has_retention() {
            let excess = self.store.segments.excess_count(self.config.retention_bytes, high_watermark);
            removed.extend(self.remove_oldest(excess, now_ms)?);
        }
        Ok(removed)
    }

    fn has_retention(&self) -> bool {
        self.config.delete_enabled && !self.copy_mark().is_being_filled()
    }

    /// [`LogRetention::apply_retention`] by `local.retention.ms` and `local.retention.bytes`, which remove nothing at or above `uploaded`. If
    /// everything is due, the active segment is closed, so that it can be uploaded.
    ///
    /// # Errors
    /// `Io`, `Failed`.
    pub fn apply_local_retention(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
        uploaded: Offset,
    ) -> Result<Vec<RemovedSegment>, LogError> {
        let mut removed = self.remove_below_start(now_ms)?;
        let due = self.tier().due_count(now_ms, high_watermark)?;
        if (due > 0 && due == self.store.segments.len()) || self.tier().is_roll_overdue(now_ms) {
            self.roller().roll_if_room()?;
        }
        removed.extend(self.remove_first(due.min(self.store.segments.removable(uploaded).count()), now_ms)?);
        if removed.first().is_some_and(|first| first.base_offset < self.store.evicted_below) {
            self.store.deleted.skip_next_delay();
        }
        Ok(removed)
    }

    /// Makes the segments below `end` due for [`LogRetention::apply_local_retention`], whatever their age and size. Returns whether
    /// that adds any.
    pub fn evict_below(&mut self, end: Offset) -> bool {
        std::mem::replace(&mut self.store.evicted_below, end) < end
    }

    /// Whether the removal at `now_ms` has found no room for a producer snapshot. The owner should make some, and apply retention again.
    #[must_use]
    pub fn removal_lacked_room(&self, now_ms: i64) -> bool {
        self.snapshots.found_no_room_at(now_ms)
    }

    /// The owner has checkpointed, durably, that the log begins at `start`.
    pub fn start_was_written(&mut self, start: Offset) {
        self.store.durability.advance(start, self.store.durability.end());
    }

    pub(super) fn remove_below_start(&mut self, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        if self.store.start_offset() == self.store.end_offset()
            || self.copy_mark().has_copied_start_in_active()
        {
            self.roller().roll_if_room()?;
        }
        self.remove_first(self.store.segments.count_below_start(), now_ms)
    }

    /// Removes the first `count` segments, and the active one among them only if there is room for another.
    fn remove_oldest(&mut self, count: usize, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        if count > 0 && count == self.store.segments.len() {
            self.roller().roll_if_room()?;
        }
        self.remove_first(count, now_ms)
    }

    /// Removes the first `count` segments, the oldest first, but never the last one. On a full disk, segments stay for a while if
    /// no snapshot holds their producers: after a crash, a batch that is sent again would be stored twice.
    pub(super) fn remove_first(
        &mut self,
        count: usize,
        now_ms: i64,
    ) -> Result<Vec<RemovedSegment>, LogError> {
        let mut removed = Vec::new();
        let count = count.min(self.store.segments.len().saturating_sub(1));
        if count == 0 {
            return Ok(removed);
        }
        self.store.leave_journal(self.store.segments[count].base_offset)?;
        // The names of what follows must be on disk before these are removed.
        self.store.sync_names()?;
        let end = self.store.end_offset();
        let count = match self.write_snapshots_below(count, now_ms) {
            Err(LogError::NoSpace) => match self.snapshots.note_no_room(end, now_ms) {
                true => count,
                false => super::producer_history::count_below_snapshot(self.reader(), count, now_ms)?,
            },
            written => written.map(|()| count)?,
        };
        for _ in 0..count {
            self.store
                .rename_deleted(self.config, 0, now_ms)
                .map_err(|error| LogError::io("cannot remove a segment from the log", error))?;
            let Some(segment) = self.store.segments.pop_first() else { break };
            removed.push(RemovedSegment { base_offset: segment.base_offset, size_bytes: segment.size_bytes });
        }
        self.set_start(self.store.start_offset().max(self.store.segments.first_base()));
        self.store.write_segment_list();
        self.store.assert_invariants(self.epochs, self.snapshots);
        Ok(removed)
    }

    /// Has the producer state that only the first `count` segments hold written to snapshots, durably, before they are removed.
    /// Mostly it is there already, since the ticket after a segment's end writes it.
    fn write_snapshots_below(&mut self, count: usize, now_ms: i64) -> Result<(), LogError> {
        let first_kept =
            self.store.segments.get(count).map_or(self.store.end_offset(), |segment| segment.base_offset);
        let rolled = self.store.durability.rolled();
        if rolled.iter().any(|rolled| rolled.end <= first_kept) {
            self.store.sync_all_data()?;
            for rolled in rolled {
                let written = rolled.write_side_files(self.store.files());
                written.map_err(|error| self.store.fence("cannot write a producer snapshot", &error))?;
            }
        }
        if !self.copy_mark().may_have_had_producers(self.producers) {
            return Ok(());
        }
        super::producer_history::keep_snapshot(self.reader(), first_kept, now_ms)
    }

    fn set_start(&mut self, start: Offset) {
        assert!(start >= self.store.start_offset(), "deleted records do not come back");
        self.store.segments.set_start(start);
        self.end_deleted_transactions();
        self.epochs.truncate_from_start(start);
        self.store.is_changed = true;
    }

    /// Ends the copied transactions that have no record left in any tier.
    pub(super) fn end_deleted_transactions(&mut self) {
        if self.copy_mark().is_below_mark() {
            self.producers.end_transactions_below(self.store.lowest_start(self.config));
        }
    }

    fn reader(&self) -> SegmentReader<'_> {
        SegmentReader::new(self.store, self.config)
    }

    fn copy_mark(&self) -> CopyMark<'_> {
        CopyMark { store: self.store, config: self.config }
    }

    fn tier(&self) -> LocalTier<'_> {
        LocalTier { store: self.store, config: self.config, epochs: self.epochs }
    }

    fn roller(&mut self) -> Roller<'_> {
        Roller {
            store: self.store,
            epochs: self.epochs,
            producers: self.producers,
            snapshots: self.snapshots,
        }
    }
}

impl SegmentReader<'_> {
    pub(super) fn expired_count(
        &self,
        retention_ms: i64,
        now_ms: i64,
        high_watermark: Offset,
        aged_from_ms: impl Fn(&Segment) -> Result<i64, LogError>,
    ) -> Result<usize, LogError> {
        if retention_ms < 0 {
            return Ok(0);
        }
        for (index, segment) in self.store.segments.removable(high_watermark).enumerate() {
            if now_ms.saturating_sub(aged_from_ms(segment)?) <= retention_ms {
                return Ok(index);
            }
        }
        Ok(self.store.segments.removable(high_watermark).count())
    }

    pub(super) fn aged_from_ms(&self, segment: &Segment) -> Result<i64, LogError> {
        let newest = match newest_ms(segment) {
            // A damaged segment has to expire, too: otherwise it and all later ones would stay forever.
            Err(SegmentError::Bad { .. }) => file_ms(segment),
            newest => newest,
        };
        newest.map_err(|error| self.store.segment_error(segment, segment.base_offset, error))
    }
}

/// The timestamp from which a segment's age counts: its highest. Records without one are as old as the file, as in Kafka. A segment
/// that compaction has emptied is as old as its first batch was, since its file is only as old as the cleaning.
pub(super) fn newest_ms(segment: &Segment) -> Result<i64, SegmentError> {
    let highest = segment.max_timestamp()?.timestamp;
    if highest >= 0 {
        return Ok(highest);
    }
    let first = segment.read_first_timestamp()?.filter(|&first| first >= 0);
    first.map_or_else(|| file_ms(segment), Ok)
}

pub(super) fn file_ms(segment: &Segment) -> Result<i64, SegmentError> {
    Ok(segment.log.get()?.modified_ms()?)
}
