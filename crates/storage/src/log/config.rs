//! A log's configuration, what is known about it before it is opened, and its errors.

use std::fmt;
use std::io;
use std::sync::Arc;

use ottla_protocol::ids::Offset;
use thiserror::Error;

use crate::files::{CacheMiss, is_no_space, is_out_of_files, is_unreadable};

/// A log's settings. They mean the same as Kafka's topic settings of the same names; -1 means "none" where it does in Kafka.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is closed before it would grow beyond this.
    pub segment_bytes: u64,
    /// `segment.ms`: a segment is closed when a batch's timestamp is this much later than the first one's; by the clock if that has
    /// none.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: up to this much is subtracted from `segment_ms`, so that segments do not all close together.
    pub segment_jitter_ms: i64,
    /// `index.interval.bytes`: about one index entry per this many bytes of log.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: a segment is closed when its index would grow beyond this.
    pub segment_index_bytes: u64,
    /// `retention.ms`; -1: forever.
    pub retention_ms: i64,
    /// `retention.bytes`; -1: unlimited.
    pub retention_bytes: i64,
    /// `local.retention.ms` of a tiered topic, with -2 resolved; -1: forever.
    pub local_retention_ms: i64,
    /// `local.retention.bytes` of a tiered topic, with -2 resolved; -1: unlimited.
    pub local_retention_bytes: i64,
    /// `file.delete.delay.ms`: how long the renamed files of a deleted segment stay.
    pub file_delete_delay_ms: i64,
    /// `cleanup.policy` contains `delete`: retention applies.
    pub delete_enabled: bool,
    /// `cleanup.policy` contains `compact`: the log is cleaned, and offsets may have gaps between batches.
    pub compact_enabled: bool,
    /// `min.cleanable.dirty.ratio`: a log is cleaned when more than this share of it is dirty.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records are not cleaned.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: older records are cleaned whatever the ratio is. It also limits `segment_ms` of a compacted log.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones stay after the cleaning that first reached them.
    pub delete_retention_ms: i64,
    /// Not a setting, but part of the cluster's metadata. Recovery needs it.
    pub copy: CopyState,
    /// Metadata, too: where the log begins for clients, once a part of it was uploaded.
    pub tiered_start: Option<Offset>,
}

/// No copied batch ends beyond this offset, so that a log has room to grow after its copy.
pub const COPIED_OFFSET_MAX: Offset = Offset(1 << 62);

/// Whether a log begins with the batches of another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyState {
    /// It does not.
    #[default]
    None,
    /// It is being filled with them, and retention removes none.
    Closed {
        /// Tells the run that may append from earlier ones.
        epoch: i32,
    },
    /// The copy has ended.
    Opened {
        /// Where it has ended. All producer state is dropped there, since the same ids may be in use in this cluster.
        mark: Offset,
    },
    /// It takes only the markers of its own open transactions, and neither retention nor compaction removes anything.
    Sealed {
        /// Tells the run that has sealed it from earlier ones.
        epoch: i32,
        /// That of an earlier copy; 0 without one.
        mark: Offset,
    },
}

impl CopyState {
    /// The batches below this offset are copies.
    #[must_use]
    pub fn mark(self) -> Offset {
        match self {
            Self::None => Offset(0),
            Self::Closed { .. } => Offset(i64::MAX),
            Self::Opened { mark } | Self::Sealed { mark, .. } => mark.min(COPIED_OFFSET_MAX),
        }
    }

    /// Whether the copy is under way, or the log is sealed.
    #[must_use]
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Closed { .. } | Self::Sealed { .. })
    }

    /// Whether the log is sealed.
    #[must_use]
    pub fn is_sealed(self) -> bool {
        matches!(self, Self::Sealed { .. })
    }
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3600 * 1000,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            retention_ms: 7 * 24 * 3600 * 1000,
            retention_bytes: -1,
            local_retention_ms: -1,
            local_retention_bytes: -1,
            file_delete_delay_ms: 60_000,
            delete_enabled: true,
            compact_enabled: false,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 3600 * 1000,
            copy: CopyState::None,
            tiered_start: None,
        }
    }
}

/// What is known about a log before its files are read: the log directory's checkpoints and its clean-shutdown marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenFrom {
    /// From `log-start-offset-checkpoint`; 0 if absent.
    pub log_start_offset: Offset,
    /// From `recovery-point-offset-checkpoint`: everything below was on disk; 0 if absent.
    pub recovery_point: Offset,
    /// From `cleaner-offset-checkpoint`: where compaction continues; 0 if absent.
    pub cleaned_to: Offset,
    /// The directory was shut down cleanly: nothing is scanned.
    pub clean: bool,
}

/// What recovery did when the log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes of log that were read and checked.
    pub scanned_bytes: u64,
    /// Bytes cut off at the end, not counting the filler that follows the last batch of an active segment.
    pub cut_bytes: u64,
    /// Where the log was cut: its new end offset.
    pub cut_at: Option<Offset>,
    /// Index files that were rebuilt.
    pub indexes_rebuilt: u32,
    /// Whether producers came from a snapshot (false: from the log alone).
    pub producers_from_snapshot: bool,
    /// Damage that was cut off although it was more than a torn end, because the caller allowed it.
    pub damage: Option<DamagedRange>,
    /// What an operator should know: files that were damaged or missing, although no record is lost.
    pub warnings: Vec<String>,
}

/// What to do about damage that is not a torn end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// The log is not opened. Only its indexes may have been changed.
    Refuse,
    /// Like `Refuse`, unless no intact batch follows the damage: then the log ends before it. For a replica that can fetch the rest
    /// from a leader.
    CutEnd,
    /// Everything from the first damage on is cut off, if it lies above the recovery point or in a segment that is checked. For an
    /// operator who has decided to lose it.
    Cut,
    /// Like `Refuse`, for the only replica of a partition. It keeps the offsets of a lost end that an operator has accepted, and takes a
    /// directory with an unreadable topic id for its own.
    OnlyReplica {
        /// The records below this offset are in the bucket, so the first segments may be missing up to there. 0 without tiering.
        uploaded_end: Offset,
    },
}

/// A part of a log that is damaged or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The segment's `.log` file.
    pub file: String,
    /// Byte position of the first bad batch.
    pub position: u64,
    /// First offset that cannot be read.
    pub from: Offset,
    /// Where the next whole batch begins, if there is one.
    pub until: Option<Offset>,
    /// What is wrong at `position`.
    pub why: String,
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged at byte {} (offset {}", self.file, self.position, self.from)?;
        match self.until {
            Some(until) => write!(f, ", intact batches follow from offset {until}")?,
            None => write!(f, ", below the recovery point")?,
        }
        write!(f, "): {}", self.why)
    }
}

/// Why an operation on a log failed.
#[derive(Clone, Debug, Error)]
pub enum LogError {
    /// The offset is not in the log.
    #[error("offset {asked} is out of range: the log holds {start} to {end}")]
    OffsetOutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The log's first offset.
        start: Offset,
        /// The log's end (exclusive).
        end: Offset,
    },
    /// No space left on the device. A partial write was cut off, and the log can still be used.
    #[error("no space left for the log")]
    NoSpace,
    /// The log holds something wrong or lacks something. Nothing was changed.
    #[error("{0}")]
    Damaged(Box<DamagedRange>),
    /// A write or sync failed earlier: what is on disk is unknown, and nothing can be appended any more.
    #[error("the log is fenced: {0}")]
    Failed(String),
    /// A read or an operation on files failed.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// The system's error.
        source: Arc<io::Error>,
        /// Whether the operation was a read.
        is_read: bool,
    },
    /// The batch does not continue the log, or does not fit a segment.
    #[error("batch cannot be appended: {0}")]
    InvalidAppend(String),
}

impl LogError {
    /// A file operation other than a [read](Self::read) failed.
    #[must_use]
    pub fn io(what: impl Into<String>, source: io::Error) -> Self {
        Self::Io { what: what.into(), source: Arc::new(source), is_read: false }
    }

    /// A read failed. While a log is being opened, a device error in a read counts as damage of that log.
    #[must_use]
    pub fn read(what: impl Into<String>, source: io::Error) -> Self {
        Self::Io { what: what.into(), source: Arc::new(source), is_read: true }
    }

    /// Whether there was no disk space; a retry may succeed once there is some.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        match self {
            Self::NoSpace => true,
            Self::Io { source, .. } => is_no_space(source),
            Self::OffsetOutOfRange { .. } | Self::Damaged(_) | Self::Failed(_) | Self::InvalidAppend(_) => {
                false
            }
        }
    }

    /// The bytes that a read of cached data has lacked. Nothing is wrong with the log, and the read can be repeated once they are loaded.
    #[must_use]
    pub fn cache_miss(&self) -> Option<&CacheMiss> {
        let Self::Io { source, .. } = self else { return None };
        source.get_ref()?.downcast_ref()
    }

    /// Whether a file has lost its data. Only the errors of reads show that.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, Self::Io { source, is_read: true, .. } if is_unreadable(source))
    }

    /// Whether there was no file descriptor left: nothing is wrong with the log, and a retry may soon succeed.
    #[must_use]
    pub fn is_out_of_files(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_out_of_files(source))
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_device_errors_in_reads_are_damage() {
        assert!(LogError::read("any text", Errno::IO.into()).is_unreadable());
        assert!(!LogError::read("cannot read", Errno::MFILE.into()).is_unreadable());
        assert!(!LogError::io("cannot read", Errno::IO.into()).is_unreadable());
    }
}
