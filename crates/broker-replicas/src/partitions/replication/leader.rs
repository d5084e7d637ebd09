//! Serves the fetches of followers: `ottla_partition::sessions` makes the decisions, this module waits. Also detects whether an isolated
//! leader has been replaced.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_partition::sessions::leader::{Answer, FollowerSessions, ParkedFetch};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::FetchRequest;
use ottla_protocol::ids::BrokerId;

use crate::partitions::Partitions;
use crate::partitions::replication::clock;
use crate::partitions::topics::Topics;

/// How much longer than its last fetch could wait a follower may be silent before no more consumers are sent to it. On an idle partition
/// it stays in the ISR, but may never learn the last high watermark.
const SILENCE_MS_MAX: i64 = 2000;

/// This broker's followers.
#[derive(Debug, Default)]
pub struct Followers {
    sessions: FollowerSessions,
    /// When any follower fetched last, by the monotonic clock.
    heard_ms: AtomicI64,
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

    /// Whether other brokers have replaced `me`: the last metadata had it fenced, it leads nothing, its followers have left it, or none of
    /// them has fetched for `silence_max`. Does not wait for partitions.
    pub fn are_gone(
        &self,
        me: BrokerId,
        image: &MetadataImage,
        topics: &Topics,
        silence_max: Duration,
    ) -> bool {
        if image.broker(me).is_none_or(|own| own.fenced) {
            return true;
        }
        if has_stale_leaders(topics) {
            return true;
        }
        let partitions = image.topics().flat_map(|topic| topic.partitions());
        let mut led =
            partitions.map(|(_, partition)| partition).filter(|partition| partition.leader == me).peekable();
        if led.peek().is_none() {
            return true;
        }
        let silence_ms = clock::steady_ms() - self.heard_ms.load(Ordering::Relaxed);
        u128::try_from(silence_ms).is_ok_and(|silence_ms| silence_ms > silence_max.as_millis())
            && led.any(|partition| partition.isr.len() > 1 || !partition.eligible.is_empty())
    }
}

/// Whether this broker considers itself the leader of a partition whose followers follow another broker.
#[must_use]
pub fn has_stale_leaders(topics: &Topics) -> bool {
    let topics = topics.all();
    topics.iter().flat_map(|topic| topic.partitions()).any(|(_, partition)| partition.is_stale_leader())
}

/// A follower's fetch in progress.
pub struct FollowerWait {
    partitions: Arc<Partitions>,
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
    let now_ms = clock::steady_ms();
    followers.heard_ms.store(now_ms, Ordering::Relaxed);
    if !request.rack_id.is_empty() {
        let until_ms = now_ms + i64::from(request.max_wait_ms) + SILENCE_MS_MAX;
        followers.serves_until_ms().insert(BrokerId(request.replica_state.replica_id), until_ms);
    }
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    Ok(FollowerWait { partitions: partitions.clone(), parked, max_wait, deadline: None })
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

#[cfg(test)]
mod tests {
    use ottla_cluster::image::{MetadataDelta, MetadataRecord};
    use ottla_protocol::generated::records::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
    use ottla_protocol::ids::Uuid;

    use super::*;

    #[test]
    fn followers_are_gone_when_the_metadata_or_their_silence_says_so() {
        let sessions = Followers::default();
        let are_gone = |fenced: bool, leader: i32, (isr, eligible): (&[i32], &[i32]), silence_ms: i64| {
            let topic_id = Uuid([7; 16]);
            let partition = PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas: vec![1, 2],
                isr: isr.to_vec(),
                eligible_leader_replicas: Some(eligible.to_vec()),
                leader,
                directories: vec![Uuid([1; 16]); 2],
                ..PartitionRecord::default()
            };
            let mut image = MetadataImage::default();
            for record in [
                RegisterBrokerRecord { broker_id: 1, fenced, ..Default::default() }.into(),
                TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into(),
                MetadataRecord::from(partition),
            ] {
                image.apply(&record, &mut MetadataDelta::default()).expect("a valid record");
            }
            sessions.heard_ms.store(clock::steady_ms() - silence_ms, Ordering::Relaxed);
            sessions.are_gone(BrokerId(1), &image, &Topics::default(), Duration::from_secs(60))
        };
        let both: (&[i32], &[i32]) = (&[1, 2], &[]);
        assert!(!are_gone(false, 1, both, 0), "only the quorum is lost");
        assert!(are_gone(false, 1, both, 61_000));
        assert!(are_gone(false, 1, (&[1], &[2]), 61_000), "an eligible replica could lead");
        assert!(!are_gone(false, 1, (&[1], &[]), 61_000), "no other replica could lead");
        assert!(are_gone(true, 1, both, 0));
        assert!(are_gone(false, 2, both, 0), "it leads nothing");
    }
}
