//! Returns the records of several partitions in the order of their timestamps, and those of each partition in
//! the order of their offsets. It does no I/O: the caller fetches into the queue that it names.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use super::{Cursor, Flow, SourceRecord, Visitor};
use crate::catalog::TableError;
use crate::commit::planted::Bug;

/// The bytes that all queues buffer together, and the bounds of one queue's share.
const SMALL_BYTES: usize = 16 << 20;
const LARGE_BYTES: usize = 96 << 20;
const SHARE_BYTES_MIN: usize = 64 << 10;
const SHARE_BYTES_MAX: usize = 8 << 20;
/// A fetch is much smaller than its queue, because its records may be compressed, and it has at least one whole
/// batch. What does not fit is fetched again.
const EXPANSION: usize = 16;

pub(crate) struct Interleaver {
    queues: Vec<Queue>,
    /// The queues that have no record, and may get one.
    empty: Vec<usize>,
    /// The timestamp of each other queue's first record.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
    share_bytes: usize,
}

pub(crate) struct Queue {
    pub partition: i32,
    /// It is after the buffered records.
    pub cursor: Cursor,
    pub buffer: Buffer,
}

#[derive(Default)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    records: VecDeque<Buffered>,
    /// What `bytes` and `records` may occupy before a fetch stops.
    bytes_left: usize,
    /// The offset after the last record or hidden range.
    expected: i64,
    /// The timestamp of the last record.
    last_ms: Option<i64>,
    gap: Option<Gap>,
}

/// Offsets that compaction has removed.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    pub offset: i64,
    /// The timestamp of a record before them, if one was fetched.
    pub after_ms: Option<i64>,
}

struct Buffered {
    offset: i64,
    timestamp_ms: i64,
    leader_epoch: Option<i32>,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Vec<(Range<usize>, Option<Range<usize>>)>,
}

impl Interleaver {
    /// `is_large` allows more memory, for a backlog.
    pub fn new(unread: impl Iterator<Item = (i32, Range<i64>)>, is_large: bool) -> Interleaver {
        let queues = unread.filter(|(_, offsets)| !offsets.is_empty());
        let mut queues = Vec::from_iter(queues.map(|(partition, offsets)| Queue {
            partition,
            cursor: Cursor::new(offsets),
            buffer: Buffer::default(),
        }));
        // Of records with the same timestamp, the one in the higher partition counts as later.
        queues.sort_unstable_by_key(|queue| queue.partition);
        let bytes_max = if is_large { LARGE_BYTES } else { SMALL_BYTES };
        let share_bytes = (bytes_max / queues.len().max(1)).clamp(SHARE_BYTES_MIN, SHARE_BYTES_MAX);
        Interleaver { empty: (0..queues.len()).collect(), queues, heads: BinaryHeap::new(), share_bytes }
    }

    pub fn fetch_bytes(&self) -> usize {
        self.share_bytes / EXPANSION
    }

    pub fn memory(&self) -> usize {
        self.queues.iter().map(|queue| queue.buffer.bytes.capacity()).sum()
    }

    /// A queue into which the caller must fetch, before the next record is known.
    pub fn starving(&mut self) -> Option<&mut Queue> {
        while let Some(&index) = self.empty.last() {
            let Queue { cursor, buffer, .. } = &mut self.queues[index];
            match buffer.records.front() {
                Some(_) if Bug::UnorderedPartitions.is_planted() => {
                    self.heads.push(Reverse((-(index as i64), index)))
                }
                Some(first) => self.heads.push(Reverse((first.timestamp_ms, index))),
                None if cursor.is_at_end() => {}
                None => {
                    buffer.bytes.clear();
                    (buffer.bytes_left, buffer.expected) = (self.share_bytes, cursor.next);
                    return Some(&mut self.queues[index]);
                }
            }
            self.empty.pop();
        }
        None
    }

    /// The next record, or `None` at the end. No queue may be starving.
    pub fn peek(&self) -> Option<SourceRecord<'_>> {
        assert!(self.empty.is_empty(), "each partition's next record is known");
        let Queue { partition, buffer, .. } = &self.queues[self.heads.peek()?.0.1];
        let record = buffer.records.front()?;
        let part = |range: &Range<usize>| &buffer.bytes[range.clone()];
        Some(SourceRecord {
            partition: *partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            leader_epoch: record.leader_epoch,
            key: record.key.as_ref().map(part),
            value: record.value.as_ref().map(part),
            headers: record
                .headers
                .iter()
                .map(|(name, value)| (part(name), value.as_ref().map(part)))
                .collect(),
        })
    }

    pub fn pop(&mut self) {
        let Reverse((_, index)) = self.heads.pop().expect("the caller has seen a record");
        self.queues[index].buffer.records.pop_front();
        self.empty.push(index);
    }

    /// Whether another partition's next record has the timestamp of the one that `peek` returns.
    pub fn is_tied(&self) -> bool {
        let first_ms = self.heads.peek().map(|head| head.0.0);
        self.heads.iter().filter(|head| Some(head.0.0) == first_ms).count() > 1
    }

    /// The cursor of each partition whose fetched records have all been returned.
    pub fn drained(&self) -> impl Iterator<Item = (i32, &Cursor)> {
        let drained = self.queues.iter().filter(|it| it.buffer.records.is_empty() && it.buffer.gap.is_none());
        drained.map(|queue| (queue.partition, &queue.cursor))
    }
}

impl Queue {
    /// The first gap in the last fetch. The queue is not [drained](Interleaver::drained) until it is accepted.
    pub fn gap(&mut self) -> Option<Gap> {
        self.buffer.reach(self.cursor.next..self.cursor.next);
        self.buffer.gap
    }

    pub fn accept_gap(&mut self) {
        self.buffer.gap = None;
    }
}

impl Buffer {
    fn reach(&mut self, offsets: Range<i64>) {
        if offsets.start > self.expected {
            self.gap.get_or_insert(Gap { offset: self.expected, after_ms: self.last_ms });
        }
        self.expected = offsets.end;
    }

    fn store(&mut self, part: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(part);
        self.bytes_left = self.bytes_left.saturating_sub(part.len() + size_of::<Buffered>() / 2);
        self.bytes.len() - part.len()..self.bytes.len()
    }
}

impl Visitor for Buffer {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        let SourceRecord { offset, timestamp_ms, leader_epoch, .. } = *record;
        self.reach(offset..offset + 1);
        self.last_ms = Some(timestamp_ms);
        let [key, value] = [record.key, record.value].map(|part| {
            let stored = self.store(part.unwrap_or_default());
            part.map(|_| stored)
        });
        let headers =
            record.headers.iter().map(|(name, value)| (self.store(name), value.map(|it| self.store(it))));
        let headers = headers.collect();
        self.records.push_back(Buffered { offset, timestamp_ms, leader_epoch, key, value, headers });
        Ok(if self.bytes_left == 0 { Flow::Stop } else { Flow::Continue })
    }

    fn hidden(&mut self, offsets: Range<i64>) {
        self.reach(offsets);
    }
}
