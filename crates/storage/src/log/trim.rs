//! Removing parts of a log: retention and DeleteRecords at its start, truncation at its end.

use std::io;

use ottla_protocol::ids::Offset;

use super::rolled::UNSYNCED_MARK;
use super::{Log, LogError, Unstable};
use crate::aborts::{INDEX_EXTENSION, SEAL_EXTENSION, remove_index};
use crate::producers::ProducerStates;
use crate::segment::{Segment, SegmentError};

/// Extensions of the files beside a segment's `.log`.
pub(crate) const SIDE_EXTENSIONS: [&str; 6] =
    ["index", "timeindex", INDEX_EXTENSION, SEAL_EXTENSION, "snapshot", UNSYNCED_MARK];

/// A segment that was removed from the log. Its files are deleted after `file.delete.delay.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedSegment {
    /// First offset of the segment.
    pub base_offset: Offset,
    /// Bytes of its `.log`.
    pub size_bytes: u64,
}

impl Log {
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
        if offset > self.end_offset() {
            let (start, end) = (self.start_offset(), self.end_offset());
            return Err(LogError::OffsetOutOfRange { asked: offset, start, end });
        }
        if offset > self.start_offset() {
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
        let mut removed = self.remove_below_start(now_ms)?;
        if self.config.delete_enabled && !self.copy_mark().is_being_filled() {
            let excess = self.store.segments.excess_count(self.config.retention_bytes, high_watermark);
            removed.extend(self.remove_oldest(excess, now_ms)?);
            let expired = self.expired_count(self.config.retention_ms, now_ms, high_watermark, |it| {
                self.aged_from_ms(it)
            })?;
            removed.extend(self.remove_oldest(expired, now_ms)?);
        }
        Ok(removed)
    }

    /// Whether the removal at `now_ms` has found no room for a producer snapshot. The owner should make some, and apply retention again.
    #[must_use]
    pub fn removal_lacked_room(&self, now_ms: i64) -> bool {
        self.snapshots.found_no_room_at(now_ms)
    }

    pub(super) fn remove_below_start(&mut self, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        if self.start_offset() == self.end_offset() || self.copy_mark().has_copied_start_in_active() {
            self.roll_if_room()?;
        }
        self.remove_first(self.store.segments.count_below_start(), now_ms)
    }

    /// Removes the first `count` segments, and the active one among them only if there is room for another.
    fn remove_oldest(&mut self, count: usize, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        if count > 0 && count == self.store.segments.len() {
            self.roll_if_room()?;
        }
        self.remove_first(count, now_ms)
    }

    /// Closes the active segment so that it can be removed. If there is no room for a new one, it stays.
    pub(super) fn roll_if_room(&mut self) -> Result<(), LogError> {
        match self.store.write_buffer_to_free_space().and_then(|()| self.roll()) {
            Err(LogError::NoSpace) => Ok(()),
            rolled => rolled,
        }
    }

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
        let end = self.end_offset();
        let count = match self.write_snapshots_below(count, now_ms) {
            Err(LogError::NoSpace) => match self.snapshots.note_no_room(end, now_ms) {
                true => count,
                false => super::producer_history::count_below_snapshot(self.reader(), count, now_ms)?,
            },
            written => written.map(|()| count)?,
        };
        for _ in 0..count {
            self.store
                .rename_deleted(&self.config, 0, now_ms)
                .map_err(|error| LogError::io("cannot remove a segment from the log", error))?;
            let Some(segment) = self.store.segments.pop_first() else { break };
            removed.push(RemovedSegment { base_offset: segment.base_offset, size_bytes: segment.size_bytes });
        }
        self.set_start(self.start_offset().max(self.store.segments.first_base()));
        self.store.write_segment_list();
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        Ok(removed)
    }

    /// Has the producer state that only the first `count` segments hold written to snapshots, durably, before they are removed.
    /// Mostly it is there already, since the ticket after a segment's end writes it.
    fn write_snapshots_below(&mut self, count: usize, now_ms: i64) -> Result<(), LogError> {
        let first_kept =
            self.store.segments.get(count).map_or(self.end_offset(), |segment| segment.base_offset);
        let rolled = self.store.durability.rolled();
        if rolled.iter().any(|rolled| rolled.end <= first_kept) {
            self.store.sync_all_data()?;
            for rolled in rolled {
                let written = rolled.write_side_files(self.store.files());
                written.map_err(|error| self.store.fence("cannot write a producer snapshot", &error))?;
            }
        }
        if !self.copy_mark().may_have_had_producers(&self.producers) {
            return Ok(());
        }
        super::producer_history::keep_snapshot(self.reader(), first_kept, now_ms)
    }

    fn set_start(&mut self, start: Offset) {
        assert!(start >= self.start_offset(), "deleted records do not come back");
        self.store.segments.set_start(start);
        self.end_deleted_transactions();
        self.epochs.truncate_from_start(start);
        self.store.is_changed = true;
    }

    /// The log's start, if it lies inside a segment, so that no file name shows it, and is not known to be checkpointed. The owner
    /// checkpoints it and then calls [`Log::start_was_written`].
    #[must_use]
    pub fn unwritten_start(&self) -> Option<Offset> {
        let is_inside = self.store.segments.first_base() < self.start_offset();
        Some(self.start_offset()).filter(|start| is_inside && self.store.durability.start() < *start)
    }

    /// The owner has checkpointed, durably, that the log begins at `start`.
    pub fn start_was_written(&mut self, start: Offset) {
        self.store.durability.advance(start, self.store.durability.end());
    }

    /// Removes all segments but the first `count`: from the end, so that a crash leaves no gap.
    fn remove_behind(&mut self, count: usize, now_ms: i64) -> io::Result<()> {
        for index in (count..self.store.segments.len()).rev() {
            let renamed = self.store.rename_deleted(&self.config, index, now_ms);
            self.store.segments.pop_last();
            renamed?;
        }
        Ok(())
    }

    /// Where the log ends after [`Log::truncate_to`]: behind the last batch that lies wholly below `offset`. It never ends
    /// behind a gap of offsets in a segment, since the next start could not tell that from a loss.
    ///
    /// # Errors
    /// `Io`, `Damaged`.
    pub fn truncation_point(&self, offset: Offset) -> Result<Offset, LogError> {
        if offset >= self.end_offset() || self.store.segments.is_empty() {
            return Ok(offset.min(self.end_offset()));
        }
        let point = self.reader().end_if_cut(offset)?;
        // What lies below the start does not count: the log becomes empty at the start, or at `offset` if that is lower.
        Ok(if point < self.start_offset() { offset.min(self.start_offset()) } else { point })
    }

    /// Cuts everything at and above `offset`, durably; an offset inside a batch cuts the whole batch. Leader epochs that began at
    /// the new end or above are removed, even if there is nothing else to cut.
    ///
    /// If the checkpointed recovery point lies above [`Log::truncation_point`], the owner has to lower it first, so that a crash in
    /// between does not look like data loss. If the new end lies below the log's start, no files are left: see
    /// [`Log::truncate_all_and_start_at`].
    ///
    /// # Errors
    /// `Damaged`, `Io`: the remaining part cannot be read, and nothing was changed. `Failed`: the log is fenced after an error in
    /// the middle.
    pub fn truncate_to(&mut self, offset: Offset, now_ms: i64) -> Result<(), LogError> {
        self.store.check_usable()?;
        if offset >= self.end_offset() {
            self.epochs.truncate_from_end(self.end_offset());
            return Ok(());
        }
        let end = if offset < self.start_offset() { offset } else { self.reader().end_if_cut(offset)? };
        if end < self.start_offset() {
            return self.truncate_all_and_start_at(offset.min(self.start_offset()), now_ms);
        }
        self.write_buffer()?;
        // Damage in the remaining part is found here, before anything is changed. The replica may be in the ISR, so that others rely on
        // what it has.
        let (producers, snapshot_at) = super::producer_history::producers_before(self.reader(), end, now_ms)?;
        let unstable = self.unstable_before(end, now_ms)?;
        self.store.leave_journal(Offset(i64::MAX))?;
        self.store.truncations += 1;
        self.store.is_changed = true;
        self.store.sync_all_data()?;
        let truncated = self.cut_files(offset, end, now_ms).and_then(|()| self.cut_epochs());
        // All that is left was synced.
        self.store.durability.reset(self.store.durability.start(), self.end_offset());
        truncated
            .map_err(|error| self.store.fence("truncation failed", &io::Error::other(error.to_string())))?;
        self.producers = producers;
        self.snapshots.set_last(snapshot_at);
        self.unstable = unstable;
        self.store.write_segment_list();
        assert!(self.end_offset() <= offset, "nothing stays at or above the cut");
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        Ok(())
    }

    fn cut_files(&mut self, offset: Offset, end: Offset, now_ms: i64) -> Result<(), LogError> {
        let index = self.store.segments.index_of(offset);
        let what = |error| LogError::io("cannot truncate the log", error);
        let segment = &self.store.segments[index];
        let located =
            segment.locate(offset).map_err(|error| self.store.segment_error(segment, offset, error))?;
        self.store.cancel_snapshots_above(end);
        self.store.remove_snapshots(|at| at > end).map_err(what)?;
        self.remove_behind(index + 1, now_ms).map_err(what)?;
        remove_index(self.store.files(), &self.store.dir, self.store.segments[index].base_offset)
            .map_err(what)?;
        // Names are synced first, so that on disk no cut segment is followed by another.
        self.store.durability.sync_all_names(&self.store.descriptors, &self.store.dir).map_err(what)?;
        if let Some(mut segment) = self.store.segments.pop_last() {
            segment.cuts += 1;
            let cut = match located {
                Some(batch) => segment.cut(batch.position),
                // The offset lies in a gap after this segment's last batch.
                None => segment.load_end(segment.size_bytes),
            };
            cut.map_err(|error| self.store.segment_error(&segment, offset, error))?;
            self.store.segments.push(segment);
        }
        self.store.segments.set_end(end);
        self.store.segments.cut_abort_index();
        self.cleaned_to = self.cleaned_to.min(end);
        Ok(())
    }

    /// Removes the leader epochs that were cut off, and writes their file.
    fn cut_epochs(&mut self) -> Result<(), LogError> {
        let files = &**self.store.descriptors.files();
        let cut = self.epochs.cut(self.store.segments.end(), |epochs| {
            self.store.shared_files.write_epochs(files, &self.store.dir, epochs, self.store.truncations)
        });
        cut.map_err(|error| LogError::io("cannot write leader epochs", error))
    }

    /// Empties the log for good; it then starts and ends at `offset`. For a replica whose leader has none of its records. The log
    /// has no files afterwards, so this needs room only for its buffer: they are made by the first append, or by [`Log::keep_start`] before.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: nothing was changed. `Failed`: the log is fenced after an error in the middle.
    pub fn truncate_all_and_start_at(&mut self, offset: Offset, now_ms: i64) -> Result<(), LogError> {
        self.store.check_usable()?;
        if !self.store.segments.is_empty() {
            self.store.write_buffer_to_free_space()?;
            self.store.leave_journal(Offset(i64::MAX))?;
            // If no file descriptor is left for this, it fails here, before anything is renamed.
            let synced = self.store.durability.sync_all_names(&self.store.descriptors, &self.store.dir);
            synced
                .map_err(|error| LogError::io(format!("cannot sync {}", self.store.dir.display()), error))?;
        }
        self.store.truncations += 1;
        if !self.store.segments.is_empty() {
            self.store.sync_all_data()?;
            self.remove_all(now_ms).map_err(|error| self.store.fence("cannot empty the log", &error))?;
        }
        self.store.segments.restart_at(offset);
        self.cleaned_to = offset;
        // Nothing on disk shows the new start before the first segment is there.
        self.store.durability.reset(Offset(0), Offset(0));
        self.epochs.clear();
        self.epochs.distrust_file();
        self.producers.clear();
        self.unstable = Unstable::above(offset);
        self.snapshots.set_last(None);
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        Ok(())
    }

    /// Deletes all records with their producers and leader epochs, for a replica that cannot tell whether its records are its
    /// leader's. Others may rely on the log's end offset, so the log continues there, even after a crash in between: the next
    /// segment, and the snapshot of the leader's [`Log::start_producers`], are on disk before the others are removed.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: some records may still be there. `Failed`.
    pub fn delete_all(
        &mut self,
        start_producers: Option<&ProducerStates>,
        now_ms: i64,
    ) -> Result<(), LogError> {
        self.roll()?;
        self.store.cancel_snapshots_above(Offset(-1));
        self.snapshots.set_last(None);
        let (end, mut adopted) =
            (self.end_offset(), start_producers.filter(|_| self.copy_mark().takes_producers()));
        match adopted.map_or(Ok(()), |producers| self.store.write_adopted(producers)) {
            // These records may be all that can free the disk. The empty log adopts the producers once there is room.
            Err(LogError::NoSpace) if self.snapshots.note_no_room(end, now_ms) => adopted = None,
            written => written?,
        }
        let adopted_at = adopted.map(|_| end);
        let removed = self.store.remove_snapshots(|at| Some(at) != adopted_at);
        removed.map_err(|error| LogError::io("cannot remove producer snapshots", error))?;
        // Before the segments are removed, or a snapshot would keep their producers.
        self.producers = adopted.cloned().unwrap_or_default();
        self.unstable = Unstable::above(self.end_offset());
        self.snapshots.set_last(adopted_at);
        self.remove_first(self.store.segments.len(), now_ms)?;
        if self.store.segments.len() > 1 {
            return Err(LogError::NoSpace);
        }
        self.epochs.clear();
        self.store.sync_names()
    }

    fn remove_all(&mut self, now_ms: i64) -> io::Result<()> {
        self.store.cancel_snapshots_above(Offset(-1));
        self.remove_behind(0, now_ms)?;
        self.store.remove_snapshots(|_| true)?;
        self.store.durability.sync_all_names(&self.store.descriptors, &self.store.dir)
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
