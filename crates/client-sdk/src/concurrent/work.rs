//! The backlog, as the dispatcher and the member of the group share it.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::sync::Notify;

use super::backlog::Backlog;
use crate::committed::OffsetAndEpoch;
use crate::consumer::Shared as ConsumerShared;
use crate::offsets::TopicPartition;

pub(crate) struct Work {
    /// Also held while the consumer returns records, tells its positions or loses partitions. So each record below a
    /// position is either finished or in the backlog. It comes before the consumer's lock.
    backlog: Mutex<Backlog>,
    drain_max: Duration,
    /// Wakes the task that waits in [`Work::drain`].
    pub(super) attempt_ended: Notify,
    pub(super) dispatcher: AtomicWaker,
}

impl Work {
    pub(super) fn new(backlog: Backlog, drain_max: Duration) -> Work {
        let (attempt_ended, dispatcher) = Default::default();
        Work { backlog: Mutex::new(backlog), drain_max, attempt_ended, dispatcher }
    }

    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().expect("no panic under this lock")
    }

    /// For each partition, the offset below which all records are finished.
    pub fn finished(&self, consumer: &ConsumerShared) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        let backlog = self.backlog();
        let mut positions = consumer.positions();
        for (place, position) in &mut positions {
            *position = backlog.finished_up_to(place, *position);
        }
        positions
    }

    /// Ends the work on these partitions, within `drain_max` and `limit`. Only one task may wait at a time.
    pub async fn drain(&self, places: &[TopicPartition], limit: Duration) {
        places.iter().for_each(|place| self.backlog().drain(place));
        let drained = async {
            for place in places {
                while !self.backlog().is_drained(place) {
                    self.attempt_ended.notified().await;
                }
            }
        };
        let limit = limit.min(self.drain_max);
        if tokio::time::timeout(limit, drained).await.is_ok() {
            return;
        }
        for place in places.iter().filter(|place| !self.backlog().is_drained(place)) {
            self.backlog().cancel(place);
            tracing::warn!(%place, ?limit, "handlers have not finished in time and are cancelled: the group will read their records again");
        }
    }

    /// Takes partitions from the consumer and from the backlog.
    pub fn remove(&self, consumer: &ConsumerShared, gone: impl Fn(&TopicPartition) -> bool) {
        let mut backlog = self.backlog();
        consumer.remove(&gone);
        backlog.remove(&gone);
        drop(backlog);
        // It may be waiting for room.
        self.dispatcher.wake();
    }
}
