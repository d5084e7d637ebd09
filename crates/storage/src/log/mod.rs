//! One partition's log: a directory of segments. Its owner guards it with a lock. It uses no clock, no threads and no async code.
//!
//! Appending writes at the end of the active segment. Syncing runs beside it, by tickets, the oldest segment first. A segment that
//! begins before the previous one is synced has a marker file until then, so that recovery can tell a hole between them from data
//! loss. A roll does not sync, since it is on the hot path.

mod abort_indexes;
mod append;
mod clean;
mod committed;
mod config;
mod copy;
mod journaled;
mod moving;
mod read;
mod rolled;
mod shared_files;
mod stable;
mod staged;
mod start_producers;
mod sync;
mod trim;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;
use rustix::io::Errno;

use crate::descriptors::Descriptors;
use crate::epochs::{EpochStart, LeaderEpochs};
use crate::files::{File, Files};
use crate::meta::PartitionMetadata;
use crate::planted::{Bug, planted};
use crate::producers::{ProducerError, ProducerStates, SequenceCheck};
use crate::recovery::Found;
use crate::segment::{Segment, SegmentError, segment_path};

use journaled::Journaled;
use rolled::{Pinned, Rolled};
use shared_files::SharedFiles;
use stable::Unstable;

pub use crate::recovery::OnDamage;
pub(crate) use abort_indexes::{IndexSource, Indexing};
pub(crate) use clean::{
    CLEANED_SUFFIX, GAPS_FILE, SWAP_SUFFIX, SWAPPED_EXTENSIONS, SourceSegment, read_gaps_below,
    write_gaps_below,
};
pub use clean::{Cleanable, CleaningPlan, PlanStamp, Swapped};
pub use committed::{CommittedRead, READ_ABORTS_MAX};
pub use config::{COPIED_OFFSET_MAX, CopyState, DamagedRange, LogConfig, LogError, OpenFrom, RecoveryReport};
pub use copy::{CopyProgress, LogCopy};
pub use moving::MoveError;
pub use read::{
    LogSlice, ScanRange, TimestampOffset, UntimedSegment, first_by_timestamp, first_records, max_by_timestamp,
};
pub(crate) use rolled::UNSYNCED_MARK;
pub use staged::StagedFiles;
pub use sync::SyncTicket;
pub(crate) use trim::SIDE_EXTENSIONS;
pub use trim::{Removal, RemovedSegment};

/// One partition's log. All offsets are absolute, and end offsets are exclusive.
#[derive(Debug)]
pub struct Log {
    pub(crate) descriptors: Arc<Descriptors>,
    pub(crate) dir: PathBuf,
    pub(crate) config: LogConfig,
    /// Content of the directory's `partition.metadata`, if it is to have one.
    metadata: Option<PartitionMetadata>,
    /// In offset order; the last one is active. Empty before the first append and after the log was emptied.
    pub(crate) segments: VecDeque<Segment>,
    pub(crate) start_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) durable_start: Offset,
    pub(crate) durable_offset: Offset,
    /// Where compaction continues. Below, each key occurs at most once, not counting records that DeleteRecords has hidden.
    pub(crate) cleaned_to: Offset,
    /// Below this offset there may be gaps, whatever the cleanup policy is now. A file beside the segments holds it.
    pub(crate) gaps_below: Offset,
    pub(crate) epochs: LeaderEpochs,
    /// The epochs have changed since their file was last due to be written. That happens when a segment is closed: until then the
    /// active segment's batches hold them, and every unclean opening reads those.
    pub(crate) epochs_changed: bool,
    pub(crate) producers: ProducerStates,
    unstable: Unstable,
    pub(crate) unsynced: Unsynced,
    /// Recovery did not sync the active segment: its file on disk may still be longer than in the page cache.
    pub(crate) is_cut_unsynced: bool,
    /// The leader epochs known to be in their file on disk.
    pub(crate) epochs_on_disk: LeaderEpochs,
    shared_files: Arc<SharedFiles>,
    /// Counts truncations and moves. A sync that began before one says nothing about data appended after it.
    truncations: u64,
    /// Data of the outstanding ticket. How much of it is on disk is unknown.
    in_flight: InFlight,
    journaled: Journaled,
    /// When the active segment got its first batch since it was created, or since the log was opened. Its age counts from here if
    /// its batches have no timestamps.
    begun_ms: Option<i64>,
    /// Whether anything was written since the log was opened as clean.
    pub(crate) is_changed: bool,
    /// The log's end when the last producer snapshot was made, so that none is written twice.
    pub(crate) snapshot_at: Option<Offset>,
    /// Bytes of the segments that were closed since that snapshot.
    unnoted_bytes: u64,
    deleted: Vec<trim::Deleted>,
    fenced: Option<String>,
}

/// What the next sync has to bring to disk.
#[derive(Debug, Default)]
pub(crate) struct Unsynced {
    /// Closed segments, the oldest first.
    rolled: Vec<Arc<Rolled>>,
    /// The active segment's file, pinned, when it has unsynced data.
    data: Option<Pinned>,
    /// Where that data begins, if the file was only appended to since.
    tail_from: Option<u64>,
    pub(crate) epochs: bool,
    /// The log's directory may hold names that are not on disk.
    pub(crate) dir: bool,
    /// The name of the directory itself, and its `partition.metadata`, may not be on disk.
    pub(crate) parent: bool,
}

/// The data of an outstanding ticket.
#[derive(Debug, Default)]
struct InFlight {
    rolled: Vec<Arc<Rolled>>,
    data: Option<Arc<dyn File>>,
    /// While it lives, the journal may take the ticket.
    offer: Option<Arc<()>>,
}

impl InFlight {
    fn is_empty(&self) -> bool {
        self.rolled.is_empty() && self.data.is_none()
    }
}

impl Log {
    /// Opens the log in `dir`, which may be absent (the first append makes it). After an unclean stop, everything from
    /// `from.recovery_point` on is read and checked, and a torn end is cut off.
    ///
    /// # Errors
    /// `Damaged` if more than a torn end was lost: only indexes were changed then (see [`Log::open_with`]). `Io`.
    pub fn open(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        Self::open_with(descriptors, dir, config, from, OnDamage::Refuse, now_ms)
    }

    /// Like [`Log::open`], but `on_damage` decides about damage that is not a torn end.
    ///
    /// # Errors
    /// `Damaged` unless it is cut; `Io`.
    pub fn open_with(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let log = Self::without_segments(descriptors, dir, config, from);
        crate::recovery::recover(log, from, Found::MaybeUnsynced, on_damage, now_ms)
    }

    /// Like [`Log::open_with`], if [`Files::sync_file_system`] has succeeded since the log was last written to: what a killed process
    /// has left is not synced once more, unless it is on another file system.
    ///
    /// # Errors
    /// As [`Log::open_with`].
    pub fn open_synced(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let log = Self::without_segments(descriptors, dir, config, from);
        let found =
            if log.files().is_on_other_file_system(&log.dir) { Found::MaybeUnsynced } else { Found::Synced };
        crate::recovery::recover(log, from, found, on_damage, now_ms)
    }

    fn without_segments(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        config: LogConfig,
        from: OpenFrom,
    ) -> Self {
        Self {
            descriptors: Arc::clone(descriptors),
            dir,
            config,
            metadata: None,
            segments: VecDeque::new(),
            start_offset: from.log_start_offset,
            end_offset: from.log_start_offset,
            durable_start: from.log_start_offset,
            durable_offset: from.log_start_offset,
            cleaned_to: from.cleaned_to,
            gaps_below: Offset(0),
            epochs: LeaderEpochs::default(),
            epochs_changed: false,
            epochs_on_disk: LeaderEpochs::default(),
            shared_files: Arc::default(),
            producers: ProducerStates::default(),
            unstable: Unstable::default(),
            unsynced: Unsynced::default(),
            is_cut_unsynced: false,
            truncations: 0,
            in_flight: InFlight::default(),
            journaled: Journaled::default(),
            begun_ms: None,
            is_changed: false,
            snapshot_at: None,
            unnoted_bytes: 0,
            deleted: Vec::new(),
            fenced: None,
        }
    }

    /// The log's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// First offset that can be read.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// The next record's offset.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Everything below is deleted durably. At most [`Log::start_offset`].
    #[must_use]
    pub fn durable_start(&self) -> Offset {
        self.durable_start
    }

    /// Everything below is on disk.
    #[must_use]
    pub fn durable_offset(&self) -> Offset {
        if planted(Bug::AckBeforeSync) { self.end_offset } else { self.durable_offset }
    }

    /// The recovery point to checkpoint. Recovery learns leader epochs from the segments that it reads, which begin at the recovery
    /// point. So this point must not pass a segment with an epoch that is not in the epoch file. An epoch is missing there after a full
    /// disk, or a crash before the next roll; if it were lost, replicas would truncate at different offsets.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        if self.epochs == self.epochs_on_disk {
            return self.durable_offset;
        }
        // Deleting records does not rewrite the file; opening the log truncates its content in the same way.
        let mut on_disk = self.epochs_on_disk.clone();
        on_disk.truncate_from_start(self.start_offset);
        let is_missing = |epoch: &&EpochStart| !on_disk.entries().contains(epoch);
        let missing = self.epochs.entries().iter().find(is_missing).map(|epoch| epoch.start_offset);
        let is_behind = |start: &Offset| self.segment_index(*start) < self.segment_index(self.durable_offset);
        missing.filter(is_behind).map_or(self.durable_offset, |start| start.min(self.durable_offset))
    }

    /// Whether something waits for a sync.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        let Unsynced { rolled, data, epochs, dir, parent, .. } = &self.unsynced;
        !rolled.is_empty() || data.is_some() || *epochs || *dir || *parent
    }

    /// Whether a sync would change what is known to be on disk.
    #[must_use]
    pub fn wants_sync(&self) -> bool {
        let is_ahead = self.durable_offset() < self.end_offset || self.durable_start < self.start_offset;
        // A log without files has nothing to sync.
        self.is_dirty() || (is_ahead && !self.segments.is_empty())
    }

    /// Whether closed segments wait for a sync. Their files stay open until then, even if the segments are deleted.
    #[must_use]
    pub fn has_unsynced_segments(&self) -> bool {
        !self.unsynced.rolled.is_empty()
    }

    /// Whether this log should be synced soon to free file descriptors: files with unsynced data stay open, and all logs together
    /// have too many.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.descriptors.is_crowded()
    }

    /// Why nothing can be appended any more: a write or sync failed, or the log is closed.
    #[must_use]
    pub fn fenced(&self) -> Option<&str> {
        self.fenced.as_deref()
    }

    /// Bytes of all segments, without indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size_bytes).sum()
    }

    /// How many segments there are.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// The start offsets of the leader epochs.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// Records that a leader epoch begins at the end of the log, before its first batch.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs_changed |= self.epochs.assign(epoch, self.end_offset);
    }

    /// The producers whose batches are in the log.
    #[must_use]
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Checks producer epoch and sequence of a client's batch before the leader appends it; see
    /// [`ProducerStates::check_behind_gaps`].
    pub fn check_producer(
        &mut self,
        header: &BatchHeader,
        now_ms: i64,
    ) -> Result<SequenceCheck, ProducerError> {
        // The producer state is complete for what this leader has appended itself, since its leadership began.
        let led_from = self.epochs.latest().map_or(self.gaps_below, |latest| latest.start_offset);
        self.producers.check_behind_gaps(header, self.gaps_below.min(led_from), now_ms)
    }

    /// Forgets producers that have not written for `expiration_ms`; see [`ProducerStates::expire`].
    pub fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) -> usize {
        self.producers.expire(now_ms, expiration_ms)
    }

    /// Forgets producers while there are more than `count_max`; see [`ProducerStates::bound`].
    pub fn bound_producers(&mut self, count_max: usize, before_ms: i64) -> usize {
        self.producers.bound(count_max, before_ms)
    }

    /// Sets the topic that the log's directory will name if it has to be made.
    pub fn set_metadata(&mut self, metadata: PartitionMetadata) {
        self.metadata = Some(metadata);
    }

    /// The log's settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the settings, from the next append on.
    pub fn set_config(&mut self, config: LogConfig) {
        let mark = config.copy.mark();
        if mark != self.config.copy.mark() && mark == self.end_offset {
            self.producers.clear();
        }
        self.config = config;
    }

    /// Whether the log ends among copied batches, so that its producers are those of another cluster.
    #[must_use]
    pub fn is_below_mark(&self) -> bool {
        self.end_offset < self.config.copy.mark()
    }

    /// From the log's start to its mark; empty unless it holds copied batches, or is about to.
    pub(crate) fn copied(&self) -> Range<Offset> {
        self.start_offset..self.config.copy.mark()
    }

    pub(crate) fn files(&self) -> &dyn Files {
        &**self.descriptors.files()
    }

    /// The segment that holds `offset`, or the last that begins below it.
    pub(crate) fn segment_index(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// Base offset of the segment that holds `offset`.
    #[must_use]
    pub fn segment_start(&self, offset: Offset) -> Offset {
        self.segments.get(self.segment_index(offset)).map_or(self.start_offset, |segment| segment.base_offset)
    }

    fn check_usable(&self) -> Result<(), LogError> {
        self.fenced.as_ref().map_or(Ok(()), |why| Err(LogError::Failed(why.clone())))
    }

    /// Makes all further appends fail, since what is on disk is unknown.
    fn fence(&mut self, what: &str, error: &io::Error) -> LogError {
        let why = format!("{what} in {}: {error}", self.dir.display());
        LogError::Failed(self.fenced.get_or_insert(why).clone())
    }

    pub(crate) fn segment_error(&self, segment: &Segment, from: Offset, error: SegmentError) -> LogError {
        read_error(&segment_path(&self.dir, segment.base_offset, "log"), from, error)
    }
}

/// The error for the segment file at `path`, which was read to find offset `from`.
pub(crate) fn read_error(path: &Path, from: Offset, error: SegmentError) -> LogError {
    match error {
        SegmentError::Io(source) => LogError::io(format!("cannot read {}", path.display()), source),
        SegmentError::Bad { position, why } => LogError::Damaged(Box::new(DamagedRange {
            file: path.display().to_string(),
            position,
            from,
            until: None,
            why: why.to_string(),
        })),
    }
}

/// Whether an error means that the device, or the user's quota, is full.
#[must_use]
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an error means that the process or the system has run out of file descriptors: nothing is wrong with the file.
#[must_use]
pub fn is_out_of_files(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// Whether the cause is temporary: a lack of disk space or of file descriptors.
#[must_use]
pub fn is_passing(error: &io::Error) -> bool {
    is_no_space(error) || is_out_of_files(error)
}
