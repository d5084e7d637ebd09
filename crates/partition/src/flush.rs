//! A flush of one or many partitions: takes a ticket of each log, syncs without the partitions' locks, and raises the high watermarks.
//! It writes either a `frame` of the journal, or the partitions' `segments`.
//!
//! A failed sync takes the partition offline and is never retried, since what the disk then holds is unknown. This includes "no space": a
//! file system that notices it only at write-back has dropped the pages, and a second fdatasync would report success.
//!
//! Waiting for the pacer is neither part of a sync's reported time, nor watched as a disk that may hang.

mod frame;
mod gate;
mod segments;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_storage::log::{Log, LogError};
use ottla_storage::pacing::IoClass;

use crate::append::is_disk_error;
use crate::error::Fault;
use crate::partition::Partition;
use crate::replica_core::ReplicaCore;

pub(crate) use frame::Frame;
use gate::FlushWatch;
pub(crate) use gate::{FlushPermit, Flushing};

/// The partitions of a flush. It covers what they have when their tickets are taken.
#[derive(Debug)]
pub(crate) struct Flush {
    /// Once the tickets are taken, one for each of them.
    members: Vec<FlushPermit>,
    /// Partitions without a ticket. They are released together with the others.
    others: Vec<FlushPermit>,
    /// `None` while it may wait for the pacer.
    watch: Option<FlushWatch>,
}

impl Flush {
    pub(crate) fn new(members: Vec<FlushPermit>) -> Self {
        Self { members, others: Vec::new(), watch: None }
    }

    pub(crate) fn includes(&self, partition: &Arc<Partition>) -> bool {
        self.members.iter().chain(&self.others).any(|member| Arc::ptr_eq(member, partition))
    }

    /// The class of its paced I/O: that of most of its bytes.
    fn io_class(&self) -> IoClass {
        let signed_bytes = |member: &FlushPermit| {
            let size_bytes = member.flushing().append_bytes().cast_signed();
            if member.flushing().is_catching_up.load(Ordering::Relaxed) { size_bytes } else { -size_bytes }
        };
        if self.members.iter().map(signed_bytes).sum::<i64>() > 0 {
            IoClass::CatchUp
        } else {
            IoClass::Writes
        }
    }

    /// Takes a ticket of each member that has something to sync.
    fn take_tickets<T>(&mut self, mut take: impl FnMut(&FlushPermit, &mut Log) -> Option<T>) -> Vec<T> {
        let (mut tickets, mut size_bytes) = (Vec::with_capacity(self.members.len()), 0);
        if self.watch.is_none() {
            self.watch = self.members.first().map(FlushPermit::watch);
        }
        self.others.extend(self.members.extract_if(.., |member| {
            let Some((ticket, unsynced_bytes)) = take_ticket(member, &mut take) else { return true };
            tickets.push(ticket);
            size_bytes += unsynced_bytes;
            false
        }));
        if let Some(watch) = self.watch.as_ref().filter(|_| !tickets.is_empty()) {
            watch.note_bytes(size_bytes);
        }
        tickets
    }
}

/// The ticket of a partition, and the bytes that have waited for it. `None` if there is nothing to sync.
fn take_ticket<T>(
    partition: &FlushPermit,
    take: impl FnOnce(&FlushPermit, &mut Log) -> Option<T>,
) -> Option<(T, u64)> {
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
    let ticket = take(partition, inner.core.slot.log()?)?;
    Some((ticket, inner.core.unsynced.take_bytes()))
}

/// Writes the topic's id into the partition's directory. Without room or a file descriptor for it, the next flush does it.
fn write_topic_id(partition: &Partition) -> Result<(), LogError> {
    match partition.state().opener().write_topic_id(partition.key()) {
        Err(error) if error.is_no_space() || error.is_out_of_files() => Ok(()),
        written => written.map(|()| partition.flushing().has_topic_id.store(true, Ordering::Relaxed)),
    }
}

impl Partition {
    /// Syncs everything that has been appended so far, after the flushes that are running; blocks.
    pub fn flush_now(&self) {
        let mut flush = Flush::new(Vec::new());
        flush.watch = Some(FlushWatch::begin(self.flushing().partition()));
        flush.members.push(self.flushing().lock());
        let mut tickets = flush.begin_segments();
        flush.sync_segments(&mut tickets, false);
        flush.end_segments(tickets, false);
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
