//! Makes the tails of logs durable in one frame of the journal: a ticket is made under each owner's lock, written without it, and handed
//! back. Once the journal has taken a ticket, the log can begin the next one, and they may come back in any order.

use std::io;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::journaled::watched;
use super::{Log, LogError};
use crate::files::is_passing;
use crate::index::Indexes;
use crate::journal::{Journal, PlacedFrame, Tail};
use crate::planted::{Bug, planted};

/// The tail of a log that one frame is to bring to disk.
#[derive(Debug)]
#[must_use = "hand it to Log::journal_end"]
pub struct JournalTicket {
    tail: Tail,
    /// The log's first offset and its end.
    first: Offset,
    up_to: Offset,
    truncations: u64,
    /// The active segment's indexes, if they have enough unwritten entries.
    indexes: Option<Indexes>,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    /// The journal has not taken it, or has had no room. Its segment has to be synced instead.
    Declined,
    Durable,
    Failed(String),
}

impl JournalTicket {
    /// The size of its entry.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.tail.bytes.end - self.tail.bytes.start
    }

    /// Whether [`JournalWrite::finish`] has made it durable.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.outcome == Outcome::Durable
    }
}

/// A frame that has its position in the journal. Later frames wait for it, so it has to be finished.
#[derive(Debug)]
#[must_use = "finish it"]
pub struct JournalWrite {
    journal: Arc<Journal>,
    tickets: Vec<JournalTicket>,
    placed: io::Result<Option<PlacedFrame>>,
}

impl JournalWrite {
    /// Copies the tails into a frame, and gives it its position. It may block, so the caller must hold no lock of a log.
    pub fn begin(journal: &Arc<Journal>, mut tickets: Vec<JournalTicket>) -> Self {
        let placed = journal.place(tickets.iter_mut().map(|ticket| &mut ticket.tail).collect());
        Self { journal: Arc::clone(journal), tickets, placed }
    }

    /// Whether other frames were in flight when it began.
    #[must_use]
    pub fn overlaps(&self) -> bool {
        matches!(&self.placed, Ok(Some(placed)) if placed.overlaps())
    }

    /// Writes and syncs this frame alone, which [`JournalWrite::finish`] would do otherwise; blocks.
    pub fn write(&self) {
        self.placed.iter().flatten().for_each(|placed| self.journal.start_frame(placed));
    }

    /// Blocks until this frame and all earlier ones are on disk. Returns the tickets, in their order.
    #[must_use = "hand them to Log::journal_end"]
    pub fn finish(self) -> Vec<JournalTicket> {
        let Self { journal, mut tickets, placed } = self;
        let written = placed.and_then(|placed| placed.map_or(Ok(()), |placed| journal.await_frame(placed)));
        for ticket in &mut tickets {
            ticket.outcome = match &written {
                Err(error) if !is_passing(error) => Outcome::Failed(error.to_string()),
                Ok(()) if ticket.tail.is_taken => {
                    let flushed = ticket.indexes.as_ref().map_or(Ok(()), Indexes::flush);
                    flushed.map_or_else(|error| Outcome::Failed(error.to_string()), |()| Outcome::Durable)
                }
                Ok(()) | Err(_) => Outcome::Declined,
            };
        }
        tickets
    }
}

impl Log {
    /// Offers all that is unsynced to `journal`. `None` if that is more than a [short tail](Log::tail_bytes), or if the log has an
    /// outstanding ticket that the journal has not taken.
    pub fn journal_begin(&mut self, journal: &Journal) -> Option<JournalTicket> {
        self.store.assert_ends(&self.snapshots);
        let (active, from, is_new) = self.short_tail()?;
        let (log, topic_id) =
            (Arc::clone(self.store.journaled.name_in(journal)?), self.store.metadata?.topic_id);
        let (base_offset, file) = (active.base_offset, Arc::clone(&active.log));
        let bytes = from..active.size_bytes;
        let indexes = Some(&active.indexes).filter(|it| it.offsets.wants_flush() && file.is_made()).cloned();
        let first = self.store.segments.front()?.base_offset;
        let (up_to, truncations) = (self.end_offset(), self.store.truncations);
        let offer = self.store.durability.begin_tail(from, (first, up_to))?;
        let tail = Tail { log, topic_id, base_offset, bytes, is_new, file, offer, is_taken: false };
        Some(JournalTicket { tail, first, up_to, truncations, indexes, outcome: Outcome::Declined })
    }

    /// Whether the outstanding tickets for the journal cover all that a sync would.
    #[must_use]
    pub fn is_in_frames(&self) -> bool {
        let bounds = self.store.segments.front().map(|first| (first.base_offset, self.end_offset()));
        !self.is_dirty() && bounds.is_some_and(|bounds| self.store.durability.has_tail_with(bounds))
    }

    /// Takes the ticket back. If it is not durable, the log wants a sync of its segments.
    ///
    /// # Errors
    /// `Failed`, permanently, if the frame's sync has failed.
    pub fn journal_end(&mut self, ticket: JournalTicket) -> Result<(), LogError> {
        let JournalTicket { tail: Tail { file, .. }, first, up_to, truncations, outcome, .. } = ticket;
        // A truncation syncs all data.
        let is_truncated = truncations != self.store.truncations && !planted(Bug::SyncCoversCut);
        let active = self.store.segments.back().filter(|active| Arc::ptr_eq(&active.log, &file));
        let ended = match (outcome, active) {
            (Outcome::Failed(why), _) => Err(io::Error::other(why)),
            _ if is_truncated => Ok(()),
            (Outcome::Durable, _) => {
                self.store.durability.advance(first, up_to);
                Ok(())
            }
            (Outcome::Declined, Some(active)) => {
                self.store.durability.pin(active);
                self.store.durability.require_direct_sync();
                Ok(())
            }
            // A roll has written the buffer since, and relies on this ticket for the sync.
            (Outcome::Declined, None) => {
                watched(self.store.journaled.journal(), &self.store.dir, || file.sync_data())
            }
        };
        self.store.durability.release_tail(&file);
        ended.map_err(|error| self.store.fence("sync failed", &error))?;
        self.store.assert_ends(&self.snapshots);
        Ok(())
    }
}
