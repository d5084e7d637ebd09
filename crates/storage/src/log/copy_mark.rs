//! A log that begins with the batches of another cluster's; they end at its mark. Only this module reads [`LogConfig::copy`].
//!
//! Below the mark, segments are closed less eagerly and never begin behind a gap, and deleting records ends their transactions. At
//! the mark, all producers are forgotten. Until the copy has ended, the mark is infinite, and nothing is removed.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batch;

use super::{Log, LogConfig, LogError};
use crate::planted::{Bug, planted};

/// In a compacted log, a gap among copied batches allows further ones for this many times the offsets of its append, up to
/// [`GAPS_AHEAD_MAX`]: recording them takes two syncs. Not in other logs, where recovery could not tell them from a loss after the copy.
const GAPS_AHEAD_APPENDS: i64 = 8;
const GAPS_AHEAD_MAX: i64 = 1 << 20;

impl Log {
    /// Changes the settings, from the next append on.
    pub fn set_config(&mut self, config: LogConfig) {
        let mark = config.copy.mark();
        if mark != self.config.copy.mark() && mark == self.end_offset() && !planted(Bug::CopiedProducersKept)
        {
            self.producers.clear();
        }
        self.config = config;
        self.end_deleted_transactions();
    }

    /// Ends the copied transactions that have no record left in any tier.
    pub(super) fn end_deleted_transactions(&mut self) {
        if self.is_below_mark() {
            self.producers.end_transactions_below(self.lowest_start());
        }
    }

    /// Whether an earlier offset may have producers. Uploads need those that were forgotten at the mark, too.
    pub(super) fn may_have_had_producers(&self) -> bool {
        !self.producers.is_empty() || (self.config.tiered_start.is_some() && !self.copied().is_empty())
    }

    /// Whether the log ends among copied batches, so that its producers are those of another cluster.
    #[must_use]
    pub fn is_below_mark(&self) -> bool {
        self.end_offset() < self.config.copy.mark()
    }

    /// The leader epoch of the first batch on this disk, which tells whether it is older than a copy.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn first_batch_epoch(&self) -> Result<Option<LeaderEpoch>, LogError> {
        let start = self.start_offset();
        let first = self.locate(start, self.end_offset())?;
        Ok(first.and_then(|(_, batch)| self.epochs().epoch_at(batch.base_offset.max(start))))
    }

    /// From the log's start to its mark; empty unless it holds copied batches, or is about to.
    pub(crate) fn copied(&self) -> Range<Offset> {
        self.lowest_start()..self.config.copy.mark()
    }

    /// How far to allow gaps if these batches are copies. No high watermark tells where the gaps end that are yet to come.
    pub(super) fn copied_gaps_below(&self, batches: &[Batch<'_>]) -> Offset {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Offset(0) };
        let (first, last) = (first.header().base_offset.0, last.header().base_offset.0);
        let ahead = last.saturating_sub(first).saturating_mul(GAPS_AHEAD_APPENDS).min(GAPS_AHEAD_MAX);
        let ahead = if self.config.compact_enabled { ahead } else { 0 };
        Offset(last.saturating_add(ahead)).min(self.config.copy.mark())
    }

    /// Whether the log ends where its copy has ended.
    pub(super) fn is_at_mark(&self) -> bool {
        self.end_offset() > Offset(0) && self.end_offset() == self.config.copy.mark()
    }

    /// Whether the copy is under way, so that neither retention nor compaction removes anything.
    pub(super) fn is_being_filled(&self) -> bool {
        self.config.copy.is_closed()
    }
}
