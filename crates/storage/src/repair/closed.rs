//! A log that recovery has refused to open. Its intact batches can still be read for other replicas, and its segments can be replaced.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::view::Bounds;
use super::{SegmentRewrite, SegmentView};
use crate::aborts::remove_index;
use crate::descriptors::Descriptors;
use crate::epochs::LeaderEpochs;
use crate::files::{Files, remove_if_there};
use crate::log::{LogError, RemovalOffset, SegmentList, read_gaps_below, write_gaps_below};
use crate::mending::begin_segment;
use crate::names::{RESUME_FILES, base_offset_of, segment_path};
use crate::segment::Segment;

/// The segments of a log that is not open, as they were when it was listed.
#[derive(Debug)]
pub struct ClosedLog {
    descriptors: Arc<Descriptors>,
    dir: PathBuf,
    /// Base offset and size of each segment, in order.
    segments: Vec<(Offset, u64)>,
    gaps_below: Offset,
    list: Option<SegmentList>,
}

impl ClosedLog {
    /// Lists the log in `dir`, which may be absent.
    ///
    /// # Errors
    /// `Io`.
    pub fn list(descriptors: &Arc<Descriptors>, dir: PathBuf, is_compacted: bool) -> Result<Self, LogError> {
        let files = &**descriptors.files();
        let entries = match descriptors.with_reclaim(|| files.list(&dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => {
                listed.map_err(|error| LogError::io(format!("cannot list {}", dir.display()), error))?
            }
        };
        let segments = entries.iter().filter(|entry| !entry.is_dir);
        let segments = segments.filter_map(|it| Some((base_offset_of(&it.name, "log")?, it.size_bytes)));
        // Without that file, gaps count as damage.
        let gaps_below =
            if is_compacted { Offset(i64::MAX) } else { read_gaps_below(files, &dir).unwrap_or_default() };
        let (descriptors, list) = (Arc::clone(descriptors), SegmentList::among(&entries));
        Ok(Self { descriptors, segments: segments.collect(), dir, gaps_below, list })
    }

    /// If the segments before the first one are lost from this offset on, adds an empty one in their place, which is then repaired like
    /// any incomplete segment. Does nothing where recovery would take the gap for the work of compaction.
    ///
    /// # Errors
    /// `Io`.
    pub fn add_lost_beginning(&mut self, from: Offset) -> Result<(), LogError> {
        let Some((list, first)) = self.list.zip(self.first_offset()) else { return Ok(()) };
        if (list.first..first).contains(&from) && list.unbroken_from.max(self.gaps_below) < first {
            let path = segment_path(&self.dir, from, "log");
            let begun = begin_segment(self.files(), &self.dir, &path);
            begun.map_err(|error| LogError::io(format!("cannot create {}", path.display()), error))?;
            self.segments.insert(0, (from, 0));
        }
        Ok(())
    }

    /// The stored removal offset; 0 if there is none, or its file is damaged.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left.
    pub fn removal_offset(&self) -> Result<Offset, LogError> {
        Ok(RemovalOffset::read_file(&self.descriptors, &self.dir)?.unwrap_or_default().offset)
    }

    /// The first offset of the first segment; `None` if there is none.
    #[must_use]
    pub fn first_offset(&self) -> Option<Offset> {
        self.segments.first().map(|(base_offset, _)| *base_offset)
    }

    /// The segment that holds `offset`, or the first one. Offsets that are missing at its end count as damage even in a compacted log,
    /// since a segment may be missing there.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left.
    pub fn view(&self, offset: Offset) -> Result<Option<SegmentView>, LogError> {
        (!self.segments.is_empty()).then(|| self.view_of(self.index_of(offset), true)).transpose()
    }

    /// Plans the repair of the first damaged segment that it finds. It begins with the one that holds `near`, where recovery has found
    /// damage, and may read the whole log.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left.
    pub fn plan(&self, near: Offset, recovery_point: Offset) -> Result<Option<SegmentRewrite>, LogError> {
        let first = self.index_of(near);
        for index in (first..self.segments.len()).chain(0..first) {
            let plan = SegmentRewrite::plan_closed(self.view_of(index, false)?, recovery_point)?;
            if plan.is_some() {
                return Ok(plan);
            }
        }
        Ok(None)
    }

    /// Replaces a segment by its finished copy, durably. The next opening rebuilds its indexes.
    ///
    /// # Errors
    /// `Io`. The log has either the old segment or the new one.
    pub fn replace(&self, rewrite: &SegmentRewrite) -> Result<(), LogError> {
        let (files, dir, view) = (self.files(), &self.dir, rewrite.view());
        let replace = || {
            if rewrite.resized_from().is_some() && self.gaps_below == Offset(i64::MAX) {
                write_gaps_below(files, dir, rewrite.replaced_until.max(read_gaps_below(files, dir)?))?;
            }
            let indexes = ["index", "timeindex"].map(|it| segment_path(dir, view.base_offset(), it));
            for path in RESUME_FILES.map(|name| dir.join(name)).iter().chain(&indexes) {
                remove_if_there(files, path)?;
            }
            remove_index(files, dir, view.base_offset())?;
            files.sync_dir(dir)?;
            rewrite.rename("log")?;
            files.sync_dir(dir)
        };
        replace().map_err(|error| LogError::io(format!("cannot replace {}", view.path().display()), error))
    }

    fn files(&self) -> &dyn Files {
        &**self.descriptors.files()
    }

    fn index_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|(base_offset, _)| *base_offset <= offset).saturating_sub(1)
    }

    fn view_of(&self, index: usize, reaches_end: bool) -> Result<SegmentView, LogError> {
        let (base_offset, size_bytes) = self.segments[index];
        let end = self.segments.get(index + 1).map(|(next, _)| *next);
        let segment = Segment::new(&self.descriptors, &self.dir, base_offset, false)
            .existing(size_bytes, end.unwrap_or(base_offset));
        let bounds = Bounds {
            end,
            reaches_end: reaches_end || end > Some(self.gaps_below),
            gaps_below: self.gaps_below,
            epochs: LeaderEpochs::default(),
            truncations: 0,
        };
        SegmentView::new(&self.descriptors, self.dir.clone(), segment, bounds)
    }
}
