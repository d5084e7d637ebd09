//! The metadata log on disk.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::Files;
use ottla_storage::log::{Log, LogConfig, LogError, OpenFrom};

use crate::entry::{EntryError, LogEntry};
use crate::error::OpenError;
use crate::hard_state::HardState;
use crate::limits::{READ_BYTES, ROLL_BYTES, SEGMENT_BYTES};

/// File descriptors that the metadata log may keep open.
const DESCRIPTORS_MAX: usize = 16;

/// The log. An entry's index is its offset, its term the leader epoch.
pub(crate) struct MetadataLog {
    log: Log,
    /// Bytes that this process has appended to the last segment.
    segment_bytes: u64,
}

impl MetadataLog {
    /// Opens the log and syncs it. All entries that `state` names as committed must be intact; a torn end above them is truncated.
    /// Entries that it names as purged are missing.
    pub(crate) fn open(
        files: &Arc<dyn Files>,
        dir: PathBuf,
        state: &HardState,
        now_ms: i64,
    ) -> Result<Self, OpenError> {
        let descriptors = Descriptors::new(files.clone(), DESCRIPTORS_MAX);
        // Entries are never deleted by age or size, only when a snapshot replaces them, and then immediately.
        let config = LogConfig {
            segment_bytes: SEGMENT_BYTES,
            retention_ms: -1,
            retention_bytes: -1,
            delete_enabled: false,
            file_delete_delay_ms: 0,
            ..LogConfig::default()
        };
        let start = state.purged.map_or(0, |purged| purged.index + 1);
        // If a snapshot contains all committed entries, the log may end before it: the power may have failed before the log was emptied.
        let recovery_point = if state.committed < start { 0 } else { state.committed + 1 };
        let from = OpenFrom {
            log_start_offset: Offset(start),
            recovery_point: Offset(recovery_point),
            ..OpenFrom::default()
        };
        let (mut log, report) = Log::open(&descriptors, dir, config, from, now_ms)?;
        if let Some(at) = report.cut_at.filter(|_| report.cut_bytes > 0) {
            tracing::warn!(
                index = at.0,
                bytes = report.cut_bytes,
                "truncated an incomplete write at the end of the metadata log"
            );
        }
        // Entries below the start are in a snapshot, whether this log ever had them or not.
        let (end, committed) = (log.end_offset().0, state.committed);
        if end <= committed && committed >= start {
            return Err(OpenError::LogTooShort { end, committed });
        }
        if log.start_offset().0 > start {
            return Err(OpenError::LogGap { start: log.start_offset().0, expected: start });
        }
        // What survived a crash may only be in the page cache, and is about to count as committed.
        log.sync()?;
        let segment_bytes = if log.segment_count() == 1 { log.size_bytes() } else { 0 };
        Ok(Self { log, segment_bytes })
    }

    /// Index of the first entry.
    pub(crate) fn start(&self) -> i64 {
        self.log.start_offset().0
    }

    /// Index of the next entry.
    pub(crate) fn end(&self) -> i64 {
        self.log.end_offset().0
    }

    /// Appends an entry. It is on disk only after [`MetadataLog::sync`].
    pub(crate) fn append(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        now_ms: i64,
    ) -> Result<(), LogError> {
        if self.segment_bytes >= ROLL_BYTES {
            // With a new segment from time to time, a purge finds whole segments to remove.
            self.log.roll()?;
            self.segment_bytes = 0;
        }
        self.log.append(header, payload, now_ms)?;
        self.segment_bytes += header.size_bytes() as u64;
        Ok(())
    }

    /// Syncs all entries to disk. Blocks.
    pub(crate) fn sync(&mut self) -> Result<(), LogError> {
        self.log.sync().map(|_| ())
    }

    /// Removes the entry at `index` and all later ones, durably.
    pub(crate) fn truncate_to(&mut self, index: i64, now_ms: i64) -> Result<(), LogError> {
        self.segment_bytes = 0;
        self.log.truncate_to(Offset(index), now_ms)
    }

    /// Purges the entries before `start`, which the caller has recorded. If `start` is beyond the end, the log continues from there.
    pub(crate) fn purge_to(&mut self, start: i64, now_ms: i64) -> Result<(), LogError> {
        if start > self.end() {
            self.segment_bytes = 0;
            self.log.truncate_all_and_start_at(Offset(start), now_ms)?;
        } else {
            self.log.retention().advance_start_offset(Offset(start), now_ms)?;
        }
        if let Err(error) = self.log.retention().remove_deleted(now_ms) {
            tracing::warn!(%error, "cannot remove purged segments of the metadata log");
        }
        Ok(())
    }

    /// Entries from `from` on, about 1 MiB of them; none at the end.
    pub(crate) fn read(&self, from: i64) -> Result<Vec<LogEntry>, OpenError> {
        self.read_below(from, self.end())
    }

    /// [`MetadataLog::read`], limited to entries below `end`.
    pub(crate) fn read_below(&self, from: i64, end: i64) -> Result<Vec<LogEntry>, OpenError> {
        if from >= end.min(self.end()) {
            return Ok(Vec::new());
        }
        let slice = self.log.read(Offset(from), self.log.end_offset(), READ_BYTES, true)?;
        let mut bytes = vec![0; slice.len_bytes()];
        let mut at = 0;
        while at < bytes.len() {
            match slice.read_at(&mut bytes[at..], at).map_err(OpenError::Io)? {
                0 => break,
                count => at += count,
            }
        }
        let mut entries = Vec::new();
        let mut rest = &bytes[..at];
        let mut index = from;
        // The last batch of a slice may be incomplete.
        while rest.len() >= HEADER_BYTES && index < end {
            let damaged = |error: EntryError| OpenError::Entry { index, error };
            let size = BatchHeader::parse(rest).map_err(|error| damaged(error.into()))?.size_bytes();
            let Some(batch) = rest.get(..size) else { break };
            let entry = LogEntry::decode(batch).map_err(damaged)?;
            // The checksum of a batch does not cover its offset.
            if entry.index != index {
                return Err(OpenError::LogGap { start: entry.index, expected: index });
            }
            entries.push(entry);
            rest = &rest[size..];
            index += 1;
        }
        Ok(entries)
    }

    /// Closes the log cleanly.
    pub(crate) fn close(&mut self) -> Result<(), LogError> {
        self.log.close()
    }
}
