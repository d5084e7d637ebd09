//! Reading a log: where a slice begins and ends, and how records are found by timestamp.

mod paced;

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchError, BatchHeader, DecompressLimit, HEADER_BYTES};
use ottla_protocol::wire::Records;

use super::copy_mark::CopyMark;
use super::store::SegmentStore;
use super::{DamagedRange, Log, LogConfig, LogError, read_error};
use crate::descriptors::{Borrower, LentFile};
use crate::files::{File, ReadMode, read_exact_at};
use crate::names::segment_path;
use crate::producers::EndMarker;
use crate::segment::{BatchLocation, HeaderReader, Segment, SegmentError, timestamp_of};

pub use paced::PacedSlice;

/// Bytes of a slice that is copied from its file, mostly because other readers hold too many files. One batch may be larger.
const COPY_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a slice that reaches into a write buffer. Only a buffer that a replay has left can have more.
const BUFFERED_BYTES_MAX: usize = 8 * COPY_BYTES_MAX;

/// Part of one segment: whole batches as they are stored (the last may be cut if only a size limits it). Holds the file, so that
/// deletion does not shorten it.
#[derive(Clone, Debug, Default)]
pub struct LogSlice {
    file: Option<Arc<LentFile>>,
    copy: Option<Bytes>,
    position: u64,
    len_bytes: usize,
    has_more: bool,
    /// Size of the first batch; 0 if there is none.
    first_bytes: usize,
    is_for_follower: bool,
    next_offset: Option<Offset>,
}

impl LogSlice {
    /// Batches that are in memory.
    #[must_use]
    pub fn of_bytes(batches: Bytes, has_more: bool) -> Self {
        let first_bytes = BatchHeader::parse(&batches).map_or(0, |first| first.size_bytes());
        Self { len_bytes: batches.len(), copy: Some(batches), has_more, first_bytes, ..Self::default() }
    }

    /// Bytes of the slice; 0 when there was nothing to give.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// Whether more can be read: it was kept back because of the size limit, or is in the next segment.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// The offset behind its batches, for statistics. If a size limit has cut it far from the log's end, that is the one behind its last
    /// indexed batch.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        self.next_offset
    }

    /// See [`LogSlice::next_offset`].
    #[must_use]
    pub fn with_next_offset(self, next_offset: Offset) -> Self {
        Self { next_offset: Some(next_offset), ..self }
    }

    /// The part of the slice at these positions, which are between batches.
    #[must_use]
    pub fn narrowed(self, bytes: std::ops::Range<usize>) -> Self {
        assert!(bytes.start <= bytes.end && bytes.end <= self.len_bytes, "a part is inside its slice");
        let (position, len_bytes) = (self.position + bytes.start as u64, bytes.len());
        // A part of the copy would keep all of it in memory.
        let copy = self.copy.as_ref().map(|copy| Bytes::copy_from_slice(&copy[bytes]));
        Self { copy, position, len_bytes, next_offset: None, ..self }
    }

    /// The first `len_bytes` of the slice, which are followed by the batch of `next_offset`.
    #[must_use]
    pub fn before(self, next_offset: Offset, len_bytes: usize) -> Self {
        let len_bytes = len_bytes.min(self.len_bytes);
        self.narrowed(0..len_bytes).with_more().with_next_offset(next_offset)
    }

    /// The first `max_bytes` of the slice, or its first batch if that is larger. A later batch may be cut.
    #[must_use]
    pub fn limited_to(self, max_bytes: usize) -> Self {
        let len_bytes = max_bytes.max(self.first_bytes);
        if len_bytes < self.len_bytes { self.narrowed(0..len_bytes).with_more() } else { self }
    }

    /// The slice of a reader that could have had more.
    pub(super) fn with_more(self) -> Self {
        Self { has_more: true, ..self }
    }

    /// Whether compaction has removed all records of the first batch. Some clients advance only by the records that they get: if
    /// they got only such batches, they would fetch the same offset forever. [`first_records`] finds what follows. Such clients are
    /// kafkajs, and Sarama before 1.46. So consumers get these batches only if no records follow; followers always get them.
    #[must_use]
    pub fn begins_empty(&self) -> bool {
        // A batch that is only a header has no records.
        (1..=HEADER_BYTES).contains(&self.first_bytes)
    }

    /// The records field for a message, and the slice to be spliced in. Bytes that were copied already go into the message, and
    /// count as memory used by the client; those in a file are spliced in.
    #[must_use]
    pub fn into_records(self) -> (Records, Option<Self>) {
        match self.copy {
            Some(copy) => (Records::Bytes(copy), None),
            None => {
                let size_bytes = u32::try_from(self.len_bytes).expect("a reply is below 2 GiB");
                (Records::Spliced(size_bytes), Some(self))
            }
        }
    }

    /// Reads up to `buf.len()` bytes from byte `at` of the slice; 0 at its end. May be short.
    ///
    /// # Errors
    /// `UnexpectedEof` if the log was truncated into the slice; the file system's errors.
    pub fn read_at(&self, buf: &mut [u8], at: usize) -> io::Result<usize> {
        self.read_with(buf, at, |file, buf, position| file.read_at(buf, position))
    }

    /// The operating system's file that holds the slice, and the position of its first byte there; `None` if there is none.
    #[must_use]
    pub fn source(&self) -> Option<(BorrowedFd<'_>, u64)> {
        Some((self.file.as_ref()?.file.descriptor()?, self.position))
    }

    fn read_with(
        &self,
        buf: &mut [u8],
        at: usize,
        read: impl Fn(&dyn File, &mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let len = buf.len().min(self.len_bytes.saturating_sub(at));
        if let Some(copy) = self.copy.as_ref().filter(|_| len > 0) {
            buf[..len].copy_from_slice(&copy[at..at + len]);
            return Ok(len);
        }
        let Some(lent) = self.file.as_ref().filter(|_| len > 0) else { return Ok(0) };
        match read(&*lent.file, &mut buf[..len], self.position + at as u64)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }
}

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's offset.
    pub offset: Offset,
    /// Its timestamp in ms.
    pub timestamp: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// Where in a segment to look for a batch by timestamp, or for one with records. Holds the file, and is read without the log's
/// lock: clients choose timestamps and producer ids, and so can make a search pass over any number of batches.
#[derive(Clone, Debug)]
pub struct ScanRange {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Where to begin, and where to begin again if nothing was found: the time index may point too far.
    positions: [Option<u64>; 2],
    /// Where the segment ended.
    end: u64,
    /// Where the next segment begins, if there was one.
    next_segment: Option<Offset>,
    /// The log's start offset when this was made.
    start: Offset,
}

impl ScanRange {
    /// Calls `goes_on` with each header, and the marker if there is one, until it returns false. Returns where the next segment begins
    /// if it never did.
    pub(super) fn walk(
        &self,
        mut goes_on: impl FnMut(&BatchHeader, Option<EndMarker>) -> bool,
    ) -> Result<Option<Offset>, LogError> {
        let mut headers = HeaderReader::new(&*self.file, self.positions[1].unwrap_or(self.end), self.end);
        let failed = |error| read_error(&self.path, self.start, error);
        while let Some((header, marker)) = headers.next_with_marker().map_err(failed)? {
            if !goes_on(&header, marker) {
                return Ok(None);
            }
        }
        Ok(self.next_segment)
    }

    /// The first batch for which `is_it` is true. Reads headers only.
    fn find(&self, is_it: impl Fn(&BatchHeader) -> bool) -> Result<Option<BatchAt<'_>>, LogError> {
        let from = |position: Option<u64>| match position {
            Some(position) => HeaderReader::new(&*self.file, position, self.end)
                .find(&is_it)
                .map_err(|error| read_error(&self.path, self.start, error)),
            None => Ok(None),
        };
        let [near, first] = self.positions;
        let found = match from(near)? {
            None if first != near => from(first)?,
            found => found,
        };
        Ok(found.map(|(position, header)| BatchAt { range: self, position, header }))
    }
}

/// A batch in a [`ScanRange`].
struct BatchAt<'a> {
    range: &'a ScanRange,
    position: u64,
    header: BatchHeader,
}

impl BatchAt<'_> {
    /// The batch's first record with at least this timestamp, at or above the log's start. Reads and decompresses the batch.
    fn first(&self, timestamp: i64) -> Result<Option<TimestampOffset>, LogError> {
        let ScanRange { file, path, start, .. } = self.range;
        let read = || -> Result<_, SegmentError> {
            let mut bytes = vec![0; self.header.size_bytes()];
            read_exact_at(&**file, &mut bytes, self.position)?;
            let found = Batch::parse(&bytes).and_then(|batch| first_from(&batch, timestamp, *start));
            found.map_err(|why| SegmentError::Bad { position: self.position, why })
        };
        let found = read().map_err(|error| read_error(path, self.header.base_offset, error))?;
        let leader_epoch = self.header.partition_leader_epoch;
        Ok(found.map(|(offset, timestamp)| TimestampOffset { offset, timestamp, leader_epoch }))
    }
}

/// A closed segment whose highest timestamp is not known yet. It is read without the log's lock.
#[derive(Debug)]
pub struct UntimedSegment {
    /// Its file is pinned: another file may soon have its name.
    segment: Segment,
    path: PathBuf,
}

impl UntimedSegment {
    /// Reads the highest timestamp, which the log then remembers.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn read(&self) -> Result<(), LogError> {
        let read = self.segment.max_timestamp();
        read.map(drop).map_err(|error| read_error(&self.path, self.segment.base_offset, error))
    }
}

impl Drop for UntimedSegment {
    fn drop(&mut self) {
        self.segment.log.unpin();
    }
}

/// The first record with at least this timestamp. `next_range` returns where to search from an offset on; see
/// [`SegmentReader::scan_range_by_timestamp`].
///
/// # Errors
/// Those of `next_range`; `Damaged`, `Io`.
pub fn first_by_timestamp<E: From<LogError>>(
    timestamp: i64,
    next_range: impl Fn(Offset) -> Result<Option<ScanRange>, E>,
) -> Result<Option<TimestampOffset>, E> {
    let mut from = Offset(0);
    while let Some(range) = next_range(from)? {
        let Some(batch) = range.find(|header| timestamp_of(header) >= timestamp)? else {
            // The last segment was searched. What was appended meanwhile is left out, since a search might never catch up with the
            // producers.
            let Some(next) = range.next_segment else { return Ok(None) };
            from = next;
            continue;
        };
        let found = batch.first(timestamp)?;
        if found.is_some() {
            return Ok(found);
        }
        // All its records with such a timestamp lie before the log's start.
        from = batch.header.next_offset();
    }
    Ok(None)
}

/// The base offset of the first batch with records, from the one that holds `from` on. There may be an empty batch of each producer
/// and of each segment before it. `next_range` returns where to search from an offset on; see [`SegmentReader::scan_range`].
///
/// # Errors
/// Those of `next_range`; `Damaged`, `Io`.
pub fn first_records<E: From<LogError>>(
    mut from: Offset,
    next_range: impl Fn(Offset) -> Result<Option<ScanRange>, E>,
) -> Result<Option<Offset>, E> {
    while let Some(range) = next_range(from)? {
        if let Some(batch) = range.find(|header| header.records_count > 0)? {
            return Ok(Some(batch.header.base_offset));
        }
        let Some(next) = range.next_segment else { break };
        from = next;
    }
    Ok(None)
}

/// The first record with the highest timestamp below offset `upper`. `highest` is the highest timestamp of all batches; `find`
/// returns the first record with at least a given timestamp.
///
/// The later that timestamp, the higher the record's offset. This allows a binary search, which is needed if the highest timestamp
/// of all belongs to a record at or above `upper`, or to one below the log's start in a batch that reaches across it.
///
/// # Errors
/// Those of `find`.
pub fn max_by_timestamp<E>(
    highest: i64,
    upper: Offset,
    find: impl Fn(i64) -> Result<Option<TimestampOffset>, E>,
) -> Result<Option<TimestampOffset>, E> {
    let mut best = None;
    let (mut low, mut high, mut middle) = (0, highest, highest);
    while low <= high {
        match find(middle)?.filter(|found| found.offset < upper) {
            Some(found) => {
                best = Some(found);
                let Some(later) = found.timestamp.checked_add(1) else { break };
                low = later;
            }
            None => high = middle - 1,
        }
        middle = low + (high - low) / 2;
    }
    Ok(best)
}

/// Finds batches in a log's segments, by offset or by time. Changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct SegmentReader<'a> {
    pub(super) store: &'a SegmentStore,
    pub(super) config: &'a LogConfig,
    mode: ReadMode,
}

impl Log {
    /// Reads batches from the one that holds `from` on. All lie wholly below `upper`, in one segment, and are about `max_bytes` at
    /// most. With `at_least_one_batch` the first comes whole even if it is larger; without, nothing comes then. If other readers
    /// hold too many files, the slice is small, and empty without `at_least_one_batch`.
    ///
    /// # Errors
    /// `OffsetOutOfRange` outside of start and end; `Damaged` if there is no batch where one should be; `Io`.
    pub fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, LogError> {
        self.reader().read(from, upper, max_bytes, at_least_one_batch)
    }

    /// Reads for followers, and lookups by offset and by time.
    #[must_use]
    pub fn reader(&self) -> SegmentReader<'_> {
        SegmentReader::new(&self.store, &self.config)
    }
}

impl<'a> SegmentReader<'a> {
    pub(super) fn new(store: &'a SegmentStore, config: &'a LogConfig) -> Self {
        Self { store, config, mode: ReadMode::Blocking }
    }

    /// Sets the mode in which offsets are looked up. With [`ReadMode::CachedOnly`], the caller has to handle
    /// [`LogError::cache_miss`].
    #[must_use]
    pub fn in_mode(self, mode: ReadMode) -> Self {
        Self { mode, ..self }
    }

    /// See [`Log::read`].
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, LogError> {
        self.read_for(Borrower::Consumer, from, upper, max_bytes, at_least_one_batch)
    }

    /// Like [`Log::read`], for a follower: some files are reserved for followers when consumers hold too many.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn read_for_follower(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, LogError> {
        self.read_for(Borrower::Follower, from, upper, max_bytes, at_least_one_batch)
    }

    fn read_for(
        &self,
        reader: Borrower,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, LogError> {
        let upper = upper.min(self.store.end_offset());
        match self.locate(from, upper)? {
            Some((index, first)) => {
                self.slice(reader, &self.store.segments[index], &first, upper, max_bytes, at_least_one_batch)
            }
            None => Ok(LogSlice::default()),
        }
    }

    /// The first batch that ends at or above `from`, and the index of its segment; `None` if `from` is not below `upper`.
    pub(super) fn locate(
        &self,
        from: Offset,
        upper: Offset,
    ) -> Result<Option<(usize, BatchLocation)>, LogError> {
        let (start, end) = (self.store.start_offset(), self.store.end_offset());
        if from < start || from > end {
            return Err(LogError::OffsetOutOfRange { asked: from, start, end });
        }
        if from >= upper {
            return Ok(None);
        }
        for (index, segment) in
            self.store.segments.iter().enumerate().skip(self.store.segments.index_of(from))
        {
            // A segment may end before `from`, since compaction leaves gaps.
            let located = segment
                .locate_in(self.mode, from)
                .map_err(|error| self.store.segment_error(segment, from, error))?;
            let Some(first) = located else { continue };
            // The checksum does not cover the offset. A reader would skip records, or wait for ones that never come.
            let is_jump =
                first.base_offset > from && !self.store.may_have_gap_before(self.config, first.base_offset);
            if is_jump || first.next_offset() > self.store.segments.extent(index).end {
                return Err(LogError::Damaged(Box::new(DamagedRange {
                    file: segment_path(&self.store.dir, segment.base_offset, "log").display().to_string(),
                    position: first.position,
                    from,
                    until: None,
                    why: format!("found offset {} instead of {from}", first.base_offset),
                })));
            }
            return Ok(Some((index, first)));
        }
        Ok(None)
    }

    pub(super) fn slice(
        &self,
        reader: Borrower,
        segment: &Segment,
        first: &BatchLocation,
        upper: Offset,
        max_bytes: usize,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, LogError> {
        let nothing = LogSlice { has_more: first.next_offset() <= upper, ..LogSlice::default() };
        if first.next_offset() > upper || !(first.size_bytes <= max_bytes as u64 || at_least_one_batch) {
            return Ok(nothing);
        }
        let unreadable = |error| LogError::read("cannot read a segment", error);
        let mut readable_end = segment.size_bytes;
        if upper < segment.next_offset
            && let Some(bound) = segment
                .locate_in(self.mode, upper)
                .map_err(|error| self.store.segment_error(segment, upper, error))?
        {
            readable_end = bound.position;
        }
        let (position, first_end) = (first.position, first.position + first.size_bytes);
        let end_within = |max_bytes: usize| match position.saturating_add(max_bytes as u64) {
            limit if limit < first_end => first_end,
            limit if limit < readable_end => segment.align_down(self.mode, first_end, limit),
            _ => readable_end,
        };
        let mut end = end_within(max_bytes);
        let mut is_buffered = false;
        if let Some(buffered) = segment.log.buffered().filter(|buffered| buffered.start < end) {
            // A short piece of the file is copied with the buffer. After a long one, the reader gets the buffer next time.
            is_buffered = buffered.start <= position + COPY_BYTES_MAX as u64;
            end = if is_buffered { end_within(max_bytes.min(BUFFERED_BYTES_MAX)) } else { buffered.start };
        }
        let file = if is_buffered { None } else { segment.log.lend(reader).map_err(unreadable)? };
        if file.is_none() && !is_buffered {
            if !at_least_one_batch {
                return Ok(nothing);
            }
            end = end_within(max_bytes.min(COPY_BYTES_MAX));
        }
        let len_bytes = usize::try_from(end - position).unwrap_or(usize::MAX);
        let copy =
            file.is_none().then(|| segment.log.bytes(position..end)).transpose().map_err(unreadable)?;
        let has_more = end < readable_end || segment.next_offset < upper;
        let (first_bytes, is_for_follower) = (first.size_bytes as usize, reader == Borrower::Follower);
        let next_offset = if end < readable_end {
            segment.offset_before(self.mode, end).max(Some(first.next_offset()))
        } else {
            Some(upper.min(segment.next_offset))
        };
        Ok(LogSlice { file, copy, position, len_bytes, has_more, first_bytes, is_for_follower, next_offset })
    }

    /// The first record at or above [`Log::start_offset`] with at least this timestamp. Reads whole batches: owners whose lock
    /// others wait for use [`first_by_timestamp`].
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn find_by_timestamp(&self, timestamp: i64) -> Result<Option<TimestampOffset>, LogError> {
        first_by_timestamp(timestamp, |from| self.scan_range_by_timestamp(timestamp, from))
    }

    /// The next segment whose highest timestamp has to be read before [`SegmentReader::scan_range_by_timestamp`]; `None` if there is none
    /// left.
    ///
    /// # Errors
    /// `Io`.
    pub fn untimed_segment(&self, timestamp: i64) -> Result<Option<UntimedSegment>, LogError> {
        // The active segment's highest timestamp is always known.
        for segment in self.store.segments.iter().take(self.store.segments.len().saturating_sub(1)) {
            match segment.known_max_timestamp() {
                Some(max_timestamp) if max_timestamp.timestamp >= timestamp => break,
                Some(_) => {}
                None => {
                    segment.log.pin().map_err(|error| LogError::io("cannot open a segment", error))?;
                    let path = segment_path(&self.store.dir, segment.base_offset, "log");
                    return Ok(Some(UntimedSegment { segment: segment.clone(), path }));
                }
            }
        }
        Ok(None)
    }

    /// The next segment whose highest timestamp has to be read before [`LogRetention::apply_retention`] and [`CleaningPlanner::cleanable`]; `None` if
    /// there is none left.
    ///
    /// # Errors
    /// `Io`.
    pub fn untimed_for_upkeep(&self, now_ms: i64) -> Result<Option<UntimedSegment>, LogError> {
        let LogConfig { delete_enabled, retention_ms, min_compaction_lag_ms, compact_enabled, .. } =
            *self.config;
        let retention = Some(retention_ms).filter(|ms| delete_enabled && *ms >= 0);
        let lag = Some(min_compaction_lag_ms).filter(|ms| compact_enabled && *ms > 0);
        match retention.into_iter().chain(lag).min() {
            Some(age_ms) => self.untimed_segment(now_ms.saturating_sub(age_ms)),
            None => Ok(None),
        }
    }

    /// Where to search for the first batch with records at or above `from` (and the log's start) whose highest timestamp is at
    /// least `timestamp`.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn scan_range_by_timestamp(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> Result<Option<ScanRange>, LogError> {
        let from = from.max(self.store.start_offset());
        for (index, segment) in
            self.store.segments.iter().enumerate().skip(self.store.segments.index_of(from))
        {
            if self.in_segment(segment, Segment::max_timestamp)?.timestamp < timestamp {
                continue;
            }
            let (file, positions) = self.in_segment(segment, |segment| {
                Ok((segment.log.get()?, segment.positions_near(timestamp, from)?))
            })?;
            return Ok(Some(self.scan_range_of(index, file, positions)));
        }
        Ok(None)
    }

    /// The batches of one segment, from the one that holds `from` on; `None` if there are none.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn scan_range(&self, from: Offset) -> Result<Option<ScanRange>, LogError> {
        let from = from.clamp(self.store.start_offset(), self.store.end_offset());
        let Some((index, first)) = self.locate(from, self.store.end_offset())? else { return Ok(None) };
        let file = self.in_segment(&self.store.segments[index], |segment| Ok(segment.log.get()?))?;
        Ok(Some(self.scan_range_of(index, file, [Some(first.position); 2])))
    }

    fn scan_range_of(&self, index: usize, file: Arc<dyn File>, positions: [Option<u64>; 2]) -> ScanRange {
        let segment = &self.store.segments[index];
        ScanRange {
            file,
            path: segment_path(&self.store.dir, segment.base_offset, "log"),
            positions,
            end: segment.size_bytes,
            next_segment: self.store.segments.get(index + 1).map(|next| next.base_offset),
            start: self.store.start_offset(),
        }
    }

    /// The highest timestamp of the log's batches; -1 if there are none.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn max_timestamp(&self) -> Result<i64, LogError> {
        let mut highest = -1;
        for segment in self.store.segments.iter() {
            highest = highest.max(self.in_segment(segment, Segment::max_timestamp)?.timestamp);
        }
        Ok(highest)
    }

    fn in_segment<T>(
        &self,
        segment: &Segment,
        ask: impl FnOnce(&Segment) -> Result<T, SegmentError>,
    ) -> Result<T, LogError> {
        ask(segment).map_err(|error| self.store.segment_error(segment, segment.base_offset, error))
    }

    pub(super) fn end_if_cut(&self, offset: Offset) -> Result<Offset, LogError> {
        let segment = &self.store.segments[self.store.segments.index_of(offset)];
        segment.end_if_cut(offset).map_err(|error| self.store.segment_error(segment, offset, error))
    }

    pub(super) fn batch_boundary(&self, offset: Offset) -> Result<Offset, LogError> {
        let segment = &self.store.segments[self.store.segments.index_of(offset)];
        let located =
            segment.locate(offset).map_err(|error| self.store.segment_error(segment, offset, error))?;
        Ok(located.map_or(offset, |batch| batch.base_offset.min(offset)))
    }

    pub(super) fn copy_mark(&self) -> CopyMark<'_> {
        CopyMark { store: self.store, config: self.config }
    }
}

/// The first record at or above `start` with at least this timestamp.
fn first_from(batch: &Batch<'_>, timestamp: i64, start: Offset) -> Result<Option<(Offset, i64)>, BatchError> {
    let header = batch.header();
    if header.base_offset >= start {
        let found = batch.first_at_or_after(timestamp, DecompressLimit::STORED)?;
        return Ok(found.map(|found| (found.offset, found.timestamp)));
    }
    let mut records = batch.records(DecompressLimit::STORED)?;
    while let Some(record) = records.next_record()? {
        let offset = header.offset_of_delta(record.offset_delta);
        let found = header.timestamp_of_delta(record.timestamp_delta);
        if offset >= start && found >= timestamp {
            return Ok(Some((offset, found)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_for_the_highest_time_ends_at_the_end_of_time() {
        let last =
            TimestampOffset { offset: Offset(1), timestamp: i64::MAX, leader_epoch: LeaderEpoch::NONE };
        let found = max_by_timestamp::<()>(i64::MAX, Offset(2), |_| Ok(Some(last)));
        assert_eq!(found.unwrap().unwrap().offset, Offset(1));
    }
}
