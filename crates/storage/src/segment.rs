//! One segment: a `.log` file of whole batches and its two sparse indexes. It handles positions; the order of batches is the log's
//! concern.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchError, BatchHeader, HEADER_BYTES};

use crate::aborts::{AbortIndex, Extent};
use crate::descriptors::Descriptors;
use crate::files::{File, ReadMode};
use crate::index::{Indexes, Neighbours, OffsetEntry, TimeEntry};
use crate::names::segment_path;

mod batch_scanner;
mod buffer;
mod dirty;
mod file;
mod header_reader;

pub(crate) use batch_scanner::BatchScanner;
pub(crate) use buffer::BufferUsage;
pub(crate) use file::SegmentFile;
pub(crate) use header_reader::HeaderReader;
use header_reader::READ_BYTES;

/// This many batches at the end of the active segment are found without reading.
const TAIL_BATCHES: usize = 32;
/// Positions and relative offsets are 31 bits in the indexes.
pub(crate) const RELATIVE_MAX: i64 = i32::MAX as i64;

/// Fills the active segment behind its last batch, where the next ones will be written. After a power loss it shows what never
/// reached the disk: no batch begins with it, and producers seldom send many of it in a row, as they do zeros.
pub(crate) const FILLER: u8 = 0xD6;

/// Why a segment could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SegmentError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("at byte {position}: {why}")]
    Bad { position: u64, why: BatchError },
}

impl SegmentError {
    /// The batch at `position` has offsets that it cannot have there.
    pub(crate) fn out_of_order(position: u64) -> Self {
        Self::Bad { position, why: BatchError::Record { index: 0, reason: "its offset is out of order" } }
    }
}

/// A batch and its position.
#[derive(Clone, Debug)]
pub(crate) struct BatchLocation {
    pub(crate) position: u64,
    pub(crate) size_bytes: u64,
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
}

impl BatchLocation {
    pub(crate) fn next_offset(&self) -> Offset {
        self.last_offset.plus(1)
    }

    pub(crate) fn of(header: &BatchHeader, position: u64) -> Self {
        Self {
            position,
            size_bytes: header.size_bytes() as u64,
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
        }
    }
}

/// One segment of a log. A clone of a closed one can be read without the lock of the log's owner.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: Offset,
    /// The offset after the last batch. If the segment was not read yet, the next segment's base offset.
    pub(crate) next_offset: Offset,
    pub(crate) size_bytes: u64,
    /// The file has disk space up to here; see [`File::reserve`].
    pub(crate) reserved_bytes: u64,
    /// The file holds [`FILLER`] from the last batch up to here, unless that ends here or above; see [`crate::log::Log::append`].
    pub(crate) filled_to: u64,
    /// How often a truncation has made it the log's last.
    pub(crate) cuts: u32,
    pub(crate) log: Arc<SegmentFile>,
    pub(crate) indexes: Indexes,
    /// `None` for a closed segment whose index was not read yet.
    pub(crate) aborts: Option<AbortIndex>,
    /// Whether [`Segment::note`] has seen a transactional batch or a marker.
    pub(crate) has_transactions: bool,
    /// Max timestamp of the first batch; `None` when not known (yet).
    pub(crate) first_timestamp: Option<i64>,
    /// The highest timestamp, and the last offset of the first batch that has it; `None` if not determined yet. Clones share it.
    max_timestamp: Arc<Mutex<Option<MaxTimestamp>>>,
    bytes_since_index: u64,
    tail: VecDeque<BatchLocation>,
    was_scanned: bool,
}

/// The highest timestamp of a segment (-1: none) and the last offset of the first batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub(crate) timestamp: i64,
    pub(crate) offset: Offset,
}

/// What a scan knows of a segment when it has read the batches of `extent`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanState {
    pub(crate) extent: Extent,
    pub(crate) first_timestamp: i64,
    pub(crate) max_timestamp: MaxTimestamp,
    pub(crate) bytes_since_index: u64,
    /// The number of entries in the offset index, and in the time index.
    pub(crate) index_entries: [usize; 2],
}

impl Segment {
    /// The segment at `base_offset`. No file is opened; the caller makes the `.log` of a new segment. With `is_new`, existing index
    /// files are ignored.
    pub(crate) fn new(descriptors: &Arc<Descriptors>, dir: &Path, base_offset: Offset, is_new: bool) -> Self {
        let path = |extension: &str| segment_path(dir, base_offset, extension);
        Self {
            base_offset,
            next_offset: base_offset,
            size_bytes: 0,
            reserved_bytes: 0,
            filled_to: 0,
            cuts: 0,
            log: SegmentFile::new(descriptors, path("log")),
            indexes: Indexes::new(descriptors, path, is_new),
            aborts: None,
            has_transactions: false,
            first_timestamp: None,
            max_timestamp: Arc::default(),
            bytes_since_index: 0,
            tail: VecDeque::new(),
            was_scanned: false,
        }
    }

    /// A segment whose file names end with `suffix` until [`Segment::moved_to`].
    pub(crate) fn provisional(
        descriptors: &Arc<Descriptors>,
        dir: &Path,
        base_offset: Offset,
        suffix: &str,
    ) -> Self {
        let path = |extension: &str| segment_path(dir, base_offset, &format!("{extension}{suffix}"));
        Self {
            log: SegmentFile::new(descriptors, path("log")),
            indexes: Indexes::new(descriptors, path, true),
            ..Self::new(descriptors, dir, base_offset, true)
        }
    }

    /// Its files have their final names now.
    pub(crate) fn moved_to(&self, dir: &Path) {
        let path = |extension: &str| segment_path(dir, self.base_offset, extension);
        self.log.moved_to(&path("log"));
        self.indexes.moved_to(path);
    }

    /// Continues with copies of its files in `dir`, which end with its last batch.
    pub(crate) fn copied_to(&mut self, dir: &Path) {
        let path = |extension: &str| segment_path(dir, self.base_offset, extension);
        self.log.copied_to(&path("log"));
        self.indexes.copied_to(path);
        (self.reserved_bytes, self.filled_to) = (0, 0);
    }

    /// Max timestamp of the first batch; `None` for a segment without one.
    pub(crate) fn read_first_timestamp(&self) -> Result<Option<i64>, SegmentError> {
        if self.first_timestamp.is_some() || self.size_bytes == 0 {
            return Ok(self.first_timestamp);
        }
        let first = HeaderReader::new(&*self.log.get()?, 0, self.size_bytes).next_header()?;
        Ok(first.map(|header| header.max_timestamp))
    }

    /// Sets the size of a segment that exists, and the highest offset at which it can end.
    pub(crate) fn existing(mut self, size_bytes: u64, next_offset: Offset) -> Self {
        self.size_bytes = size_bytes;
        self.next_offset = next_offset;
        self
    }

    /// Updates the segment after a batch was written at its end.
    pub(crate) fn note(&mut self, header: &BatchHeader, index_interval_bytes: u64) {
        let batch = BatchLocation::of(header, self.size_bytes);
        self.note_timestamp(header);
        self.has_transactions |= header.attributes.is_transactional();
        if self.bytes_since_index > index_interval_bytes && batch.position > 0 {
            self.indexes.offsets.push(OffsetEntry {
                relative_last: self.relative(batch.last_offset),
                position: u32::try_from(batch.position).unwrap_or(u32::MAX),
            });
            self.push_time();
            self.bytes_since_index = 0;
            if self.indexes.offsets.is_overfull() {
                // What cannot be written stays in memory. The next sync runs into the same error, and reports it.
                drop(self.indexes.flush());
            }
        }
        self.bytes_since_index += batch.size_bytes;
        self.size_bytes += batch.size_bytes;
        self.next_offset = batch.next_offset();
        if self.tail.len() == TAIL_BATCHES {
            self.tail.pop_front();
        }
        self.tail.push_back(batch);
    }

    fn note_timestamp(&mut self, header: &BatchHeader) {
        let first = self.size_bytes == 0;
        if first {
            self.first_timestamp = Some(header.max_timestamp);
        }
        let mut max_timestamp = self.max_timestamp.lock().unwrap_or_else(PoisonError::into_inner);
        let highest = max_timestamp.map_or(if first { -1 } else { i64::MAX }, |l| l.timestamp);
        let timestamp = timestamp_of(header);
        if first || timestamp > highest {
            *max_timestamp = Some(MaxTimestamp { timestamp, offset: header.last_offset() });
        }
    }

    /// Adds the highest timestamp so far to the time index, if it is higher than its last entry.
    fn push_time(&self) {
        let max_timestamp = *self.max_timestamp.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(max_timestamp) = max_timestamp else { return };
        let is_higher = match self.indexes.times.last() {
            Ok(last) => last.is_none_or(|last| max_timestamp.timestamp > last.timestamp),
            Err(_) => false,
        };
        if is_higher && max_timestamp.timestamp >= 0 {
            let relative_offset = self.relative(max_timestamp.offset);
            self.indexes.times.push(TimeEntry { timestamp: max_timestamp.timestamp, relative_offset });
        }
    }

    /// Resets what is known of the contents, for a scan from the start.
    pub(crate) fn begin_scan(&mut self) {
        self.indexes.offsets.clear();
        self.indexes.times.clear();
        self.size_bytes = 0;
        self.next_offset = self.base_offset;
        self.first_timestamp = None;
        self.max_timestamp = Arc::default();
        self.bytes_since_index = 0;
        self.tail.clear();
        self.was_scanned = true;
    }

    /// The state at the end of the active segment; `None` if it is empty, or something is not known now.
    pub(crate) fn scan_state(&self) -> Option<ScanState> {
        Some(ScanState {
            extent: Extent {
                base_offset: self.base_offset,
                end: self.next_offset,
                size_bytes: self.size_bytes,
            },
            first_timestamp: self.first_timestamp?,
            max_timestamp: self.known_max_timestamp()?,
            bytes_since_index: self.bytes_since_index,
            index_entries: [self.indexes.offsets.len().ok()?, self.indexes.times.len().ok()?],
        })
    }

    /// Has a scan that has just begun continue with this state.
    pub(crate) fn skip_to(&mut self, state: &ScanState) {
        self.indexes.keep_written(state.index_entries);
        (self.size_bytes, self.next_offset) = (state.extent.size_bytes, state.extent.end);
        self.first_timestamp = Some(state.first_timestamp);
        self.max_timestamp = Arc::new(Mutex::new(Some(state.max_timestamp)));
        self.bytes_since_index = state.bytes_since_index;
    }

    /// Whether the segment was read and checked, from its start or from a resume point.
    pub(crate) fn was_scanned(&self) -> bool {
        self.was_scanned
    }

    /// Whether the last entry of each index matches the batch that it points to.
    pub(crate) fn has_sound_indexes(&self) -> bool {
        let check = || -> Result<bool, SegmentError> {
            if let Some(entry) = self.indexes.offsets.last()?
                && self.indexed(&*self.log.get()?, &entry, HEADER_BYTES)?.is_none()
            {
                return Ok(false);
            }
            let Some(entry) = self.indexes.times.last()? else { return Ok(true) };
            Ok(self.timed_position(&entry)?.is_some())
        };
        check().unwrap_or(false)
    }

    /// The position of the batch that `entry` points to; `None` if that batch does not match it.
    fn timed_position(&self, entry: &TimeEntry) -> Result<Option<u64>, SegmentError> {
        let offset = self.base_offset.plus(i64::from(entry.relative_offset));
        let Some(batch) = self.locate(offset)? else { return Ok(None) };
        let found = self.find_from(batch.position, |_| true)?;
        Ok(found.filter(|(_, header)| header.max_timestamp == entry.timestamp).map(|(position, _)| position))
    }

    /// Rebuilds the indexes from the batch headers. The caller seals them.
    pub(crate) fn rebuild_indexes(&mut self, index_interval_bytes: u64) -> Result<(), SegmentError> {
        let (size_bytes, next_offset) = (self.size_bytes, self.next_offset);
        self.begin_scan();
        // Unlike a scan, this does not collect the leader epochs.
        self.was_scanned = false;
        let file = self.log.get()?;
        let mut headers = HeaderReader::new(&*file, 0, size_bytes);
        while let Some(header) = headers.next_header()? {
            // An index with a wrong offset would mislead every lookup in the segment.
            if header.base_offset < self.next_offset || header.next_offset() > next_offset {
                return Err(SegmentError::out_of_order(self.size_bytes));
            }
            self.note(&header, index_interval_bytes);
        }
        self.next_offset = self.next_offset.max(next_offset);
        Ok(())
    }

    /// Completes the indexes in memory, when the segment is closed.
    pub(crate) fn complete(&mut self) {
        self.push_time();
        self.tail = VecDeque::new();
    }

    /// Stops writes to the indexes. To be called before the files are renamed, when the segment is removed from the log.
    pub(crate) fn retire(&self) {
        self.indexes.retire();
    }

    /// Completes and writes the indexes, when the segment or the log is closed.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        self.complete();
        self.indexes.flush()
    }

    /// Like [`Segment::seal`], but durable.
    pub(crate) fn seal_durably(&mut self) -> io::Result<()> {
        self.complete();
        self.indexes.flush_and_sync()
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.0 - self.base_offset.0).unwrap_or(u32::MAX)
    }

    /// The first batch that ends at or above `target`, if there is one. Reads nothing near the end of an active segment, and mostly
    /// one header if batches are larger than the index interval.
    pub(crate) fn locate(&self, target: Offset) -> Result<Option<BatchLocation>, SegmentError> {
        self.locate_in(ReadMode::Blocking, target)
    }

    /// Like [`Segment::locate`], but reads the index and the headers in this mode.
    pub(crate) fn locate_in(
        &self,
        mode: ReadMode,
        target: Offset,
    ) -> Result<Option<BatchLocation>, SegmentError> {
        if target >= self.next_offset {
            return Ok(None);
        }
        if self.tail.front().is_some_and(|first| first.position == 0 || first.base_offset <= target) {
            let index = self.tail.partition_point(|batch| batch.last_offset < target);
            return Ok(self.tail.get(index).cloned());
        }
        self.locate_by_index(mode, target)
    }

    /// Where the segment ends once it is cut at `offset`: behind the last batch that stays, or at its base. With batches of the
    /// offsets 0 to 1 and 10 to 11, that is 2 for every offset from 2 to 11.
    pub(crate) fn end_if_cut(&self, offset: Offset) -> Result<Offset, SegmentError> {
        let cut = self.locate(offset)?;
        let (position, boundary) =
            cut.map_or((self.size_bytes, offset), |batch| (batch.position, batch.base_offset.min(offset)));
        if position > 0 && self.locate(boundary.plus(-1))?.is_some_and(|last| last.position < position) {
            return Ok(boundary);
        }
        // There is a gap, and no index tells where it begins.
        let mut end = self.base_offset;
        if position > 0 {
            let file = self.log.get()?;
            let mut headers = HeaderReader::new(&*file, 0, position);
            while let Some(header) = headers.next_header()? {
                end = end.max(header.next_offset());
            }
        }
        Ok(end.min(boundary))
    }

    /// Ignores index entries that do not match the batch that they point to.
    fn locate_by_index(&self, mode: ReadMode, target: Offset) -> Result<Option<BatchLocation>, SegmentError> {
        let near = self.entries_around(mode, target)?;
        let file = mode.apply(self.log.get()?);
        let after = || -> Result<Option<BatchLocation>, SegmentError> {
            let Some(entry) = near.after else { return Ok(None) };
            let found = self.indexed(&*file, &entry, HEADER_BYTES)?;
            let is_it = found.filter(|(header, _)| header.base_offset <= target);
            Ok(is_it.map(|(header, _)| BatchLocation::of(&header, u64::from(entry.position))))
        };
        let from = near.before.map_or(0, |entry| u64::from(entry.position));
        if near.after.is_some_and(|after| u64::from(after.position) > from + READ_BYTES as u64)
            && let Some(found) = after()?
        {
            return Ok(Some(found));
        }
        match self.walk_from(mode, &*file, near.before, target) {
            // The damage may lie before the target.
            Err(error @ SegmentError::Bad { .. }) => after()?.map_or(Err(error), |found| Ok(Some(found))),
            walked => walked,
        }
    }

    /// Walks from the batch that `before` points to. If the entry does not match that batch, the one before it is tried, which
    /// saves a walk from the beginning.
    fn walk_from(
        &self,
        mode: ReadMode,
        file: &dyn File,
        mut before: Option<OffsetEntry>,
        target: Offset,
    ) -> Result<Option<BatchLocation>, SegmentError> {
        for _ in 0..2 {
            let Some(entry) = before else { break };
            // This batch lies before the target, so it only has to match the entry.
            if let Some((_, mut headers)) = self.indexed(file, &entry, READ_BYTES)? {
                return headers.find(|header| header.last_offset() >= target).map(to_location);
            }
            before = self.entries_around(mode, self.last_of(&entry))?.before;
        }
        HeaderReader::new(file, 0, self.size_bytes)
            .find(|header| header.last_offset() >= target)
            .map(to_location)
    }

    /// The position and base offset of a batch that ends shortly before `target`, if the index has an entry that matches one.
    pub(crate) fn indexed_before(&self, file: &dyn File, mut target: Offset) -> Option<(u64, Offset)> {
        for _ in 0..2 {
            let entry = self.entries_around(ReadMode::Blocking, target).ok()?.before?;
            if let Some((header, _)) = self.indexed(file, &entry, HEADER_BYTES).ok()? {
                return Some((u64::from(entry.position), header.base_offset));
            }
            target = self.last_of(&entry);
        }
        None
    }

    /// The entries of the last batch that ends before `target` and of the next one.
    fn entries_around(&self, mode: ReadMode, target: Offset) -> io::Result<Neighbours<OffsetEntry>> {
        self.indexes.offsets.neighbours_in(mode, |entry| self.last_of(entry) < target)
    }

    fn last_of(&self, entry: &OffsetEntry) -> Offset {
        self.base_offset.plus(i64::from(entry.relative_last))
    }

    /// The batch that `entry` points to, and a reader that continues behind it and reads `next_read_bytes` first. `None` if there
    /// is no such batch.
    fn indexed<'a>(
        &self,
        file: &'a dyn File,
        entry: &OffsetEntry,
        next_read_bytes: usize,
    ) -> Result<Option<(BatchHeader, HeaderReader<'a>)>, SegmentError> {
        let mut headers = HeaderReader::new(file, u64::from(entry.position), self.size_bytes);
        headers.next_read_bytes = next_read_bytes;
        match headers.next_header() {
            Err(SegmentError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
            Ok(Some(header)) if header.last_offset() == self.last_of(entry) => Ok(Some((header, headers))),
            _ => Ok(None),
        }
    }

    /// Walks from the batch at `position` to the first one for which `is_it` is true.
    pub(crate) fn find_from(
        &self,
        position: u64,
        is_it: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, SegmentError> {
        let file = self.log.get()?;
        HeaderReader::new(&*file, position, self.size_bytes).find(is_it)
    }

    /// The last batch boundary above `from` and at most at `limit` that is known without a walk, or `limit`.
    pub(crate) fn align_down(&self, mode: ReadMode, from: u64, limit: u64) -> u64 {
        if self.tail.front().is_some_and(|first| first.position <= limit) {
            let index = self.tail.partition_point(|batch| batch.position <= limit);
            return index.checked_sub(1).map_or(limit, |i| self.tail[i].position).max(from);
        }
        let near = self.indexes.offsets.neighbours_in(mode, |entry| u64::from(entry.position) <= limit);
        let boundary = near.ok().and_then(|near| near.before).map(|entry| u64::from(entry.position));
        // A partial batch at the end is allowed, so an exact boundary is worth neither a walk nor a wait for the index.
        boundary.filter(|&boundary| boundary > from).unwrap_or(limit)
    }

    /// The end of the last batch before `position` that is known without a walk.
    pub(crate) fn offset_before(&self, mode: ReadMode, position: u64) -> Option<Offset> {
        if let Some(index) = self.tail.partition_point(|batch| batch.position < position).checked_sub(1) {
            return Some(self.tail[index].next_offset());
        }
        let near = self.indexes.offsets.neighbours_in(mode, |entry| u64::from(entry.position) < position);
        near.ok()?.before.map(|entry| self.last_of(&entry).plus(1))
    }

    /// The end of a batch that begins at `position` or soon behind it, if the offset index has one. It may be wrong.
    pub(crate) fn offset_behind(&self, position: u64) -> Option<Offset> {
        if position >= self.size_bytes {
            return None;
        }
        let near = self.indexes.offsets.neighbours(|entry| u64::from(entry.position) < position);
        near.ok()?.after.map(|entry| self.last_of(&entry).plus(1))
    }

    /// [`Segment::max_timestamp`] if it is known. Does not wait for a thread that is determining it.
    pub(crate) fn known_max_timestamp(&self) -> Option<MaxTimestamp> {
        match self.max_timestamp.try_lock() {
            Ok(known) => *known,
            Err(TryLockError::Poisoned(known)) => *known.into_inner(),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Where the last batch in the offset index begins. Up to there, no timestamp is higher than the last one in the time index.
    fn indexed_position(&self) -> Result<u64, SegmentError> {
        let Some(entry) = self.indexes.offsets.last()? else { return Ok(0) };
        let is_right = self.indexed(&*self.log.get()?, &entry, HEADER_BYTES)?.is_some();
        Ok(if is_right { u64::from(entry.position) } else { 0 })
    }

    /// The highest timestamp. The first call reads the last entries of the indexes and the headers after them.
    pub(crate) fn max_timestamp(&self) -> Result<MaxTimestamp, SegmentError> {
        let mut known = self.max_timestamp.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(max_timestamp) = *known {
            return Ok(max_timestamp);
        }
        let mut max_timestamp = MaxTimestamp { timestamp: -1, offset: self.base_offset };
        let mut position = 0;
        if let Some(entry) = self.indexes.times.last()? {
            let offset = self.base_offset.plus(i64::from(entry.relative_offset));
            // An entry that does not match a batch is ignored.
            if let Ok(Some(batch)) = self.locate_by_index(ReadMode::Blocking, offset)
                && self
                    .find_from(batch.position, |_| true)?
                    .is_some_and(|(_, h)| h.max_timestamp == entry.timestamp)
            {
                max_timestamp = MaxTimestamp { timestamp: entry.timestamp, offset };
                let indexed = batch.position.max(self.indexed_position()?);
                // A later timestamp there shows that the time index is cut short or outdated.
                let found = self.find_from(indexed, |_| true)?;
                let is_complete = found.is_none_or(|(_, header)| timestamp_of(&header) <= entry.timestamp);
                position = if is_complete { indexed } else { batch.position };
            }
        }
        let file = self.log.get()?;
        let mut headers = HeaderReader::new(&*file, position, self.size_bytes);
        while let Some(header) = headers.next_header()? {
            let timestamp = timestamp_of(&header);
            if timestamp > max_timestamp.timestamp {
                max_timestamp = MaxTimestamp { timestamp, offset: header.last_offset() };
            }
        }
        *known = Some(max_timestamp);
        Ok(max_timestamp)
    }

    /// Where to look for the first batch with a timestamp of at least `timestamp` and an offset of at least `start`: as near as the
    /// time index allows, and, in case that points too far, from `start` on.
    pub(crate) fn positions_near(
        &self,
        timestamp: i64,
        start: Offset,
    ) -> Result<[Option<u64>; 2], SegmentError> {
        let near = self.indexes.times.neighbours(|entry| entry.timestamp < timestamp)?;
        // A damaged entry would have the search skip records.
        let near = near.before.map(|entry| self.timed_position(&entry)).transpose()?.flatten();
        let first = self.locate(start.max(self.base_offset))?.map(|batch| batch.position);
        Ok([first.map(|first| first.max(near.unwrap_or(0))), first])
    }

    /// Reads what appending needs: where the log ends, the first timestamp and the highest.
    pub(crate) fn load_end(&mut self, size_bytes: u64) -> Result<(), SegmentError> {
        self.load_next_offset(size_bytes)?;
        self.max_timestamp()?;
        Ok(())
    }

    fn load_next_offset(&mut self, size_bytes: u64) -> Result<(), SegmentError> {
        self.size_bytes = size_bytes;
        let file = self.log.get()?;
        let first = HeaderReader::new(&*file, 0, size_bytes).next_header()?;
        self.first_timestamp = first.map(|header| header.max_timestamp);
        let (next_offset, from) = self.read_end()?;
        self.next_offset = next_offset;
        self.bytes_since_index = size_bytes - from;
        Ok(())
    }

    /// Reads the offset after the last batch. Also returns the position of the last indexed batch, from which it has read.
    pub(crate) fn read_end(&self) -> Result<(Offset, u64), SegmentError> {
        let (file, from) = (self.log.get()?, self.indexed_position()?);
        let mut headers = HeaderReader::new(&*file, from, self.size_bytes);
        let mut next_offset = self.base_offset;
        while let Some(header) = headers.next_header()? {
            next_offset = header.next_offset();
        }
        Ok((next_offset, from))
    }

    /// Cuts the segment before the batch at `position`, durably, and its indexes accordingly.
    pub(crate) fn cut(&mut self, position: u64) -> Result<(), SegmentError> {
        let file = self.log.get()?;
        file.set_len(position)?;
        (self.reserved_bytes, self.filled_to) = (0, 0);
        self.log.dirty.sync(|| file.sync_data())?;
        self.indexes.offsets.truncate(|entry| u64::from(entry.position) < position)?;
        self.tail.clear();
        self.max_timestamp = Arc::default();
        self.load_next_offset(position)?;
        let next_offset = self.next_offset;
        let offset_of = |entry: &TimeEntry| self.base_offset.plus(i64::from(entry.relative_offset));
        self.indexes.times.truncate(|entry| offset_of(entry) < next_offset)?;
        self.max_timestamp()?;
        Ok(())
    }
}

/// The highest timestamp of a batch's records; -1 if compaction has emptied the batch, whatever its header says.
pub(crate) fn timestamp_of(header: &BatchHeader) -> i64 {
    if header.records_count == 0 { -1 } else { header.max_timestamp }
}

fn to_location(found: Option<(u64, BatchHeader)>) -> Option<BatchLocation> {
    found.map(|(position, header)| BatchLocation::of(&header, position))
}
