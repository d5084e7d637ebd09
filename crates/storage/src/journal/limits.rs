//! How much the journal takes.

use crate::files::DIRECT_BLOCK_BYTES;

/// A file may hold [`JournalLimits::file_bytes`] for each so many logs with entries in it. Retiring it costs a write for each of them,
/// however little they have.
pub(super) const LOGS_PER_FILE_SIZE: usize = 250;
/// But at most this many times, which bounds the time of a replay.
const FILE_SIZES_MAX: usize = 4;

/// The sizes from which all others follow. Tests and the simulation make them small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalLimits {
    /// An append up to this size is small: it may be buffered, and writing it twice costs less than a sync on any disk.
    pub entry_bytes: u64,
    /// A file of this size is full, unless it has entries of very many logs.
    pub file_bytes: u64,
    /// Up to this many segments are synced one by one, more with their whole file system.
    pub few_segments: usize,
    /// Frames begin at multiples of this: a power of two from 512 to 4,096.
    pub block_bytes: u64,
    /// The memory of all write buffers.
    pub buffer_bytes: u64,
    /// More unsynced bytes than this are a backlog, in which light and heavy writers are separated.
    pub backlog_bytes: u64,
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self {
            entry_bytes: 64 << 10,
            file_bytes: 32 << 20,
            few_segments: 32,
            block_bytes: DIRECT_BLOCK_BYTES as u64,
            buffer_bytes: 64 << 20,
            backlog_bytes: 768 << 10,
        }
    }
}

impl JournalLimits {
    /// The sync of one log does not wait for the pacer if it has at most this many bytes.
    #[must_use]
    pub fn unpaced_bytes(&self) -> u64 {
        self.backlog_bytes / 6
    }

    /// Whether so many logs have gathered enough that one write for each costs less than writing all bytes
    /// twice: by default 32 KiB on average, and 6 MiB to share the commit of the file system.
    #[must_use]
    pub fn is_deep_backlog(&self, logs: usize, size_bytes: u64) -> bool {
        size_bytes >= 8 * self.backlog_bytes && size_bytes >= logs as u64 * self.backlog_bytes / 24
    }

    /// The size at which a file with entries of so many logs is full.
    pub(super) fn full_bytes(&self, logs: usize) -> u64 {
        self.file_bytes.saturating_mul((logs / LOGS_PER_FILE_SIZE).clamp(1, FILE_SIZES_MAX) as u64)
    }

    /// A write of this size is efficient by itself. A log's buffer holds no more, and a larger batch is always synced in its segment:
    /// the journal would halve the rate of a saturated disk.
    pub(crate) fn large_bytes(&self) -> u64 {
        4 * self.entry_bytes
    }

    /// Keeps the measured size at which a second write costs as much as a sync within reason.
    #[must_use]
    pub fn break_even_bytes(&self, measured_bytes: u64) -> u64 {
        measured_bytes.clamp(self.entry_bytes, 16 * self.entry_bytes)
    }
}
