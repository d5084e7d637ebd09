//! Options of a group member, and its listener for rebalances.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::wire::Str;

use super::assignor::Assignor;
use super::subscription::Subscribed;
use super::{GroupConsumer, GroupHandle};
use crate::concurrent::{ConcurrentOptions, Work};
use crate::consumer::ConsumerOptions;
use crate::error::Error;
use crate::offsets::{Position, TopicPartition};
use crate::processor::ProcessorOptions;
use crate::retry::TIMEOUT_MAX;

/// Is notified when partitions are assigned to a member or taken away. They are not read before `assigned` returns, nor
/// after `revoked` has been called. `revoked` is called when the program asks for its next record, unless it processes
/// the last one for too long.
pub trait RebalanceListener: Send + Sync + 'static {
    /// These partitions have been assigned. Called with an empty list if a rebalance has assigned nothing new to this
    /// member.
    fn assigned(&self, partitions: &[TopicPartition]) {
        let _nothing_to_do = partitions;
    }

    /// Returns where to start reading newly assigned partitions, for programs that store offsets themselves. Called
    /// before `assigned`. Partitions that are not in the result start at the committed offset.
    #[expect(clippy::type_complexity, reason = "a name would hide what to give")]
    fn positions<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = Vec<(TopicPartition, Position)>> + Send + 'a>> {
        let _nothing_to_do = partitions;
        Box::pin(std::future::ready(Vec::new()))
    }

    /// These partitions are taken away when the future is ready, or after [`GroupOptions::rebalance_max`]. Until then
    /// their offsets can be committed. The future must not wait for a task that closes the consumer, since closing
    /// waits for this future.
    fn revoked<'a>(
        &'a self,
        group: &'a GroupHandle,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        let _nothing_to_do = (group, partitions);
        Box::pin(std::future::ready(()))
    }

    /// These partitions have already been assigned to other members. Their offsets can no longer be committed.
    fn lost(&self, partitions: &[TopicPartition]) {
        let _nothing_to_do = partitions;
    }
}

/// How the members of a group get their partitions. Other clients call this `group.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// All members join again at each change, and one of them assigns the partitions. Every broker supports it.
    #[default]
    Classic,
    /// The coordinator assigns the partitions, and only members that give some up or get some notice a change (KIP-848;
    /// with Kafka since 4.0). The session timeout and the pause between heartbeats are settings of the group, and
    /// [`GroupOptions::assignors`] has no effect. If the cluster does not support it, the consumer returns
    /// [`Error::Unsupported`] or the code `UnsupportedVersion`.
    Consumer,
}

/// Options of a [`GroupConsumer`]; created by [`ConsumerOptions::group`].
#[derive(Clone)]
#[must_use]
pub struct GroupOptions {
    pub(crate) consumer: ConsumerOptions,
    pub(crate) group: Str,
    pub(crate) subscribed: Subscribed,
    pub(super) protocol: GroupProtocol,
    pub(super) server_assignor: Option<Str>,
    pub(super) assignors: Vec<Assignor>,
    pub(crate) instance: Option<Str>,
    pub(super) session_max: Duration,
    pub(super) rebalance_max: Duration,
    pub(super) heartbeat_every: Duration,
    pub(crate) commit_every: Option<Duration>,
    pub(crate) work_max: Duration,
    pub(crate) listener: Option<Arc<dyn RebalanceListener>>,
}

impl GroupOptions {
    pub(crate) fn new(consumer: ConsumerOptions, group: &str) -> GroupOptions {
        GroupOptions {
            consumer,
            group: Str::from(group),
            subscribed: Subscribed::default(),
            protocol: GroupProtocol::Classic,
            server_assignor: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            instance: None,
            session_max: Duration::from_secs(45),
            rebalance_max: Duration::from_secs(300),
            heartbeat_every: Duration::from_secs(3),
            commit_every: Some(Duration::from_secs(5)),
            work_max: Duration::from_secs(300),
            listener: None,
        }
    }

    /// The topics to read. [`GroupHandle::subscribe`] changes them later.
    pub fn subscribe(mut self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.subscribed.names = topics.into_iter().map(|topic| Str::from(topic.as_ref())).collect();
        self
    }

    /// Also reads all topics, present and future, whose whole name matches a regular expression in the syntax of RE2,
    /// and which the client may describe.
    ///
    /// With [`GroupProtocol::Classic`] this needs the crate's feature `regex`. The member then leaves out internal topics,
    /// and looks for new ones every [`metadata_age_max`](crate::ClientOptions::metadata_age_max). Use
    /// [`StartAt::Beginning`](crate::StartAt::Beginning) to get what was written to a topic before it was found.
    pub fn subscribe_pattern(mut self, pattern: &str) -> Self {
        self.subscribed.pattern = Some(Str::from(pattern)).filter(|pattern| !pattern.is_empty());
        self
    }

    /// The protocol that this member speaks; [`GroupProtocol::Classic`] by default.
    pub fn protocol(mut self, protocol: GroupProtocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// The coordinator's assignor that this member votes for, such as `uniform` or `range`; by default the coordinator
    /// chooses. Needs [`GroupProtocol::Consumer`]. Other clients call this `group.remote.assignor`.
    pub fn server_assignor(mut self, name: &str) -> Self {
        self.server_assignor = Some(Str::from(name));
        self
    }

    /// The assignors that this member supports, in order of preference; range and cooperative sticky by default.
    pub fn assignors(mut self, assignors: impl IntoIterator<Item = Assignor>) -> Self {
        self.assignors = assignors.into_iter().collect();
        self
    }

    /// Makes the member static: if it restarts with the same id before its session times out, it gets its partitions
    /// back without a rebalance.
    pub fn instance_id(mut self, id: &str) -> Self {
        self.instance = Some(Str::from(id));
        self
    }

    /// Session timeout: the group removes a member after this time without a heartbeat; 45 s by default.
    pub fn session_max(mut self, limit: Duration) -> Self {
        self.session_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How long a rebalance waits for members to give up partitions and join again; 5 minutes by default. A member
    /// gives them up when its program asks for the next record or has committed the current one, so that no other
    /// member reads that record again.
    pub fn rebalance_max(mut self, limit: Duration) -> Self {
        self.rebalance_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How often heartbeats are sent; 3 s by default.
    pub fn heartbeat_every(mut self, pause: Duration) -> Self {
        self.heartbeat_every = pause.min(TIMEOUT_MAX);
        self
    }

    /// How often offsets are committed automatically; 5 s by default, `None` turns it off. A record is committed after
    /// the program has asked for the next one. In any case, members commit the position from which
    /// [`StartAt::End`](crate::StartAt::End) makes them read.
    pub fn commit_every(mut self, pause: Option<Duration>) -> Self {
        self.commit_every = pause.map(|pause| pause.min(TIMEOUT_MAX));
        self
    }

    /// How long the program may process a record before it asks for the next one; 5 minutes by default, to the
    /// precision of `heartbeat_every`. A member that takes longer leaves the group, so that others get its partitions,
    /// and joins again when it asks for a record. Other clients call this `max.poll.interval.ms`.
    ///
    /// With [`GroupOptions::concurrent`], a handler that takes longer is cancelled instead, and its attempt has failed.
    pub fn work_max(mut self, limit: Duration) -> Self {
        self.work_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// The listener that is notified when partitions are assigned or taken away.
    pub fn listener(mut self, listener: impl RebalanceListener) -> Self {
        self.listener = Some(Arc::new(listener));
        self
    }

    /// Options of a member that runs a handler for up to `limit` records at once, and commits only finished work.
    pub fn concurrent(self, limit: usize) -> ConcurrentOptions {
        ConcurrentOptions::new(self, limit)
    }

    /// Options of a member that keeps state by key, and processes each record exactly once. It ignores [`assignors`](Self::assignors)
    /// and [`commit_every`](Self::commit_every), and a new group starts at the first record.
    pub fn processor(self) -> ProcessorOptions {
        ProcessorOptions::new(self)
    }

    /// Starts the member, which joins the group in the background.
    ///
    /// # Errors
    /// [`Error::Options`]. Must be called within a tokio runtime.
    pub fn start(self) -> Result<GroupConsumer, Error> {
        self.start_with(None)
    }

    pub(crate) fn start_with(self, work: Option<Arc<Work>>) -> Result<GroupConsumer, Error> {
        self.consumer.check()?;
        self.subscribed.check(self.protocol)?;
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        let is_classic = self.protocol == GroupProtocol::Classic;
        if is_classic && self.server_assignor.is_some() {
            return refuse("server_assignor needs protocol(GroupProtocol::Consumer)");
        }
        let has_topics = self.subscribed != Subscribed::default();
        if self.group.is_empty() || !has_topics || (is_classic && self.assignors.is_empty()) {
            return refuse("a member of a group needs a group id, a topic and an assignor");
        }
        if self.heartbeat_every.is_zero() || self.heartbeat_every >= self.session_max {
            return refuse("heartbeat_every must be greater than 0 and less than session_max");
        }
        Ok(GroupConsumer::start(self, work))
    }

    /// Whether the member keeps reading during a rebalance.
    pub(super) fn is_cooperative(&self) -> bool {
        self.assignors == [Assignor::CooperativeSticky]
    }
}
