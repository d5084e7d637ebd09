//! Moves an open log into another log directory. Its state in memory stays; only its files are others.
//!
//! While the owner's lock is held, the copy is completed, and gets the partition's name and checkpoints. Then a mark in the old directory
//! commits the move: until that is on disk the old log counts, afterwards the copy. The two are equal at that moment. The owner deletes the
//! old one; see [`crate::directory::MoveMarks`] for a start that finds both, or only the old one.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};

use super::deleted::DeletedFiles;
use super::store::SegmentStore;
use super::{Log, LogCopy, LogError};
use crate::directory::{CheckpointOffsets, LogDirectory};
use crate::files::{Open, is_passing};
use crate::journal::Journal;
use crate::names::{COPY_MARK, TopicPartition, moved_mark};

/// Why a log was not moved. Unless it is `Undecided`, the copy is not needed; see [`LogCopy::dir`] for its name.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// Its owner has no log to move.
    #[error("the log is damaged, offline or deleted")]
    Unavailable,
    /// The log itself cannot be written.
    #[error(transparent)]
    Source(#[from] LogError),
    /// The copy cannot be made. No other log is affected.
    #[error("cannot copy the log: {0}")]
    Copy(io::Error),
    /// A write or sync has failed that the other logs in the target rely on, too.
    #[error("cannot add the log to its new directory: {0}")]
    Target(io::Error),
    /// It is unknown whether the mark is on disk. The log is fenced, and the next start decides: both directories have to stay.
    #[error(transparent)]
    Undecided(LogError),
}

impl Log {
    /// Completes `copy`, which is in `target`, and continues there. No ticket may be outstanding. Slices keep their old files.
    pub fn move_to(
        &mut self,
        copy: &mut LogCopy,
        target: &LogDirectory,
        name: &TopicPartition,
        high_watermark: Offset,
    ) -> Result<(), MoveError> {
        self.store.check_movable()?;
        check_online(target)?;
        self.complete_copy(copy)?;
        let dir = target.partition_dir(name);
        if self.store.files().exists(&dir).map_err(MoveError::Copy)? {
            return Err(MoveError::Copy(io::Error::other(format!("{} exists", dir.display()))));
        }
        target.prepare_open(name).map_err(MoveError::Target)?;
        self.store.files().rename(&copy.dir, &dir).map_err(MoveError::Copy)?;
        copy.dir = dir;
        self.store.files().sync_dir(target.path()).map_err(MoveError::Target)?;
        let offsets = CheckpointOffsets::of(self, high_watermark);
        target.write_checkpoints([(name.clone(), offsets)]).map_err(MoveError::Target)?;
        // Another log may have found it broken meanwhile.
        check_online(target)?;
        self.store.mark_moved(target.meta().directory_id)?;
        self.continue_in(copy, target.journal());
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        Ok(())
    }

    /// Syncs the log, and makes `copy` equal to it.
    fn complete_copy(&mut self, copy: &mut LogCopy) -> Result<(), MoveError> {
        if self.store.segments.is_empty() {
            // The mark needs a directory.
            self.store.make_dir()?;
            self.store.durability.note_directory();
        }
        self.store.write_buffer_to_free_space()?;
        self.forget_resume_points().map_err(|error| LogError::io("cannot remove a resume point", error))?;
        self.sync()?;
        copy.complete(self).map_err(MoveError::Copy)
    }

    fn continue_in(&mut self, copy: &LogCopy, journal: &Arc<Journal>) {
        self.store.dir.clone_from(&copy.dir);
        self.store.segments.iter_mut().for_each(|segment| segment.copied_to(&copy.dir));
        // Cleanings and readers of indexes that are under way use the old directory.
        self.store.truncations += 1;
        self.store.durability.note_moved();
        self.store.deleted = DeletedFiles::default();
        // Entries in the old journal are cancelled when the old directory is deleted. Until then they apply to that one.
        self.store.journaled.unlink();
        self.set_journal(Arc::clone(journal));
        // If it stays, the next opening removes it. The next sync makes this durable.
        drop(self.store.files().remove_file(&self.store.dir.join(COPY_MARK)));
        self.store.durability.note_names();
    }
}

impl SegmentStore {
    fn check_movable(&self) -> Result<(), LogError> {
        assert!(!self.durability.is_in_flight(), "a ticket would sync the old files");
        self.check_usable()
    }

    /// Commits the move to the log directory with the id `target`.
    fn mark_moved(&mut self, target: Uuid) -> Result<(), MoveError> {
        let mark = self.dir.join(moved_mark(target));
        let marked = match self.descriptors.with_reclaim(|| self.files().open(&mark, Open::Create).map(drop))
        {
            Err(error) if is_passing(&error) => {
                return Err(self.creation_error("cannot create a mark in", error).into());
            }
            made => made.and_then(|()| self.descriptors.with_reclaim(|| self.files().sync_dir(&self.dir))),
        };
        marked.map_err(|error| MoveError::Undecided(self.fence("cannot mark the log as moved", &error)))
    }
}

fn check_online(target: &LogDirectory) -> Result<(), MoveError> {
    let offline = |why| MoveError::Target(io::Error::other(format!("the log directory is offline: {why}")));
    target.fenced().map(offline).map_or(Ok(()), Err)
}
