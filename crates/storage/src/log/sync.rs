//! Syncs a log beside its appends: a ticket is made under the owner's lock, synced without it, and handed back.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;
use rustix::io::Errno;

use super::durability::Unsynced;
use super::journaled::watched;
use super::shared_files::SharedFiles;
use super::{Log, LogError};
use crate::descriptors::Descriptors;
use crate::epochs::LeaderEpochs;
use crate::files::{is_out_of_files, is_passing};
use crate::index::Indexes;
use crate::journal::{Journal, Tail};
use crate::meta::PartitionMetadata;
use crate::planted::{Bug, planted};

/// What one sync has to bring to disk.
#[derive(Debug)]
#[must_use = "hand it to Log::sync_end"]
pub struct SyncTicket {
    descriptors: Arc<Descriptors>,
    dir: PathBuf,
    /// Where the first segment begins. Once the names are on disk, the segments before it are gone for good.
    first: Offset,
    up_to: Offset,
    truncations: u64,
    unsynced: Unsynced,
    epochs: Option<LeaderEpochs>,
    shared_files: Arc<SharedFiles>,
    /// The active segment's indexes, if they have enough unwritten entries.
    indexes: Option<Indexes>,
    journal: Option<Arc<Journal>>,
    /// What the journal may take in place of this sync.
    tail: Option<Tail>,
    /// The journal has taken it, with this result.
    journaled: Option<Result<(), String>>,
    /// What the sync has left undone, or why it failed.
    done: Result<Missed, String>,
}

/// What a sync has left for the next one.
#[derive(Debug, Default)]
struct Missed {
    /// The leader epochs: there was no room, or no file descriptor left.
    epochs: bool,
    /// A directory or its `partition.metadata`: there was no file descriptor left.
    names: bool,
}

impl SyncTicket {
    /// Runs the sync; blocks. Hand the ticket to [`Log::sync_end`] whatever the result is.
    ///
    /// # Errors
    /// The file system's error. [`Log::sync_end`] fences the log then.
    pub fn sync(&mut self) -> io::Result<()> {
        match self.sync_all() {
            Ok(missed) => {
                self.done = Ok(missed);
                Ok(())
            }
            Err(error) => {
                self.done = Err(error.to_string());
                Err(error)
            }
        }
    }

    fn sync_all(&self) -> io::Result<Missed> {
        let files = &**self.descriptors.files();
        let mut missed = Missed::default();
        if let Some(indexes) = &self.indexes {
            indexes.flush()?;
        }
        if let Some(journaled) = &self.journaled {
            return journaled.clone().map(|()| missed).map_err(io::Error::other);
        }
        if self.unsynced.parent {
            // Before any record counts as durable: otherwise its topic could not be determined.
            missed.names |= self.misses(|| PartitionMetadata::sync(files, &self.dir))?;
        }
        watched(self.journal.as_ref(), &self.dir, || {
            self.unsynced.rolled.iter().try_for_each(|rolled| rolled.sync_data())?;
            self.unsynced.data.as_ref().map_or(Ok(()), |(file, _)| file.sync_data())
        })?;
        for rolled in &self.unsynced.rolled {
            rolled.write_side_files(files)?;
            rolled.remove_mark(files)?;
        }
        let is_dir_synced = match &self.epochs {
            None => false,
            // This syncs the directory as well.
            Some(epochs) => {
                match self.shared_files.write_epochs(files, &self.dir, epochs, self.truncations) {
                    Ok(is_written) => is_written,
                    Err(error) if is_passing(&error) => {
                        // The batches hold them, too. The next sync writes them again.
                        missed.epochs = true;
                        false
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        if self.unsynced.dir && !is_dir_synced {
            missed.names |= self.misses(|| files.sync_dir(&self.dir))?;
        }
        if self.unsynced.parent
            && let Some(parent) = self.dir.parent()
        {
            missed.names |= self.misses(|| files.sync_dir(parent))?;
        }
        Ok(missed)
    }

    /// Runs `sync`, which has to open a file first. True if no file descriptor was left for that: nothing is lost, and it can be
    /// retried.
    fn misses(&self, sync: impl Fn() -> io::Result<()>) -> io::Result<bool> {
        match watched(self.journal.as_ref(), &self.dir, || self.descriptors.with_reclaim(sync)) {
            Err(error) if is_out_of_files(&error) => Ok(true),
            synced => synced.map(|()| false),
        }
    }

    /// What `journal` may take. Nothing if the log was moved into another log directory while it waited for this journal.
    pub(crate) fn tail(&self, journal: &Journal) -> Option<&Tail> {
        let is_own = self.journal.as_deref().is_some_and(|own| std::ptr::eq(own, journal));
        self.tail.as_ref().filter(|_| is_own && self.journaled.is_none())
    }

    pub(crate) fn set_journaled(&mut self, outcome: Result<(), String>) {
        self.journaled = Some(outcome);
    }

    /// Whether [`Journal::write`] has taken it, so that [`SyncTicket::sync`] does not wait for the disk.
    #[must_use]
    pub fn is_journaled(&self) -> bool {
        self.journaled.is_some()
    }

    /// The log is durable up to here (exclusive) once the sync succeeds.
    #[must_use]
    pub fn up_to(&self) -> Offset {
        self.up_to
    }
}

impl Log {
    /// Begins a sync of everything that is not on disk. There may be only one ticket: hand it back before the next.
    pub fn sync_begin(&mut self) -> SyncTicket {
        self.assert_ends();
        let offer = Arc::new(());
        let tail = self.tail(&offer);
        let unsynced = self.durability.begin_ticket(offer);
        let active = self.segments.back();
        let indexes = active.map(|active| &active.indexes).filter(|indexes| indexes.offsets.wants_flush());
        SyncTicket {
            descriptors: Arc::clone(&self.descriptors),
            dir: self.dir.clone(),
            // Without files, nothing on disk shows where the log begins or ends, and a sync does not change that.
            first: self.segments.front().map_or(self.durability.start(), |first| first.base_offset),
            up_to: if active.is_some() { self.end_offset() } else { self.durability.end() },
            truncations: self.truncations,
            unsynced,
            epochs: self.epochs.take_due(),
            shared_files: Arc::clone(&self.shared_files),
            indexes: indexes.cloned(),
            journal: self.journaled.journal().cloned(),
            tail,
            journaled: None,
            done: Err("it was not run".into()),
        }
    }

    /// Takes the ticket back. Returns the offset up to which the log is durable now.
    ///
    /// # Errors
    /// `Failed`, permanently, if the ticket's sync failed or was not run: what is on disk is unknown, and a second fdatasync may
    /// report success without having written anything. `Io` if no file descriptor was left to sync a directory: the next ticket
    /// does the rest.
    pub fn sync_end(&mut self, ticket: SyncTicket) -> Result<Offset, LogError> {
        self.durability.release(&ticket.unsynced);
        let missed = ticket.done.map_err(|why| self.fence("sync failed", &io::Error::other(why)))?;
        self.durability.note_synced(&ticket.unsynced, ticket.journaled.is_some(), missed.names);
        let is_truncated = ticket.truncations != self.truncations && !planted(Bug::SyncCoversCut);
        // After a truncation these epochs are out of date, and the truncation has written its own.
        if let Some(epochs) = ticket.epochs.filter(|_| !is_truncated) {
            self.epochs.note_synced(epochs, missed.epochs);
        }
        if missed.names {
            return Err(LogError::io(format!("cannot sync {}", self.dir.display()), Errno::MFILE.into()));
        }
        if !is_truncated {
            self.durability.advance(ticket.first, ticket.up_to);
        }
        self.assert_ends();
        Ok(self.durability.end())
    }

    /// Begins, runs and ends a sync, for owners without another thread.
    ///
    /// # Errors
    /// As [`Log::sync_end`].
    pub fn sync(&mut self) -> Result<Offset, LogError> {
        let mut ticket = self.sync_begin();
        // The ticket holds the result.
        drop(ticket.sync());
        self.sync_end(ticket)
    }
}
