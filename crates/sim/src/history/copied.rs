//! Invariants: a copy begins with all batches of its source, at their offsets, and has no others before its topic is opened. What the
//! copier is told to be there is committed.

use ottla_protocol::ids::Offset;

use super::{BatchSummary, History};
use crate::env::Env;
use crate::message::Tp;

impl History {
    pub(super) fn is_copy(&self, tp: Tp) -> bool {
        self.image.topic_by_id(&tp.0).is_some_and(|topic| &*topic.name == crate::COPY)
    }

    /// Commits the batches that have to be the source's, and returns the others.
    pub(super) fn commit_copied<'a>(
        &mut self,
        env: &mut Env,
        tp: Tp,
        batches: &'a [BatchSummary],
    ) -> &'a [BatchSummary] {
        let copy = self.image.topic_by_id(&tp.0).and_then(|topic| topic.copy.as_ref());
        let mark =
            copy.and_then(|copy| copy.end_offsets.first()).map_or(Offset(i64::MAX), |end| Offset(*end));
        let (copied, rest) = batches.split_at(batches.partition_point(|batch| batch.base < mark));
        for batch in copied {
            let committed = self.committed.get_or_default(tp);
            let expected = if batch.base < committed.end() {
                committed.at(batch.base).copied()
            } else {
                let source = self.source.get(committed.batches.len());
                committed.batches.push(*batch);
                env.trace.count("copied batches");
                source.map(|source| BatchSummary { epoch: batch.epoch, ..*source })
            };
            if expected != Some(*batch) {
                self.violate(env, format!("copied: {batch:?} is committed instead of {expected:?}"));
            }
        }
        rest
    }

    /// Called when the copier is told that the copy reaches `told`, after it has sent the batches up to `sent`.
    pub(crate) fn check_copied(&mut self, env: &Env, tp: Tp, told: Offset, sent: Offset) {
        let committed = self.end_of(tp);
        if told != sent || committed < told {
            self.violate(
                env,
                format!("copied: it is told to reach {told} of {sent}, committed is {committed}"),
            );
        }
    }
}
