//! What any task can do with a member of a group: commit, change its subscription, and look at it.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::condition::Condition;
use super::subscription::Subscribed;
use super::{GroupOptions, GroupProtocol};
use crate::client::Client;
use crate::committed::{self, Committer, OffsetAndEpoch};
use crate::concurrent::Work;
use crate::consumer::{ConsumerRecord, Hold, Shared as ConsumerShared, not_assigned};
use crate::error::Error;
use crate::health::Health;
use crate::offsets::TopicPartition;
use crate::retry::Backoff;
use crate::statistics::ConsumerStatistics;

/// Commits offsets for a member of a group, changes its subscription, and tells its health, from any task. For a
/// [`ConcurrentConsumer`](crate::ConcurrentConsumer), every commit stops at a partition's first unfinished record.
#[derive(Clone)]
pub struct GroupHandle {
    pub(super) client: Client,
    pub(super) consumer: Arc<ConsumerShared>,
    pub(super) committer: Arc<Mutex<Committer>>,
    pub(super) subscribed: watch::Sender<Subscribed>,
    /// The unfinished records of a concurrent consumer.
    pub(super) work: Option<Arc<Work>>,
    pub(super) condition: Arc<Condition>,
    protocol: GroupProtocol,
}

impl GroupHandle {
    pub(super) fn new(
        options: &GroupOptions,
        consumer: Arc<ConsumerShared>,
        work: Option<Arc<Work>>,
    ) -> GroupHandle {
        GroupHandle {
            client: options.consumer.client.clone(),
            consumer,
            committer: Arc::new(Mutex::new(Committer {
                instance: options.instance.clone(),
                ..Committer::without_membership(&options.group)
            })),
            subscribed: watch::Sender::new(options.subscribed.clone()),
            work,
            condition: Arc::new(Condition::new(&options.group)),
            protocol: options.protocol,
        }
    }

    /// Replaces the whole subscription, its pattern included, by these topics. With none, the member stays in the group
    /// and reads nothing.
    ///
    /// The group rebalances in the background. The other topics are read until their partitions are revoked, with a commit
    /// as in any rebalance.
    pub fn subscribe(&self, topics: impl IntoIterator<Item = impl AsRef<str>>) {
        let names = topics.into_iter().map(|topic| Str::from(topic.as_ref())).collect();
        self.resubscribe(Subscribed { names, pattern: None });
    }

    /// Like [`GroupHandle::subscribe`], with a pattern as in [`GroupOptions::subscribe_pattern`].
    ///
    /// # Errors
    /// With the classic protocol, [`Error::Options`] for an invalid pattern or without the feature `regex`; the subscription
    /// then stays as it is. With the consumer protocol the coordinator checks the pattern, and the consumer returns its error.
    pub fn subscribe_pattern(&self, pattern: &str) -> Result<(), Error> {
        let subscribed = Subscribed { names: Vec::new(), pattern: Some(Str::from(pattern)) };
        subscribed.check(self.protocol)?;
        self.resubscribe(subscribed);
        Ok(())
    }

    fn resubscribe(&self, new: Subscribed) {
        self.subscribed.send_if_modified(|subscribed| std::mem::replace(subscribed, new) != *subscribed);
    }

    /// Commits the positions of all assigned partitions: records that were returned count as processed. Partitions that
    /// other members have got in the meantime are left out, and their uncommitted records are read again. To commit
    /// before partitions are taken away, implement [`RebalanceListener::revoked`](super::RebalanceListener::revoked).
    ///
    /// # Errors
    /// [`Error::Group`] with `UnknownMemberId`, `IllegalGeneration`, `RebalanceInProgress` or `StaleMemberEpoch` when
    /// the group continues without this member. Also when partitions with uncommitted records have been taken away since
    /// the program last asked for a record; the other positions are committed then.
    pub async fn commit(&self) -> Result<(), Error> {
        // Read before the positions: those of this generation must not be committed in the next one.
        let committer = self.committer().clone();
        if self.work.is_some() {
            return self.commit_positions(&committer, &self.finished()).await;
        }
        let positions = self.consumer.positions();
        // Read after the positions: they lack partitions that were taken away before.
        let has_lost_uncommitted = self.consumer.has_lost_uncommitted();
        self.commit_positions(&committer, &positions).await?;
        match has_lost_uncommitted {
            true => Err(Error::group(&committer.group, ErrorCode::IllegalGeneration)),
            false => Ok(()),
        }
    }

    /// Commits offsets, each that of the next record to read.
    ///
    /// # Errors
    /// The same as for [`GroupHandle::commit`]; [`Error::NotAssigned`] for a partition that another member has got,
    /// whose offset would be moved back.
    pub async fn commit_offsets(&self, offsets: &[(TopicPartition, i64)]) -> Result<(), Error> {
        let positions: Vec<_> =
            offsets.iter().map(|(place, offset)| (place.clone(), OffsetAndEpoch::at(*offset))).collect();
        self.commit_assigned(&positions).await
    }

    async fn commit_assigned(&self, positions: &[(TopicPartition, OffsetAndEpoch)]) -> Result<(), Error> {
        // Read before the assignment: if a partition is taken away after the check, the old generation is refused.
        let committer = self.committer().clone();
        let assigned = self.consumer.partitions();
        match positions.iter().find(|(place, _)| !assigned.contains(place)) {
            Some((gone, _)) => Err(not_assigned(gone)),
            None if self.work.is_some() => {
                self.commit_positions(&committer, &self.at_most_finished(positions)).await
            }
            None => self.commit_positions(&committer, positions).await,
        }
    }

    fn at_most_finished(
        &self,
        positions: &[(TopicPartition, OffsetAndEpoch)],
    ) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        let finished: HashMap<_, _> = self.finished().into_iter().collect();
        let lower = |(place, wanted): &(TopicPartition, OffsetAndEpoch)| {
            Some((place.clone(), std::cmp::min_by_key(*wanted, *finished.get(place)?, |it| it.offset)))
        };
        positions.iter().filter_map(lower).collect()
    }

    /// For each partition, the offset below which the program has finished all records.
    pub(super) fn finished(&self) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        match &self.work {
            Some(work) => work.finished(&self.consumer),
            None => self.consumer.done(),
        }
    }

    pub(super) fn remove(&self, gone: impl Fn(&TopicPartition) -> bool) {
        match &self.work {
            Some(work) => work.remove(&self.consumer, gone),
            None => self.consumer.remove(gone),
        }
    }

    pub(super) async fn commit_positions(
        &self,
        committer: &Committer,
        positions: &[(TopicPartition, OffsetAndEpoch)],
    ) -> Result<(), Error> {
        let (mut committer, mut backoff) = (committer.clone(), Backoff::default());
        let deadline = Instant::now() + self.client.request_max();
        while let Err(error) = committed::commit(&self.client, &committer, positions).await {
            if error.code() != Some(ErrorCode::StaleMemberEpoch) || Instant::now() >= deadline {
                return Err(error);
            }
            // With the consumer protocol the epoch also rises while a member keeps its partitions. The heartbeat that
            // tells the new one may still be on its way.
            sleep(backoff.next()).await;
            let now = self.committer().clone();
            if now.revocations != committer.revocations {
                return Err(error);
            }
            committer = now;
        }
        self.consumer.note_committed(positions);
        Ok(())
    }

    /// Commits a record and all before it in its partition. Does nothing if the record was read before the partition
    /// was taken away and assigned again, since other members have continued in between.
    ///
    /// # Errors
    /// The same as for [`GroupHandle::commit_offsets`].
    pub async fn commit_record(&self, record: &ConsumerRecord) -> Result<(), Error> {
        let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
        if self.consumer.is_before_assignment(&place, record.offset()) {
            return Ok(());
        }
        let position = OffsetAndEpoch { offset: record.offset() + 1, leader_epoch: record.leader_epoch() };
        self.commit_assigned(&[(place, position)]).await
    }

    /// The partitions that are assigned to this member.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.consumer.partitions()
    }

    /// A snapshot of lag, rates, retries, latencies and buffered bytes.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        match &self.work {
            Some(work) => work.statistics(&self.consumer),
            None => self.consumer.statistics(),
        }
    }

    /// Whether the member is in its group, and can read its partitions and commit. It is ready from its first assignment on,
    /// also without partitions and during later rebalances.
    #[must_use]
    pub fn health(&self) -> Health {
        match self.condition.health() {
            stopped @ Health::Stopped(_) => stopped,
            own => self.consumer.health().and(own),
        }
    }

    /// Gives the reason why the member is about to be closed, for its health.
    pub(crate) fn note_stop(&self, cause: &Error) {
        self.condition.enter(Health::Stopped(cause.to_string()));
    }

    /// The member id, once the member has one.
    #[must_use]
    pub fn member_id(&self) -> Option<String> {
        let id: Str = self.committer().member.clone();
        (!id.is_empty()).then(|| id.to_string())
    }

    /// The member in its generation, and its positions for a transaction to commit.
    ///
    /// # Errors
    /// `IllegalGeneration` when records were returned for which there is no position any more.
    pub(crate) fn hold(&self) -> Result<(Committer, Hold), Error> {
        // Read before the positions: those of this generation must not be committed in the next one.
        let committer = self.committer().clone();
        match self.consumer.hold() {
            Some(hold) => Ok((committer, hold)),
            None => Err(Error::group(&committer.group, ErrorCode::IllegalGeneration)),
        }
    }

    /// Makes the member return the records again that are not committed.
    pub(crate) fn rewind(&self) {
        self.consumer.rewind();
    }

    pub(super) fn committer(&self) -> std::sync::MutexGuard<'_, Committer> {
        self.committer.lock().expect("no panic under this lock")
    }
}

impl fmt::Debug for GroupHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupHandle").field("group", &self.committer().group).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn offsets_of_another_member_are_not_set_back() {
        let client = Client::options("127.0.0.1:1").unconnected();
        let member = client.consumer().group("g").subscribe(["t"]).start().unwrap();
        let place = TopicPartition::new("t", 0);
        let refused = member.handle().commit_offsets(&[(place, 5)]).await.unwrap_err();
        assert!(matches!(refused, Error::NotAssigned { partition: 0, .. }), "{refused}");
    }

    #[tokio::test]
    async fn a_record_from_before_the_partition_came_back_sets_nothing_back() {
        let client = Client::options("127.0.0.1:1").call_max(Duration::from_millis(50)).unconnected();
        let member = client.consumer().group("g").subscribe(["t"]).start().unwrap();
        member.handle().consumer.add(&[(TopicPartition::new("t", 0), OffsetAndEpoch::at(5).into())]);
        // No broker could accept a commit.
        member.handle().commit_record(&ConsumerRecord::at("t", 0, 4)).await.unwrap();
        member.handle().commit_record(&ConsumerRecord::at("t", 0, 5)).await.unwrap_err();
    }
}
