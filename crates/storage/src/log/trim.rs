//! Truncation: removes the end of a log, or all of it, and resets every part of the log to match.

use std::io;

use ottla_protocol::ids::Offset;

use super::rolled::UNSYNCED_MARK;
use super::{Log, LogError, Unstable};
use crate::aborts::{INDEX_EXTENSION, SEAL_EXTENSION, remove_index};
use crate::producers::ProducerStates;

/// Extensions of the files beside a segment's `.log`.
pub(crate) const SIDE_EXTENSIONS: [&str; 6] =
    ["index", "timeindex", INDEX_EXTENSION, SEAL_EXTENSION, "snapshot", UNSYNCED_MARK];

impl Log {
    /// The log's start, if it lies inside a segment, so that no file name shows it, and is not known to be checkpointed. The owner
    /// checkpoints it and then calls [`LogRetention::start_was_written`].
    #[must_use]
    pub fn unwritten_start(&self) -> Option<Offset> {
        let is_inside = self.store.segments.first_base() < self.start_offset();
        Some(self.start_offset()).filter(|start| is_inside && self.store.durability.start() < *start)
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
        let count = self.store.segments.len();
        self.retention().remove_first(count, now_ms)?;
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
