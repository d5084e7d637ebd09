//! Syncs a log's own files beside its appends: a ticket is made under the owner's lock, synced without it, and handed back.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;
use rustix::io::Errno;

use super::durability::{Missed, Unsynced};
use super::journaled::{watched, write_out};
use super::shared_files::SharedFiles;
use super::{Log, LogError};
use crate::descriptors::Descriptors;
use crate::epochs::LeaderEpochs;
use crate::files::{is_out_of_files, is_passing};
use crate::index::Indexes;
use crate::journal::{DiskWatch, Journal, WrittenBack};
use crate::meta::PartitionMetadata;
use crate::pacing::IoClass;
use crate::planted::{Bug, planted};
use crate::segment::SegmentFile;

/// What one sync has to bring to disk.
#[derive(Debug)]
#[must_use = "hand it to Log::sync_end"]
pub struct SyncTicket {
    descriptors: Arc<Descriptors>,
    dir: PathBuf,
    /// Where the first segment begins. Once the names are on disk, the segments before it are gone for good.
    first: Offset,
    up_to: Offset,
    active_bytes: u64,
    truncations: u64,
    unsynced: Unsynced,
    epochs: Option<LeaderEpochs>,
    shared_files: Arc<SharedFiles>,
    /// The active segment's indexes, if they have enough unwritten entries.
    indexes: Option<Indexes>,
    journal: Option<Arc<Journal>>,
    /// The first segment of a log whose directory has yet to be made.
    without_directory: Option<Arc<SegmentFile>>,
    /// What the sync has left undone, or why it failed.
    done: Option<Result<Missed, String>>,
}

impl SyncTicket {
    /// Runs the sync; blocks. Hand the ticket to [`Log::sync_end`] whatever the result is.
    ///
    /// # Errors
    /// The file system's error. [`Log::sync_end`] fences the log then.
    pub fn sync(&mut self) -> io::Result<()> {
        if let Some(Err(why)) = &self.done {
            return Err(io::Error::other(why.clone()));
        }
        match self.sync_all() {
            Ok(missed) => {
                self.done = Some(Ok(missed));
                Ok(())
            }
            Err(error) => {
                self.done = Some(Err(error.to_string()));
                Err(error)
            }
        }
    }

    fn sync_all(&self) -> io::Result<Missed> {
        let files = &**self.descriptors.files();
        let mut missed = Missed::default();
        let is_made = self.without_directory.as_ref().is_none_or(|file| file.is_made());
        if let Some(indexes) = self.indexes.as_ref().filter(|_| is_made) {
            indexes.flush()?;
        }
        let write = |file| self.write_buffer(file);
        match self.without_directory.as_deref().map_or(Ok(()), write) {
            Err(error) if is_passing(&error) => {
                return Ok(Missed { data: Some(error), epochs: true, names: true });
            }
            made => made?,
        }
        match self.unsynced.data.as_deref().map_or(Ok(()), write) {
            Err(error) if is_passing(&error) => missed.data = Some(error),
            written => written?,
        }
        if self.unsynced.parent {
            // Before any record counts as durable: otherwise its topic could not be determined.
            missed.names |= self.misses(|| PartitionMetadata::sync(files, &self.dir))?;
        }
        watched(self.journal.as_ref(), &self.dir, || {
            self.unsynced.rolled.iter().try_for_each(|rolled| rolled.sync_data())?;
            self.unsynced.data.iter().filter(|_| missed.data.is_none()).try_for_each(|file| file.sync_data())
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

    /// Writes the active segment's buffer, unless that has only later batches.
    fn write_buffer(&self, file: &SegmentFile) -> io::Result<()> {
        let is_later = file.is_made() && file.buffered().is_some_and(|it| it.start >= self.active_bytes);
        if is_later { Ok(()) } else { write_out(self.journal.as_ref(), file) }
    }

    fn segments(&self) -> impl Iterator<Item = &Arc<SegmentFile>> {
        self.unsynced.rolled.iter().filter_map(|rolled| rolled.data.as_ref()).chain(&self.unsynced.data)
    }

    /// About how many bytes a sync of its segments would write now.
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        let buffered = self.unsynced.data.as_ref().and_then(|file| file.buffered());
        let buffered_bytes = buffered.map_or(0, |buffered| self.active_bytes.saturating_sub(buffered.start));
        buffered_bytes + self.segments().map(|file| file.dirty.size_bytes()).sum::<u64>()
    }

    /// Writes the segments of these tickets to the device in paced pieces; blocks, so the caller must hold no
    /// lock. It runs [`SyncTicket::sync`] of each afterwards, which makes them durable, or reports a failure.
    pub fn write_back(
        tickets: &mut [Self],
        journal: &Journal,
        class: IoClass,
        watch: DiskWatch<'_>,
    ) -> WrittenBack {
        let is_due = |ticket: &Self| ticket.belongs_to(journal);
        let logs = tickets.iter().filter(|ticket| is_due(ticket)).map(|ticket| {
            let _watched = watch();
            match ticket.unsynced.data.as_deref().map_or(Ok(()), |file| ticket.write_buffer(file)) {
                Err(error) if !is_passing(&error) => Err(error),
                // After a passing error, the sync tries again.
                Ok(()) | Err(_) => Ok(ticket.segments().cloned().collect()),
            }
        });
        journal.write_back(logs, class, watch).unwrap_or_else(|error| {
            for ticket in tickets.iter_mut().filter(|ticket| is_due(ticket)) {
                ticket.done = Some(Err(error.to_string()));
            }
            WrittenBack::default()
        })
    }

    /// A log may have been moved into another log directory while it waited for a journal.
    fn belongs_to(&self, journal: &Journal) -> bool {
        self.journal.as_deref().is_some_and(|own| std::ptr::eq(own, journal))
    }

    /// Runs `sync`, which has to open a file first. True if no file descriptor was left for that: nothing is lost, and it can be
    /// retried.
    fn misses(&self, sync: impl Fn() -> io::Result<()>) -> io::Result<bool> {
        match watched(self.journal.as_ref(), &self.dir, || self.descriptors.with_reclaim(sync)) {
            Err(error) if is_out_of_files(&error) => Ok(true),
            synced => synced.map(|()| false),
        }
    }

    /// The journal of the log's directory.
    #[must_use]
    pub fn journal(&self) -> Option<&Arc<Journal>> {
        self.journal.as_ref()
    }

    /// Whether it syncs nothing but small batches of the active segment: then its time shows what a sync costs.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        let Unsynced { data, tail_from, dir, .. } = &self.unsynced;
        data.is_some() && tail_from.is_some() && !dir && self.epochs.is_none()
    }

    /// The log is durable up to here (exclusive) once the sync succeeds.
    #[must_use]
    pub fn up_to(&self) -> Offset {
        self.up_to
    }
}

impl Log {
    /// Begins a sync of everything that is not on disk. No other ticket of the log may be outstanding.
    pub fn sync_begin(&mut self) -> SyncTicket {
        self.store.assert_ends(&self.snapshots);
        let unsynced = self.store.durability.begin_ticket();
        let active = self.store.segments.back();
        let indexes = active.map(|active| &active.indexes).filter(|indexes| indexes.offsets.wants_flush());
        SyncTicket {
            descriptors: Arc::clone(&self.store.descriptors),
            dir: self.store.dir.clone(),
            // Without files, nothing on disk shows where the log begins or ends, and a sync does not change that.
            first: self
                .store
                .segments
                .front()
                .map_or(self.store.durability.start(), |first| first.base_offset),
            up_to: if active.is_some() { self.end_offset() } else { self.store.durability.end() },
            active_bytes: active.map_or(0, |active| active.size_bytes),
            truncations: self.store.truncations,
            unsynced,
            epochs: self.epochs.take_due(),
            shared_files: Arc::clone(&self.store.shared_files),
            indexes: indexes.cloned(),
            journal: self.store.journaled.journal().cloned(),
            without_directory: active.map(|active| &active.log).filter(|file| !file.is_made()).cloned(),
            done: None,
        }
    }

    /// Takes the ticket back. Returns the offset up to which the log is durable now.
    ///
    /// # Errors
    /// `Failed`, permanently, if the ticket's sync failed or was not run: what is on disk is unknown, and a second fdatasync may
    /// report success without having written anything. `Io` if there was no room for the buffer, or no file descriptor: the next
    /// ticket does the rest.
    pub fn sync_end(&mut self, ticket: SyncTicket) -> Result<Offset, LogError> {
        let is_truncated = ticket.truncations != self.store.truncations && !planted(Bug::SyncCoversCut);
        let mut done = ticket.done.unwrap_or_else(|| Err("it was not run".into()));
        // A truncation syncs all data.
        if let (Ok(Missed { data: Some(_), .. }), Some(file), false) =
            (&done, &ticket.unsynced.data, is_truncated)
        {
            if let Some(active) = self.store.segments.back().filter(|active| Arc::ptr_eq(&active.log, file)) {
                self.store.durability.note_missed_data(&ticket.unsynced, active);
            } else if let Err(error) = watched(ticket.journal.as_ref(), &self.store.dir, || file.sync_data())
            {
                // A roll has found room for the buffer since, and relies on this ticket for the sync.
                done = Err(error.to_string());
            }
        }
        self.store.durability.release(&ticket.unsynced);
        let missed = done.map_err(|why| self.store.fence("sync failed", &io::Error::other(why)))?;
        self.store.durability.note_synced(&ticket.unsynced, &missed);
        // After a truncation these epochs are out of date, and the truncation has written its own.
        if let Some(epochs) = ticket.epochs.filter(|_| !is_truncated) {
            self.epochs.note_synced(epochs, missed.epochs);
        }
        if let Some(error) = missed.data.or_else(|| missed.names.then(|| Errno::MFILE.into())) {
            return Err(LogError::io(format!("cannot sync {}", self.store.dir.display()), error));
        }
        if !is_truncated {
            self.store.durability.advance(ticket.first, ticket.up_to);
        }
        self.store.assert_ends(&self.snapshots);
        Ok(self.store.durability.end())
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
