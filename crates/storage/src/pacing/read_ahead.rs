//! Read-ahead for segment files, in which the kernel's is disabled: with a large `read_ahead_kb`, a single
//! read would queue megabytes on the device ahead of every sync. For the exception, see `kernel_read_ahead`.

use std::ops::Range;

use crate::files::File;

/// The unit of read-ahead. The kernel truncates a larger request to a limit that depends on the device.
pub(super) const BLOCK_BYTES: u64 = 128 << 10;
/// A read that skips at most this much is sequential: reading the gap is cheaper than another request.
const GAP_BYTES_MAX: u64 = 64 << 10;
/// Read-ahead begins after this many sequential bytes, so that an index lookup does not start it.
const SEQUENTIAL_BYTES_MIN: u64 = 16 << 10;
/// Maximum read-ahead of a scan that does not wait for the pacer.
const UNPACED_BYTES_MAX: u64 = 1 << 20;

/// Detects sequential reads. The read-ahead grows with the distance that they have covered.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    /// From the start of the first sequential read to the end of the last one.
    sequence: Range<u64>,
    prefetched_to: u64,
}

impl ReadAhead {
    /// Records a read, and returns how many bytes are worth reading ahead.
    pub(super) fn note(&mut self, read: Range<u64>) -> u64 {
        let Range { start, end } = self.sequence;
        if start == end || !(start..=end + GAP_BYTES_MAX).contains(&read.start) {
            *self = Self { sequence: read.clone(), prefetched_to: 0 };
        }
        self.sequence.end = read.end;
        let covered_bytes = read.start - self.sequence.start;
        if covered_bytes < SEQUENTIAL_BYTES_MIN { 0 } else { covered_bytes }
    }

    /// To be called before each read of a scan that stops at `end`. Never waits for the pacer, so it can be
    /// used in recovery and under a lock.
    pub(crate) fn before_read(&mut self, file: &dyn File, read: Range<u64>, end: u64) {
        let ahead_bytes = self.note(read.clone()).min(UNPACED_BYTES_MAX);
        if ahead_bytes > 0 && self.prefetched_to < end.min(read.end + ahead_bytes / 2) {
            let until = end.min((read.end + ahead_bytes).next_multiple_of(BLOCK_BYTES));
            prefetch(file, self.prefetched_to.max(read.start)..until);
            self.prefetched_to = until;
        }
    }
}

/// Starts reading all of `range` into the page cache.
pub(super) fn prefetch(file: &dyn File, range: Range<u64>) {
    for start in range.clone().step_by(BLOCK_BYTES as usize) {
        file.prefetch(start..range.end.min(start + BLOCK_BYTES));
    }
}
