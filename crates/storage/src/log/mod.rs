//! One partition's log: a directory of segments. Its owner guards it with a lock. It uses no clock, no threads and no async code.
//!
//! Appending writes at the end of the active segment. Syncing runs beside it, by tickets, the oldest segment first. A segment that
//! begins before the previous one is synced has a marker file until then, so that recovery can tell a hole between them from data
//! loss. A roll does not sync, since it is on the hot path.

mod abort_indexes;
mod active;
mod append;
mod aside;
mod clean;
mod committed;
mod config;
mod copy;
mod copy_mark;
mod deleted;
mod durability;
mod epoch_file;
mod invariants;
mod journal_write;
mod journaled;
mod moving;
pub(crate) mod producer_history;
mod read;
mod recovery;
mod removal_offset;
mod repair;
mod resume_files;
mod retention;
mod roll;
mod rolled;
mod segment_list;
mod segments;
mod shared_files;
mod snapshots;
mod stable;
mod staged;
mod start_producers;
mod store;
mod sync;
mod tiered;
mod trim;

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;

use crate::epochs::LeaderEpochs;
use crate::files::is_unreadable;
use crate::meta::PartitionMetadata;
use crate::planted::{Bug, planted};
use crate::producers::{ProducerError, ProducerStates, SequenceCheck};
use crate::segment::SegmentError;

use epoch_file::EpochFile;
use snapshots::Snapshots;
use stable::Unstable;
use store::SegmentStore;

pub(crate) use abort_indexes::Indexing;
pub(crate) use clean::{
    CLEANED_SUFFIX, GAPS_FILE, SWAP_SUFFIX, SWAPPED_EXTENSIONS, SourceSegment, read_gaps_below,
    write_gaps_below,
};
pub use clean::{Cleanable, CleaningPlan, CleaningPlanner, LogCleaner, PlanStamp, Swapped};
pub use committed::{CommittedRead, READ_ABORTS_MAX};
pub use config::{
    COPIED_OFFSET_MAX, CopyState, DamagedRange, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport,
};
pub use copy::{CopyProgress, LogCopy};
pub use deleted::Removal;
pub use journal_write::{JournalTicket, JournalWrite};
pub use journaled::Acknowledged;
pub use moving::MoveError;
pub use read::{
    LogSlice, PacedSlice, ScanRange, SegmentReader, TimestampOffset, UntimedSegment, first_by_timestamp,
    first_records, max_by_timestamp,
};
pub use removal_offset::RemovalOffset;
pub use repair::LogRepair;
pub(crate) use resume_files::ResumeFiles;
pub use resume_files::{ResumeThreshold, ResumeWrite};
pub use retention::{LogRetention, RemovedSegment};
pub(crate) use rolled::UNSYNCED_MARK;
pub(crate) use segment_list::SegmentList;
pub use staged::StagedFiles;
pub use sync::SyncTicket;
pub use tiered::{LocalSegment, LocalTier, Outcome, first_markers};
pub(crate) use trim::SIDE_EXTENSIONS;

/// One partition's log. All offsets are absolute, and end offsets are exclusive.
#[derive(Debug)]
pub struct Log {
    store: SegmentStore,
    config: LogConfig,
    /// Where compaction continues. Below, each key occurs at most once, not counting records that DeleteRecords has hidden.
    cleaned_to: Offset,
    removal_offset: RemovalOffset,
    epochs: EpochFile,
    producers: ProducerStates,
    snapshots: Snapshots,
    unstable: Unstable,
}

impl Log {
    /// Joins the parts that recovery has read from the log's directory. Recovery then finds the log's end and replays its producers.
    fn new(
        store: SegmentStore,
        config: LogConfig,
        epochs: EpochFile,
        cleaned_to: Offset,
        removal_offset: RemovalOffset,
    ) -> Self {
        Self {
            store,
            config,
            cleaned_to,
            removal_offset,
            epochs,
            producers: ProducerStates::default(),
            snapshots: Snapshots::default(),
            unstable: Unstable::default(),
        }
    }

    /// The log's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.store.dir
    }

    /// First offset that can be read here.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.store.start_offset()
    }

    /// The next record's offset.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.store.end_offset()
    }

    /// Everything below is deleted durably. At most [`Log::start_offset`].
    #[must_use]
    pub fn durable_start(&self) -> Offset {
        self.store.durability.start()
    }

    /// Everything below is on disk.
    #[must_use]
    pub fn durable_offset(&self) -> Offset {
        if planted(Bug::AckBeforeSync) { self.end_offset() } else { self.store.durability.end() }
    }

    /// The recovery point to checkpoint. Recovery learns leader epochs from the segments that it reads, which begin at the recovery
    /// point. So this point must not pass a segment with an epoch that is not in the epoch file. An epoch is missing there after a full
    /// disk, or a crash before the next roll; if it were lost, replicas would truncate at different offsets.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        let durable = self.store.durability.end();
        let is_behind =
            |start: &Offset| self.store.segments.index_of(*start) < self.store.segments.index_of(durable);
        let missing = self.epochs.first_unwritten(self.start_offset());
        missing.filter(is_behind).map_or(durable, |start| start.min(durable))
    }

    /// Whether something waits for a sync.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.store.durability.is_dirty() || self.epochs.is_due()
    }

    /// Whether a sync would change what is known to be on disk.
    #[must_use]
    pub fn wants_sync(&self) -> bool {
        let is_ahead =
            self.durable_offset() < self.end_offset() || self.store.durability.start() < self.start_offset();
        // A log without files has nothing to sync.
        self.is_dirty() || (is_ahead && !self.store.segments.is_empty())
    }

    /// Whether closed segments wait for a sync. Their files stay open until then, even if the segments are deleted.
    #[must_use]
    pub fn has_unsynced_segments(&self) -> bool {
        self.store.durability.has_unsynced_segments()
    }

    /// Whether this log should be synced soon to free file descriptors: files with unsynced data stay open, and all logs together
    /// have too many.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.store.descriptors.is_crowded()
    }

    /// Why nothing can be appended any more: a write or sync failed, or the log is closed.
    #[must_use]
    pub fn fenced(&self) -> Option<&str> {
        self.store.fenced.as_deref()
    }

    /// Bytes of all segments, without indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.store.size_bytes()
    }

    /// How many segments there are.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.store.segments.len()
    }

    /// The start offsets of the leader epochs.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochs {
        self.epochs.current()
    }

    /// Records that a leader epoch begins at the end of the log, before its first batch.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs.assign(epoch, self.end_offset());
    }

    /// The producers whose batches are in the log.
    #[must_use]
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Checks producer epoch and sequence of a client's batch before the leader appends it; see
    /// [`ProducerStates::check_behind_gaps`].
    pub fn check_producer(&self, header: &BatchHeader, now_ms: i64) -> Result<SequenceCheck, ProducerError> {
        // The producer state is complete for what this leader has appended itself, since its leadership began.
        let led_from = self.epochs().latest().map_or(self.store.gaps_below, |latest| latest.start_offset);
        self.producers.check_behind_gaps(header, self.store.gaps_below.min(led_from), now_ms)
    }

    /// Forgets producers that have not written for `expiration_ms`; see [`ProducerStates::expire`].
    pub fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) -> usize {
        let (segments, mut modified) = (&self.store.segments, BTreeMap::new());
        // Batches of the active segment may still be in a write buffer, so its file's time proves nothing.
        let settled_count = segments.len().saturating_sub(usize::from(segments.begun_ms().is_some()));
        self.producers.expire(now_ms, expiration_ms, |offset| {
            *modified.entry(segments.index_of(offset)).or_insert_with_key(|&index| {
                let segment = segments.get(index).filter(|_| index < settled_count);
                // A file that cannot be examined only delays the expiry.
                segment.and_then(|segment| retention::file_ms(segment).ok()).unwrap_or(i64::MAX)
            })
        })
    }

    /// Forgets producers while there are more than `count_max`; see [`ProducerStates::bound`].
    pub fn bound_producers(&mut self, count_max: usize, before_ms: i64) -> usize {
        self.producers.bound(count_max, before_ms)
    }

    /// Sets the topic that the log's directory will name if it has to be made.
    pub fn set_metadata(&mut self, metadata: PartitionMetadata) {
        self.store.metadata = Some(metadata);
    }

    /// The log's settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Base offset of the segment that holds `offset`.
    #[must_use]
    pub fn segment_start(&self, offset: Offset) -> Offset {
        self.store.segment_start(offset)
    }
}

/// The error for the segment file at `path`, which was read to find offset `from`. A sector that cannot be read is damage to this log,
/// not a failure of the whole device.
pub(crate) fn read_error(path: &Path, from: Offset, error: SegmentError) -> LogError {
    let (position, why) = match error {
        SegmentError::Io(source) if is_unreadable(&source) => (0, format!("it cannot be read: {source}")),
        SegmentError::Io(source) => return LogError::read(format!("cannot read {}", path.display()), source),
        SegmentError::Bad { position, why } => (position, why.to_string()),
    };
    LogError::Damaged(Box::new(DamagedRange {
        file: path.display().to_string(),
        position,
        from,
        until: None,
        why,
    }))
}
