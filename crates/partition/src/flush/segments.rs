//! A flush of the partitions' own files. Small syncs go to the device at once, and all others after a write-back in paced pieces.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_storage::journal::Journal;
use ottla_storage::log::SyncTicket;

use super::Flush;
use crate::error::Fault;
use crate::partition::SyncUrgency;

impl Flush {
    pub(crate) fn begin_segments(&mut self) -> Vec<SyncTicket> {
        self.take_tickets(|_, log| Some(log.sync_begin()))
    }

    /// Brings the bytes to disk; blocks. The tickets hold the results.
    pub(crate) fn sync_segments(&mut self, tickets: &mut [SyncTicket], may_pace: bool) {
        let Some(journal) = tickets.iter().find_map(SyncTicket::journal).cloned() else {
            return (0..tickets.len())
                .for_each(|index| _ = self.sync_one(index, &mut tickets[index], Duration::ZERO, 0));
        };
        let (pacer, limits, first) = (journal.pacer(), journal.limits(), self.members[0].flushing());
        let dirty_bytes: u64 = tickets.iter().map(SyncTicket::dirty_bytes).sum();
        let is_paced = may_pace && first.is_paced(dirty_bytes, &limits);
        first.was_bulk.store(tickets.len() == 1 && dirty_bytes > limits.unpaced_bytes(), Ordering::Relaxed);
        if !is_paced {
            for (index, ticket) in tickets.iter_mut().enumerate() {
                let (size_bytes, took) = self.sync_one(index, ticket, Duration::ZERO, 0);
                // A sync that had nothing to write says nothing about the disk.
                if size_bytes > 0 {
                    pacer.note_urgent(size_bytes, took);
                }
            }
            return;
        }
        self.watch = None;
        let (mut earlier, class) = (Some(self.write_back(tickets, &journal, dirty_bytes)), self.io_class());
        for (index, ticket) in tickets.iter_mut().enumerate() {
            // The first sync completes the write-back, and commits the file system's metadata for all.
            let (took, size_bytes) = earlier.take().unwrap_or_default();
            pacer.count_sync(class, ticket.dirty_bytes(), || self.sync_one(index, ticket, took, size_bytes));
        }
    }

    /// Returns the disk's time, and the bytes that were written.
    fn write_back(&self, tickets: &mut [SyncTicket], journal: &Journal, dirty_bytes: u64) -> (Duration, u64) {
        let (first, started) = (&self.members[0], Instant::now());
        let written = SyncTicket::write_back(tickets, journal, self.io_class(), &|| {
            let watch = first.watch();
            // The kernel may be writing all of them already.
            watch.note_bytes(dirty_bytes);
            Box::new(watch)
        });
        (started.elapsed().saturating_sub(written.waited), written.size_bytes)
    }

    /// Syncs one member. Returns its bytes and its time, including those of an earlier write-back.
    fn sync_one(
        &mut self,
        index: usize,
        ticket: &mut SyncTicket,
        earlier: Duration,
        earlier_bytes: u64,
    ) -> (u64, Duration) {
        let dirty_bytes = ticket.dirty_bytes();
        if self.watch.is_none() || self.members.len() > 1 {
            // Together they may take longer than a disk may hang.
            self.watch = None;
            self.watch.insert(self.members[index].watch()).note_bytes(dirty_bytes);
        }
        let started = Instant::now();
        // The ticket holds the result.
        drop(ticket.sync());
        let (size_bytes, took) = (earlier_bytes + dirty_bytes, earlier + started.elapsed());
        let journal = ticket.journal().filter(|_| size_bytes > 0 && ticket.is_plain());
        self.members[index].context().observers.disk().synced(took, journal.map(|it| (&**it, size_bytes)));
        (size_bytes, took)
    }

    /// Tells the partitions what is on disk now. With `retries`, a partition asks for another sync if this one has lacked room or a file
    /// descriptor.
    pub(crate) fn end_segments(&self, tickets: Vec<SyncTicket>, retries: bool) {
        for (member, ticket) in self.members.iter().zip(tickets) {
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
