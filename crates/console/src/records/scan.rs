//! Decides which offsets to read for one page of records, and merges the partitions by time. Must not know connections.
//!
//! A log can only be read forwards, and its offsets have gaps. So each partition is read in windows that grow, and a
//! window counts only when it is complete: the next page then neither skips nor repeats a record.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use ottla_client_sdk::ConsumerRecord;

use super::standing::UncommittedState;
use super::window::{Stride, Window};

/// The size that the windows of all partitions together should stay below.
const ROUND_BYTES: usize = 8 << 20;
/// How many rows the first windows of all partitions may keep together.
const FIRST_ROUND_ROWS: usize = 1000;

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
    pub standing: Option<UncommittedState>,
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
    stride: Stride,
}

impl<T> Scan<T> {
    pub fn new(ranges: Ranges, direction: Direction, rows_max: usize) -> Scan<T> {
        let count = ranges.len().max(1);
        let stride = Stride {
            offsets: (64 / count).clamp(2, 8) as i64,
            rows_max: (FIRST_ROUND_ROWS / count).max(4).min(rows_max + 1),
            stored_bytes_per_offset: 1024.0,
        };
        let start = |unread| PartitionScan { unread, rows: VecDeque::new(), stride };
        let partitions = ranges.into_iter().map(|(index, unread)| (index, start(unread))).collect();
        Scan { rows_max, direction, partitions, rows: Vec::new() }
    }

    /// The windows that have to be read next, with their partitions; none if the page is complete.
    pub fn next_windows(&mut self) -> Vec<(i32, Window<T>)> {
        let needs_more = |part: &PartitionScan<T>| part.rows.is_empty() && !part.unread.is_empty();
        while !self.partitions.values().any(needs_more) && self.take_row() {}
        let open =
            self.partitions.iter().filter(|(_, part)| self.rows.len() < self.rows_max && needs_more(part));
        open.map(|(index, part)| (*index, Window::new(part.unread.clone(), self.direction, part.stride)))
            .collect()
    }

    /// Takes back a window that is complete.
    pub fn close_window(&mut self, partition: i32, window: Window<T>) {
        let share_bytes = ROUND_BYTES / self.partitions.len().max(1);
        let Some(part) = self.partitions.get_mut(&partition) else { return };
        match self.direction {
            Direction::Forward => part.unread.start = window.offsets.end,
            Direction::Backward => part.unread.end = window.offsets.start,
        }
        (part.rows, part.stride) = window.close(share_bytes, self.rows_max + 1);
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

    const RECORD_BYTES: usize = 100;
    const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Backward];

    /// Logs of offsets, which are also the timestamps.
    struct Topic<'a> {
        logs: &'a [Vec<i64>],
        batch_records: usize,
        /// The records whose offsets are multiples of this match.
        match_every: i64,
    }

    impl Topic<'_> {
        /// Completes a window, and returns the number of records that were fetched. Each log ends with a marker.
        fn read(&self, partition: i32, window: &mut Window<()>) -> usize {
            let (log, mut fetched) = (&self.logs[partition as usize], 0);
            let next = |batch: &[i64]| batch[batch.len() - 1] + 1;
            while let Some((from, bytes_max)) = window.next_fetch() {
                let batches = log.chunks(self.batch_records).skip_while(|batch| next(batch) <= from);
                let batches: Vec<_> =
                    batches.take((bytes_max / RECORD_BYTES / self.batch_records).max(1)).collect();
                let records = batches.concat();
                if records.is_empty() {
                    window.advance_to(from + 1);
                    continue;
                }
                fetched += records.len();
                window.start_fetch(&(records[0]..next(&records)), records.len() * RECORD_BYTES);
                for batch in batches {
                    let mut offsets = batch.to_vec();
                    if window.direction == Direction::Backward {
                        offsets.reverse();
                    }
                    for offset in offsets {
                        let row = Row {
                            partition,
                            offset,
                            timestamp_ms: offset,
                            transaction_producer_id: None,
                            standing: None,
                            content: (),
                        };
                        if window.wants(offset) {
                            window.add(RECORD_BYTES, (offset % self.match_every == 0).then_some((row, 0)));
                        }
                    }
                    window.advance_to(next(batch));
                }
            }
            fetched
        }

        /// The rows of all pages, and the number of fetched records. A page gives up in round `rounds_max`, before it closes its windows.
        fn page_through(&self, direction: Direction, rounds_max: usize) -> (Vec<i64>, usize) {
            let whole = |log: &Vec<i64>| 0..log.last().map_or(0, |last| last + 2);
            let mut left: Ranges = (0..).zip(self.logs.iter().map(whole)).collect();
            let (mut seen, mut fetched) = (Vec::new(), 0);
            for _page in 0..1000 {
                let mut scan = Scan::new(left, direction, ROWS_MAX);
                for round in 1..=rounds_max {
                    for (partition, mut window) in scan.next_windows() {
                        fetched += self.read(partition, &mut window);
                        if round < rounds_max {
                            scan.close_window(partition, window);
                        }
                    }
                }
                let rows;
                (rows, left) = scan.finish();
                assert!(rows.len() <= ROWS_MAX);
                seen.extend(rows.iter().map(|row| row.offset));
                if left.is_empty() {
                    return (seen, fetched);
                }
            }
            panic!("the pages do not end");
        }
    }

    #[test]
    fn pages_have_every_record_once_and_by_time_despite_gaps() {
        let compacted = (0..300).chain(5_000_000_000..5_000_000_200).collect();
        let logs = &[compacted, Vec::new(), (100..400).step_by(3).collect(), vec![7]];
        for (batch_records, match_every) in [(1, 1), (7, 1), (60, 1), (1000, 1), (7, 3), (120, 2)] {
            let topic = Topic { logs, batch_records, match_every };
            let mut all: Vec<_> =
                logs.concat().into_iter().filter(|offset| offset % match_every == 0).collect();
            all.sort_unstable();
            assert_eq!(topic.page_through(Direction::Forward, 200).0, all);
            all.reverse();
            assert_eq!(topic.page_through(Direction::Backward, 200).0, all);
        }
    }

    #[test]
    fn a_page_that_gives_up_loses_nothing() {
        let logs = &[(0..300).collect(), (500..700).step_by(7).collect::<Vec<_>>()];
        for direction in DIRECTIONS {
            let (mut seen, _) = Topic { logs, batch_records: 3, match_every: 1 }.page_through(direction, 3);
            seen.sort_unstable();
            assert_eq!(seen, logs.concat());
        }
    }

    #[test]
    fn a_search_fetches_each_record_once() {
        let logs = &[(0..30_000).collect(), (0..10_000).collect()];
        for batch_records in [1, 37, 10_000] {
            for direction in DIRECTIONS {
                let (seen, fetched) =
                    Topic { logs, batch_records, match_every: 1000 }.page_through(direction, 200);
                assert_eq!((seen.len(), fetched), (40, 40_000), "{batch_records} {direction:?}");
            }
        }
    }

    #[test]
    fn windows_of_large_records_stay_narrow() {
        let mut scan = Scan::<()>::new(Ranges::from([(0, 0..1000)]), Direction::Backward, ROWS_MAX);
        let (_, mut window) = scan.next_windows().remove(0);
        assert_eq!(window.offsets, 992..1000);
        window.add(8 << 20, None);
        scan.close_window(0, window);
        assert_eq!(scan.next_windows()[0].1.offsets, 984..992);
    }
}
