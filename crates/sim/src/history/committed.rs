//! Invariants: an offset below any replica's high watermark has one value, on all replicas and at all times. Each batch
//! of an idempotent producer is committed once, and in order.

use std::collections::BTreeMap;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use super::{BatchSummary, History};
use crate::env::Env;
use crate::message::{Address, Tp};

/// Everything that was ever committed in a partition.
#[derive(Debug, Default)]
pub(crate) struct Committed {
    pub batches: Vec<BatchSummary>,
    /// The offset after the last transactional batch or marker.
    pub transactional_end: Offset,
    /// The batches below are unknown: the leader of an unclean election had deleted them, and they may be of another history.
    pub known_from: Offset,
    /// Last sequence number in each epoch of each producer.
    sequences: BTreeMap<(ProducerId, i16), i32>,
}

impl Committed {
    pub(crate) fn end(&self) -> Offset {
        self.batches.last().map_or(Offset(0), |last| last.next)
    }

    /// The batches from `start` on.
    pub(crate) fn from(&self, start: Offset) -> &[BatchSummary] {
        &self.batches[self.batches.partition_point(|batch| batch.next <= start)..]
    }

    /// Removes the first batch that a log lacks from its start on, and all after it; returns how many.
    pub(super) fn cut_to(&mut self, start: Offset, found: &[BatchSummary]) -> usize {
        let is_there = |(one, other): &(&BatchSummary, &BatchSummary)| one == other;
        let below = self.batches.len() - self.from(start).len();
        let kept = below + self.from(start).iter().zip(found).take_while(is_there).count();
        let lost = self.batches.len() - kept;
        self.batches.truncate(kept);
        self.sequences.clear();
        for batch in self.batches.iter().filter(|batch| batch.has_sequence()) {
            self.sequences.insert((batch.producer, batch.producer_epoch), batch.last_sequence());
        }
        lost
    }

    /// Replaces everything by one batch without a producer that ends at `end`.
    pub(super) fn forget_below(&mut self, end: Offset) {
        let unknown = BatchSummary {
            base: Offset(0),
            next: end,
            epoch: LeaderEpoch::NONE,
            crc: 0,
            producer: ProducerId::NONE,
            producer_epoch: -1,
            sequence: -1,
            is_transactional: false,
        };
        self.batches = Vec::from_iter((end > Offset(0)).then_some(unknown));
        self.sequences.clear();
    }

    pub(crate) fn at(&self, base: Offset) -> Option<&BatchSummary> {
        let at = self.batches.partition_point(|batch| batch.base < base);
        self.batches.get(at).filter(|batch| batch.base == base)
    }
}

impl History {
    /// Called when a replica regards these batches as committed, and everything below `upto`. Returns whether any of
    /// that is new.
    pub(super) fn commit(
        &mut self,
        env: &mut Env,
        broker: Address,
        tp: Tp,
        upto: Offset,
        batches: &[BatchSummary],
    ) -> bool {
        let is_compacted = self.is_compacted(tp);
        let is_cleaned = self.cleaned.get(&tp).is_some_and(|cleaned| upto <= *cleaned);
        let (end, last) = (self.end_of(tp), batches.last());
        let batches = if self.is_copy(tp) { self.commit_copied(env, tp, batches) } else { batches };
        let mut wrong = None;
        let is_gap = |pair: &&[BatchSummary]| pair[0].next != pair[1].base;
        if let Some(gap) = batches.windows(2).find(is_gap).filter(|_| !is_compacted) {
            wrong = Some(format!("a gap: {gap:?}"));
        }
        for batch in batches {
            let may_break_sequence = batch.base >= end && self.may_break_sequence(tp, batch);
            if batch.base >= end && self.is_repeated(tp, batch) {
                wrong = Some(format!("{batch:?} a second time"));
            }
            let committed = self.committed.get_or_default(tp);
            if batch.base < end {
                let known = committed.at(batch.base);
                if known != Some(batch) && !(is_compacted && known.is_some_and(|known| known.became(batch))) {
                    wrong = Some(format!("{batch:?} instead of {:?}", committed.at(batch.base)));
                }
                continue;
            }
            if batch.base != committed.end() {
                wrong = Some(format!("{batch:?} behind {}", committed.end()));
            }
            if batch.has_sequence() {
                let writer = (batch.producer, batch.producer_epoch);
                let expected = committed.sequences.get(&writer).map_or(0, |last| last + 1);
                if batch.sequence != expected && !may_break_sequence {
                    wrong = Some(format!("{batch:?} is not the next of its producer, {expected}"));
                }
                committed.sequences.insert(writer, batch.last_sequence());
            }
            if batch.is_transactional {
                committed.transactional_end = batch.next;
            }
            committed.batches.push(*batch);
            env.trace.mix(&[batch.base.0.cast_unsigned(), u64::from(batch.crc)]);
            env.trace.count("committed");
        }
        let committed = self.committed.get_or_default(tp);
        let now = committed.end();
        // After a start, a high watermark from a checkpoint may follow a batch that compaction has removed since.
        let follows_removed =
            is_cleaned && committed.from(upto.plus(-1)).first().is_some_and(|it| it.next == upto);
        let is_inside = last.is_some_and(|last| last.next != upto) && !follows_removed;
        if is_inside || (last.is_none() && upto > now) {
            wrong = Some(format!("a high watermark of {upto} where no batch ends"));
        }
        if let Some(wrong) = wrong {
            self.violate(env, format!("one value: broker {broker} has committed in {}: {wrong}", tp.1));
        }
        now > end
    }

    /// A leader takes any sequence from a producer that it does not know, since all its batches were lost or are forgotten.
    fn may_break_sequence(&self, tp: Tp, batch: &BatchSummary) -> bool {
        let mut writers =
            self.committed.get(&tp).into_iter().flat_map(|committed| committed.sequences.keys());
        (self.had_unclean_election(tp) && writers.all(|(producer, _)| *producer != batch.producer))
            || self.is_from_before_failback(tp, batch)
            || self.may_have_forgotten(tp, batch.epoch, batch.producer)
    }
}
