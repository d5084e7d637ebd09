//! Producer state in a log that begins with batches of another log; see [`CopyState`](crate::log::CopyState).
//!
//! Copied batches make producer state like any others, since their transactions decide what readers see. Their producer ids are
//! another cluster's, so all of that state is dropped at the mark, where the copy ends.

#[cfg(test)]
mod tests;

use std::ops::Range;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use super::{CompletedTransaction, EndMarker, NO_OFFSET, ProducerStates};

impl ProducerStates {
    /// [`ProducerStates::replay_with`] for the batch that follows offset `end`, where the state was so far.
    pub(crate) fn replay_after(
        &mut self,
        end: Offset,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        mark: Offset,
        now_ms: i64,
    ) -> Option<CompletedTransaction> {
        self.pass(end..header.base_offset, mark);
        let ended = self.replay_with(header, marker, now_ms);
        self.pass(header.base_offset..header.next_offset(), mark);
        ended
    }

    fn pass(&mut self, offsets: Range<Offset>, mark: Offset) {
        if offsets.start < mark && mark <= offsets.end {
            self.clear();
        }
    }

    /// Ends the open transactions that have no batch at or above `start`. The other log may have deleted their markers before
    /// those were copied, and nobody can read what they would decide.
    pub(crate) fn end_transactions_below(&mut self, start: Offset) {
        if self.first_open_offset().is_none_or(|first| first >= start) {
            return;
        }
        for entry in self.producers.values_mut().filter(|entry| entry.last_offset() < start.0) {
            self.open.remove(&std::mem::replace(&mut entry.transaction_first_offset, NO_OFFSET));
        }
    }
}

/// Rebuilds producer state from a snapshot and the batches after it.
#[derive(Debug)]
pub(crate) struct Replay {
    producers: ProducerStates,
    end: Offset,
    mark: Offset,
    /// The log's start if it lies among copied batches, until the replay has passed it.
    start: Option<Offset>,
}

impl Replay {
    /// Begins with the state at `from`. `copied` reaches from the log's start to its mark.
    pub(crate) fn new(mut producers: ProducerStates, from: Offset, copied: &Range<Offset>) -> Self {
        if from == copied.end && from > Offset(0) {
            // The snapshot may have been written before the mark was known.
            producers.clear();
        }
        Self { producers, end: from, mark: copied.end, start: (!copied.is_empty()).then_some(copied.start) }
    }

    /// Takes the next batch that matters to the caller, and returns the transaction that it ends.
    pub(crate) fn take(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        now_ms: i64,
    ) -> Option<CompletedTransaction> {
        if let Some(start) = self.start.take_if(|start| *start < header.next_offset()) {
            self.producers.end_transactions_below(start);
        }
        let end = std::mem::replace(&mut self.end, header.next_offset());
        self.producers.replay_after(end, header, marker, self.mark, now_ms)
    }

    /// The state at `end`.
    pub(crate) fn finish(mut self, end: Offset) -> ProducerStates {
        if let Some(start) = self.start {
            self.producers.end_transactions_below(start);
        }
        self.producers.pass(self.end..end, self.mark);
        self.producers
    }
}
