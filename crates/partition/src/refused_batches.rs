//! Remembers batches that were refused with an error after which their producers retry. An idempotent producer has more batches in
//! flight behind such a one. If those were appended first, the refused batch would look like a duplicate when it comes again, and
//! its producer would believe that it was written. An entry of the relay treats the batches that it has forwarded alike, until the leader
//! has acknowledged them.

use std::collections::BTreeMap;

use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::BatchHeader;

/// How long after its refusal a batch may be sent again, and with it those that its producer had sent after it.
pub const AGAIN_MS: i64 = 10_000;
/// Producers of which a refused batch is remembered; they take 64 KiB. For any further producers, the order of batches is not enforced.
const PRODUCERS_MAX: usize = 1000;

/// What a partition has refused lately.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    last_ms: Option<i64>,
    /// The first batch of each producer that has to be sent again.
    awaited: BTreeMap<i64, AwaitedBatch>,
}

#[derive(Clone, Copy, Debug)]
struct AwaitedBatch {
    at_ms: i64,
    epoch: i16,
    sequence: i32,
}

impl AwaitedBatch {
    /// Whether the producer may still send it again.
    fn is_awaited(&self, now_ms: i64) -> bool {
        may_come_again(self.at_ms, now_ms)
    }
}

/// Whether a batch that was refused at `refused_ms` may still be sent again.
#[must_use]
pub fn may_come_again(refused_ms: i64, now_ms: i64) -> bool {
    (now_ms - refused_ms).abs() < AGAIN_MS
}

impl RefusedBatches {
    /// Whether any batch was refused lately.
    pub(crate) fn are_recent(&self, now_ms: i64) -> bool {
        self.last_ms.is_some_and(|at_ms| may_come_again(at_ms, now_ms))
    }

    /// Records a refused batch that its producer will send again.
    pub(crate) fn note(&mut self, header: &BatchHeader, now_ms: i64) {
        self.last_ms = Some(now_ms);
        self.note_missing(header, now_ms);
    }

    /// Records that a batch is missing: those that its producer has sent after it are not accepted before another one takes its place.
    pub(crate) fn note_missing(&mut self, header: &BatchHeader, now_ms: i64) {
        if header.producer_id == ProducerId::NONE
            || header.base_sequence < 0
            || self.is_behind(header, now_ms)
        {
            return;
        }
        let id = header.producer_id.0;
        if self.awaited.len() >= PRODUCERS_MAX && !self.awaited.contains_key(&id) {
            self.awaited.retain(|_, awaited| awaited.is_awaited(now_ms));
            if self.awaited.len() >= PRODUCERS_MAX {
                return;
            }
        }
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        self.awaited.insert(id, AwaitedBatch { at_ms: now_ms, epoch, sequence });
    }

    /// Records that the leader has acknowledged a batch which this replica has forwarded, so that the next one is missing now.
    pub(crate) fn await_successor(&mut self, header: &BatchHeader, now_ms: i64) {
        let sequence = header.base_sequence.wrapping_add(header.records_count) & i32::MAX;
        let awaited = self.awaited.get_mut(&header.producer_id.0);
        if let Some(awaited) = awaited.filter(|awaited| awaited.epoch == header.producer_epoch) {
            (awaited.sequence, awaited.at_ms) = (sequence.max(awaited.sequence), now_ms);
        }
    }

    /// Whether an earlier batch of the same producer was refused, and has to come before this one.
    pub(crate) fn is_behind(&self, header: &BatchHeader, now_ms: i64) -> bool {
        let awaited = self.awaited.get(&header.producer_id.0).filter(|awaited| awaited.is_awaited(now_ms));
        awaited.is_some_and(|first| {
            first.epoch == header.producer_epoch && first.sequence < header.base_sequence
        })
    }

    /// A batch of the producer was written: from now on its sequence shows what is missing.
    pub(crate) fn forget(&mut self, id: ProducerId) {
        self.awaited.remove(&id.0);
    }
}
