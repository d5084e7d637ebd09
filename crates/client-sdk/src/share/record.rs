//! A record that is locked for a member of a share group.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use tokio::time::Instant;

use super::Shared;
use super::acknowledgements::Acknowledgement;
use super::state::Acquired;
use crate::consumer::ConsumerRecord;

/// A record returned by a [`ShareConsumer`](super::ShareConsumer). It dereferences to a [`ConsumerRecord`].
///
/// No other member gets it until it is acknowledged, from any task, or until its lock expires. Acknowledgements are sent
/// in the background, after collecting more for up to 5 ms; [`ShareConsumer::commit`](super::ShareConsumer::commit)
/// sends them immediately and waits for them. A record that is dropped is released.
#[must_use = "a record that is dropped is delivered again"]
pub struct ShareRecord {
    acquired: Acquired,
    shared: Arc<Shared>,
    outcome: Acknowledgement,
}

impl ShareRecord {
    pub(super) fn new(acquired: Acquired, shared: Arc<Shared>) -> ShareRecord {
        ShareRecord { acquired, shared, outcome: Acknowledgement::Release }
    }

    /// How often the group has delivered this record, from 1. At the group's limit it is not delivered again.
    #[must_use]
    pub fn delivery_count(&self) -> i16 {
        self.acquired.delivery_count
    }

    /// Like [`ConsumerRecord::span`], with the name of the group.
    #[must_use]
    pub fn span(&self) -> tracing::Span {
        self.span_in_group(Some(&self.shared.options.group))
    }

    /// The record has been processed, and is not delivered again.
    pub fn accept(mut self) {
        self.outcome = Acknowledgement::Accept;
    }

    /// The record could not be processed now, and is delivered again, to any member.
    pub fn release(mut self) {
        self.outcome = Acknowledgement::Release;
    }

    /// The record cannot be processed, and is not delivered again. It goes to the group's dead-letter topic, if there is
    /// one.
    pub fn reject(mut self) {
        self.outcome = Acknowledgement::Reject;
    }

    /// Processing takes longer: the lock starts anew (KIP-1222; with Kafka since 4.2). Call it well within
    /// [`ShareConsumer::lock_duration`](super::ShareConsumer::lock_duration): an expired lock stays expired.
    pub fn renew(&mut self) {
        let mut state = self.shared.state();
        if state.acknowledge(&self.acquired, Acknowledgement::Renew) {
            self.acquired.expires = state.lock_duration.map(|duration| Instant::now() + duration);
        }
    }
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.acquired.record
    }
}

impl Drop for ShareRecord {
    fn drop(&mut self) {
        self.shared.state().acknowledge(&self.acquired, self.outcome);
    }
}

impl fmt::Debug for ShareRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareRecord")
            .field("record", &self.acquired.record)
            .field("delivery_count", &self.delivery_count())
            .finish_non_exhaustive()
    }
}
