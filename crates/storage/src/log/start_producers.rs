//! The producers of deleted records, which a replica that begins at its leader's start cannot learn from batches. Without them it
//! would, as a leader, write a repeated batch again, and accept one that overtakes another.

use ottla_protocol::ids::Offset;

use super::store::SegmentStore;
use super::{Log, LogError};
use crate::files::is_passing;
use crate::producers::ProducerStates;

impl Log {
    /// The producer state for a replica that begins at `start`; `None` if there is none.
    ///
    /// # Errors
    /// `Io`.
    pub fn start_producers(&self, start: Offset, now_ms: i64) -> Result<Option<ProducerStates>, LogError> {
        if start == Offset(0) || !self.copy_mark().may_have_had_producers(&self.producers) {
            return Ok(None);
        }
        match self.producers_before(start, now_ms) {
            Ok(producers) => Ok(Some(producers).filter(|producers| !producers.is_empty())),
            // Damage in deleted records must not keep a follower from getting the others.
            Err(LogError::Damaged(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The producer state before the batch that holds `offset`.
    ///
    /// # Errors
    /// `OffsetOutOfRange` outside of start and end; `Damaged`, `Io`.
    pub fn producers_before(&self, offset: Offset, now_ms: i64) -> Result<ProducerStates, LogError> {
        let (start, end) = (self.start_offset(), self.end_offset());
        if offset < start || offset > end {
            return Err(LogError::OffsetOutOfRange { asked: offset, start, end });
        }
        if offset == end {
            return Ok(self.producers.clone());
        }
        Ok(super::producer_history::producers_before(
            self.reader(),
            self.reader().batch_boundary(offset)?,
            now_ms,
        )?
        .0)
    }

    /// Takes the leader's [`Log::start_producers`], durably, if this log has neither records nor producers of its own.
    ///
    /// # Errors
    /// `NoSpace`, `Io`: they were not taken. `Failed`.
    pub fn adopt_producers(&mut self, producers: &ProducerStates) -> Result<(), LogError> {
        let is_blank = self.start_offset() == self.end_offset() && self.producers.is_empty();
        if !is_blank || !self.copy_mark().takes_producers() {
            return Ok(());
        }
        self.store.check_usable()?;
        let end = self.end_offset();
        if self.store.segments.is_empty() {
            // A log with a segment counts as knowing its producers, and may lead. So the snapshot is on disk first.
            self.store.write_beginning(end, producers, &[])?;
            if let Err(error) = self.keep_start() {
                self.store.remove_beginning(end)?;
                return Err(error);
            }
        } else {
            self.store.write_adopted(producers)?;
        }
        self.producers = producers.clone();
        self.snapshots.set_last(Some(end));
        Ok(())
    }
}

impl SegmentStore {
    /// Writes the leader's producers as the snapshot at the end of a log that has a segment.
    pub(super) fn write_adopted(&mut self, producers: &ProducerStates) -> Result<(), LogError> {
        // Recovery removes a snapshot beyond the log's end, so the segment that shows the end is on disk first.
        let written = self.durability.sync_all_names(&self.descriptors, &self.dir).and_then(|()| {
            self.descriptors
                .with_reclaim(|| producers.write_snapshot(self.files(), &self.dir, self.end_offset()))
        });
        written.map_err(|error| match is_passing(&error) {
            true => self.creation_error("cannot write a producer snapshot in", error),
            false => self.fence("cannot write a producer snapshot", &error),
        })
    }
}
