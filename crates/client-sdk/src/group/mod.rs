//! Members of consumer groups. They speak the classic protocol or that of KIP-848, and members of other clients can be
//! in the same group.

mod assignor;
mod calls;
mod member;
pub(crate) mod membership;
mod options;

pub use assignor::Assignor;
pub use options::{GroupOptions, GroupProtocol, RebalanceListener};

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_core::Stream;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::committed::{self, Committer, OffsetAndEpoch};
use crate::consumer::{Consumer, ConsumerRecord, Hold, Shared as ConsumerShared, not_assigned};
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::retry::Backoff;

/// A member of a consumer group: a [`Stream`] of the records of the partitions that the group assigns to it.
///
/// [`GroupConsumer::close`] leaves the group immediately. A member that is only dropped stays in the group until its
/// session times out.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::StartAt;
///
/// let options = client.consumer().start_at(StartAt::Beginning).group("readers").subscribe(["greetings"]);
/// let mut consumer = options.start()?;
/// for _ in 0..100 {
///     let record = consumer.recv().await?;
///     println!("{}-{} {:?}", record.topic(), record.partition(), record.value());
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct GroupConsumer {
    consumer: Consumer,
    handle: GroupHandle,
    stop: Arc<Notify>,
    member: Option<JoinHandle<Result<(), Error>>>,
    pub(crate) commits_by_itself: bool,
}

/// Commits offsets for a member of a group, from any task.
#[derive(Clone)]
pub struct GroupHandle {
    client: Client,
    consumer: Arc<ConsumerShared>,
    committer: Arc<Mutex<Committer>>,
}

impl GroupHandle {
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
            None => self.commit_positions(&committer, positions).await,
        }
    }

    async fn commit_positions(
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

    fn committer(&self) -> std::sync::MutexGuard<'_, Committer> {
        self.committer.lock().expect("no panic under this lock")
    }
}

impl GroupConsumer {
    fn start(options: GroupOptions) -> GroupConsumer {
        let consumer = Consumer::start(options.consumer.clone());
        consumer.shared().retry_denied();
        let handle = GroupHandle {
            client: options.consumer.client.clone(),
            consumer: consumer.shared().clone(),
            committer: Arc::new(Mutex::new(Committer {
                instance: options.instance.clone(),
                ..Committer::without_membership(&options.group)
            })),
        };
        let stop = Arc::new(Notify::new());
        let commits_by_itself = options.commit_every.is_some();
        let member = tokio::spawn(member::run(options, handle.clone(), stop.clone()));
        GroupConsumer { consumer, handle, stop, member: Some(member), commits_by_itself }
    }

    /// Waits for the next record. Cancel-safe: dropping the future loses no record.
    ///
    /// # Errors
    /// An error concerns one partition or the membership. The others are still read, and the member joins again if
    /// necessary. Some failures are retried, and only reported once they have lasted for `unknown_topic_max` or
    /// `call_max`: missing topics, and a group that cannot be reached or refuses commits. A topic that the member is
    /// not authorized to read is reported once, and tried again every 10 seconds.
    pub async fn recv(&mut self) -> Result<ConsumerRecord, Error> {
        self.consumer.recv().await
    }

    /// Waits for records and returns up to `limit` at a time, like [`Consumer::recv_many`].
    ///
    /// # Errors
    /// The same as for [`GroupConsumer::recv`].
    pub async fn recv_many(
        &mut self,
        records: &mut Vec<ConsumerRecord>,
        limit: usize,
    ) -> Result<usize, Error> {
        self.consumer.recv_many(records, limit).await
    }

    /// The handle that commits offsets, from any task.
    #[must_use]
    pub fn handle(&self) -> &GroupHandle {
        &self.handle
    }

    /// The underlying consumer, for `pause`, `resume`, `seek` and `position` of assigned partitions.
    #[must_use]
    pub fn reader(&self) -> &Consumer {
        &self.consumer
    }

    /// Leaves the group and stops the member. Commits first, unless automatic commits are turned off: records that were
    /// returned count as processed. A static member does not leave the group, so that it can return to its partitions.
    ///
    /// # Errors
    /// The error of the last commit, after which the group reads some records again. If the group cannot be reached,
    /// the member stays in it until its session times out.
    pub async fn close(mut self) -> Result<(), Error> {
        self.stop.notify_one();
        let ended = match self.member.take() {
            Some(member) => member.await.unwrap_or(Err(Error::Closed("consumer"))),
            None => Ok(()),
        };
        self.consumer.stop_tasks().await;
        ended
    }
}

impl fmt::Debug for GroupHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupHandle").field("group", &self.committer().group).finish_non_exhaustive()
    }
}

impl fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = self.handle.committer().group.clone();
        f.debug_struct("GroupConsumer")
            .field("group", &group)
            .field("assignment", &self.consumer.assignment())
            .finish_non_exhaustive()
    }
}

impl Stream for GroupConsumer {
    type Item = Result<ConsumerRecord, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.consumer).poll_next(context)
    }
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            member.abort();
        }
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
