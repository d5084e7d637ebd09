//! The fetch sessions of consumers, with the broker's own state machines. A waiting fetch is read again only when it is woken or its
//! time is over, so that a lost wake-up shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use ottla_partition::read::{Read, Until};
use ottla_partition::sessions::consumer::{ConsumerPartitions, FetchPosition};
use ottla_partition::sessions::fetch_wait::{FetchWait, PassSummary, Step};
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::LogSlice;

use super::Process;
use super::leading::{LIMITS, failure, whole};
use super::owner::Owner;
use super::shard::Asker;
use super::tiering::Recipient;
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, Message, Tp};

const MAX_WAIT: Duration = Duration::from_millis(500);

/// A consumer's session, which has one partition.
#[derive(Default)]
pub(super) struct ConsumerSession {
    partitions: ConsumerPartitions<Tp>,
    /// The high watermark of the last read.
    high_watermark: Offset,
    fetch: Option<ParkedFetch>,
}

struct ParkedFetch {
    asker: Asker,
    position: FetchPosition,
    received_us: u64,
    wait: FetchWait,
    waiter: Arc<Waiter>,
    task: Arc<Task>,
    /// The time of the next pass, unless it is woken before.
    until: Duration,
}

/// Stands for the task of the consumer's connection.
#[derive(Default)]
struct Task {
    is_woken: AtomicBool,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
    }
}

impl Process {
    pub(super) fn handle_consumer_fetch(
        &mut self,
        env: &Env,
        asker: Asker,
        tp: Tp,
        offset: Offset,
        epoch: LeaderEpoch,
    ) {
        let session = self.consumers.entry((asker.0, tp)).or_default();
        let position =
            FetchPosition { offset, max_bytes: LIMITS.max_bytes, epoch, last_epoch: LeaderEpoch::NONE };
        // Like a real client, the consumer names the partition only if its position has changed.
        if session.partitions.iter().all(|(_, known)| known.position != position) {
            session.partitions.request(tp, position);
        }
        let (wait, waiter) = (FetchWait::new(1, 1, MAX_WAIT), Waiter::new());
        session.fetch = Some(ParkedFetch {
            asker,
            position,
            received_us: env.now_us,
            wait,
            waiter,
            task: Arc::default(),
            until: Duration::ZERO,
        });
    }

    pub(super) fn answer_consumers(&mut self, env: &mut Env, history: &mut History) {
        let (me, now_ms, mut answers) = (self.address(), self.wall_ms(env), Vec::new());
        for ((_, tp), session) in &mut self.consumers {
            let (Some(mut fetch), partition) = (session.fetch.take(), self.partitions.get(tp)) else {
                continue;
            };
            let elapsed = Duration::from_micros(env.now_us - fetch.received_us);
            if fetch.task.is_woken.swap(false, Ordering::Relaxed) || elapsed >= fetch.until {
                if let Some(answer) = session.pass(&mut fetch, partition, &self.owner, elapsed, now_ms) {
                    answers.push((*tp, fetch.asker, answer.map(|bytes| (bytes, session.high_watermark))));
                    continue;
                }
            } else if let Some([_, end]) = partition.and_then(|partition| partition.published_bounds())
                && end > session.high_watermark.max(fetch.position.offset)
            {
                history.violate(
                    env,
                    format!("woken: a fetch of partition {} sleeps although {end} is committed", tp.1),
                );
            }
            session.fetch = Some(fetch);
        }
        for (tp, asker, answer) in answers {
            if let Err(error @ PartitionError::Tiered { .. }) = &answer {
                self.read_tiered(env, tp, error, Recipient::Consumer(asker));
            } else {
                let answer = ClientAnswer::Fetched(answer.map_err(|error| failure(&error)));
                env.send(me, asker.0, Message::Answer(asker.1, answer));
            }
        }
    }
}

impl ConsumerSession {
    /// Makes one pass. Returns the response unless the fetch has to wait.
    fn pass(
        &mut self,
        fetch: &mut ParkedFetch,
        partition: Option<&Arc<Partition>>,
        owner: &Owner,
        elapsed: Duration,
        now_ms: i64,
    ) -> Option<Result<Bytes, PartitionError>> {
        let FetchPosition { offset, epoch, .. } = fetch.position;
        let read = || partition.ok_or(PartitionError::NotLeader)?.read(offset, LIMITS, epoch, now_ms);
        let part = self.partitions.begin_pass().first().map(|number| (*number, read()));
        let step =
            fetch.wait.after_pass(&part.as_ref().map(|(_, read)| summary(read)).unwrap_or_default(), elapsed);
        fetch.waiter = Waiter::new();
        if let Some((number, read)) = &part {
            if step == Step::Respond {
                self.partitions.tell(*number, read.as_ref().ok());
            }
            if let (Ok(read), Some(partition)) = (read, partition) {
                self.high_watermark = read.high_watermark;
                let is_idle =
                    self.partitions.idle_at_end(*number, partition, epoch.into(), Until::HighWatermark);
                if !is_idle && step != Step::Respond {
                    partition.watch(owner, read.high_watermark.max(offset), &fetch.waiter);
                }
            }
        }
        fetch.until = match step {
            Step::Respond => {
                let bytes = |read: Read| read.slice.as_ref().map(whole).unwrap_or_default();
                return Some(part.map_or(Ok(Bytes::new()), |(_, read)| read.map(bytes)));
            }
            Step::Wait(until) => until,
            // The sync raises the high watermark, which wakes the fetch.
            Step::Sync => MAX_WAIT,
            Step::ConfirmLeadership => unreachable!("no pass doubts the leadership"),
        };
        let waker = Waker::from(fetch.task.clone());
        if self.partitions.poll_woken(&fetch.waiter, &waker) {
            waker.wake();
        }
        None
    }
}

fn summary(read: &Result<Read, PartitionError>) -> PassSummary {
    let Ok(read) = read else { return PassSummary { is_urgent: true, ..PassSummary::default() } };
    PassSummary {
        bytes: read.slice.as_ref().map_or(0, LogSlice::len_bytes),
        has_more: read.has_more,
        lacks_acknowledged: read.lacks_acknowledged,
        ..PassSummary::default()
    }
}
