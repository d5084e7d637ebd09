//! A log's leader epochs, and how far their file lags behind. It is due only when a segment is closed: until then the active
//! segment's batches hold them, and every unclean opening reads those, or a resume point that has them.

use std::io;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::epochs::{EpochStart, LeaderEpochs};
use crate::files::is_passing;

#[derive(Debug, Default)]
pub(crate) struct EpochFile {
    current: LeaderEpochs,
    /// They have changed since the file was last due.
    is_changed: bool,
    /// The next sync writes the file.
    is_due: bool,
    /// Those known to be in the file on disk.
    on_disk: LeaderEpochs,
}

impl EpochFile {
    pub(super) fn current(&self) -> &LeaderEpochs {
        &self.current
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Where the first epoch begins that the file lacks, in a log that starts at `start`.
    pub(super) fn first_unwritten(&self, start: Offset) -> Option<Offset> {
        if self.current == self.on_disk {
            return None;
        }
        // Deleting records does not rewrite the file; opening the log truncates its content in the same way.
        let mut on_disk = self.on_disk.clone();
        on_disk.truncate_from_start(start);
        let is_missing = |epoch: &&EpochStart| !on_disk.entries().contains(epoch);
        self.current.entries().iter().find(is_missing).map(|epoch| epoch.start_offset)
    }

    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.is_changed |= self.current.assign(epoch, start);
    }

    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        self.is_changed |= self.current.truncate_from_start(start);
    }

    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        self.is_changed |= self.current.truncate_from_end(end);
    }

    pub(super) fn clear(&mut self) {
        self.is_changed |= self.current.clear();
    }

    /// Takes the epochs that recovery has read.
    pub(crate) fn load(&mut self, epochs: LeaderEpochs) {
        self.current = epochs;
    }

    /// Recovery has found all epochs. `on_disk` is what the file held, `active` where the active segment begins.
    pub(crate) fn note_recovered(&mut self, on_disk: &LeaderEpochs, active: Offset, is_clean: bool) {
        self.is_changed = self.current != *on_disk;
        // Epochs that were read from closed segments are written with the next sync; until then the recovery point stays.
        let is_closed = |epoch: &&EpochStart| epoch.start_offset < active;
        let closed = self.current.entries().iter().filter(is_closed);
        self.is_due |= !is_clean && closed.ne(on_disk.entries().iter().filter(is_closed));
        self.on_disk = on_disk.clone();
    }

    /// A segment or the log is closed.
    pub(super) fn make_due(&mut self) {
        self.is_due |= std::mem::take(&mut self.is_changed);
    }

    /// What a new ticket has to write.
    pub(super) fn take_due(&mut self) -> Option<LeaderEpochs> {
        std::mem::take(&mut self.is_due).then(|| self.current.clone())
    }

    /// A ticket is back that had to write `epochs`.
    pub(super) fn note_synced(&mut self, epochs: LeaderEpochs, is_missed: bool) {
        if is_missed {
            self.is_due = true;
        } else {
            self.on_disk = epochs;
        }
    }

    /// The file may hold epochs of records that are gone.
    pub(super) fn distrust_file(&mut self) {
        self.on_disk = LeaderEpochs::default();
    }

    /// Removes the epochs that a truncation at `end` has cut off, and has `write` replace the file at once.
    pub(super) fn cut(
        &mut self,
        end: Offset,
        write: impl FnOnce(&LeaderEpochs) -> io::Result<bool>,
    ) -> io::Result<()> {
        self.current.truncate_from_end(end);
        (self.on_disk, self.is_due) = match write(&self.current) {
            Ok(_) => (self.current.clone(), false),
            // Until the next sync writes it, the file may hold epochs that were cut.
            Err(error) if is_passing(&error) => (LeaderEpochs::default(), true),
            Err(error) => return Err(error),
        };
        self.is_changed = false;
        Ok(())
    }
}
