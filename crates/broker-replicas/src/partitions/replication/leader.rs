//! Serves the fetches of followers: `ottla_partition::sessions` makes the decisions, this module waits.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_partition::sessions::leader::{Answer, FollowerSessions, ParkedFetch};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::FetchRequest;
use ottla_protocol::ids::BrokerId;

use crate::partitions::Partitions;
use crate::partitions::replication::clock;

/// How much longer than its last fetch could wait a follower may be silent before no more consumers are sent to it. On an idle partition
/// it stays in the ISR, but may never learn the last high watermark.
const SILENCE_MS_MAX: i64 = 2000;

/// This broker's followers.
#[derive(Debug, Default)]
pub struct Followers {
    sessions: FollowerSessions,
    /// Until when each follower that serves consumers counts as present, by the monotonic clock. Guards nothing else.
    serves_until_ms: Mutex<BTreeMap<BrokerId, i64>>,
}

impl Followers {
    /// Whether a broker has said lately that it serves consumers as a follower (KIP-392).
    pub fn serves_consumers(&self, id: BrokerId) -> bool {
        self.serves_until_ms().get(&id).is_some_and(|until_ms| clock::steady_ms() <= *until_ms)
    }

    fn serves_until_ms(&self) -> MutexGuard<'_, BTreeMap<BrokerId, i64>> {
        self.serves_until_ms.lock().expect("no code panics while it holds the followers")
    }
}

/// A follower's fetch in progress.
pub struct FollowerWait {
    partitions: Arc<Partitions>,
    follower: BrokerId,
    parked: ParkedFetch,
    max_wait: Duration,
    deadline: Option<Pin<Box<tokio::time::Sleep>>>,
}

/// Starts a follower's fetch.
///
/// # Errors
/// See [`FollowerSessions::handle`].
pub fn handle(
    followers: &Followers,
    partitions: &Arc<Partitions>,
    request: &FetchRequest,
) -> Result<FollowerWait, ErrorCode> {
    let image = partitions.image();
    let find = |topic_id, index| {
        let topic = image.topic_by_id(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        partitions.partition(topic, index)
    };
    let parked = followers.sessions.handle(request, &image, find)?;
    let follower = BrokerId(request.replica_state.replica_id);
    if !request.rack_id.is_empty() {
        let until_ms = clock::steady_ms() + i64::from(request.max_wait_ms) + SILENCE_MS_MAX;
        followers.serves_until_ms().insert(follower, until_ms);
    }
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    Ok(FollowerWait { partitions: partitions.clone(), follower, parked, max_wait, deadline: None })
}

impl Future for FollowerWait {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let mut is_over = self.max_wait.is_zero();
        loop {
            let serving = |id| self.partitions.replication.serving_epoch(id);
            let answer = self.parked.answer(&serving, clock::now(), is_over);
            if let Some((usage, session)) = self.parked.take_usage() {
                let bytes = usage.counted_bytes + usage.throttled_bytes;
                self.partitions.metrics.replication.leader_throttled_bytes.add(bytes as u64);
                self.partitions.replication.shared.leader_throttle.charge(usage, session);
            }
            if let Some(answer) = answer {
                self.partitions.metrics.replication.replicated_bytes.add(answer.bytes as u64);
                if answer.bytes > 0 {
                    self.partitions.replication.shared.served_ms().insert(self.follower, clock::steady_ms());
                }
                return Poll::Ready(answer);
            }
            if self.parked.poll_ready(context.waker()) {
                // A partition may be ready again and again: other tasks and the deadline come in between.
                context.waker().wake_by_ref();
            }
            let max_wait = self.max_wait;
            let deadline = self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(max_wait)));
            if deadline.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            is_over = true;
        }
    }
}
