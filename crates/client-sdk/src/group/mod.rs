//! Members of consumer groups. They speak the classic protocol or that of KIP-848, and members of other clients can be
//! in the same group.

mod assignor;
mod calls;
mod condition;
mod handle;
mod member;
pub(crate) mod membership;
mod options;
mod subscription;

pub use assignor::Assignor;
pub use handle::GroupHandle;
pub use options::{GroupOptions, GroupProtocol, RebalanceListener};

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::concurrent::Work;
use crate::consumer::{Consumer, ConsumerRecord};
use crate::error::Error;
use crate::health::Health;
use crate::statistics::ConsumerStatistics;

/// A member of a consumer group, which reads the partitions that the group assigns to it.
///
/// **A record counts as processed when the next one is asked for**, so finish it first. To process records in parallel, use a
/// [`ConcurrentConsumer`](crate::ConcurrentConsumer).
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
///
/// It is not a `Stream`, since adapters such as `for_each_concurrent` and `buffered` ask for records before they have
/// finished earlier ones:
///
/// ```compile_fail,E0599
/// # use futures_util::StreamExt as _;
/// # async fn example(consumer: ottla_client_sdk::GroupConsumer) {
/// consumer.for_each_concurrent(10, |_record| async {}).await;
/// # }
/// ```
pub struct GroupConsumer {
    consumer: Consumer,
    handle: GroupHandle,
    stop: Arc<Notify>,
    member: Option<JoinHandle<Result<(), Error>>>,
    pub(crate) commits_by_itself: bool,
}

impl GroupConsumer {
    fn start(options: GroupOptions, work: Option<Arc<Work>>) -> GroupConsumer {
        let consumer = Consumer::start(options.consumer.clone());
        consumer.shared().retry_denied();
        let handle = GroupHandle::new(&options, consumer.shared().clone(), work);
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

    /// Like [`GroupConsumer::recv`], for a `while let` loop. It never returns `None`.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord, Error>> {
        Some(self.recv().await)
    }

    pub(crate) fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumerRecord, Error>> {
        self.consumer.poll_record(context)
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

    /// The handle that commits offsets and changes the subscription, from any task.
    #[must_use]
    pub fn handle(&self) -> &GroupHandle {
        &self.handle
    }

    /// A snapshot of lag, rates, retries, latencies and buffered bytes.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        self.handle.statistics()
    }

    /// See [`GroupHandle::health`].
    #[must_use]
    pub fn health(&self) -> Health {
        self.handle.health()
    }

    /// The underlying consumer, for `pause`, `resume`, `seek` and `position` of assigned partitions.
    #[must_use]
    pub fn reader(&self) -> &Consumer {
        &self.consumer
    }

    /// Leaves the group and stops the member. Commits first, unless automatic commits are turned off: records that were
    /// returned count as processed. A static member does not leave the group, so that it can return to its partitions.
    ///
    /// This takes at most [`close_max`](crate::ClientOptions::close_max) (5 s). Only while the group is reachable does a
    /// [`RebalanceListener`] get more time, up to [`GroupOptions::rebalance_max`].
    ///
    /// # Errors
    /// The error of the last commit, after which the group reads some records again. If the group cannot be reached,
    /// the member stays in it until its session times out.
    pub async fn close(mut self) -> Result<(), Error> {
        self.handle.condition.enter(Health::closed("consumer"));
        self.stop.notify_one();
        let ended = match self.member.take() {
            Some(member) => member.await.unwrap_or(Err(Error::Closed("consumer"))),
            None => Ok(()),
        };
        self.consumer.stop_tasks().await;
        ended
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

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        self.handle.condition.enter(Health::closed("consumer"));
        if let Some(member) = self.member.take() {
            member.abort();
        }
    }
}
