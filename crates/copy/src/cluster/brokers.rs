//! The leaders of one cluster's partitions: who they are, connections to them, and the bounds of their logs.

mod watching;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use ottla_client_sdk::internals::{self, Attempts, DedicatedConnection, TimeLimits};
use ottla_client_sdk::{
    Client, Error as ClientError, ErrorCode, Isolation, Position, Str, TopicPartition, Uuid,
};
use tokio::time::Instant;

use self::watching::Witnesses;
use crate::error::{Error, is_storage_error};
use crate::model::Bounds;

/// Connections that are kept for the next request, of all brokers together.
const IDLE_MAX: usize = 64;
const BRIEF_RETRIES: Duration = Duration::from_secs(2);
/// How long storage errors have to last before they are skipped. Another replica may take over meanwhile.
const DAMAGE_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Target,
}

/// One topic, and no later one of its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownTopic<'a> {
    pub name: &'a str,
    /// Zero if the cluster has no topic ids.
    pub id: Uuid,
    /// It may have more by now.
    pub partitions: i32,
}

impl<'a> KnownTopic<'a> {
    pub(super) fn log(self, index: i32) -> Log<'a> {
        Log { topic: self, index }
    }

    pub(super) fn logs(self) -> impl Iterator<Item = Log<'a>> {
        (0..self.partitions).map(move |index| self.log(index))
    }

    fn is(&self, topic: &ottla_client_sdk::Topic) -> bool {
        (self.id.is_zero() || self.id == topic.id) && topic.partitions_count() >= self.partitions
    }
}

/// The log of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Log<'a> {
    pub topic: KnownTopic<'a>,
    pub index: i32,
}

impl Log<'_> {
    pub(super) fn error(&self, code: ErrorCode, message: Option<String>) -> ClientError {
        ClientError::Partition { topic: self.topic.name.to_owned(), partition: self.index, code, message }
    }

    pub(super) fn place(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name, self.index)
    }
}

impl fmt::Display for Log<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.index)
    }
}

/// A connection to a partition's leader, for one caller: Kafka serves one request at a time on each.
pub(super) struct Leader {
    broker: i32,
    pub epoch: i32,
    pub connection: DedicatedConnection,
}

pub(super) struct Brokers {
    pub client: Client,
    pub limits: TimeLimits,
    side: Side,
    pub skips_damage: bool,
    /// If so: the partitions that do not even tell their offsets. They count as empty.
    pub unopened: RefCell<BTreeSet<TopicPartition>>,
    /// By broker id; the last one was used last.
    idle: RefCell<VecDeque<(i32, DedicatedConnection)>>,
    witnesses: RefCell<Witnesses>,
}

impl Brokers {
    pub(super) fn new(client: &Client, side: Side) -> Self {
        let limits = internals::time_limits(client);
        Self {
            client: client.clone(),
            limits,
            side,
            skips_damage: false,
            unopened: RefCell::default(),
            idle: RefCell::default(),
            witnesses: RefCell::default(),
        }
    }

    /// For a caller that goes on with other partitions, and retries by itself.
    pub(super) fn give_up_soon(&mut self) {
        self.limits.call_max = self.limits.call_max.min(BRIEF_RETRIES);
        self.limits.unknown_topic_max = self.limits.unknown_topic_max.min(BRIEF_RETRIES);
    }

    /// Whether the error is damage that is to be skipped. `since` keeps when such errors have begun.
    pub(super) fn skips(&self, error: &ClientError, since: &mut Option<Instant>) -> bool {
        self.skips_damage
            && is_storage_error(error)
            && since.get_or_insert_with(Instant::now).elapsed() >= DAMAGE_WAIT.min(self.limits.call_max / 2)
    }

    pub(super) fn failed(&self, error: ClientError) -> Error {
        match self.side {
            Side::Source => Error::Source(error),
            Side::Target => Error::Target(error),
        }
    }

    pub(super) fn deleted(&self, topic: &str) -> Error {
        match self.side {
            Side::Source => Error::Replaced(topic.to_owned()),
            Side::Target => Error::Refused(format!(
                "topic {topic} was deleted on the target while it was copied: run the command again to start a new copy"
            )),
        }
    }

    /// Requests the leaders of these topics. One counts as deleted only after a while, since a broker may lag behind.
    pub(super) async fn look_up(&self, topics: &[KnownTopic<'_>]) -> Result<(), Error> {
        let mut attempts = Attempts::new("looking up topics", self.limits.unknown_topic_max);
        let mut missing = topics.to_vec();
        loop {
            let names: Vec<Str> = missing.iter().map(|topic| topic.name.into()).collect();
            internals::refresh(&self.client, &names).await.map_err(|error| self.failed(error))?;
            missing.retain(|topic| {
                !internals::cached_topic(&self.client, topic.name).is_some_and(|cached| topic.is(&cached))
            });
            let Some(first) = missing.first() else { return Ok(()) };
            let unknown = first.log(0).error(ErrorCode::UnknownTopicOrPartition, None);
            attempts.pause(unknown).await.map_err(|_late| self.deleted(first.name))?;
        }
    }

    /// Waits before the next attempt, and finds out who leads by then. Fails if `error` is final, or if the time is over.
    pub(super) async fn pause(
        &self,
        attempts: &mut Attempts,
        error: ClientError,
        topics: &[KnownTopic<'_>],
    ) -> Result<(), Error> {
        attempts.pause(error).await.map_err(|error| self.failed(error))?;
        self.look_up(topics).await
    }

    /// The id and the epoch of the last known leader.
    pub(super) fn leader_of(&self, log: Log<'_>) -> Option<(i32, i32)> {
        let topic = internals::cached_topic(&self.client, log.topic.name)?;
        let partition = topic.partition(log.index).filter(|_| log.topic.is(&topic))?;
        Some((partition.leader?, partition.leader_epoch))
    }

    pub(super) async fn connect(&self, log: Log<'_>) -> Result<Leader, ClientError> {
        let (broker, epoch) =
            self.leader_of(log).ok_or_else(|| log.error(ErrorCode::LeaderNotAvailable, None))?;
        Ok(Leader { broker, epoch, connection: self.connection(broker).await? })
    }

    async fn connection(&self, broker: i32) -> Result<DedicatedConnection, ClientError> {
        match self.take_idle(broker) {
            Some(connection) => Ok(connection),
            None => DedicatedConnection::open(&self.client, broker).await,
        }
    }

    fn take_idle(&self, broker: i32) -> Option<DedicatedConnection> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|(_, connection)| !connection.needs_replacement());
        let at = idle.iter().rposition(|(id, _)| *id == broker)?;
        idle.remove(at).map(|(_, connection)| connection)
    }

    /// Takes back a connection on which all requests were answered.
    pub(super) fn keep(&self, leader: Leader) {
        self.keep_connection(leader.broker, leader.connection);
    }

    fn keep_connection(&self, broker: i32, connection: DedicatedConnection) {
        let mut idle = self.idle.borrow_mut();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((broker, connection));
    }

    /// The bounds of each partition of each topic, in three requests to each leader.
    pub(super) async fn bounds(&self, topics: &[KnownTopic<'_>]) -> Result<Vec<Vec<Bounds>>, Error> {
        let logs: Vec<Log<'_>> = topics.iter().flat_map(|topic| topic.logs()).collect();
        // In this order, since all three only grow.
        let starts = self.offsets(&logs, Position::Beginning, Isolation::Uncommitted).await?;
        let stables = self.offsets(&logs, Position::End, Isolation::Committed).await?;
        let ends = self.offsets(&logs, Position::End, Isolation::Uncommitted).await?;
        // The requests have only names. If the ids are still the same, they were about these topics.
        self.look_up(topics).await?;
        let mut all = starts
            .into_iter()
            .zip(stables)
            .zip(ends)
            .map(|((start, stable), end)| ordered(start, stable, end));
        let count = |topic: &KnownTopic<'_>| usize::try_from(topic.partitions).unwrap_or(0);
        Ok(topics.iter().map(|topic| all.by_ref().take(count(topic)).collect()).collect())
    }

    /// The offset of `position` in each of these logs.
    pub(super) async fn offsets(
        &self,
        logs: &[Log<'_>],
        position: Position,
        isolation: Isolation,
    ) -> Result<Vec<i64>, Error> {
        let mut attempts = Attempts::new("looking up offsets", self.limits.call_max);
        let mut offsets = vec![0; logs.len()];
        let mut left: BTreeMap<TopicPartition, usize> = logs.iter().map(Log::place).zip(0..).collect();
        left.retain(|place, _| !self.unopened.borrow().contains(place));
        let (began, mut failing_since) = (Instant::now(), None);
        // A damaged log leaves its partition without a leader. So does a restart, which gets its time.
        let is_offline = |error: &ClientError| {
            self.skips_damage
                && error.code() == Some(ErrorCode::LeaderNotAvailable)
                && began.elapsed() >= self.limits.call_max / 2
        };
        loop {
            let wanted: Vec<_> = left.keys().map(|place| (place.clone(), position)).collect();
            let mut last: Option<ClientError> = None;
            for (place, answer) in internals::find_offsets_once(&self.client, &wanted, isolation).await {
                match answer {
                    Ok(found) => left.remove(&place).into_iter().for_each(|at| offsets[at] = found.offset),
                    Err(error) if self.skips(&error, &mut failing_since) || is_offline(&error) => {
                        left.remove(&place);
                        self.unopened.borrow_mut().insert(place);
                    }
                    Err(error) => last = last.filter(|last| !last.is_retriable()).or(Some(error)),
                }
            }
            let Some(first) = left.values().next() else { return Ok(offsets) };
            let error = last.unwrap_or_else(|| logs[*first].error(ErrorCode::OffsetNotAvailable, None));
            let mut names = BTreeSet::new();
            let topics = left.values().map(|at| logs[*at].topic).filter(|topic| names.insert(topic.name));
            let topics: Vec<_> = topics.collect();
            self.pause(&mut attempts, error, &topics).await?;
        }
    }
}

/// The three offsets are not read at one moment.
fn ordered(start: i64, stable: i64, end: i64) -> Bounds {
    let end = end.max(start);
    Bounds { start, stable: stable.clamp(start, end), end }
}
