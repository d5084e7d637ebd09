//! A flush through one frame of the journal. It never syncs a segment: a partition whose tail the journal does not take asks again.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use ottla_storage::journal::Journal;
use ottla_storage::log::{JournalTicket, JournalWrite};
use ottla_storage::pacing::Permit;

use super::Flush;
use crate::error::Fault;

/// A frame that has its position in the journal.
#[derive(Debug)]
pub(crate) struct Frame {
    write: JournalWrite,
    permit: Option<Permit>,
    began: Instant,
}

impl Flush {
    /// Takes the tickets and places their frame, after the pacer has admitted `paced_bytes`. Frames that may have the same partitions pass
    /// the same `turn`, since a log begins a ticket only after the one before has been placed.
    pub(crate) fn begin_frame(
        &mut self,
        journal: &Arc<Journal>,
        paced_bytes: Option<u64>,
        turn: &Mutex<()>,
    ) -> Frame {
        let permit = paced_bytes.map(|size_bytes| journal.pacer().acquire(self.io_class(), size_bytes));
        let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
        // The tails have grown during the wait, and a frame must not exceed its permit by much.
        let mut left_bytes = paced_bytes.map_or(u64::MAX, |size_bytes| (2 * size_bytes).max(1));
        let tickets = self.take_tickets(|member, log| {
            if left_bytes == 0 {
                member.postpone();
                return None;
            }
            let ticket = log.journal_begin(journal);
            match &ticket {
                Some(ticket) => left_bytes = left_bytes.saturating_sub(ticket.size_bytes()),
                None if log.is_in_frames() => {}
                None => member.decline(),
            }
            ticket
        });
        let began = Instant::now();
        Frame { write: JournalWrite::begin(journal, tickets), permit, began }
    }

    /// Blocks until the frame and all earlier ones are on disk.
    pub(crate) fn sync_frame(&self, journal: &Journal, frame: Frame) -> Vec<JournalTicket> {
        let Frame { write, permit, began } = frame;
        let (overlapped, tickets, took) = (write.overlaps(), write.finish(), began.elapsed());
        let size_bytes = tickets.iter().filter(|it| it.is_durable()).map(JournalTicket::size_bytes).sum();
        match permit {
            Some(permit) => permit.end_with(size_bytes),
            None if size_bytes > 0 => journal.pacer().note_frame(size_bytes, took, overlapped),
            None => {}
        }
        if size_bytes > 0 {
            self.members[0].context().observers.disk().synced(took, Some((journal, size_bytes)));
        }
        tickets
    }

    /// Tells the partitions what is on disk now.
    pub(crate) fn end_frame(&self, tickets: Vec<JournalTicket>) {
        for (member, ticket) in self.members.iter().zip(tickets) {
            let mut inner = member.lock_syncing();
            let (Some(log), is_durable) = (inner.core.slot.log(), ticket.is_durable()) else { continue };
            // If the sync failed, this fences the log, which then accepts no more appends.
            match log.journal_end(ticket) {
                Ok(()) if is_durable => member.after_sync(&mut inner.core),
                Ok(()) => member.decline(),
                Err(error) => member.context().fail(&mut inner.core, Fault::Write, &error.to_string()),
            }
        }
    }
}
