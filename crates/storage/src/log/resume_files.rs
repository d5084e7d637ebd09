//! Writes and removes a log's [resume points](crate::resume_point). One is taken under the owner's lock, and written without it.
//!
//! A point is taken at the log's end, which under continuous writes is never durable yet. Recovery uses it only once the checkpointed
//! recovery point has reached it. So two files take turns: with points at the offsets 100 and 200 and the recovery point at 190,
//! recovery continues at 100, and that file is not replaced before 200 is durable. The older one also serves when a power loss has
//! taken the newer one, or its index entries.
//!
//! A log whose active segment has 256 KiB or more gets a point with the periodic
//! checkpoints, after a recovery and at a clean stop, unless it has hardly grown.

use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::ids::Offset;

use super::Log;
use super::store::SegmentStore;
use crate::aborts::Extent;
use crate::files::{Files, Open, is_passing, remove_if_there};
use crate::index::IndexChecksums;
use crate::names::RESUME_FILES;
use crate::resume_point::ResumePoint;
use crate::segment::{Segment, SegmentError};

/// When a resume point is worth its write.
#[derive(Clone, Copy, Debug)]
pub struct ResumeThreshold {
    /// The least size of the active segment.
    pub segment_bytes: u64,
    /// The least that it has grown by since the last point.
    pub growth_bytes: u64,
}

impl ResumeThreshold {
    /// For a log in use. Recovery reads a smaller segment sooner than four more files.
    pub const RUNNING: Self = Self { segment_bytes: 256 << 10, growth_bytes: 32 << 10 };
    /// For a log that is about to be closed, and may not be opened again before a crash.
    pub const CLOSING: Self = Self { growth_bytes: 1, ..Self::RUNNING };
}

/// A log's resume files; `None` for the many logs that never had one.
#[derive(Debug, Default)]
pub(crate) struct ResumeFiles(Option<Arc<Mutex<ResumeState>>>);

/// Locked while a file is written, so that none appears after it was cancelled.
#[derive(Debug, Default)]
struct ResumeState {
    /// For each file that may exist, the highest offset that its point can have.
    ends: [Option<Offset>; 2],
    /// The file with the last point that is known to be good, and where that point is.
    newest: Option<(usize, Extent)>,
    /// The checksums of the indexes up to the last point that was written, and the base offset of their segment.
    checksums: Option<(Offset, IndexChecksums)>,
    /// Raised to cancel the outstanding [`ResumeWrite`].
    generation: u64,
}

impl ResumeFiles {
    /// The files that a log has when it is opened.
    pub(crate) fn found(ends: [Option<Offset>; 2], newest: Option<(usize, Extent)>) -> Self {
        let state = || Arc::new(Mutex::new(ResumeState { ends, newest, ..ResumeState::default() }));
        Self(ends.iter().any(Option::is_some).then(state))
    }
}

impl Drop for ResumeFiles {
    /// The directory may soon be that of another log.
    fn drop(&mut self) {
        if let Some(state) = &self.0 {
            lock(state).generation += 1;
        }
    }
}

/// A resume point that is yet to be written.
#[derive(Debug)]
#[must_use = "run it without the log's lock"]
pub struct ResumeWrite {
    files: Arc<dyn Files>,
    dir: PathBuf,
    segment: Segment,
    point: ResumePoint,
    state: Arc<Mutex<ResumeState>>,
    generation: u64,
}

impl ResumeWrite {
    /// Writes the point and the indexes, without a sync. False if the log was cut, moved or dropped meanwhile, or lacks room, a file
    /// descriptor or a directory.
    ///
    /// # Errors
    /// The file system's error, or a damaged batch. The log is not affected.
    pub fn run(mut self) -> io::Result<bool> {
        let state = Arc::clone(&self.state);
        let mut state = lock(&state);
        if state.generation != self.generation {
            return Ok(false);
        }
        match self.write(&mut state) {
            Err(SegmentError::Io(error)) if is_passing(&error) || error.kind() == io::ErrorKind::NotFound => {
                Ok(false)
            }
            written => written.map_err(io::Error::other),
        }
    }

    fn write(&mut self, state: &mut ResumeState) -> Result<bool, SegmentError> {
        let Self { segment, point, .. } = self;
        segment.indexes.flush()?;
        if !segment.indexes.have_written(point.scan.index_entries) {
            return Ok(false);
        }
        let Some(last) = segment.locate(point.end().plus(-1))? else { return Ok(false) };
        point.last_batch_position = last.position;
        point.last_batch_checksum = point.read_last_batch_checksum(segment)?;
        let known = state.checksums.take().filter(|(base_offset, _)| *base_offset == segment.base_offset);
        let (_, checksums) =
            state.checksums.insert(known.unwrap_or_else(|| (segment.base_offset, IndexChecksums::default())));
        point.index_checksums = checksums.advance(&segment.indexes, point.scan.index_entries)?;

        let turn = state.newest.map_or(usize::from(state.ends[1] < state.ends[0]), |(newest, _)| 1 - newest);
        state.ends[turn] = Some(point.end());
        let (file, bytes) =
            (self.files.open(&self.dir.join(RESUME_FILES[turn]), Open::Create)?, point.encode());
        file.write_all_at(&mut [IoSlice::new(&bytes)], 0)?;
        file.set_len(bytes.len() as u64)?;
        state.newest = Some((turn, point.scan.extent));
        Ok(true)
    }
}

impl Log {
    /// Takes a resume point at the log's end, if one is due. The owner checkpoints the recovery point before, since the last point but
    /// one is replaced, and afterwards, so that the new one counts.
    pub fn take_resume_point(&mut self, threshold: ResumeThreshold) -> Option<ResumeWrite> {
        let active =
            self.store.segments.back().filter(|active| active.size_bytes >= threshold.segment_bytes)?;
        if self.store.fenced.is_some() || active.next_offset != self.end_offset() {
            return None;
        }
        let shared = Arc::clone(self.store.resume_files.0.get_or_insert_default());
        // If it is locked, another point is being written.
        let mut state = shared.try_lock().ok()?;
        let newest = state.newest.map(|(_, extent)| extent);
        let covered = newest.filter(|newest| newest.base_offset == active.base_offset);
        let growth_bytes = active.size_bytes.saturating_sub(covered.map_or(0, |newest| newest.size_bytes));
        // A point that is larger than the batches since the last one saves nothing.
        if growth_bytes < threshold.growth_bytes.max(self.producers.encoded_bytes_min())
            || newest.is_some_and(|newest| newest.end > self.recovery_point())
        {
            return None;
        }
        let point = ResumePoint {
            scan: active.scan_state()?,
            log_start: self.start_offset(),
            last_batch_position: 0,
            last_batch_checksum: 0,
            index_checksums: [0; 2],
            epochs: self.epochs().clone(),
            aborts: active.aborts.clone()?,
            producers: self.producers.clone(),
        };
        state.generation += 1;
        Some(ResumeWrite {
            files: Arc::clone(self.store.descriptors.files()),
            dir: self.store.dir.clone(),
            segment: active.clone(),
            point,
            state: Arc::clone(&shared),
            generation: state.generation,
        })
    }

    /// Removes the resume points, so that the next recovery checks the whole active segment. For a log with known damage.
    pub fn forget_resume_points(&self) -> io::Result<()> {
        self.store.remove_resume_points(|_| true).map(drop)
    }
}

impl SegmentStore {
    /// Removes the resume points for whose offset `goes` is true, and cancels one that is yet to be written. True if a file was
    /// removed; the directory is not synced.
    pub(super) fn remove_resume_points(&self, goes: impl Fn(Offset) -> bool) -> io::Result<bool> {
        let Some(state) = &self.resume_files.0 else { return Ok(false) };
        let mut state = lock(state);
        state.generation += 1;
        state.checksums = None;
        state.newest.take_if(|(_, newest)| goes(newest.end));
        let mut is_removed = false;
        for (end, name) in state.ends.iter_mut().zip(RESUME_FILES) {
            if end.is_some_and(&goes) {
                is_removed |= remove_if_there(self.files(), &self.dir.join(name))?;
                *end = None;
            }
        }
        Ok(is_removed)
    }

    /// The newest resume point `within` these offsets that matches its segment.
    pub(super) fn resume_point_within(
        &self,
        within: &RangeInclusive<Offset>,
        now_ms: i64,
    ) -> Option<ResumePoint> {
        let ends = lock(self.resume_files.0.as_ref()?).ends;
        let is_good = |point: &ResumePoint| {
            let segment = self.segments.holding(point.scan.extent.base_offset);
            within.contains(&point.end()) && segment.is_some_and(|segment| point.is_in(segment))
        };
        let near = ends
            .into_iter()
            .zip(RESUME_FILES)
            .filter(|(end, _)| end.is_some_and(|end| within.contains(&end)));
        near.filter_map(|(_, name)| ResumePoint::read(self.files(), &self.dir.join(name), now_ms))
            .filter(is_good)
            .max_by_key(ResumePoint::end)
    }
}

/// A file is noted before it is written, so a poisoned lock can be used.
fn lock(state: &Mutex<ResumeState>) -> MutexGuard<'_, ResumeState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
