//! The backlog, as the dispatcher and the member of the group share it.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::backlog::Backlog;
use super::handler::Outcome;
use crate::committed::OffsetAndEpoch;
use crate::consumer::Shared as ConsumerShared;
use crate::meter::{LatencyMeter, RateMeter};
use crate::offsets::TopicPartition;
use crate::statistics::{ConsumerStatistics, HandlerStatistics};

pub(crate) struct Work {
    /// Also held while the consumer returns records, tells its positions or loses partitions. So each record below a
    /// position is either finished or in the backlog. It comes before the consumer's lock and the meters.
    backlog: Mutex<Backlog>,
    drain_max: Duration,
    /// Wakes the task that waits in [`Work::drain`].
    pub(super) attempt_ended: Notify,
    pub(super) dispatcher: AtomicWaker,
    meters: Mutex<HandlerMeters>,
}

#[derive(Default)]
pub(crate) struct HandlerMeters {
    records: RateMeter,
    retries: u64,
    dead_letters: u64,
    latency: LatencyMeter,
}

impl HandlerMeters {
    pub fn count(&mut self, outcome: &Outcome, took: Duration) {
        self.latency.add(took);
        match outcome {
            Outcome::Handled => self.records.add(1),
            Outcome::DeadLetter => self.dead_letters += 1,
            Outcome::RetryAt { .. } => self.retries += 1,
            Outcome::Stop(_) => {}
        }
    }

    pub fn read(&mut self) -> HandlerStatistics {
        let (records, latency) = (self.records.read(), self.latency.read());
        HandlerStatistics {
            records,
            retries: self.retries,
            dead_letters: self.dead_letters,
            latency,
            ..Default::default()
        }
    }
}

impl Work {
    pub(super) fn new(backlog: Backlog, drain_max: Duration) -> Work {
        let (attempt_ended, dispatcher, meters) = Default::default();
        Work { backlog: Mutex::new(backlog), drain_max, attempt_ended, dispatcher, meters }
    }

    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().expect("no panic under this lock")
    }

    pub(super) fn count(&self, outcome: &Outcome, took: Duration) {
        self.meters.lock().expect("no panic under this lock").count(outcome, took);
    }

    pub fn statistics(&self, consumer: &ConsumerShared) -> ConsumerStatistics {
        let backlog = self.backlog();
        let mut statistics = consumer.statistics();
        for (place, partition) in &mut statistics.partitions {
            let Some(taken) = partition.position else { continue };
            let finished = backlog.finished_up_to(place, OffsetAndEpoch::at(taken)).offset;
            partition.position = Some(finished);
            partition.lag = partition.lag.map(|lag| lag + taken.abs_diff(finished));
        }
        statistics.lag =
            statistics.lag.and(statistics.partitions.values().map(|partition| partition.lag).sum());
        let mut meters = self.meters.lock().expect("no panic under this lock");
        statistics.handlers = Some(HandlerStatistics {
            running: backlog.running(),
            buffered_records: backlog.records,
            buffered_bytes: backlog.bytes,
            ..meters.read()
        });
        statistics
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
        let mut deadlines = self.backlog().drain(places, Instant::now() + limit.min(self.drain_max));
        deadlines.sort();
        for (deadline, place) in deadlines {
            while !self.backlog().is_drained(&place) {
                if Instant::now() >= deadline {
                    self.backlog().cancel(&place);
                    tracing::warn!(%place, "handlers have not finished in time and are cancelled: the group will read their records again");
                    break;
                }
                // The next round looks at the clock.
                let _elapsed = timeout_at(deadline, self.attempt_ended.notified()).await;
            }
        }
    }

    /// Begins to drain without waiting, and returns the deadline.
    pub fn begin_drain(&self, places: &[TopicPartition]) -> Instant {
        let deadline = Instant::now() + self.drain_max;
        self.backlog().drain(places, deadline);
        deadline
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
