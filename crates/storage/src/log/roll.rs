//! Closes the active segment and begins the next one. A roll does not sync: it leaves that to the next ticket.

use std::path::{Path, PathBuf};

use ottla_protocol::ids::Offset;

use super::epoch_file::EpochFile;
use super::rolled::{Rolled, UNSYNCED_MARK};
use super::snapshots::{Snapshot, Snapshots};
use super::store::SegmentStore;
use super::{Log, LogError};
use crate::files::Open;
use crate::names::segment_path;
use crate::producers::ProducerStates;

/// Rolls a log, for appends and for retention.
#[derive(Debug)]
pub(super) struct Roller<'a> {
    pub(super) store: &'a mut SegmentStore,
    pub(super) epochs: &'a mut EpochFile,
    pub(super) producers: &'a ProducerStates,
    pub(super) snapshots: &'a mut Snapshots,
}

impl Log {
    pub(super) fn roller(&mut self) -> Roller<'_> {
        Roller {
            store: &mut self.store,
            epochs: &mut self.epochs,
            producers: &self.producers,
            snapshots: &mut self.snapshots,
        }
    }
}

impl Roller<'_> {
    pub(super) fn roll(&mut self) -> Result<(), LogError> {
        self.store.check_usable()?;
        self.roll_at(self.store.end_offset())
    }

    /// Closes the active segment so that it can be removed. If there is no room for a new one, it stays.
    pub(super) fn roll_if_room(&mut self) -> Result<(), LogError> {
        match self.store.write_buffer_to_free_space().and_then(|()| self.roll()) {
            Err(LogError::NoSpace) => Ok(()),
            rolled => rolled,
        }
    }

    pub(super) fn roll_at(&mut self, base_offset: Offset) -> Result<(), LogError> {
        if self
            .store
            .segments
            .back()
            .is_none_or(|active| active.size_bytes == 0 && active.base_offset == base_offset)
        {
            return self.store.write_buffer();
        }
        self.store.cut_filler()?;
        self.store.sync_cut()?;
        if base_offset > self.store.end_offset().max(self.store.listed.unbroken_from) {
            self.store
                .remove_segment_list()
                .map_err(|error| self.store.creation_error("cannot create a segment in", error))?;
            self.store.listed.unbroken_from = base_offset;
        }
        let is_synced = !self.store.durability.has_unsynced_data();
        let mark = if is_synced { None } else { Some(self.make_mark(base_offset)?) };
        if let Err(error) = self.store.add_segment(base_offset) {
            self.unmake_mark(mark.as_deref())?;
            return Err(error);
        }
        let (index, end) = (self.store.segments.len() - 2, self.store.end_offset());
        let aborts = self.store.close_abort_index(self.producers, index);
        let closed = self.store.segments.at_mut(index);
        closed.complete();
        let is_wanted = self.snapshots.note_rolled(closed.size_bytes, end, self.producers);
        let snapshot = is_wanted.then(|| Snapshot::of(self.producers, &self.store.dir, end));
        let indexes = closed.indexes.clone();
        self.store
            .durability
            .note_rolled(|data| Rolled::new(base_offset, data, indexes, mark, aborts, snapshot));
        self.epochs.make_due();
        self.store.write_segment_list();
        self.store.assert_ends(self.snapshots);
        Ok(())
    }

    /// Makes the marker file of a segment that is about to begin. Without it, recovery would take filler or a hole before the
    /// segment for data loss.
    fn make_mark(&self, base_offset: Offset) -> Result<PathBuf, LogError> {
        let mark = segment_path(&self.store.dir, base_offset, UNSYNCED_MARK);
        let made = self.store.descriptors.with_reclaim(|| self.store.files().open(&mark, Open::Create));
        made.map_err(|error| self.store.creation_error("cannot create a segment's marker in", error))?;
        Ok(mark)
    }

    /// Removes the marker of a segment that could not be made: a later one must not find it.
    fn unmake_mark(&mut self, mark: Option<&Path>) -> Result<(), LogError> {
        let Some(mark) = mark else { return Ok(()) };
        // The next ticket makes this durable.
        self.store.durability.note_names();
        self.store
            .files()
            .remove_file(mark)
            .map_err(|error| self.store.fence("cannot remove a segment's marker", &error))
    }
}
