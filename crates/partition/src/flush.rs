//! The partition as an item of the flusher: syncs what is in memory, then raises the high watermark.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use ottla_cluster::replica::Durability;
use ottla_protocol::ids::Offset;
use ottla_storage::flusher::{FlushState, Flushable};
use ottla_storage::journal::Journal;
use ottla_storage::log::{LogError, SyncTicket};

use crate::append::is_disk_error;
use crate::error::Fault;
use crate::partition::{Inner, Partition};

/// When this many bytes have gathered on a durable topic, a sync is needed soon even if nobody waits.
const UNSYNCED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Orders the partition's flushes: among each other, and among those of other partitions.
#[derive(Default)]
pub(crate) struct Flushing {
    state: FlushState,
    /// Held during a flush, taken before the partition's lock. Once [`Partition::retire`] has held it, nothing accesses the files any more.
    running: Mutex<()>,
    /// See [`Partition::set_topic_owner`].
    topic_owner: AtomicU64,
}

impl Flushing {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.running.lock().expect("a panic during a flush ends the process")
    }
}

/// What the next flush has to do, and in which of the owner's lists the partition waits for it. Readable without a lock.
#[derive(Default)]
pub(crate) struct FlushMarks {
    /// Whether this process has made sure that the directory holds the topic's id.
    has_topic_id: AtomicBool,
    /// See [`Partition::note_for_flush`].
    noted_for_flush: AtomicBool,
    /// See [`Partition::note_for_journal`].
    noted_for_journal: AtomicBool,
    /// See [`Partition::fits_journal`].
    fits_journal: AtomicBool,
}

impl FlushMarks {
    pub(crate) fn set_fits_journal(&self, fits: bool) {
        self.fits_journal.store(fits, Ordering::Relaxed);
    }
}

/// What was appended and waits for a sync to begin.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// When the oldest bytes were appended that no sync covers yet.
    since_ms: Option<i64>,
    /// Bytes that were appended since the last sync began.
    bytes: u64,
    /// The offset after the last batch whose producer did not wait for its commit.
    acknowledged_end: Offset,
}

impl Unsynced {
    pub(crate) fn add_bytes(&mut self, size_bytes: usize) {
        self.bytes += size_bytes as u64;
    }

    /// A sync begins, or none is needed any more. Returns the bytes that have waited for it.
    pub(crate) fn take_bytes(&mut self) -> u64 {
        self.stop_waiting();
        std::mem::take(&mut self.bytes)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.since_ms.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_waiting() && self.bytes == 0
    }

    pub(crate) fn is_much(&self) -> bool {
        self.bytes >= UNSYNCED_BYTES_MAX
    }

    pub(crate) fn begin_waiting(&mut self, now_ms: i64) {
        self.since_ms.get_or_insert(now_ms);
    }

    pub(crate) fn stop_waiting(&mut self) {
        self.since_ms = None;
    }

    pub(crate) fn note_acknowledged(&mut self, end: Offset) {
        self.acknowledged_end = end;
    }

    pub(crate) fn acknowledged_end(&self) -> Offset {
        self.acknowledged_end
    }
}

impl Flushable for Partition {
    fn flush_state(&self) -> &FlushState {
        &self.flushing.state
    }

    fn flush(&self) {
        self.flush_now();
    }

    fn owner(&self) -> u64 {
        self.flushing.topic_owner.load(Ordering::Relaxed)
    }
}

impl Partition {
    /// Sets who made the partition's topic; `None` for brokers. The flusher lets owners take turns, so that none of them can
    /// monopolise the disk.
    pub fn set_topic_owner(&self, owner: Option<&str>) {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        self.flushing.topic_owner.store(hasher.finish(), Ordering::Relaxed);
    }

    /// Syncs everything that has been appended so far; the lock is not held during the sync. A failed sync takes the partition
    /// offline and is never retried, since what the disk then holds is unknown. This includes "no space": a file system that
    /// notices it only at write-back has dropped the pages, and a second fdatasync would report success.
    pub fn flush_now(&self) {
        self.observers.disk().flush_begins(self.key());
        self.flush_and_tell();
        self.observers.disk().flush_ends(self.key());
    }

    fn flush_and_tell(&self) {
        let _flushing = self.flushing.lock();
        if self.begin_flush().is_some_and(|ticket| !self.complete_flush(ticket)) {
            self.flushing.state.want_again();
        }
    }

    /// Whether the last append has left only what the journal can take. A hint; never blocks.
    #[must_use]
    pub fn fits_journal(&self) -> bool {
        self.flush_marks.fits_journal.load(Ordering::Relaxed)
    }

    /// Marks this partition as listed for [`Partition::flush_together`], which clears the mark. False if it was already.
    #[must_use]
    pub fn note_for_journal(&self) -> bool {
        !self.flush_marks.noted_for_journal.swap(true, Ordering::AcqRel)
    }

    /// Flushes partitions of one log directory by one sync of its journal. Returns those that need a flush of their own.
    #[must_use]
    pub fn flush_together<'a>(partitions: &'a [Arc<Self>], journal: &Journal) -> Vec<&'a Arc<Self>> {
        let Some(first) = partitions.first() else { return Vec::new() };
        first.observers.disk().flush_begins(first.key());
        let (mut left, mut begun, mut tickets) = (Vec::new(), Vec::new(), Vec::new());
        for partition in partitions {
            partition.flush_marks.noted_for_journal.swap(false, Ordering::AcqRel);
            // Nobody waits for a flush lock while holding others. It comes first: the end of a move holds it and the log, for long.
            let Ok(flushing) = partition.flushing.running.try_lock() else {
                left.push(partition);
                continue;
            };
            let Some(fits) =
                partition.with_open_log(|log| log.wants_sync().then(|| log.fits_journal())).flatten()
            else {
                continue;
            };
            if !fits {
                left.push(partition);
                continue;
            }
            if let Some(ticket) = partition.begin_flush() {
                begun.push((partition, flushing));
                tickets.push(ticket);
            }
        }
        let started = Instant::now();
        // For one log the journal saves no sync.
        if tickets.len() > 1 && journal.write(&mut tickets) > 0 {
            first.observers.disk().synced(started.elapsed());
        }
        let (journaled, direct): (Vec<_>, Vec<_>) =
            begun.into_iter().zip(tickets).partition(|(_, ticket)| ticket.is_journaled());
        for ((partition, _flushing), ticket) in journaled {
            left.extend((!partition.complete_flush(ticket)).then_some(partition));
        }
        first.observers.disk().flush_ends(first.key());
        // Each is a flush of its own: together they may take longer than a disk may hang.
        for ((partition, _flushing), ticket) in direct {
            partition.observers.disk().flush_begins(partition.key());
            left.extend((!partition.complete_flush(ticket)).then_some(partition));
            partition.observers.disk().flush_ends(partition.key());
        }
        left
    }

    /// Runs a ticket and takes it back. False if another flush has to do the rest.
    fn complete_flush(&self, mut ticket: SyncTicket) -> bool {
        let started = Instant::now();
        // The ticket holds the result.
        drop(ticket.sync());
        if !ticket.is_journaled() {
            self.observers.disk().synced(started.elapsed());
        }
        self.take_back(ticket)
    }

    /// The first half of [`Partition::flush_now`], for owners that sync the ticket themselves. There may be one ticket at a time,
    /// and each has to be passed to [`Partition::end_flush`]. `None` if there is nothing to sync.
    #[must_use]
    pub fn begin_flush(&self) -> Option<SyncTicket> {
        {
            let mut inner = self.lock();
            if !inner.slot.log()?.wants_sync() {
                return None;
            }
            let directory = inner.slot.directory().cloned();
            if let Some(why) = directory.as_ref().and_then(|directory| directory.fenced()) {
                // Another log's failure has made the directory suspect: nothing is written to it any more.
                let why = format!("the log directory is offline: {why}");
                drop(inner);
                self.take_offline(&why);
                return None;
            }
        }
        // Before the ticket is made: that takes the list of what is to be synced out of the log, and the list would be lost with a
        // dropped ticket.
        if let Err(error) = self.write_topic_id() {
            // Those that wait for the sync have to learn that there is none.
            let fault = if is_disk_error(&error) { Fault::Write } else { Fault::Open };
            self.fail(&mut self.lock(), fault, &error.to_string());
            return None;
        }
        let mut inner = self.lock();
        let ticket = inner.slot.log()?.sync_begin();
        self.observers.disk().sync_begins(self.key(), inner.unsynced.take_bytes());
        Some(ticket)
    }

    /// Takes back the ticket of [`Partition::begin_flush`], whether its sync succeeded or not.
    pub fn end_flush(&self, ticket: SyncTicket) {
        if !self.take_back(ticket) {
            self.flushing.state.want_again();
        }
    }

    /// False if another flush has to do the rest.
    fn take_back(&self, ticket: SyncTicket) -> bool {
        let mut inner = self.lock();
        let Some(log) = inner.slot.log() else { return true };
        // If the sync failed, this fences the log, which then accepts no more appends.
        match log.sync_end(ticket) {
            Ok(_) => self.after_sync(&mut inner),
            // All data are on disk. Only a file descriptor was missing for the rest.
            Err(error) if error.is_out_of_files() => return false,
            Err(error) => self.fail(&mut inner, Fault::Write, &error.to_string()),
        }
        true
    }

    /// Tells those who wait for it what is on disk now.
    pub(crate) fn after_sync(&self, inner: &mut Inner) {
        self.write_start(inner);
        if inner.progressed().is_some() {
            self.report(inner);
        }
    }

    /// Checkpoints where a follower's log begins, before its leader is told. If that is inside a segment, no file name shows it to
    /// the next start. (On a leader, this is written when records are deleted.) If it cannot be written, the next flush tries
    /// again, and the regular checkpoints include it, too.
    fn write_start(&self, inner: &mut Inner) {
        if inner.replica.following().is_none() {
            return;
        }
        let directory = inner.slot.directory().cloned();
        let (Some(directory), Some(log)) = (directory, inner.slot.log()) else { return };
        if let Some(start) = log.unwritten_start()
            && directory.raise_log_start(&self.name(), start).is_ok()
        {
            log.start_was_written(start);
        }
    }

    /// Writes the topic's id into the partition's directory, once per process. Without room or a file descriptor for it, the next
    /// flush does it.
    fn write_topic_id(&self) -> Result<(), LogError> {
        if self.flush_marks.has_topic_id.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.opener.write_topic_id(self.key()) {
            Err(error) if error.is_no_space() || error.is_out_of_files() => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                self.flush_marks.has_topic_id.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Marks this partition as listed for a later sync. False if it was already.
    #[must_use]
    pub fn note_for_flush(&self) -> bool {
        !self.flush_marks.noted_for_flush.swap(true, Ordering::AcqRel)
    }

    /// Clears that mark, since the owner now handles the partition.
    pub fn forget_note_for_flush(&self) {
        self.flush_marks.noted_for_flush.store(false, Ordering::Release);
    }

    /// How long bytes have been waiting for a sync, in ms; `None` if none wait.
    #[must_use]
    pub fn unsynced_for_ms(&self, now_ms: i64) -> Option<i64> {
        self.lock().unsynced.since_ms.map(|since| now_ms - since)
    }

    /// The topic's durability.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.lock().replica.durability()
    }
}
