//! The log's side of a repair: views of its segments, and swapping in a repaired one. See [`crate::repair`].

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::epoch_file::EpochFile;
use super::snapshots::Snapshots;
use super::store::SegmentStore;
use super::{Log, LogConfig, LogError, SegmentReader, Swapped};
use crate::aborts::{AbortIndex, remove_index};
use crate::files::remove_if_there;
use crate::names::segment_path;
use crate::repair::{Bounds, SegmentRewrite, SegmentView};

/// Replaces a damaged segment by its repaired copy. Offsets, producers and leader epochs stay as they are.
#[derive(Debug)]
pub struct LogRepair<'a> {
    store: &'a mut SegmentStore,
    cleaned_to: &'a mut Offset,
    config: &'a LogConfig,
    epochs: &'a EpochFile,
    snapshots: &'a Snapshots,
}

impl Log {
    /// The segment that holds `offset`, or the first one; `None` if there is none.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left.
    pub fn view(&self, offset: Offset) -> Result<Option<SegmentView>, LogError> {
        let index = self.store.segments.index_of(offset);
        let Some(segment) = self.store.segments.get(index) else { return Ok(None) };
        let end = self.store.segments.extent(index).end;
        let bounds = Bounds {
            end: Some(end),
            reaches_end: !self.store.may_have_gap_before(&self.config, end),
            gaps_below: if self.config.compact_enabled { Offset(i64::MAX) } else { self.store.gaps_below },
            epochs: self.epochs().clone(),
            truncations: self.store.truncations,
        };
        SegmentView::new(&self.store.descriptors, self.store.dir.clone(), segment.clone(), bounds).map(Some)
    }

    /// Closes the segment that holds `offset` if it is the active one, so that it can be replaced after the next sync.
    ///
    /// # Errors
    /// As [`Log::roll`].
    pub fn close_segment_of(&mut self, offset: Offset) -> Result<(), LogError> {
        if self.store.segments.index_of(offset) + 1 == self.store.segments.len() {
            self.roll()
        } else {
            Ok(())
        }
    }

    /// Gives all segments a second name in the existing directory `target`, durably. Where that is not possible, what can be read of
    /// them is copied. The caller then empties the log.
    pub(crate) fn keep_segments(&mut self, target: &Path) -> Result<(), LogError> {
        self.write_buffer()?;
        self.store.sync_all_data()?;
        let failed = |error| LogError::io(format!("cannot set a log aside in {}", target.display()), error);
        for segment in self.store.segments.iter() {
            let path = |dir| segment_path(dir, segment.base_offset, "log");
            if self.store.files().hard_link(&path(&self.store.dir), &path(target)).is_err()
                && let Some(view) = self.view(segment.base_offset)?
            {
                view.copy_to(&path(target)).map_err(failed)?;
            }
        }
        self.store.descriptors.with_reclaim(|| self.store.files().sync_dir(target)).map_err(failed)
    }

    /// The replacement of damaged segments.
    #[must_use]
    pub fn repair(&mut self) -> LogRepair<'_> {
        LogRepair {
            store: &mut self.store,
            cleaned_to: &mut self.cleaned_to,
            config: &self.config,
            epochs: &self.epochs,
            snapshots: &self.snapshots,
        }
    }
}

impl SegmentReader<'_> {
    /// Whether the log still has the segment of this view, with the same batches, and perhaps more behind them.
    #[must_use]
    pub fn still_has(&self, view: &SegmentView) -> bool {
        let segment = self.store.segments.holding(view.base_offset());
        self.store.truncations == view.bounds.truncations
            && segment.is_some_and(|segment| Arc::ptr_eq(&segment.log, &view.segment.log))
    }

    /// The first offset of the first segment. Records below [`Log::start_offset`] are deleted, but may still be in that file.
    #[must_use]
    pub fn first_stored_offset(&self) -> Offset {
        self.store.segments.first_base()
    }
}

impl LogRepair<'_> {
    /// Whether the segment of this view is closed, and no sync has anything left to write for it.
    #[must_use]
    pub fn can_replace(&self, view: &SegmentView) -> bool {
        let index = self.store.segments.index_of(view.base_offset());
        index + 1 < self.store.segments.len()
            && self.store.segments[index].size_bytes == view.segment.size_bytes
            && self
                .store
                .durability
                .rolled()
                .iter()
                .all(|rolled| rolled.end > self.store.segments.extent(index).end)
    }

    /// Replaces a damaged segment by its finished copy, durably. `Stale` unless [`SegmentReader::still_has`] and [`LogRepair::can_replace`] hold.
    ///
    /// If the copy is [resized](SegmentRewrite::resized_from), it may have records that compaction had removed here. Compaction then
    /// continues at that offset, to which the owner has to lower the checkpoint first.
    ///
    /// # Errors
    /// `NoSpace` and `Io` before anything was changed, `Failed` afterwards.
    pub fn replace_repaired(&mut self, rewrite: &mut SegmentRewrite) -> Result<Swapped, LogError> {
        self.store.check_usable()?;
        if !self.reader().still_has(rewrite.view()) || !self.can_replace(rewrite.view()) {
            return Ok(Swapped::Stale);
        }
        let base_offset = rewrite.view().base_offset();
        let index = self.store.segments.index_of(base_offset);
        let end = self.store.segments.extent(index).end;
        if rewrite.resized_from().is_some() && self.config.compact_enabled {
            self.store.allow_gaps(end, end)?;
        }
        self.store.leave_journal(end)?;
        let prepare = || {
            self.store.remove_resume_points(|at| at <= end)?;
            remove_index(self.store.files(), &self.store.dir, base_offset)?;
            self.store.descriptors.with_reclaim(|| self.store.files().sync_dir(&self.store.dir))
        };
        prepare()
            .map_err(|error| LogError::io("cannot remove the side files of a damaged segment", error))?;
        let mut repaired = rewrite.take_finished().expect("the copy of an open log's segment has indexes");
        self.store.segments[index].retire();
        let replace = || {
            // An opening rebuilds indexes that are missing, but may believe those of the old file.
            for extension in ["index", "timeindex"].into_iter().filter(|_| rewrite.resized_from().is_some()) {
                remove_if_there(self.store.files(), &segment_path(&self.store.dir, base_offset, extension))?;
                self.store.descriptors.with_reclaim(|| self.store.files().sync_dir(&self.store.dir))?;
            }
            ["log", "index", "timeindex"].into_iter().try_for_each(|extension| rewrite.rename(extension))?;
            self.store.descriptors.with_reclaim(|| self.store.files().sync_dir(&self.store.dir))
        };
        if let Err(error) = replace() {
            return Err(self.store.fence("cannot replace a damaged segment", &error));
        }
        repaired.moved_to(&self.store.dir);
        // With transactions, the first reader that needs the index has it rebuilt.
        repaired.aborts =
            Some(AbortIndex::empty_from(if repaired.has_transactions { end } else { base_offset }));
        self.store.segments.replace(index..index + 1, repaired);
        self.store.keep_abort_index(index);
        self.store.write_segment_list();
        *self.cleaned_to = rewrite.resized_from().map_or(*self.cleaned_to, |from| from.min(*self.cleaned_to));
        self.store.is_changed = true;
        self.store.assert_invariants(self.epochs, self.snapshots);
        Ok(Swapped::Done)
    }

    fn reader(&self) -> SegmentReader<'_> {
        SegmentReader::new(self.store, self.config)
    }
}
