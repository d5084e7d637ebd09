//! Keeps a consumer's positions in step with the transactions that commit them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use super::assignment::Assignment;
use super::{ConsumerRecord, Shared};
use crate::committed::OffsetAndEpoch;
use crate::offsets::TopicPartition;

/// Positions that a transaction is committing. Until this is dropped, the consumer returns no record: which one is next
/// depends on the outcome, and a program that has cancelled the commit does not wait for it.
pub(crate) struct Hold {
    shared: Arc<Shared>,
    pub positions: Vec<(TopicPartition, OffsetAndEpoch)>,
    pub outcome: Outcome,
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    Committed,
    Aborted,
    Unknown,
}

impl Shared {
    /// `None` when records were returned for which there is no position any more.
    pub(crate) fn hold(self: &Arc<Self>) -> Option<Hold> {
        let positions = self.assignment().uncommitted_positions()?;
        self.is_held.store(true, Ordering::Release);
        Some(Hold { shared: self.clone(), positions, outcome: Outcome::Unknown })
    }

    /// Makes the consumer return the records again that are not committed.
    pub(crate) fn rewind(&self) {
        // All that was returned then belongs to an earlier transaction, which may still be committed.
        if !self.is_held.load(Ordering::Acquire) {
            self.change(Assignment::rewind);
            self.finished.notify_one();
        }
    }

    /// Leaves the last returned record out of the next commit, and returns it again. `pauses` also pauses its partition.
    pub(crate) fn put_back(&self, record: &ConsumerRecord, pauses: bool) {
        let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
        self.change(|assignment| assignment.put_back(&place, record.offset(), pauses));
        self.finished.notify_one();
    }

    /// Waits until all partitions have been removed because only the group knows where they continue. Cancel-safe.
    pub(crate) async fn positions_lost(&self) {
        self.positions_lost.notified().await;
    }

    pub(super) fn poll_released(&self, context: &mut Context<'_>) -> Poll<()> {
        if !self.is_held.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        self.assignment().register(context.waker());
        // The hold may have ended before there was a waker.
        if self.is_held.load(Ordering::Acquire) { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.change(|assignment| {
            match self.outcome {
                Outcome::Committed => assignment.commit(&self.positions),
                Outcome::Aborted => assignment.rewind(),
                Outcome::Unknown => {
                    assignment.remove(|_| true);
                    shared.positions_lost.notify_one();
                }
            }
            assignment.forget_removed();
        });
        shared.finished.notify_one();
        // After `change`, so that fetched data is already marked as invalid.
        shared.is_held.store(false, Ordering::Release);
        shared.assignment().wake();
    }
}
