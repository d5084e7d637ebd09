//! The I/O of a flush. Small syncs go to the device at once, and all others in paced pieces.
//!
//! Waiting for the pacer is neither part of a sync's reported time, nor watched as a disk that may hang.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_storage::journal::{Journal, WriterClass};
use ottla_storage::log::SyncTicket;

use super::{Flush, Route};

impl Flush {
    /// Brings the bytes to disk; blocks. Returns for how many partitions the journal has done that.
    pub fn sync(&mut self) -> usize {
        if let Route::Journal(journal, class) = &self.route {
            self.write_frames(&journal.clone(), *class);
        }
        let mut written_back = self.write_back();
        let is_paced = written_back.is_some();
        // The tickets hold the results.
        for index in 0..self.tickets.len() {
            if self.tickets[index].is_journaled() {
                drop(self.tickets[index].sync());
                continue;
            }
            let dirty_bytes = self.tickets[index].dirty_bytes();
            if is_paced || self.members.len() > 1 {
                // Together they may take longer than a disk may hang.
                self.restart_watch(index, dirty_bytes);
            }
            let (ticket, started) = (&mut self.tickets[index], Instant::now());
            match ticket.journal().filter(|_| is_paced).cloned() {
                Some(journal) => {
                    drop(journal.pacer().count_sync(self.io_class, dirty_bytes, || ticket.sync()))
                }
                None => drop(ticket.sync()),
            }
            // The first sync completes the write-back.
            let (earlier_bytes, earlier) = written_back.take().unwrap_or_default();
            let (size_bytes, took) = (earlier_bytes + dirty_bytes, earlier + started.elapsed());
            // A sync that had nothing to write says nothing about the disk.
            let journal = ticket.journal().map(|journal| &**journal).filter(|_| size_bytes > 0);
            if let Some(journal) = journal.filter(|_| !is_paced) {
                journal.pacer().note_urgent(size_bytes, took);
            }
            let sample = journal.zip(ticket.is_plain().then_some(size_bytes));
            self.members[index].context().observers.disk().synced(took, sample);
        }
        self.tickets.iter().filter(|ticket| ticket.is_journaled()).count()
    }

    fn write_frames(&mut self, journal: &Journal, class: WriterClass) {
        // Very many light writers together are bulk I/O, too.
        let is_paced = class == WriterClass::Heavy || self.size_bytes > 2 * journal.limits().backlog_bytes;
        let mut end = 0;
        while end < self.tickets.len() {
            let frame_bytes = if is_paced { journal.pacer().device().paced_frame_bytes() } else { u64::MAX };
            let (start, mut size_bytes) = (end, 0);
            while end < self.tickets.len() && size_bytes < frame_bytes {
                size_bytes += self.tickets[end].tail_bytes().unwrap_or(0);
                end += 1;
            }
            let permit = is_paced.then(|| {
                self.watch = None;
                let permit = journal.pacer().acquire(self.io_class, size_bytes);
                self.restart_watch(start, size_bytes);
                permit
            });
            let started = Instant::now();
            let is_written = SyncTicket::write_to_journal(&mut self.tickets[start..end], journal) > 0;
            let took = started.elapsed();
            match (permit, is_written) {
                (Some(permit), true) => drop(permit),
                (Some(permit), false) => permit.cancel(),
                (None, true) => journal.pacer().note_urgent(size_bytes, took),
                (None, false) => {}
            }
            if is_written {
                self.members[start].context().observers.disk().synced(took, Some((journal, size_bytes)));
            }
        }
    }

    /// Writes back what the journal has not taken, unless that is little. Returns the bytes and the disk's time.
    fn write_back(&mut self) -> Option<(u64, Duration)> {
        let direct = || self.tickets.iter().filter(|ticket| !ticket.is_journaled());
        let journal = direct().find_map(SyncTicket::journal)?.clone();
        let dirty_bytes: u64 = direct().map(SyncTicket::dirty_bytes).sum();
        let (limits, first) = (journal.limits(), self.members[0].flushing());
        let is_paced = first.is_paced(dirty_bytes, &limits);
        first
            .was_bulk
            .store(self.members.len() == 1 && dirty_bytes > limits.unpaced_bytes(), Ordering::Relaxed);
        if matches!(self.route, Route::Unpaced) || !is_paced {
            return None;
        }
        self.watch = None;
        let (first, started) = (&self.members[0], Instant::now());
        let written = SyncTicket::write_back(&mut self.tickets, &journal, self.io_class, &|| {
            let watch = first.watch();
            // The kernel may be writing all of them already.
            watch.note_bytes(dirty_bytes);
            Box::new(watch)
        });
        Some((written.size_bytes, started.elapsed().saturating_sub(written.waited)))
    }

    fn restart_watch(&mut self, member: usize, size_bytes: u64) {
        self.watch = None;
        self.watch.insert(self.members[member].watch()).note_bytes(size_bytes);
    }
}
