//! A flush of one or many partitions: takes a ticket of each log, syncs without the partitions' locks, and raises the high watermarks.
//!
//! A failed sync takes the partition offline and is never retried, since what the disk then holds is unknown. This includes "no space": a
//! file system that notices it only at write-back has dropped the pages, and a second fdatasync would report success.

mod gate;
mod sync;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_storage::flusher::{FlushState, Flushable};
use ottla_storage::journal::{Journal, JournalLimits, WriterClass};
use ottla_storage::log::{LogError, SyncTicket};
use ottla_storage::pacing::IoClass;

use crate::append::is_disk_error;
use crate::error::Fault;
use crate::partition::{Partition, SyncUrgency};
use crate::replica_core::ReplicaCore;

use gate::FlushWatch;
pub(crate) use gate::{FlushPermit, Flushing};

/// A flush that has begun. It covers what its partitions had then, and no other flush has them until it is dropped.
#[derive(Debug)]
#[must_use = "sync it and end it"]
pub struct Flush {
    members: Vec<FlushPermit>,
    /// One for each member.
    tickets: Vec<SyncTicket>,
    /// The bytes that have waited for it.
    size_bytes: u64,
    route: Route,
    io_class: IoClass,
    /// `None` while it may wait for the pacer.
    watch: Option<FlushWatch>,
}

/// How a flush reaches the disk.
#[derive(Debug)]
pub(crate) enum Route {
    /// Through this journal, as far as that takes the tickets.
    Journal(Arc<Journal>, WriterClass),
    /// By syncs of the segments, after a paced write-back if they have many bytes.
    Segments,
    /// By syncs of the segments, for a caller that must not wait for the pacer.
    Unpaced,
}

impl Flush {
    /// Begins a sync of a partition's own files. `None` if there is nothing to sync, or if another flush has the partition, which then
    /// asks for a sync again.
    pub fn alone(partition: &Arc<Partition>) -> Option<Self> {
        let member = FlushPermit::try_take(partition)?;
        let watch = member.watch();
        Some(Self::begin(vec![member], Route::Segments, watch)).filter(|flush| !flush.is_empty())
    }

    pub(crate) fn begin(mut members: Vec<FlushPermit>, route: Route, watch: FlushWatch) -> Self {
        let (mut tickets, mut size_bytes) = (Vec::with_capacity(members.len()), 0);
        let mut catch_up_bytes = 0;
        members.retain(|member| {
            let Some((ticket, unsynced_bytes, is_catching_up)) = take_ticket(member) else { return false };
            tickets.push(ticket);
            size_bytes += unsynced_bytes;
            catch_up_bytes += if is_catching_up { unsynced_bytes } else { 0 };
            true
        });
        if !members.is_empty() {
            watch.note_bytes(size_bytes);
        }
        let io_class = if catch_up_bytes > size_bytes / 2 { IoClass::CatchUp } else { IoClass::Writes };
        Self { members, tickets, size_bytes, route, io_class, watch: Some(watch) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether it has this partition.
    #[must_use]
    pub fn includes(&self, partition: &Arc<Partition>) -> bool {
        self.members.iter().any(|member| Arc::ptr_eq(member, partition))
    }

    /// Whether it is a group of several partitions that bypasses the journal.
    #[must_use]
    pub fn bypasses_journal(&self) -> bool {
        matches!(self.route, Route::Segments) && self.members.len() > 1
    }

    /// Tells the partitions what is on disk now.
    pub fn end(mut self) {
        self.tell(true);
    }

    /// With `retries`, a partition asks for another sync if this one has lacked room or a file descriptor.
    pub(crate) fn tell(&mut self, retries: bool) {
        for (member, ticket) in self.members.iter().zip(self.tickets.drain(..)) {
            let mut inner = member.lock_syncing();
            let Some(log) = inner.core.slot.log() else { continue };
            // If the sync failed, this fences the log, which then accepts no more appends.
            match log.sync_end(ticket) {
                Ok(_) => member.after_sync(&mut inner.core),
                Err(error) if error.is_out_of_files() || error.is_no_space() => {
                    if let Some(directory) = inner.core.slot.directory().filter(|_| error.is_no_space()) {
                        member.context().observers.health().no_room(directory, 0);
                    }
                    if retries {
                        inner.want_sync(SyncUrgency::Later);
                    }
                }
                Err(error) => member.context().fail(&mut inner.core, Fault::Write, &error.to_string()),
            }
        }
    }
}

/// The ticket of a partition, the bytes that have waited for it, and whether it is a follower that catches up.
/// `None` if there is nothing to sync.
fn take_ticket(partition: &Partition) -> Option<(SyncTicket, u64, bool)> {
    let mut inner = partition.lock();
    let names_its_topic = inner.core.slot.log().filter(|log| log.wants_sync())?.names_its_topic();
    if let Some(why) = inner.core.slot.directory().and_then(|directory| directory.fenced()) {
        // Another log's failure has made the directory suspect: nothing is written to it any more.
        let why = format!("the log directory is offline: {why}");
        drop(inner);
        partition.take_offline(&why);
        return None;
    }
    // Before the ticket is made: that takes the list of what is to be synced out of the log, and the list would be lost with it.
    if !names_its_topic && !partition.flushing().has_topic_id.load(Ordering::Relaxed) {
        drop(inner);
        let written = write_topic_id(partition);
        inner = partition.lock();
        if let Err(error) = written {
            // Those that wait for the sync have to learn that there is none.
            let fault = if is_disk_error(&error) { Fault::Write } else { Fault::Open };
            partition.context().fail(&mut inner.core, fault, &error.to_string());
            return None;
        }
    }
    let is_catching_up = inner.core.replica.following().is_some() && !inner.core.replica.has_all_committed();
    Some((inner.core.slot.log()?.sync_begin(), inner.core.unsynced.take_bytes(), is_catching_up))
}

/// Writes the topic's id into the partition's directory. Without room or a file descriptor for it, the next flush does it.
fn write_topic_id(partition: &Partition) -> Result<(), LogError> {
    match partition.state().opener().write_topic_id(partition.key()) {
        Err(error) if error.is_no_space() || error.is_out_of_files() => Ok(()),
        written => written.map(|()| partition.flushing().has_topic_id.store(true, Ordering::Relaxed)),
    }
}

impl Flushable for Partition {
    fn flush_state(&self) -> &FlushState {
        &self.flushing().state
    }

    fn flush(&self) {
        if let Some(mut flush) = Flush::alone(&self.flushing().partition()) {
            flush.sync();
            flush.end();
        }
    }

    fn owner(&self) -> u64 {
        self.flushing().topic_owner.load(Ordering::Relaxed)
    }

    fn paced_bytes(&self) -> Option<u64> {
        Some(self.unsynced_bytes())
            .filter(|bytes| self.flushing().is_paced(*bytes, &JournalLimits::default()))
    }
}

impl Partition {
    /// Sets who made the partition's topic; `None` for brokers. The flusher lets owners take turns, so that none of them can
    /// monopolise the disk.
    pub fn set_topic_owner(&self, owner: Option<&str>) {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        self.flushing().topic_owner.store(hasher.finish(), Ordering::Relaxed);
    }

    /// Syncs everything that has been appended so far, after the flush that is running; blocks.
    pub fn flush_now(&self) {
        let watch = FlushWatch::begin(self.flushing().partition());
        let mut flush = Flush::begin(vec![self.flushing().lock()], Route::Unpaced, watch);
        flush.sync();
        flush.tell(false);
    }

    /// Whether the last append has left only what the journal can take. A hint; never blocks.
    #[must_use]
    pub fn fits_journal(&self) -> bool {
        self.flushing().tail_bytes().is_some()
    }

    /// Tells those who wait for it what is on disk now.
    pub(crate) fn after_sync(&self, core: &mut ReplicaCore) {
        self.write_start(core);
        core.apply_durability();
        if core.progressed().is_some() {
            self.context().report(core);
        }
    }

    /// Checkpoints where a follower's log begins, before its leader is told. If that is inside a segment, no file name shows it to
    /// the next start. (On a leader, this is written when records are deleted.) If it cannot be written, the next flush tries
    /// again, and the regular checkpoints include it, too.
    fn write_start(&self, core: &mut ReplicaCore) {
        if core.replica.following().is_none() {
            return;
        }
        let directory = core.slot.directory().cloned();
        let (Some(directory), Some(log)) = (directory, core.slot.log()) else { return };
        if let Some(start) = log.unwritten_start()
            && directory.raise_log_start(&self.context().name(), start).is_ok()
        {
            log.retention().start_was_written(start);
        }
    }

    /// Marks this partition as listed for a later sync. False if it was already.
    #[must_use]
    pub fn note_for_flush(&self) -> bool {
        !self.flushing().is_noted.swap(true, Ordering::AcqRel)
    }

    /// Clears that mark, since the owner now handles the partition.
    pub fn forget_note_for_flush(&self) {
        self.flushing().is_noted.store(false, Ordering::Release);
    }

    /// How long bytes have been waiting for a sync, in ms; `None` if none wait.
    #[must_use]
    pub fn unsynced_for_ms(&self, now_ms: i64) -> Option<i64> {
        self.lock().core.unsynced.since_ms.map(|since| now_ms - since)
    }
}
