//! The last stable offset: where the oldest transaction begins that is open, or whose marker is not committed yet.

use std::collections::VecDeque;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use super::{Log, LogError};
use crate::planted::{Bug, planted};
use crate::producers::{CompletedTransaction, ProducerStates};

/// Markers above the high watermark that are told apart; they take 256 KiB. Further ones count as committed together with the last.
const ENDED_MAX: usize = 16_384;

/// What producer states do not tell of the transactions near the log's end.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unstable {
    /// Marker and first offset of each transaction that was the oldest one when it ended. Both ascend.
    ended: VecDeque<(Offset, Offset)>,
    /// See [`Log::transactional_end`].
    transactional_end: Offset,
    /// See [`Log::unseen_transactional_end`].
    unseen_end: Offset,
    /// The high watermark, as far as the owner has told it.
    committed: Offset,
}

impl Unstable {
    pub(crate) fn above(committed: Offset) -> Self {
        Self { committed, ..Self::default() }
    }

    /// Takes a transactional batch or a marker, and the transaction that it has ended.
    pub(crate) fn note(&mut self, header: &BatchHeader, ended: Option<CompletedTransaction>) {
        self.transactional_end = header.next_offset();
        let Some(ended) = ended.filter(|ended| ended.first_offset < ended.last_stable_offset) else { return };
        if ended.marker_offset < self.committed {
            return;
        }
        let merged = if self.ended.len() < ENDED_MAX { None } else { self.ended.pop_back() };
        self.ended.push_back((ended.marker_offset, merged.map_or(ended.first_offset, |(_, first)| first)));
    }

    fn committed_count(&self, high_watermark: Offset) -> usize {
        self.ended.partition_point(|(marker, _)| *marker < high_watermark)
    }

    /// [`Log::last_stable_offset`], without regard to the log's start.
    pub(super) fn stable_end(&self, producers: &ProducerStates, high_watermark: Offset) -> Offset {
        let ended = self.ended.get(self.committed_count(high_watermark));
        let ended = ended.map(|(_, first)| *first).filter(|_| !planted(Bug::StablePassesMarker));
        let open = || producers.first_open_offset().filter(|_| !planted(Bug::StableIgnoresOpen));
        ended.or_else(open).map_or(high_watermark, |first| first.min(high_watermark))
    }
}

impl Log {
    /// Below this offset, the outcome of every transaction is committed. At most `high_watermark`, unless the log starts above that.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.unstable.stable_end(&self.producers, high_watermark).max(self.store.lowest_start(&self.config))
    }

    /// The offset after the last transactional batch or marker; 0 if there is none. Those that were committed when the log was opened
    /// or truncated may be left out.
    #[must_use]
    pub fn transactional_end(&self) -> Offset {
        self.unstable.transactional_end
    }

    /// The transactional batches and markers that [`Log::transactional_end`] leaves out are below this offset; 0 if no known
    /// producer used transactions when the log was opened or truncated.
    #[must_use]
    pub fn unseen_transactional_end(&self) -> Offset {
        self.unstable.unseen_end
    }

    /// Forgets the markers below the high watermark. [`Log::last_stable_offset`] must not be asked for a lower one afterwards.
    pub fn note_committed(&mut self, high_watermark: Offset) {
        let count = self.unstable.committed_count(high_watermark);
        self.unstable.ended.drain(..count);
        self.unstable.committed = high_watermark;
    }

    /// Finds the markers that are not committed, once after the log was opened: producer snapshots do not hold them. Reads nothing if
    /// no known producer uses transactions.
    ///
    /// # Errors
    /// `Io`.
    pub fn recall_uncommitted(&mut self, high_watermark: Offset, now_ms: i64) -> Result<(), LogError> {
        self.unstable = Unstable::above(high_watermark);
        // The producers of copied transactions are not known any more.
        if !self.producers.has_transactional() && self.copy_mark().copied().is_empty() {
            return Ok(());
        }
        self.unstable.unseen_end = high_watermark.min(self.end_offset());
        if high_watermark < self.end_offset() {
            self.unstable = self.read_unstable(self.end_offset(), now_ms)?;
        }
        Ok(())
    }

    /// The state for a log that will be cut at `end`.
    pub(super) fn unstable_before(&self, end: Offset, now_ms: i64) -> Result<Unstable, LogError> {
        let is_cut = self.unstable.ended.back().is_some_and(|(marker, _)| *marker >= end);
        if is_cut || self.unstable.transactional_end > end {
            return self.read_unstable(end, now_ms);
        }
        let (committed, unseen_end) = (self.unstable.committed.min(end), self.unstable.unseen_end.min(end));
        Ok(Unstable { committed, unseen_end, ..self.unstable.clone() })
    }

    fn read_unstable(&self, end: Offset, now_ms: i64) -> Result<Unstable, LogError> {
        let committed = self.unstable.committed.min(end);
        let mut unstable = Unstable { unseen_end: committed, ..Unstable::above(committed) };
        let replayed = super::producer_history::replay_transactions(
            self.reader(),
            committed,
            end,
            now_ms,
            |header, ended| {
                unstable.note(header, ended);
            },
        );
        match replayed {
            // What follows the damage is unknown, so that nothing is stable before all of it is committed.
            Err(LogError::Damaged(_)) => unstable.ended = [(end.plus(-1), self.start_offset())].into(),
            replayed => replayed?,
        }
        Ok(unstable)
    }
}
