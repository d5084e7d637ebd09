//! A log that begins with the batches of another cluster's; they end at its mark. Only this module reads [`LogConfig::copy`].
//!
//! Below the mark, segments are closed less eagerly and never begin behind a gap, and deleting records ends their transactions. At
//! the mark, all producers are forgotten. Until the copy has ended, the mark is infinite, and retention is left to the other log, whose
//! start the copy follows. Compaction cannot be left to it, and goes on here: see [`crate::compaction`] for what differs.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batch;

use super::store::SegmentStore;
use super::{CopyState, Log, LogConfig, LogError};
use crate::planted::{Bug, planted};
use crate::producers::ProducerStates;

/// In a compacted log, a gap among copied batches allows further ones for this many times the offsets of its append, up to
/// [`GAPS_AHEAD_MAX`]: recording them takes two syncs. Not in other logs, where recovery could not tell them from a loss after the copy.
const GAPS_AHEAD_APPENDS: i64 = 8;
const GAPS_AHEAD_MAX: i64 = 1 << 20;

/// Where a log stands relative to its mark, and what follows from that.
#[derive(Clone, Copy, Debug)]
pub(super) struct CopyMark<'a> {
    pub(super) store: &'a SegmentStore,
    pub(super) config: &'a LogConfig,
}

impl Log {
    /// Changes the settings, from the next append on.
    pub fn set_config(&mut self, config: LogConfig) {
        let mark = config.copy.mark();
        if mark != self.config.copy.mark() && mark == self.end_offset() && !planted(Bug::CopiedProducersKept)
        {
            self.producers.clear();
        }
        self.config = config;
        self.retention().end_deleted_transactions();
    }

    /// Whether the log ends among copied batches, so that its producers are those of another cluster.
    #[must_use]
    pub fn is_below_mark(&self) -> bool {
        self.copy_mark().is_below_mark()
    }

    /// The leader epoch of the first batch on this disk, which tells whether it is older than a copy.
    ///
    /// # Errors
    /// `Damaged`, `Io`.
    pub fn first_batch_epoch(&self) -> Result<Option<LeaderEpoch>, LogError> {
        let start = self.start_offset();
        let first = self.reader().locate(start, self.end_offset())?;
        Ok(first.and_then(|(_, batch)| self.epochs().epoch_at(batch.base_offset.max(start))))
    }

    pub(super) fn copy_mark(&self) -> CopyMark<'_> {
        CopyMark { store: &self.store, config: &self.config }
    }
}

impl CopyMark<'_> {
    pub(super) fn is_below_mark(&self) -> bool {
        self.store.end_offset() < self.config.copy.mark()
    }

    /// Whether an earlier offset may have producers. Uploads need those that were forgotten at the mark, too.
    pub(super) fn may_have_had_producers(&self, producers: &ProducerStates) -> bool {
        !producers.is_empty() || (self.config.tiered_start.is_some() && !self.copied().is_empty())
    }

    /// From the log's start to its mark; empty unless it holds copied batches, or is about to.
    pub(crate) fn copied(&self) -> Range<Offset> {
        self.store.lowest_start(self.config)..self.config.copy.mark()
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
        self.store.end_offset() > Offset(0) && self.store.end_offset() == self.config.copy.mark()
    }

    /// False at the mark of a copy, where all producers end: the leader may have answered before it knew the mark.
    pub(super) fn takes_producers(&self) -> bool {
        !self.is_at_mark() && !planted(Bug::DeletedProducersUnknown)
    }

    /// Whether the log end offset has reached the mark, but the high watermark has not. The log may then be that of a former leader, which
    /// has yet to truncate and lacks the abort markers of a promotion. Compaction would take its open transactions for committed.
    pub(super) fn has_uncommitted_mark(&self, high_watermark: Offset) -> bool {
        !self.is_below_mark() && high_watermark < self.config.copy.mark()
    }

    /// Whether the state of the copy lets the log be compacted.
    pub(super) fn may_be_compacted(&self) -> bool {
        let takes_copies = matches!(self.config.copy, CopyState::Closed { .. });
        !self.is_being_filled() || takes_copies
    }

    /// Whether the other log's start has reached into the active segment. The other log may have closed and removed a segment there, as
    /// retention does with an idle one, while this one would keep those records until it is full.
    pub(super) fn has_copied_start_in_active(&self) -> bool {
        self.is_being_filled()
            && self.store.segments.back().is_some_and(|active| active.base_offset < self.store.start_offset())
    }

    /// Whether the copy is under way, so that retention removes nothing.
    pub(super) fn is_being_filled(&self) -> bool {
        self.config.copy.is_closed()
    }
}
