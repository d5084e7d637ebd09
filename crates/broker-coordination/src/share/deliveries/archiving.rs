//! Has the dead letters of a share partition written, one batch at a time. The sweep repeats an attempt that has failed.

use std::sync::Arc;

use ottla_cluster::share::partition::DeadLetters;
use ottla_protocol::generated::explain_clients::BlockedDeadLetters;

use super::{Deliveries, Inner};
use crate::limits::{DEAD_LETTER_PATIENCE_MS, DEAD_LETTER_PAUSE_MS_MAX, DEAD_LETTERS_AT_ONCE};
use crate::share::dead_letters::WriteFailure;

#[derive(Default)]
pub(super) struct Progress {
    is_running: bool,
    failing: Option<Failing>,
}

/// A series of failed attempts.
struct Failing {
    since_ms: i64,
    retry_at_ms: i64,
    /// Why the last one has failed, unless that is not worth reporting yet.
    reported: Option<WriteFailure>,
}

impl Progress {
    pub(super) fn is_idle(&self) -> bool {
        !self.is_running && self.failing.is_none()
    }
}

impl Deliveries {
    /// The records whose dead letters cannot be written, if there are any.
    pub(in crate::share) fn blocked_dead_letters(&self) -> Option<BlockedDeadLetters> {
        let inner = self.lock();
        let failing = inner.archiving.failing.as_ref()?;
        let WriteFailure { topic, why } = failing.reported.as_ref()?;
        let letters = inner.machine.as_ref()?.dead_letters(i64::MAX);
        Some(BlockedDeadLetters {
            topic: self.partition.key().topic.to_string().into(),
            partition_index: self.key.partition,
            first_offset: letters.first()?.offsets.start,
            count: letters.iter().map(|it| it.offsets.end - it.offsets.start).sum(),
            age_ms: self.services.now_ms() - failing.since_ms,
            dead_letter_topic: topic.clone().into(),
            reason: why.to_string().into(),
            ..Default::default()
        })
    }

    /// Needs no member, so dead letters are also written after the group has stopped.
    pub(super) fn retry_archiving(self: &Arc<Self>, inner: &mut Inner) {
        // A read or write that is running calls `archive` at its end.
        if !inner.storing.is_idle() {
            return;
        }
        if !inner.storing.is_read_wanted() {
            self.archive(inner);
        } else if inner.archiving.failing.is_some() {
            // The group may have been reset or deleted.
            self.run(inner);
        }
    }

    /// Has records written to the dead-letter topic, if any wait for that. Acknowledgements go on meanwhile. No write of the state may be
    /// in flight.
    pub(super) fn archive(self: &Arc<Self>, inner: &mut Inner) {
        let began_ms = self.services.now_ms();
        let Progress { is_running, failing } = &mut inner.archiving;
        if *is_running || failing.as_ref().is_some_and(|it| began_ms < it.retry_at_ms) {
            return;
        }
        let letters =
            inner.machine.as_ref().map_or_else(Vec::new, |it| it.dead_letters(DEAD_LETTERS_AT_ONCE));
        if letters.is_empty() {
            *failing = None;
            return;
        }
        *is_running = true;
        // A record whose end is not stored could be delivered again, and be accepted although it has a dead letter.
        let (this, stored) = (self.clone(), inner.storing.pending_write());
        self.services.peers.spawn(async move {
            if let Some(stored) = stored
                && stored.await != Ok(Ok(()))
            {
                this.lock().archiving.is_running = false;
                return;
            }
            match this.services.dead_letters.write(&this.key, &this.partition, &letters).await {
                Ok(end) => this.handle_archived(letters, end),
                Err(failure) => this.handle_not_archived(failure, began_ms),
            }
        });
    }

    /// Finishes the records before `end`. The write of that state starts the next batch.
    fn handle_archived(self: &Arc<Self>, mut letters: Vec<DeadLetters>, end: i64) {
        letters.retain_mut(|it| {
            it.offsets.end = it.offsets.end.min(end);
            !it.offsets.is_empty()
        });
        let mut inner = self.lock();
        inner.archiving = Progress::default();
        inner.change(|machine, _| machine.archive(&letters));
        self.settle(&mut inner);
    }

    /// The pause is as long as the attempts have failed, so it doubles up to its limit.
    fn handle_not_archived(&self, failure: WriteFailure, began_ms: i64) {
        let (mut inner, now_ms) = (self.lock(), self.services.now_ms());
        let since_ms = inner.archiving.failing.as_ref().map_or(began_ms, |it| it.since_ms);
        let failed_ms = now_ms - since_ms;
        let reported =
            Some(failure).filter(|it| !it.why.is_retriable() || failed_ms >= DEAD_LETTER_PATIENCE_MS);
        if let Some(failure) = &reported {
            self.services.dead_letters.report(&self.key.group_id, &self.partition, failure);
        }
        let retry_at_ms = now_ms + failed_ms.min(DEAD_LETTER_PAUSE_MS_MAX);
        inner.archiving =
            Progress { is_running: false, failing: Some(Failing { since_ms, retry_at_ms, reported }) };
    }
}
