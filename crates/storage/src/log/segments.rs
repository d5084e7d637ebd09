//! A log's segments, and the offsets between which it has records. Accesses no file.

use std::collections::VecDeque;
use std::ops::{Deref, Range};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use crate::aborts::Extent;
use crate::segment::Segment;

/// The segments in offset order; the last one is active. There are none before the first append and after the log was emptied.
///
/// With segments at 0, 100 and 200 and the records below 130 deleted, the first segment is removed: the first base is 100, the
/// start 130.
#[derive(Debug)]
pub(crate) struct Segments {
    list: VecDeque<Segment>,
    start: Offset,
    end: Offset,
    /// When the active segment got its first batch since it was created, or since the log was opened. Its age counts from here if
    /// its batches have no timestamps.
    begun_ms: Option<i64>,
}

/// For reading only: segments come and go by the methods below.
impl Deref for Segments {
    type Target = VecDeque<Segment>;

    fn deref(&self) -> &Self::Target {
        &self.list
    }
}

impl Segments {
    pub(super) fn empty_at(offset: Offset) -> Self {
        Self { list: VecDeque::new(), start: offset, end: offset, begun_ms: None }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn begun_ms(&self) -> Option<i64> {
        self.begun_ms
    }

    /// Where the files begin.
    pub(crate) fn first_base(&self) -> Offset {
        self.front().map_or(self.start, |first| first.base_offset)
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.iter().map(|segment| segment.size_bytes).sum()
    }

    /// The segment that holds `offset`, or the last that begins below it.
    pub(crate) fn index_of(&self, offset: Offset) -> usize {
        self.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// See [`Segments::index_of`].
    pub(super) fn holding(&self, offset: Offset) -> Option<&Segment> {
        self.get(self.index_of(offset))
    }

    /// A segment reaches to where the next one begins.
    pub(super) fn extent(&self, index: usize) -> Extent {
        let end = self.get(index + 1).map_or(self.end, |next| next.base_offset);
        Extent { base_offset: self[index].base_offset, end, size_bytes: self[index].size_bytes }
    }

    /// How many closed segments lie wholly below the start.
    pub(super) fn count_below_start(&self) -> usize {
        self.iter().skip(1).take_while(|next| next.base_offset <= self.start).count()
    }

    /// The segments from the first on that retention may remove: those with data that end at or below the high watermark.
    pub(super) fn removable(&self, high_watermark: Offset) -> impl Iterator<Item = &Segment> {
        let extents = (0..self.len()).map(|index| self.extent(index));
        let count =
            extents.take_while(|extent| extent.size_bytes > 0 && extent.end <= high_watermark).count();
        self.range(..count)
    }

    /// How many segments can be removed while at least `retention_bytes` stay; none if that is negative.
    pub(super) fn excess_count(&self, retention_bytes: i64, high_watermark: Offset) -> usize {
        let Ok(retention_bytes) = u64::try_from(retention_bytes) else { return 0 };
        let mut excess = self.size_bytes().saturating_sub(retention_bytes);
        let fits = |segment: &&Segment| {
            let goes = segment.size_bytes <= excess;
            excess = excess.saturating_sub(segment.size_bytes);
            goes
        };
        self.removable(high_watermark).take_while(fits).count()
    }

    pub(crate) fn at_mut(&mut self, index: usize) -> &mut Segment {
        &mut self.list[index]
    }

    pub(crate) fn active_mut(&mut self) -> Option<&mut Segment> {
        self.list.back_mut()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Segment> {
        self.list.iter_mut()
    }

    /// Adds a new, empty segment as the active one.
    pub(super) fn begin(&mut self, segment: Segment) {
        assert!(
            segment.size_bytes == 0 && segment.base_offset >= self.end,
            "a segment begins empty, behind all records"
        );
        assert!(
            self.back().is_none_or(|closed| closed.filled_to <= closed.size_bytes),
            "filler is cut off before a roll"
        );
        self.begun_ms = None;
        self.push(segment);
    }

    /// Takes a batch that was written at the end of the active segment.
    pub(super) fn note(&mut self, header: &BatchHeader, index_interval_bytes: u64, now_ms: i64) {
        assert!(
            header.base_offset >= self.end && header.last_offset_delta >= 0,
            "a batch follows the log's end"
        );
        self.list.back_mut().expect("the batch was written to a segment").note(header, index_interval_bytes);
        self.begun_ms.get_or_insert(now_ms);
        self.end = header.next_offset();
    }

    /// Adds a segment whose file exists. The caller sets the end.
    pub(crate) fn push(&mut self, segment: Segment) {
        if self.list.is_empty() {
            // Where there are very many logs, most have one segment. A list would begin with room for four.
            self.list.reserve_exact(1);
        }
        self.list.push_back(segment);
    }

    /// The caller sets the end.
    pub(crate) fn pop_last(&mut self) -> Option<Segment> {
        self.list.pop_back()
    }

    /// The caller sets the start.
    pub(super) fn pop_first(&mut self) -> Option<Segment> {
        assert!(self.len() > 1, "the active segment stays: its name tells where the log continues");
        self.list.pop_front()
    }

    /// Replaces closed segments by one that covers their offsets.
    pub(super) fn replace(&mut self, group: Range<usize>, cleaned: Segment) {
        assert!(!group.is_empty() && group.end < self.len(), "only closed segments are replaced");
        assert_eq!(
            cleaned.base_offset, self[group.start].base_offset,
            "a cleaned segment begins where its group did"
        );
        self.list.drain(group.clone());
        self.list.insert(group.start, cleaned);
    }

    /// Makes a log without segments start and end at `offset`.
    pub(super) fn restart_at(&mut self, offset: Offset) {
        assert!(self.is_empty(), "all segments were removed");
        (self.start, self.end) = (offset, offset);
    }

    pub(crate) fn set_start(&mut self, start: Offset) {
        self.start = start;
    }

    pub(crate) fn set_end(&mut self, end: Offset) {
        self.end = end;
    }
}
