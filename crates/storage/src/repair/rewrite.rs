//! Writes the repaired copy of a segment.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::{DamagedPart, SegmentView};
use crate::files::{File, Open, copy_part, is_no_space, remove_if_there};
use crate::log::{LogError, SWAPPED_EXTENSIONS};
use crate::names::segment_path;
use crate::pacing::{IoClass, PacedFile};
use crate::segment::{BatchScanner, RELATIVE_MAX, Segment};

/// Suffix of the files that are being written. Every release removes files that end with `.tmp` when it opens the log.
const REPAIRED_SUFFIX: &str = ".repaired.tmp";

/// The copy of a segment, in which the damaged parts are replaced one after the other. No file is created before the first batches
/// arrive, and dropping it removes what was not swapped in.
/// Its reads and writes wait for the pacer, like those of a replica that catches up.
#[derive(Debug)]
pub struct SegmentRewrite {
    view: SegmentView,
    /// The parts that are not replaced yet. Each has an `until`.
    parts: VecDeque<DamagedPart>,
    file: Option<Arc<dyn File>>,
    /// The bytes of the old file before this position are copied or replaced.
    copied_to: u64,
    /// The size of the new file before the replacement of the current part, and the size of that so far.
    kept_bytes: u64,
    replacement_bytes: u64,
    /// For the last part of a log that is not open: the sizes that its batches can have had.
    last_sizes: Option<RangeInclusive<u64>>,
    resized_from: Option<Offset>,
    /// Where the last part ends that was replaced.
    pub(super) replaced_until: Offset,
    /// The new segment with its indexes, once it is complete.
    finished: Option<Segment>,
}

impl SegmentRewrite {
    /// Reads the whole segment of an open log; `None` if it is intact.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left.
    pub fn plan(view: SegmentView) -> Result<Option<Self>, LogError> {
        let view = view.paced(IoClass::CatchUp, 0);
        let parts = view.damaged_parts()?;
        Ok(Self::of(view, parts, None))
    }

    /// Like [`SegmentRewrite::plan`], for a log that is not open. What is wrong above the recovery point may be an incomplete write that
    /// no other replica has. So only the first such part is replaced, and recovery judges the rest.
    pub(super) fn plan_closed(view: SegmentView, recovery_point: Offset) -> Result<Option<Self>, LogError> {
        let view = view.paced(IoClass::CatchUp, 0);
        let mut parts = view.damaged_parts()?;
        parts.retain(|part| part.until.is_some() || part.from < recovery_point);
        parts.truncate(parts.partition_point(|part| part.from < recovery_point).max(1));
        let mut last_sizes = None;
        if let Some(last) = parts.last_mut().filter(|last| last.until.is_none()) {
            last.until = Some(recovery_point);
            let blank_from = BatchScanner::new(&view.file, last.bytes.end).blank_from(last.bytes.start);
            let blank_from = blank_from.map_err(|error| view.read_error(error))?;
            last_sizes = Some(blank_from - last.bytes.start..=last.bytes.end - last.bytes.start);
        }
        Ok(Self::of(view, parts, last_sizes))
    }

    fn of(
        view: SegmentView,
        parts: Vec<DamagedPart>,
        last_sizes: Option<RangeInclusive<u64>>,
    ) -> Option<Self> {
        (!parts.is_empty()).then(|| Self {
            view,
            parts: parts.into(),
            file: None,
            copied_to: 0,
            kept_bytes: 0,
            replacement_bytes: 0,
            last_sizes,
            resized_from: None,
            replaced_until: Offset(0),
            finished: None,
        })
    }

    /// The damaged segment.
    #[must_use]
    pub fn view(&self) -> &SegmentView {
        &self.view
    }

    /// The part that is being replaced, and where it ends; `None` when all are replaced.
    #[must_use]
    pub fn part(&self) -> Option<(&DamagedPart, Offset)> {
        self.parts.front().and_then(|part| Some((part, part.until?)))
    }

    /// The first offset of the first part whose replacement has another size.
    #[must_use]
    pub fn resized_from(&self) -> Option<Offset> {
        self.resized_from
    }

    /// Adds whole batches to the replacement of the current part.
    ///
    /// # Errors
    /// `NoSpace`, `Io`.
    pub fn push(&mut self, batches: &[u8]) -> Result<(), LogError> {
        let start = self.parts.front().map_or(self.view.segment.size_bytes, |part| part.bytes.start);
        let mut write = || {
            let file = self.copy_until(start)?;
            file.write_all_at(&mut [IoSlice::new(batches)], self.kept_bytes + self.replacement_bytes)
        };
        write().map_err(|error| self.write_error(error))?;
        self.replacement_bytes += batches.len() as u64;
        Ok(())
    }

    /// Ends the replacement of the current part. If its size is not acceptable, it is discarded and the result is false. `may_resize`:
    /// it need not be as large as the damaged bytes.
    ///
    /// Where a log that is not open ends is unknown. So the replacement of its last part has to account for exactly the bytes that are
    /// there: otherwise the replica would look complete, although it lacks records.
    pub fn end_part(&mut self, may_resize: bool) -> bool {
        let size_bytes = std::mem::take(&mut self.replacement_bytes);
        let Some((part, until)) = self.part() else { return true };
        let is_same = size_bytes == part.bytes.end - part.bytes.start;
        let last_sizes = self.last_sizes.as_ref().filter(|_| self.parts.len() == 1);
        let total_bytes = self.kept_bytes + size_bytes + self.view.segment.size_bytes - part.bytes.end;
        let is_indexable =
            total_bytes <= RELATIVE_MAX as u64 && until.0 - self.view.base_offset().0 <= RELATIVE_MAX;
        if !last_sizes.map_or(is_same || (may_resize && is_indexable), |sizes| sizes.contains(&size_bytes)) {
            return false;
        }
        let (from, end) = (part.from, part.bytes.end);
        self.resized_from = self.resized_from.or((!is_same).then_some(from));
        (self.copied_to, self.kept_bytes) = (end, self.kept_bytes + size_bytes);
        self.replaced_until = until;
        self.parts.pop_front();
        true
    }

    /// Copies the rest of the segment, and syncs the new file. With `index_interval_bytes`, which an open log needs, it gets indexes.
    ///
    /// # Errors
    /// `NoSpace`, `Io`.
    pub fn finish(&mut self, index_interval_bytes: Option<u64>) -> Result<(), LogError> {
        assert!(self.parts.is_empty(), "all damaged parts are replaced");
        let mut finish = || {
            let file = self.copy_until(self.view.segment.size_bytes)?;
            // A discarded replacement may have been longer.
            file.set_len(self.kept_bytes)?;
            file.sync_data()?;
            let Some(interval_bytes) = index_interval_bytes else { return Ok(()) };
            let SegmentView { descriptors, dir, .. } = &self.view;
            let base_offset = self.view.base_offset();
            let mut segment = Segment::provisional(descriptors, dir, base_offset, REPAIRED_SUFFIX)
                .existing(self.kept_bytes, self.view.end().unwrap_or(self.replaced_until));
            segment.rebuild_indexes(interval_bytes).map_err(io::Error::other)?;
            segment.seal_durably()?;
            // The indexes ignore a full disk, but the swap needs their files.
            if !(segment.indexes.offsets.is_written() && segment.indexes.times.is_written()) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.finished = Some(segment);
            Ok(())
        };
        finish().map_err(|error| self.write_error(error))
    }

    pub(crate) fn take_finished(&mut self) -> Option<Segment> {
        self.finished.take()
    }

    /// Gives a new file the name of the old one.
    pub(crate) fn rename(&self, extension: &str) -> io::Result<()> {
        let path = segment_path(&self.view.dir, self.view.base_offset(), extension);
        self.view.descriptors.files().rename(&self.temporary_path(extension), &path)
    }

    /// Copies the old file up to this position, and returns the new one.
    fn copy_until(&mut self, position: u64) -> io::Result<Arc<dyn File>> {
        let file = match self.file.clone() {
            Some(file) => file,
            None => {
                let (descriptors, path) = (&self.view.descriptors, self.temporary_path("log"));
                let file = descriptors.with_reclaim(|| descriptors.files().open(&path, Open::Create))?;
                Arc::clone(self.file.insert(Arc::new(PacedFile::new(file, IoClass::CatchUp))))
            }
        };
        copy_part(&self.view.file, self.copied_to..position, &*file, self.kept_bytes)?;
        self.kept_bytes += position - self.copied_to;
        self.copied_to = position;
        Ok(file)
    }

    fn temporary_path(&self, extension: &str) -> PathBuf {
        segment_path(&self.view.dir, self.view.base_offset(), &format!("{extension}{REPAIRED_SUFFIX}"))
    }

    fn write_error(&self, error: io::Error) -> LogError {
        if is_no_space(&error) {
            return LogError::NoSpace;
        }
        LogError::io(format!("cannot write {}", self.temporary_path("log").display()), error)
    }
}

impl Drop for SegmentRewrite {
    fn drop(&mut self) {
        self.finished.iter().for_each(Segment::retire);
        for extension in SWAPPED_EXTENSIONS.into_iter().filter(|_| self.file.is_some()) {
            // A file that stays is removed when the log is opened the next time.
            drop(remove_if_there(&**self.view.descriptors.files(), &self.temporary_path(extension)));
        }
    }
}
