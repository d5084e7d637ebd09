//! Decides which offsets to read for one page of records, and merges the partitions by time. Must not know connections.
//!
//! A log can only be read forwards, and its offsets have gaps. So each partition is read in windows that grow, and a
//! window counts only when it is complete: the next page then neither skips nor repeats a record.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use ottla_client_sdk::ConsumerRecord;

use super::standing::Standing;

/// The size that the windows of all partitions together should stay below.
const ROUND_BYTES: usize = 8 << 20;

/// Offsets by partition.
pub(super) type Ranges = BTreeMap<i32, Range<i64>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

/// A record on a page, with what the page wants of it.
pub(super) struct Row<T> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub transaction_producer_id: Option<i64>,
    pub standing: Option<Standing>,
    pub content: T,
}

impl<T> Row<T> {
    pub fn of(record: &ConsumerRecord, content: T) -> Row<T> {
        Row {
            partition: record.partition(),
            offset: record.offset(),
            timestamp_ms: record.timestamp_ms(),
            transaction_producer_id: record.transaction_producer_id(),
            standing: None,
            content,
        }
    }
}

pub(super) struct Scan<T> {
    rows_max: usize,
    direction: Direction,
    partitions: BTreeMap<i32, PartitionScan<T>>,
    rows: Vec<Row<T>>,
}

struct PartitionScan<T> {
    unread: Range<i64>,
    /// Read but not yet on the page, in the direction of the scan.
    rows: VecDeque<Row<T>>,
    width: i64,
    window: Option<Window<T>>,
}

struct Window<T> {
    offsets: Range<i64>,
    /// By offset.
    rows: VecDeque<Row<T>>,
    bytes: usize,
    has_dropped_rows: bool,
}

impl<T> Scan<T> {
    pub fn new(ranges: Ranges, direction: Direction, rows_max: usize) -> Scan<T> {
        let width = (64 / ranges.len().max(1)).clamp(2, 8) as i64;
        let start = |unread| PartitionScan { unread, rows: VecDeque::new(), width, window: None };
        let partitions = ranges.into_iter().map(|(index, unread)| (index, start(unread))).collect();
        Scan { rows_max, direction, partitions, rows: Vec::new() }
    }

    /// Opens the windows that have to be read next; none if the page is complete.
    pub fn next_windows(&mut self) -> Ranges {
        let needs_more = |part: &PartitionScan<T>| part.rows.is_empty() && !part.unread.is_empty();
        while !self.partitions.values().any(needs_more) && self.take_row() {}
        let mut windows = Ranges::new();
        if self.rows.len() == self.rows_max {
            return windows;
        }
        for (index, part) in self.partitions.iter_mut().filter(|(_, part)| needs_more(part)) {
            let Range { start, end } = part.unread;
            let offsets = match self.direction {
                Direction::Forward => start..end.min(start.saturating_add(part.width)),
                Direction::Backward => start.max(end.saturating_sub(part.width))..end,
            };
            windows.insert(*index, offsets.clone());
            part.window = Some(Window { offsets, rows: VecDeque::new(), bytes: 0, has_dropped_rows: false });
        }
        windows
    }

    /// Notes a record in an open window; `row` is `None` if it does not match the search.
    pub fn add(&mut self, partition: i32, bytes: usize, row: Option<Row<T>>) {
        let Some(window) = self.partitions.get_mut(&partition).and_then(|part| part.window.as_mut()) else {
            return;
        };
        window.bytes += bytes;
        window.rows.extend(row);
        if window.rows.len() > self.rows_max {
            window.has_dropped_rows = true;
            match self.direction {
                Direction::Forward => window.rows.pop_back(),
                Direction::Backward => window.rows.pop_front(),
            };
        }
    }

    /// Notes that all records of a partition's window have been added.
    pub fn close_window(&mut self, partition: i32) {
        let share_bytes = ROUND_BYTES / self.partitions.len().max(1);
        let Some(part) = self.partitions.get_mut(&partition) else { return };
        let Some(Window { offsets, rows, bytes, has_dropped_rows }) = part.window.take() else { return };
        match self.direction {
            Direction::Forward => {
                let last = rows.back().filter(|_| has_dropped_rows);
                part.unread.start = last.map_or(offsets.end, |row| row.offset + 1);
                part.rows = rows;
            }
            Direction::Backward => {
                let first = rows.front().filter(|_| has_dropped_rows);
                part.unread.end = first.map_or(offsets.start, |row| row.offset);
                part.rows = rows.into_iter().rev().collect();
            }
        }
        let growth = (share_bytes / bytes.max(1)).clamp(1, 4);
        part.width = part.width.saturating_mul(growth as i64);
    }

    /// The page, and the offsets that are left for further pages. Windows that are still open count as unread.
    pub fn finish(mut self) -> (Vec<Row<T>>, Ranges) {
        while self.take_row() {}
        let mut left = Ranges::new();
        for (index, PartitionScan { mut unread, rows, .. }) in self.partitions {
            match (rows.front(), self.direction) {
                (Some(row), Direction::Forward) => unread.start = row.offset,
                (Some(row), Direction::Backward) => unread.end = row.offset + 1,
                (None, _) => {}
            }
            if !unread.is_empty() {
                left.insert(index, unread);
            }
        }
        (self.rows, left)
    }

    /// Moves the next row to the page; false if that is full, or there is none.
    fn take_row(&mut self) -> bool {
        if self.rows.len() == self.rows_max {
            return false;
        }
        let waiting = self.partitions.values_mut().filter(|part| !part.rows.is_empty());
        let next = match self.direction {
            Direction::Forward => waiting.min_by_key(|part| part.rows[0].timestamp_ms),
            Direction::Backward => waiting.max_by_key(|part| part.rows[0].timestamp_ms),
        };
        next.and_then(|part| part.rows.pop_front()).map(|row| self.rows.push(row)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS_MAX: usize = 50;

    /// Pages through logs of offsets, which are also the timestamps. A page gives up in the round `rounds_max`, before
    /// its windows are complete.
    fn page_through(logs: &[Vec<i64>], direction: Direction, rounds_max: usize) -> Vec<i64> {
        let whole = |log: &Vec<i64>| 0..log.last().map_or(0, |last| last + 2);
        let mut left: Ranges = (0..).zip(logs.iter().map(whole)).collect();
        let mut seen = Vec::new();
        for _page in 0..1000 {
            let mut scan = Scan::new(left, direction, ROWS_MAX);
            for round in 1..=rounds_max {
                for (partition, window) in scan.next_windows() {
                    for &offset in logs[partition as usize].iter().filter(|offset| window.contains(offset)) {
                        let row = Row {
                            partition,
                            offset,
                            timestamp_ms: offset,
                            transaction_producer_id: None,
                            standing: None,
                            content: (),
                        };
                        scan.add(partition, 100, Some(row));
                    }
                    if round < rounds_max {
                        scan.close_window(partition);
                    }
                }
            }
            let rows;
            (rows, left) = scan.finish();
            assert!(rows.len() <= ROWS_MAX);
            seen.extend(rows.iter().map(|row| row.offset));
            if left.is_empty() {
                return seen;
            }
        }
        panic!("the pages do not end");
    }

    #[test]
    fn pages_have_every_record_once_and_by_time_despite_gaps() {
        let compacted = (0..300).chain(5_000_000_000..5_000_000_200).collect();
        let logs = [compacted, Vec::new(), (100..400).step_by(3).collect(), vec![7]];
        let mut all = logs.concat();
        all.sort_unstable();
        assert_eq!(page_through(&logs, Direction::Forward, 200), all);
        all.reverse();
        assert_eq!(page_through(&logs, Direction::Backward, 200), all);
    }

    #[test]
    fn a_page_that_gives_up_loses_nothing() {
        let logs = [(0..300).collect(), (500..700).step_by(7).collect::<Vec<_>>()];
        for direction in [Direction::Forward, Direction::Backward] {
            let mut seen = page_through(&logs, direction, 3);
            seen.sort_unstable();
            assert_eq!(seen, logs.concat());
        }
    }

    #[test]
    fn windows_of_large_records_stay_narrow() {
        let mut scan = Scan::<()>::new(Ranges::from([(0, 0..1000)]), Direction::Backward, ROWS_MAX);
        assert_eq!(scan.next_windows()[&0], 992..1000);
        scan.add(0, 8 << 20, None);
        scan.close_window(0);
        assert_eq!(scan.next_windows()[&0], 984..992);
    }
}
