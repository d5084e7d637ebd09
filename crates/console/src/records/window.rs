//! A range of one partition's offsets that is being read, and the rows found in it.
//!
//! A window grows to cover the whole batches that were fetched, so that no batch is fetched twice. It shrinks if it has more rows than it
//! may keep; the offsets that it gives up count as unread.

use std::collections::VecDeque;
use std::ops::Range;

use super::scan::{Direction, Row};

const FETCH_BYTES_MAX: usize = 512 << 10;
/// Towards the limit of rows, a large row counts once more for each time this size.
const ROW_BYTES: usize = 1024;
const GROWTH_MAX: usize = 4;

/// The size of a partition's next window, estimated from its previous one.
#[derive(Clone, Copy)]
pub(super) struct Stride {
    pub offsets: i64,
    pub rows_max: usize,
    pub stored_bytes_per_offset: f64,
}

pub(super) struct Window<T> {
    pub offsets: Range<i64>,
    pub direction: Direction,
    /// What the window may grow to.
    bounds: Range<i64>,
    /// The offset of the next fetch.
    position: i64,
    stride: Stride,
    /// By offset, each with its weight.
    rows: VecDeque<(Row<T>, usize)>,
    /// Those of the current batch, in the direction of the scan.
    batch_rows: Vec<(Row<T>, usize)>,
    weight: usize,
    bytes: usize,
}

impl<T> Window<T> {
    pub fn new(unread: Range<i64>, direction: Direction, stride: Stride) -> Window<T> {
        let Range { start, end } = unread;
        let offsets = match direction {
            Direction::Forward => start..end,
            Direction::Backward => start.max(end.saturating_sub(stride.offsets))..end,
        };
        let (position, rows, batch_rows) = (offsets.start, VecDeque::new(), Vec::new());
        Window { offsets, direction, bounds: unread, position, stride, rows, batch_rows, weight: 0, bytes: 0 }
    }

    /// The offset and size of the next fetch; `None` if the window is complete.
    pub fn next_fetch(&self) -> Option<(i64, usize)> {
        let count = (self.offsets.end - self.position).min(self.stride.offsets);
        let bytes = (count as f64 * self.stride.stored_bytes_per_offset).ceil() as usize;
        (count > 0).then_some((self.position, bytes.clamp(1, FETCH_BYTES_MAX)))
    }

    /// Adjusts the window to the batches of a fetch. A forward window consists of one fetch.
    pub fn start_fetch(&mut self, fetched: &Range<i64>, size_bytes: usize) {
        if fetched.is_empty() {
            return;
        }
        self.stride.stored_bytes_per_offset = size_bytes as f64 / (fetched.end - fetched.start) as f64;
        match self.direction {
            Direction::Forward => self.offsets.end = fetched.end.clamp(self.offsets.start, self.bounds.end),
            Direction::Backward if self.position == self.offsets.start => {
                self.position = fetched.start.clamp(self.bounds.start, self.position);
                self.offsets.start = self.position;
            }
            Direction::Backward => {}
        }
    }

    /// Whether a fetched record still has to be examined.
    pub fn wants(&self, offset: i64) -> bool {
        offset >= self.position && self.offsets.contains(&offset)
    }

    /// Adds a record of the current batch, whose records come in the direction of the scan. A match has a row, with its size.
    pub fn add(&mut self, bytes: usize, row: Option<(Row<T>, usize)>) {
        self.bytes += bytes;
        let Some((row, row_bytes)) = row else { return };
        let (offset, weight) = (row.offset, 1 + row_bytes / ROW_BYTES);
        self.batch_rows.push((row, weight));
        self.weight += weight;
        while self.direction == Direction::Backward
            && self.weight >= self.stride.rows_max
            && let Some((oldest, weight)) = self.rows.pop_front()
        {
            self.offsets.start = oldest.offset + 1;
            self.weight -= weight;
        }
        if self.weight >= self.stride.rows_max {
            self.stop_at(offset);
        }
    }

    /// Gives up the offsets beyond this one, in the direction of the scan.
    pub fn stop_at(&mut self, offset: i64) {
        match self.direction {
            Direction::Forward => self.offsets.end = offset + 1,
            Direction::Backward => {
                self.offsets.start = offset;
                self.weight -= self.rows.drain(..).map(|(_, weight)| weight).sum::<usize>();
            }
        }
    }

    /// Ends the current batch, or skips deleted records.
    pub fn advance_to(&mut self, offset: i64) {
        self.position = self.position.max(offset);
        if self.direction == Direction::Backward {
            self.batch_rows.reverse();
        }
        self.rows.extend(self.batch_rows.drain(..));
    }

    /// The rows in the direction of the scan, and the next stride, which grows until its records take `bytes_max` of memory.
    pub fn close(self, bytes_max: usize, rows_max: usize) -> (VecDeque<Row<T>>, Stride) {
        let growth = (bytes_max / self.bytes.max(1)).clamp(1, GROWTH_MAX);
        let stride = Stride {
            offsets: (self.offsets.end - self.offsets.start).max(1).saturating_mul(growth as i64),
            rows_max: (self.stride.rows_max * growth).min(rows_max),
            ..self.stride
        };
        let rows = self.rows.into_iter().map(|(row, _)| row);
        (if self.direction == Direction::Forward { rows.collect() } else { rows.rev().collect() }, stride)
    }
}
