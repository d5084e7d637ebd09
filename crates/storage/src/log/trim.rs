//! Removing parts of a log: retention and DeleteRecords at its start, truncation at its end. Files are renamed first, and removed
//! later when the owner asks for it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::rolled::UNSYNCED_MARK;
use super::{Log, LogError, Unstable, is_passing};
use crate::aborts::{INDEX_EXTENSION, SEAL_EXTENSION, remove_index};
use crate::epochs::LeaderEpochs;
use crate::files::{Entry, Files, remove_if_there};
use crate::meta::PartitionMetadata;
use crate::producers::snapshot_offset;
use crate::segment::{Segment, SegmentError, segment_path};

/// Suffix of a segment's files once the segment is out of the log.
pub(super) const DELETED_SUFFIX: &str = ".deleted";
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

#[derive(Debug)]
pub(super) struct Deleted {
    due_ms: i64,
    path: PathBuf,
}

/// Files of removed segments whose delay is over.
#[derive(Debug)]
#[must_use = "hand it to Log::removal_end"]
pub struct Removal {
    files: Arc<dyn Files>,
    deleted: Vec<Deleted>,
}

impl Removal {
    /// Deletes the files. Runs without the lock of the log's owner, since large files take time. Hand it to [`Log::removal_end`]
    /// whatever the result is.
    ///
    /// # Errors
    /// The first error; all other files are deleted nevertheless.
    pub fn remove(&mut self) -> io::Result<()> {
        let mut first_error = None;
        self.deleted.retain(|item| match remove_if_there(&*self.files, &item.path) {
            Ok(_) => false,
            Err(error) => {
                first_error.get_or_insert(error);
                true
            }
        });
        first_error.map_or(Ok(()), Err)
    }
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
        if offset > self.end_offset {
            let (start, end) = (self.start_offset, self.end_offset);
            return Err(LogError::OffsetOutOfRange { asked: offset, start, end });
        }
        if offset > self.start_offset {
            self.set_start(offset);
        }
        self.remove_below_start(now_ms)
    }

    fn remove_below_start(&mut self, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        let start = self.start_offset;
        let count = self.segments.iter().skip(1).take_while(|next| next.base_offset <= start).count();
        self.remove_first(count, now_ms)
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
        if self.start_offset == self.end_offset {
            self.roll_if_room()?;
        }
        let mut removed = self.remove_below_start(now_ms)?;
        if self.config.delete_enabled && !self.config.copy.is_closed() {
            let excess = self.excess_count(high_watermark);
            removed.extend(self.remove_oldest(excess, now_ms)?);
            let expired = self.expired_count(now_ms, high_watermark)?;
            removed.extend(self.remove_oldest(expired, now_ms)?);
        }
        Ok(removed)
    }

    /// Removes the first `count` segments, and the active one among them only if there is room for another.
    fn remove_oldest(&mut self, count: usize, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        if count > 0 && count == self.segments.len() {
            self.roll_if_room()?;
        }
        self.remove_first(count, now_ms)
    }

    /// Closes the active segment so that it can be removed. If there is no room for a new one, it stays.
    fn roll_if_room(&mut self) -> Result<(), LogError> {
        match self.roll() {
            Err(LogError::NoSpace) => Ok(()),
            rolled => rolled,
        }
    }

    /// How many segments from the start may be removed: those with data that end at or below the high watermark.
    fn removable_count(&self, high_watermark: Offset) -> usize {
        let ends = self.segments.iter().skip(1).map(|next| next.base_offset).chain([self.end_offset]);
        let is_removable =
            |(segment, end): &(&Segment, Offset)| segment.size_bytes > 0 && *end <= high_watermark;
        self.segments.iter().zip(ends).take_while(is_removable).count()
    }

    fn expired_count(&self, now_ms: i64, high_watermark: Offset) -> Result<usize, LogError> {
        if self.config.retention_ms < 0 {
            return Ok(0);
        }
        for (index, segment) in self.segments.iter().take(self.removable_count(high_watermark)).enumerate() {
            let newest = match newest_ms(segment) {
                // A damaged segment has to expire, too: otherwise it and all later ones would stay forever.
                Err(SegmentError::Bad { .. }) => file_ms(segment),
                newest => newest,
            };
            let newest = newest.map_err(|e| self.segment_error(segment, segment.base_offset, e))?;
            if now_ms.saturating_sub(newest) <= self.config.retention_ms {
                return Ok(index);
            }
        }
        Ok(self.removable_count(high_watermark))
    }

    /// How many segments can be removed while at least `retention.bytes` stay.
    fn excess_count(&self, high_watermark: Offset) -> usize {
        let Ok(retention_bytes) = u64::try_from(self.config.retention_bytes) else { return 0 };
        let mut excess = self.size_bytes().saturating_sub(retention_bytes);
        let fits = |segment: &&Segment| {
            let goes = segment.size_bytes <= excess;
            excess = excess.saturating_sub(segment.size_bytes);
            goes
        };
        self.segments.iter().take(self.removable_count(high_watermark)).take_while(fits).count()
    }

    /// Removes the first `count` segments, the oldest first, but never the last one.
    fn remove_first(&mut self, count: usize, now_ms: i64) -> Result<Vec<RemovedSegment>, LogError> {
        let mut removed = Vec::new();
        let count = count.min(self.segments.len().saturating_sub(1));
        if count == 0 {
            return Ok(removed);
        }
        self.leave_journal(self.segments[count].base_offset)?;
        // The names of what follows must be on disk before these are removed.
        self.sync_names()?;
        self.write_snapshots_below(count, now_ms)?;
        for _ in 0..count {
            let Some(segment) = self.segments.pop_front() else { break };
            if let Err(error) = self.rename_deleted(&segment, now_ms) {
                self.segments.push_front(segment);
                return Err(LogError::io("cannot remove a segment from the log", error));
            }
            removed.push(RemovedSegment { base_offset: segment.base_offset, size_bytes: segment.size_bytes });
        }
        if let Some(first) = self.segments.front() {
            let start = self.start_offset.max(first.base_offset);
            self.set_start(start);
        }
        Ok(removed)
    }

    /// Has the producer state that only the first `count` segments hold written to snapshots, durably, before they are removed.
    /// Mostly it is there already, since the ticket after a segment's end writes it.
    fn write_snapshots_below(&mut self, count: usize, now_ms: i64) -> Result<(), LogError> {
        let first_kept = self.segments.get(count).map_or(self.end_offset, |segment| segment.base_offset);
        let rolled = self.rolled();
        if rolled.iter().any(|rolled| rolled.end <= first_kept) {
            self.sync_all_data()?;
            for rolled in rolled {
                let written = rolled.write_side_files(self.files());
                written.map_err(|error| self.fence("cannot write a producer snapshot", &error))?;
            }
        }
        if self.producers.is_empty() {
            return Ok(());
        }
        crate::recovery::keep_snapshot(self, first_kept, now_ms)
    }

    /// The log is about to be cut at `end`: cancels the snapshots above it that a ticket has yet to write.
    fn cancel_snapshots_above(&self, end: Offset) {
        self.rolled().iter().filter(|rolled| rolled.end > end).for_each(|rolled| rolled.cancel_snapshot());
    }

    fn set_start(&mut self, start: Offset) {
        self.start_offset = start;
        if self.is_below_mark() {
            self.producers.end_transactions_below(start);
        }
        self.epochs_changed |= self.epochs.truncate_from_start(start);
        self.is_changed = true;
    }

    fn sync_names(&mut self) -> Result<(), LogError> {
        if self.unsynced.dir {
            let synced = self.descriptors.with_reclaim(|| self.files().sync_dir(&self.dir));
            synced.map_err(|error| LogError::io(format!("cannot sync {}", self.dir.display()), error))?;
            self.unsynced.dir = false;
        }
        Ok(())
    }

    /// The log's start, if it lies inside a segment, so that no file name shows it, and is not known to be checkpointed. The owner
    /// checkpoints it and then calls [`Log::start_was_written`].
    #[must_use]
    pub fn unwritten_start(&self) -> Option<Offset> {
        let is_inside = self.segments.front().is_some_and(|first| first.base_offset < self.start_offset);
        Some(self.start_offset).filter(|start| is_inside && self.durable_start < *start)
    }

    /// The owner has checkpointed, durably, that the log begins at `start`.
    pub fn start_was_written(&mut self, start: Offset) {
        self.durable_start = self.durable_start.max(start);
    }

    /// Renames a segment's files, the `.log` first: the others mean nothing without it.
    pub(super) fn rename_deleted(&mut self, segment: &Segment, now_ms: i64) -> io::Result<()> {
        segment.retire();
        let due_ms = now_ms.saturating_add(self.config.file_delete_delay_ms);
        for extension in std::iter::once("log").chain(SIDE_EXTENSIONS) {
            let path = segment_path(&self.dir, segment.base_offset, extension);
            let mut renamed = path.clone().into_os_string();
            renamed.push(DELETED_SUFFIX);
            match self.files().rename(&path, renamed.as_ref()) {
                Ok(()) => self.deleted.push(Deleted { due_ms, path: renamed.into() }),
                Err(error) if extension == "log" => return Err(error),
                // Side files may be absent. One that stays is an orphan, which the next opening removes.
                Err(_) => {}
            }
        }
        self.unsynced.dir = true;
        Ok(())
    }

    /// Syncs all names, including those that an outstanding ticket has taken over. For operations that are durable when they
    /// return.
    pub(super) fn sync_all_names(&mut self) -> io::Result<()> {
        self.descriptors.with_reclaim(|| PartitionMetadata::sync(self.files(), &self.dir))?;
        self.descriptors.with_reclaim(|| self.files().sync_dir(&self.dir))?;
        if let Some(parent) = self.dir.parent() {
            self.descriptors.with_reclaim(|| self.files().sync_dir(parent))?;
        }
        self.unsynced.dir = false;
        self.unsynced.parent = false;
        self.journaled.has_lazy_names = false;
        Ok(())
    }

    /// Takes over the files that an earlier process had yet to delete, so that opening the log does not wait for it.
    pub(crate) fn note_deleted(&mut self, entries: &[Entry]) {
        let deleted = entries.iter().filter(|entry| !entry.is_dir && entry.name.ends_with(DELETED_SUFFIX));
        let deleted = deleted.map(|entry| Deleted { due_ms: i64::MIN, path: self.dir.join(&entry.name) });
        self.deleted.extend(deleted);
    }

    /// When [`Log::removal_begin`] next returns something, in ms.
    #[must_use]
    pub fn next_removal_ms(&self) -> Option<i64> {
        self.deleted.iter().map(|deleted| deleted.due_ms).min()
    }

    /// The files of removed segments whose delay is over. If another file gets one of their names meanwhile, it also belongs to a
    /// removed segment.
    pub fn removal_begin(&mut self, now_ms: i64) -> Removal {
        let deleted = self.deleted.extract_if(.., |item| item.due_ms <= now_ms).collect();
        Removal { files: Arc::clone(self.descriptors.files()), deleted }
    }

    /// Takes back what could not be deleted, to be retried next time.
    pub fn removal_end(&mut self, removal: Removal) {
        self.deleted.extend(removal.deleted);
    }

    /// Begins, runs and ends a removal, for owners whose lock nobody waits for.
    ///
    /// # Errors
    /// As [`Removal::remove`].
    pub fn remove_deleted(&mut self, now_ms: i64) -> io::Result<()> {
        let mut removal = self.removal_begin(now_ms);
        let removed = removal.remove();
        self.removal_end(removal);
        removed
    }

    /// Where the log ends after [`Log::truncate_to`]: at `offset`, or before the batch that contains it.
    ///
    /// # Errors
    /// `Io`, `Damaged`.
    pub fn truncation_point(&self, offset: Offset) -> Result<Offset, LogError> {
        if offset >= self.end_offset || self.segments.is_empty() {
            return Ok(offset.min(self.end_offset));
        }
        let point = self.batch_boundary(offset)?;
        // What lies below the start does not count: the log becomes empty at the start, or at `offset` if that is lower.
        Ok(if point < self.start_offset { offset.min(self.start_offset) } else { point })
    }

    pub(super) fn batch_boundary(&self, offset: Offset) -> Result<Offset, LogError> {
        let segment = &self.segments[self.segment_index(offset)];
        let located = segment.locate(offset).map_err(|error| self.segment_error(segment, offset, error))?;
        Ok(located.map_or(offset, |batch| batch.base_offset.min(offset)))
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
        self.check_usable()?;
        if offset >= self.end_offset {
            self.epochs_changed |= self.epochs.truncate_from_end(self.end_offset);
            return Ok(());
        }
        let end = if offset < self.start_offset { offset } else { self.batch_boundary(offset)? };
        if end < self.start_offset {
            return self.truncate_all_and_start_at(offset.min(self.start_offset), now_ms);
        }
        // Damage in the remaining part is found here, before anything is changed. The replica may be in the ISR, so that others rely on
        // what it has.
        let (producers, snapshot_at) = crate::recovery::producers_before(self, end, now_ms)?;
        let unstable = self.unstable_before(end, now_ms)?;
        self.leave_journal(Offset(i64::MAX))?;
        self.truncations += 1;
        self.is_changed = true;
        self.sync_all_data()?;
        let truncated = self.cut_files(offset, now_ms).and_then(|()| self.cut_epochs());
        // All that is left was synced.
        self.durable_offset = self.end_offset;
        truncated.map_err(|error| self.fence("truncation failed", &io::Error::other(error.to_string())))?;
        (self.producers, self.snapshot_at) = (producers, snapshot_at);
        self.unstable = unstable;
        Ok(())
    }

    fn cut_files(&mut self, offset: Offset, now_ms: i64) -> Result<(), LogError> {
        let index = self.segment_index(offset);
        let what = |error| LogError::io("cannot truncate the log", error);
        let segment = &self.segments[index];
        let located = segment.locate(offset).map_err(|error| self.segment_error(segment, offset, error))?;
        let end = located.as_ref().map_or(offset, |batch| batch.base_offset.min(offset));
        self.cancel_snapshots_above(end);
        self.remove_snapshots(|at| at > end).map_err(what)?;
        while self.segments.len() > index + 1 {
            let Some(segment) = self.segments.pop_back() else { break };
            self.rename_deleted(&segment, now_ms).map_err(what)?;
        }
        remove_index(self.files(), &self.dir, self.segments[index].base_offset).map_err(what)?;
        // Names are synced first, so that on disk no cut segment is followed by another.
        self.sync_all_names().map_err(what)?;
        if let Some(mut segment) = self.segments.pop_back() {
            segment.cuts += 1;
            let cut = match located {
                Some(batch) => segment.cut(batch.position),
                // The offset lies in a gap after this segment's last batch.
                None => segment.load_end(segment.size_bytes),
            };
            cut.map_err(|error| self.segment_error(&segment, offset, error))?;
            self.segments.push_back(segment);
        }
        self.end_offset = end;
        self.cut_abort_index();
        self.cleaned_to = self.cleaned_to.min(end);
        Ok(())
    }

    /// Removes the leader epochs that were cut off, and writes their file.
    fn cut_epochs(&mut self) -> Result<(), LogError> {
        self.epochs.truncate_from_end(self.end_offset);
        let (files, epochs) = (self.files(), &self.epochs);
        match self.shared_files.write_epochs(files, &self.dir, epochs, self.truncations) {
            Ok(_) => {
                self.epochs_on_disk = self.epochs.clone();
                self.unsynced.epochs = false;
            }
            Err(error) if is_passing(&error) => {
                // Until the next sync writes it, the file may hold epochs that were cut.
                self.epochs_on_disk = LeaderEpochs::default();
                self.unsynced.epochs = true;
            }
            Err(error) => return Err(LogError::io("cannot write leader epochs", error)),
        }
        self.epochs_changed = false;
        Ok(())
    }

    /// Removes the producer snapshots for whose offset `goes` is true.
    pub(super) fn remove_snapshots(&mut self, goes: impl Fn(Offset) -> bool) -> io::Result<()> {
        for entry in self.descriptors.with_reclaim(|| self.files().list(&self.dir))? {
            if snapshot_offset(&entry.name).is_some_and(&goes) {
                self.files().remove_file(&self.dir.join(&entry.name))?;
                self.unsynced.dir = true;
            }
        }
        Ok(())
    }

    /// Empties the log for good; it then starts and ends at `offset`. For a replica whose leader has none of its records. The log
    /// has no files afterwards, so this needs no disk space: they are made by the first append, or by [`Log::keep_start`] before.
    ///
    /// # Errors
    /// `Io`: nothing was changed. `Failed`: the log is fenced after an error in the middle.
    pub fn truncate_all_and_start_at(&mut self, offset: Offset, now_ms: i64) -> Result<(), LogError> {
        self.check_usable()?;
        if !self.segments.is_empty() {
            self.leave_journal(Offset(i64::MAX))?;
            // If no file descriptor is left for this, it fails here, before anything is renamed.
            let synced = self.sync_all_names();
            synced.map_err(|error| LogError::io(format!("cannot sync {}", self.dir.display()), error))?;
        }
        self.truncations += 1;
        if !self.segments.is_empty() {
            self.sync_all_data()?;
            self.remove_all(now_ms).map_err(|error| self.fence("cannot empty the log", &error))?;
        }
        (self.start_offset, self.end_offset, self.cleaned_to) = (offset, offset, offset);
        // Nothing on disk shows the new start before the first segment is there.
        (self.durable_start, self.durable_offset) = (Offset(0), Offset(0));
        self.epochs_changed |= self.epochs.clear();
        // The file may still hold the old epochs.
        self.epochs_on_disk = LeaderEpochs::default();
        self.producers.clear();
        self.unstable = Unstable::above(offset);
        self.snapshot_at = None;
        Ok(())
    }

    /// Deletes all records with their producers and leader epochs, for a replica that cannot tell whether its records are its
    /// leader's. Others may rely on the log's end offset, so the log continues there, even after a crash in between: the next
    /// segment is on disk before the others are removed.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: some records may still be there. `Failed`.
    pub fn delete_all(&mut self, now_ms: i64) -> Result<(), LogError> {
        self.roll()?;
        self.cancel_snapshots_above(Offset(-1));
        let removed = self.remove_snapshots(|_| true);
        removed.map_err(|error| LogError::io("cannot remove producer snapshots", error))?;
        // Before the segments are removed, or a snapshot would keep their producers.
        self.producers.clear();
        self.unstable = Unstable::above(self.end_offset);
        self.snapshot_at = None;
        self.remove_first(self.segments.len(), now_ms)?;
        self.epochs_changed |= self.epochs.clear();
        self.sync_names()
    }

    fn remove_all(&mut self, now_ms: i64) -> io::Result<()> {
        self.cancel_snapshots_above(Offset(-1));
        // From the end, so that a crash leaves no gap.
        while let Some(segment) = self.segments.pop_back() {
            self.rename_deleted(&segment, now_ms)?;
        }
        self.remove_snapshots(|_| true)?;
        self.sync_all_names()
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

fn file_ms(segment: &Segment) -> Result<i64, SegmentError> {
    Ok(segment.log.get()?.modified_ms()?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

    use super::*;
    use crate::descriptors::Descriptors;
    use crate::files::faulty::{Fault, FaultyFiles, Operation};
    use crate::log::{LogConfig, OpenFrom};

    /// Others wait while a log is opened.
    #[test]
    fn files_that_were_yet_to_be_removed_go_behind_the_next_opening() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/t-0"));
        let open = || {
            let from = OpenFrom { clean: true, ..OpenFrom::default() };
            let descriptors = Descriptors::new(files.shared(), 8);
            Log::open(&descriptors, dir.to_owned(), LogConfig::default(), from, 0).unwrap().0
        };
        let left = || {
            let entries = files.list(dir).unwrap();
            entries.iter().filter(|entry| entry.name.ends_with(DELETED_SUFFIX)).count()
        };
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let batch = builder.finish().unwrap();
        let mut log = open();
        log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
        log.roll().unwrap();
        assert_eq!(log.advance_start_offset(Offset(1), 0).unwrap().len(), 1);
        log.close().unwrap();
        let count = left();
        let mut log = open();
        assert!(count > 0 && left() == count);
        let (operation, path_suffix) = (Operation::Remove, ".log.deleted".to_owned());
        let error = io::ErrorKind::Other;
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
        log.remove_deleted(0).unwrap_err();
        assert_eq!(left(), 1, "the others are gone");
        files.heal();
        log.remove_deleted(0).unwrap();
        assert_eq!((left(), log.next_removal_ms()), (0, None));
    }
}
