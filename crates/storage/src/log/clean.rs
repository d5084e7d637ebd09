//! The log's side of compaction: what can be cleaned, and how cleaned segments are swapped in. The cleaning in between runs without
//! the owner's lock; see [`crate::compaction`].
//!
//! The file names are Kafka's. The new segment is written as `.log.cleaned`, synced, and renamed to `.log.swap`, which commits the
//! swap: after a crash before it the old segments stay, after a crash behind it opening the log finishes the swap. The new
//! segment's last batch ends where the replaced segments ended, so that the file alone shows which ones those are. `.log.swap`
//! becomes `.log` last.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::{Offset, ProducerId};

use super::abort_indexes::{IndexSource, Indexing};
use super::copy_mark::CopyMark;
use super::epoch_file::EpochFile;
use super::retention::newest_ms;
use super::shared_files::SharedFiles;
use super::snapshots::Snapshots;
use super::stable::Unstable;
use super::store::SegmentStore;
use super::{Log, LogConfig, LogError, SegmentReader};
use crate::aborts::{AbortIndex, remove_index};
use crate::checksums::{read_checked, write_checked};
use crate::descriptors::Descriptors;
use crate::files::Files;
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::names::segment_path;
use crate::producers::ProducerStates;
use crate::segment::{Segment, SegmentFile};

/// Suffixes of a segment that is being written, and of one that is being swapped in.
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";
pub(crate) const SWAP_SUFFIX: &str = ".swap";
/// The file with the offset below which a log may have gaps. It is durable before the first gap is, and stays when the topic is no
/// longer compacted. Anywhere else a gap is data loss, and recovery must tell the two apart.
pub(crate) const GAPS_FILE: &str = "compacted-below";
/// First line of that file. Early files have no such line, only the offset, and are read as well.
const GAPS_VERSION: &str = "0";
/// Extensions of the files that are swapped. The `.log`, which commits the swap, is the last.
pub(crate) const SWAPPED_EXTENSIONS: [&str; 3] = ["index", "timeindex", "log"];

/// What a cleaning would process, counted as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cleanable {
    /// Where the dirty part begins.
    pub first_dirty: Offset,
    /// End (exclusive) of what can be cleaned: the end of a closed segment.
    pub end: Offset,
    /// Bytes of segments below the dirty part.
    pub clean_bytes: u64,
    /// Bytes of dirty segments that can be cleaned.
    pub dirty_bytes: u64,
    /// Something in the dirty part is older than `max.compaction.lag.ms`.
    pub is_overdue: bool,
}

impl Cleanable {
    /// The share of dirty bytes, 0 to 1.
    #[must_use]
    pub fn dirty_ratio(&self) -> f64 {
        let all = self.clean_bytes + self.dirty_bytes;
        if all == 0 { 0.0 } else { self.dirty_bytes as f64 / all as f64 }
    }
}

/// A segment that is read for a cleaning.
#[derive(Clone, Debug)]
pub(crate) struct SourceSegment {
    pub(crate) base_offset: Offset,
    pub(crate) next_offset: Offset,
    pub(crate) size_bytes: u64,
    /// Size of the larger of its two indexes.
    pub(crate) index_bytes: u64,
    pub(crate) log: Arc<SegmentFile>,
}

impl SourceSegment {
    fn of(segment: &Segment, next_offset: Offset) -> io::Result<Self> {
        let offsets = segment.indexes.offsets.len()? * OffsetEntry::BYTES;
        let times = segment.indexes.times.len()? * TimeEntry::BYTES;
        Ok(Self {
            base_offset: segment.base_offset,
            next_offset,
            size_bytes: segment.size_bytes,
            index_bytes: offsets.max(times) as u64,
            log: Arc::clone(&segment.log),
        })
    }

    /// Whether its file was renamed or removed.
    fn is_gone(&self) -> bool {
        self.log.get().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Whether `segment` is still the one, of the same size, that this was made from.
    fn is(&self, segment: &Segment) -> bool {
        Arc::ptr_eq(&self.log, &segment.log) && self.size_bytes == segment.size_bytes
    }
}

/// What one cleaning works on. Made under the owner's lock, used without it.
#[derive(Debug)]
pub struct CleaningPlan {
    pub(crate) descriptors: Arc<Descriptors>,
    pub(crate) dir: PathBuf,
    pub(crate) config: LogConfig,
    /// The closed segments from the log's first on that end at or below `end`.
    pub(crate) sources: Vec<SourceSegment>,
    /// The segments that follow. They are read for the end markers of transactions.
    pub(crate) rest: Vec<SourceSegment>,
    pub(crate) first_dirty: Offset,
    pub(crate) end: Offset,
    /// Each producer's epoch, and the last offset of its last batch.
    pub(crate) last_batches: HashMap<ProducerId, (i16, Option<Offset>)>,
    /// Where the leader epochs above 0 begin, ascending. The first batch of each stays, without records if need be: a new replica
    /// learns from it where the earlier epochs end, and as leader has others truncate there. That includes the log's first epoch,
    /// since another replica may have uncommitted records of an earlier one.
    pub(crate) epoch_changes: Vec<Offset>,
    /// See [`CleaningPlan::keep_markers`].
    pub(crate) keeps_markers: bool,
    /// See [`CleaningPlan::keep_tombstones_from`].
    pub(crate) removal_offset: Offset,
    gaps_below: Offset,
    shared_files: Arc<SharedFiles>,
    truncations: u64,
}

/// Tells whether the log was cut since a plan was made: its count of truncations then, and the start of its first segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanStamp {
    truncations: u64,
    first: Option<Offset>,
}

impl CleaningPlan {
    /// The plan's stamp; see [`CleaningPlanner::is_cut_since`].
    #[must_use]
    pub fn stamp(&self) -> PlanStamp {
        let first = self.sources.first().map(|source| source.base_offset);
        PlanStamp { truncations: self.truncations, first }
    }

    /// Has the cleaning remove no tombstone and no marker at or above `offset`. Another replica may have a value of the tombstone's key.
    pub fn keep_tombstones_from(&mut self, offset: Offset) {
        self.removal_offset = offset;
    }

    /// Has the cleaning remove no marker at all. A replica that is behind may have batches of the marker's transaction, and would never
    /// learn how that has ended.
    pub fn keep_markers(&mut self) {
        self.keeps_markers = true;
    }

    /// The dirty segments, without those that retention has removed meanwhile.
    pub(crate) fn dirty(&self) -> impl Iterator<Item = &SourceSegment> {
        let left = self.sources.iter().skip_while(|source| source.is_gone());
        left.filter(move |source| source.next_offset > self.first_dirty)
    }

    /// Records durably that there may be gaps below `end`. Called before the first swap.
    pub(crate) fn allow_gaps(&self) -> io::Result<()> {
        if self.gaps_below >= self.end {
            return Ok(());
        }
        // The log may have got further gaps since the plan was made.
        self.shared_files.raise_gaps_below(&**self.descriptors.files(), &self.dir, self.end).map(drop)
    }
}

/// The result of a swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swapped {
    /// The cleaned segment is in the log.
    Done,
    /// Truncation or retention has changed the log meanwhile: it was left as it is.
    Stale,
}

/// Finds what compaction can clean in a log. Changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct CleaningPlanner<'a> {
    store: &'a SegmentStore,
    cleaned_to: &'a Offset,
    config: &'a LogConfig,
    epochs: &'a EpochFile,
    producers: &'a ProducerStates,
    unstable: &'a Unstable,
}

/// Swaps cleaned segments into a log. Offsets, producers and leader epochs stay as they are.
#[derive(Debug)]
pub struct LogCleaner<'a> {
    store: &'a mut SegmentStore,
    cleaned_to: &'a mut Offset,
    config: &'a LogConfig,
    epochs: &'a EpochFile,
    snapshots: &'a Snapshots,
}

impl Log {
    /// Where compaction continues, for the checkpoint.
    #[must_use]
    pub fn cleaned_to(&self) -> Offset {
        self.cleaned_to
    }

    /// Closes the active segment of a compacted log if its first record is older than `max.compaction.lag.ms`, so that it can be
    /// cleaned although nothing is appended any more. True if it was closed.
    ///
    /// # Errors
    /// As [`Log::roll`].
    pub fn roll_overdue(&mut self, now_ms: i64) -> Result<bool, LogError> {
        let LogConfig { compact_enabled, max_compaction_lag_ms, .. } = self.config;
        let Some(active) = self.store.segments.back().filter(|active| active.size_bytes > 0) else {
            return Ok(false);
        };
        let first = active.first_timestamp.filter(|&first| first >= 0).or(self.store.segments.begun_ms());
        let age_ms = first.map_or(0, |first| now_ms.saturating_sub(first));
        if !compact_enabled || !self.copy_mark().may_be_compacted() || age_ms <= max_compaction_lag_ms {
            return Ok(false);
        }
        self.roll().map(|()| true)
    }

    /// The planning of compaction.
    #[must_use]
    pub fn planner(&self) -> CleaningPlanner<'_> {
        CleaningPlanner {
            store: &self.store,
            cleaned_to: &self.cleaned_to,
            config: &self.config,
            epochs: &self.epochs,
            producers: &self.producers,
            unstable: &self.unstable,
        }
    }

    /// What a [`Cleaning`](crate::compaction::Cleaning) may change.
    #[must_use]
    pub fn cleaner(&mut self) -> LogCleaner<'_> {
        LogCleaner {
            store: &mut self.store,
            cleaned_to: &mut self.cleaned_to,
            config: &self.config,
            epochs: &self.epochs,
            snapshots: &self.snapshots,
        }
    }
}

impl CleaningPlanner<'_> {
    /// What can be cleaned below `upper` (the high watermark). Cheap if there is nothing.
    ///
    /// # Errors
    /// `Io`, `Damaged` when a segment's age cannot be read.
    pub fn cleanable(&self, upper: Offset, now_ms: i64) -> Result<Cleanable, LogError> {
        let first_dirty = self.store.start_offset().max(*self.cleaned_to);
        let mut found =
            Cleanable { first_dirty, end: first_dirty, clean_bytes: 0, dirty_bytes: 0, is_overdue: false };
        let is_clean = self.store.segments.back().is_none_or(|active| active.base_offset <= first_dirty);
        if is_clean || !self.copy_mark().may_be_compacted() || self.copy_mark().has_uncommitted_mark(upper) {
            return Ok(found);
        }
        let limit = self.cleaning_limit(upper);
        let LogConfig { min_compaction_lag_ms, max_compaction_lag_ms, .. } = *self.config;
        for (segment, next) in self.store.segments.iter().zip(self.store.segments.iter().skip(1)) {
            if next.base_offset > limit {
                break;
            }
            if next.base_offset <= first_dirty {
                found.clean_bytes += segment.size_bytes;
                continue;
            }
            let damaged = |error| self.store.segment_error(segment, segment.base_offset, error);
            if min_compaction_lag_ms > 0
                && newest_ms(segment).map_err(damaged)? > now_ms.saturating_sub(min_compaction_lag_ms)
            {
                break;
            }
            found.dirty_bytes += segment.size_bytes;
            found.end = next.base_offset;
            if max_compaction_lag_ms < i64::MAX
                && let Some(first) = segment.read_first_timestamp().map_err(damaged)?
            {
                found.is_overdue |= first >= 0 && now_ms.saturating_sub(first) > max_compaction_lag_ms;
            }
        }
        Ok(found)
    }

    /// Where the part ends that may be cleaned. Behind it records are not durable, not stable, or in a segment that
    /// waits for its first sync.
    fn cleaning_limit(&self, upper: Offset) -> Offset {
        let unsynced = self
            .store
            .durability
            .rolled()
            .iter()
            .find(|rolled| rolled.is_unsynced())
            .map(|rolled| rolled.end.plus(-1));
        let stable =
            self.unstable.stable_end(self.producers, upper).max(self.store.lowest_start(self.config));
        upper.min(self.store.durability.end()).min(unsynced.unwrap_or(upper)).min(stable)
    }

    /// Plans a cleaning of what [`CleaningPlanner::cleanable`] returns; `None` if there is nothing to clean.
    ///
    /// # Errors
    /// As [`CleaningPlanner::cleanable`]; `Failed`.
    pub fn plan_cleaning(&self, upper: Offset, now_ms: i64) -> Result<Option<CleaningPlan>, LogError> {
        self.store.check_usable()?;
        let cleanable = self.cleanable(upper, now_ms)?;
        if cleanable.dirty_bytes == 0 || !self.config.compact_enabled {
            return Ok(None);
        }
        let source =
            |index| SourceSegment::of(&self.store.segments[index], self.store.segments.extent(index).end);
        let sources: io::Result<Vec<SourceSegment>> = (0..self.store.segments.len()).map(source).collect();
        let mut sources = sources.map_err(|error| LogError::read("cannot read an index", error))?;
        let count = sources.iter().take_while(|source| source.next_offset <= cleanable.end).count();
        let rest = sources.split_off(count);
        let last_batches = self.producers.last_batches().map(|(id, epoch, last)| (id, (epoch, last)));
        Ok(Some(CleaningPlan {
            descriptors: Arc::clone(&self.store.descriptors),
            dir: self.store.dir.clone(),
            config: self.config.clone(),
            sources,
            rest,
            first_dirty: cleanable.first_dirty,
            end: cleanable.end,
            last_batches: last_batches.collect(),
            epoch_changes: self
                .epochs
                .current()
                .entries()
                .iter()
                .filter(|epoch| epoch.epoch.0 > 0)
                .map(|epoch| epoch.start_offset)
                .collect(),
            keeps_markers: false,
            removal_offset: Offset(i64::MAX),
            gaps_below: self.store.gaps_below,
            shared_files: Arc::clone(&self.store.shared_files),
            truncations: self.store.truncations,
        }))
    }

    /// Whether the log was truncated, or lost segments at its start, since the plan with that stamp was made. The plan's files may
    /// be shorter or gone then.
    #[must_use]
    pub fn is_cut_since(&self, stamp: PlanStamp) -> bool {
        let first = self.store.segments.front().map(|segment| segment.base_offset);
        (self.store.truncations, first) != (stamp.truncations, stamp.first)
    }

    fn copy_mark(&self) -> CopyMark<'_> {
        CopyMark { store: self.store, config: self.config }
    }
}

impl LogCleaner<'_> {
    /// Whether the log was truncated since the plan was made, so that what was read for it is invalid.
    pub(crate) fn is_stale(&self, plan: &CleaningPlan) -> bool {
        self.store.truncations != plan.truncations
    }

    /// Replaces the segments in `group` by `cleaned`, which covers their offsets. Mostly this only renames files; the names are
    /// durable with the next sync of the directory.
    ///
    /// # Errors
    /// `Io` before anything was changed, `Failed` afterwards.
    pub(crate) fn swap(
        &mut self,
        plan: &CleaningPlan,
        group: &[SourceSegment],
        mut cleaned: Segment,
        now_ms: i64,
    ) -> Result<Swapped, LogError> {
        self.store.check_usable()?;
        let first =
            self.store.segments.iter().position(|segment| group.first().is_some_and(|s| s.is(segment)));
        let is_same = |first: usize| {
            let here = self.store.segments.iter().skip(first).take(group.len());
            first + group.len() < self.store.segments.len()
                && group.iter().zip(here).all(|(source, segment)| source.is(segment))
        };
        let Some(first) = first.filter(|&first| !self.is_stale(plan) && is_same(first)) else {
            return Ok(Swapped::Stale);
        };
        let (base_offset, end) = (cleaned.base_offset, self.store.segments[first + group.len()].base_offset);
        self.store.leave_journal(end)?;
        self.keep_producers(end, now_ms)?;
        let removed = self.store.remove_resume_points(|at| at <= end);
        removed.map_err(|error| LogError::io("cannot remove a resume point", error))?;
        if cleaned.has_transactions {
            // The snapshot of a clean stop may hold an open transaction whose marker a later cleaning removes. Those at the
            // beginnings of segments go with them.
            let bases: Vec<Offset> = group.iter().map(|source| source.base_offset).collect();
            let removed =
                self.store.remove_snapshots(|at| base_offset < at && at < end && !bases.contains(&at));
            removed.map_err(|error| LogError::io("cannot remove producer snapshots", error))?;
        }
        let removed = remove_index(self.store.files(), &self.store.dir, base_offset);
        removed.map_err(|error| LogError::io("cannot remove an index of aborted transactions", error))?;
        for extension in SWAPPED_EXTENSIONS {
            let renamed = self.rename_suffixed(base_offset, extension, CLEANED_SUFFIX, SWAP_SUFFIX);
            renamed.map_err(|error| LogError::io("cannot rename a compacted segment", error))?;
        }
        if let Err(error) = self.replace(first, group.len(), &cleaned, now_ms) {
            return Err(self.store.fence("cannot replace segments by a compacted one", &error));
        }
        cleaned.moved_to(&self.store.dir);
        // With transactions, the cleaning has it rebuilt.
        cleaned.aborts =
            Some(AbortIndex::empty_from(if cleaned.has_transactions { end } else { base_offset }));
        self.store.segments.replace(first..first + group.len(), cleaned);
        self.store.keep_abort_index(first);
        self.store.gaps_below = self.store.gaps_below.max(plan.end);
        self.store.is_changed = true;
        self.store.write_segment_list();
        self.store.durability.note_names();
        self.store.assert_invariants(self.epochs, self.snapshots);
        Ok(Swapped::Done)
    }

    /// Makes sure that there is a producer snapshot at `end`, where a group ends that is about to be replaced. The snapshots inside
    /// the group are removed with it, and its cleaned batches no longer show all producers. A later snapshot is not enough: it may
    /// never reach the disk, or be removed when the log is truncated. Mostly the snapshot is there already.
    fn keep_producers(&mut self, end: Offset, now_ms: i64) -> Result<(), LogError> {
        // A ticket may be about to write it, and two writers would interfere.
        for rolled in self.store.durability.rolled().into_iter().filter(|rolled| rolled.end == end) {
            let written = rolled.write_side_files(self.store.files());
            written.map_err(|error| self.store.fence("cannot write a producer snapshot", &error))?;
        }
        super::producer_history::keep_snapshot(self.reader(), end, now_ms)
    }

    fn replace(&mut self, first: usize, count: usize, cleaned: &Segment, now_ms: i64) -> io::Result<()> {
        // Nothing more may be written to the old indexes, whose names the new ones are about to get.
        self.store.segments[first].retire();
        for index in (first + 1..first + count).rev() {
            self.store.rename_deleted(self.config, index, now_ms)?;
        }
        SWAPPED_EXTENSIONS
            .iter()
            .try_for_each(|extension| self.rename_suffixed(cleaned.base_offset, extension, SWAP_SUFFIX, ""))
    }

    fn rename_suffixed(&self, base_offset: Offset, extension: &str, from: &str, to: &str) -> io::Result<()> {
        let path = |suffix: &str| segment_path(&self.store.dir, base_offset, &format!("{extension}{suffix}"));
        self.store.files().rename(&path(from), &path(to))
    }

    /// Records that a cleaning has reached `offset`. Returns where the next one begins.
    pub(crate) fn note_cleaned(&mut self, plan: &CleaningPlan, offset: Offset) -> Offset {
        if !self.is_stale(plan) {
            *self.cleaned_to = offset.max(*self.cleaned_to);
        }
        *self.cleaned_to
    }

    /// Begins to rebuild the index of aborted transactions of a segment that was swapped in.
    pub(crate) fn reindexing_begin(&self, base_offset: Offset) -> Indexing {
        self.reader().indexing_begin(self.store.segments.index_of(base_offset), IndexSource::Batches)
    }

    /// Takes the index of [`LogCleaner::reindexing_begin`], unless its segments have changed meanwhile.
    pub(crate) fn reindexing_end(&mut self, indexing: Indexing) -> Result<(), LogError> {
        self.store.indexing_end(indexing)
    }

    pub(crate) fn reader(&self) -> SegmentReader<'_> {
        SegmentReader::new(self.store, self.config)
    }
}

/// Records durably that there may be gaps below the offset: a line with the version, and one with the offset.
pub(crate) fn write_gaps_below(files: &dyn Files, dir: &Path, below: Offset) -> io::Result<()> {
    let text = format!("{GAPS_VERSION}\n{below}\n");
    write_checked(files, dir, GAPS_FILE, text.as_bytes())
}

/// Reads the offset below which there may be gaps. If the file is damaged, gaps are allowed everywhere, so that opening a log does
/// not take them for data loss. An unknown version is an error.
pub(crate) fn read_gaps_below(files: &dyn Files, dir: &Path) -> io::Result<Offset> {
    let bytes = match read_checked(files, dir, GAPS_FILE) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(Offset(0)),
        Err(error) => return error.or_default(Offset(i64::MAX)),
    };
    let text = String::from_utf8_lossy(&bytes);
    let below = match text.trim().split_once('\n') {
        None => text.trim(),
        Some((GAPS_VERSION, below)) => below,
        Some((version, _)) => {
            return Err(io::Error::other(format!("unknown version {version}: this program is too old")));
        }
    };
    Ok(below.parse().map_or(Offset(i64::MAX), Offset))
}
