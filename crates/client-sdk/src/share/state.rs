//! What a share consumer's program and tasks have in common: records on their way to the program, and acknowledgements
//! on their way to brokers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::acknowledgements::{Acknowledgement, Acknowledgements};
use super::turns::Turns;
use crate::consumer::ConsumerRecord;
use crate::error::Error;
use crate::heartbeats::PartitionId;
use crate::meter::FetchMeters;
use crate::offsets::TopicPartition;
use crate::statistics::ShareStatistics;

/// Errors that wait for the program; further ones are only logged.
const ERRORS_MAX: usize = 16;

/// A record that a broker has locked for this member.
pub(super) struct Acquired {
    pub record: ConsumerRecord,
    pub delivery_count: i16,
    pub partition: PartitionId,
    pub broker: i32,
    /// [`Leader::session`] when it was fetched.
    pub session: Arc<()>,
    pub expires: Option<Instant>,
}

/// A broker that leads assigned partitions, or did so.
#[derive(Default)]
pub(super) struct Leader {
    pub partitions: BTreeMap<PartitionId, TopicPartition>,
    /// Stands for the current share session, with which its locks end. Each of its records has a clone.
    pub session: Arc<()>,
    pub pending: Acknowledgements,
    /// Whether a commit waits for what is pending.
    pub is_awaited: bool,
    /// How many requests with acknowledgements were begun, and how many have ended.
    pub sent: u64,
    pub answered: u64,
    /// Wakes the broker's task.
    pub work: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct State {
    pub assignment: Vec<TopicPartition>,
    pub leaders: BTreeMap<i32, Leader>,
    /// At most one fetch of each broker.
    ready: VecDeque<Acquired>,
    errors: VecDeque<Error>,
    /// Set while the program waits. Only then are records fetched, since their locks run from that moment.
    waker: Option<Waker>,
    /// The most records that the program's last wait takes.
    pub asked: usize,
    /// Empty without `fetch_records`: then all leaders are asked at once.
    pub turns: Turns,
    /// The first failure of an acknowledgement since the last commit.
    pub failure: Option<Error>,
    pub lock_duration: Option<Duration>,
    pub is_closing: bool,
    pub meters: FetchMeters,
    redeliveries: u64,
}

impl State {
    pub fn leader(&mut self, broker: i32) -> &mut Leader {
        self.leaders.entry(broker).or_default()
    }

    pub fn statistics(&mut self) -> ShareStatistics {
        let buffered =
            self.ready.iter().flat_map(|acquired| [acquired.record.key(), acquired.record.value()]);
        ShareStatistics {
            records: self.meters.records.read(),
            bytes: self.meters.bytes.read(),
            redeliveries: self.redeliveries,
            retries: self.meters.retries,
            errors: self.meters.errors,
            fetch_latency: self.meters.latency.read(),
            buffered_bytes: buffered.flatten().map(<[u8]>::len).sum(),
        }
    }

    pub fn wants_records(&self) -> bool {
        self.waker.is_some()
    }

    /// Whether this broker has pending acknowledgements that may wait for more, since the program waits for nothing.
    pub fn may_linger(&mut self, broker: i32) -> bool {
        let is_busy = !self.is_closing && !self.wants_records();
        let leader = self.leader(broker);
        is_busy && !leader.is_awaited && !leader.pending.is_empty()
    }

    /// Has all pending acknowledgements sent now. Returns each broker with the request that includes its last one.
    pub fn flush(&mut self) -> Vec<(i32, u64)> {
        let flush = |(broker, leader): (&i32, &mut Leader)| {
            leader.is_awaited = !leader.pending.is_empty();
            if leader.is_awaited {
                leader.work.notify_one();
            }
            (*broker, leader.sent + u64::from(leader.is_awaited))
        };
        self.leaders.iter_mut().map(flush).collect()
    }

    pub fn wake_leaders(&self) {
        self.leaders.values().for_each(|leader| leader.work.notify_one());
    }

    /// Wakes the leader whose turn begins with the change.
    pub fn change_turns(&mut self, change: impl FnOnce(&mut Turns)) {
        let before = self.turns.current();
        change(&mut self.turns);
        if let Some(broker) = self.turns.current().filter(|broker| Some(*broker) != before) {
            self.leader(broker).work.notify_one();
        }
    }

    pub fn poll_next(&mut self, waker: &Waker, limit: usize) -> Poll<Result<Acquired, Error>> {
        if let Some(next) = self.next_ready().map(Ok).or_else(|| self.errors.pop_front().map(Err)) {
            return Poll::Ready(next);
        }
        self.asked = limit;
        if self.waker.replace(waker.clone()).is_none() {
            self.wake_leaders();
        }
        Poll::Pending
    }

    /// Skips records whose lock has ended: another member may have them by now.
    pub fn next_ready(&mut self) -> Option<Acquired> {
        loop {
            let acquired = self.ready.pop_front()?;
            if self.is_locked(&acquired) {
                return Some(acquired);
            }
        }
    }

    fn is_locked(&self, acquired: &Acquired) -> bool {
        self.has_session(acquired) && acquired.expires.is_none_or(|at| Instant::now() < at)
    }

    fn has_session(&self, acquired: &Acquired) -> bool {
        self.leaders
            .get(&acquired.broker)
            .is_some_and(|leader| Arc::ptr_eq(&leader.session, &acquired.session))
    }

    pub fn deliver(&mut self, acquired: Acquired) {
        self.redeliveries += u64::from(acquired.delivery_count > 1);
        self.ready.push_back(acquired);
        self.wake_program();
    }

    pub fn raise(&mut self, error: Error) {
        self.meters.errors += 1;
        match self.errors.len() < ERRORS_MAX {
            true => self.errors.push_back(error),
            false => {
                tracing::warn!(%error, "a share consumer has more errors than its program has asked for")
            }
        }
        self.wake_program();
    }

    fn wake_program(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns false and sends nothing once the lock has ended: the broker would refuse the partition's other
    /// acknowledgements with this one.
    pub fn acknowledge(&mut self, acquired: &Acquired, what: Acknowledgement) -> bool {
        let (record, is_locked) = (&acquired.record, self.is_locked(acquired));
        if is_locked {
            let leader = self.leader(acquired.broker);
            if leader.pending.is_empty() {
                leader.work.notify_one();
            }
            leader.pending.add(acquired.partition, record.offset()..=record.offset(), what);
        } else if what != Acknowledgement::Release {
            let code = match self.has_session(acquired) {
                true => ErrorCode::InvalidRecordState,
                false => ErrorCode::ShareSessionNotFound,
            };
            self.fail(Error::partition(record.topic(), record.partition(), code));
        }
        is_locked
    }

    /// Notes that the acknowledgements without a response have failed, if there are any.
    pub fn fail_unanswered(&mut self, error: Error) {
        if self.leaders.values().any(|leader| !leader.pending.is_empty() || leader.answered < leader.sent) {
            self.fail(error);
        }
    }

    /// Notes that acknowledgements have failed.
    pub fn fail(&mut self, error: Error) {
        self.meters.errors += 1;
        if self.failure.is_none() {
            tracing::warn!(%error, "cannot acknowledge records: they may be delivered again");
            self.failure = Some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_linger_until_the_program_commits_asks_for_records_or_closes() {
        let waits: [fn(&mut State); 3] = [
            |state| assert_eq!(state.flush(), [(1, 1)]),
            |state| assert!(state.poll_next(Waker::noop(), 1).is_pending()),
            |state| state.is_closing = true,
        ];
        for wait in waits {
            let mut state = State::default();
            assert!(!state.may_linger(1));
            state.leader(1).pending.add(PartitionId::default(), 0..=0, Acknowledgement::Accept);
            assert!(state.may_linger(1));
            wait(&mut state);
            assert!(!state.may_linger(1));
        }
    }
}
