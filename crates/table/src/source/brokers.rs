//! The requests to a real cluster.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use ottla_client_sdk::internals::{
    self, CollectMap as _, DedicatedConnection, PartitionRead, ReadContent, check, is_stored_locally,
};
use ottla_client_sdk::{
    Client, CommittedOffset, ConfigEntry, Error, ErrorCode, Isolation, Position, Resource, Topic,
    TopicPartition,
};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::records::Batches;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::{Cluster, Fetched, Filter, Listing, Log, Offsets, SourceTopic};

/// Per broker. Kafka serves one request at a time on each connection.
const CONNECTIONS_MAX: usize = 8;
const EPOCH_VERSIONS: (i16, i16) = (3, 4);
/// Only a read from tiered storage waits, because the request demands no bytes.
const WAIT_MS_MAX: i32 = 5000;
/// Maximum number of consecutive responses that a quota may leave empty.
const THROTTLES_MAX: usize = 20;

pub(super) struct Brokers {
    client: Client,
    /// By broker id.
    connections: Mutex<HashMap<i32, Arc<Connections>>>,
}

/// The connections to one broker.
struct Connections {
    permits: Arc<Semaphore>,
    idle: Mutex<Vec<DedicatedConnection>>,
}

impl Default for Connections {
    fn default() -> Self {
        Connections { permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)), idle: Mutex::default() }
    }
}

/// A connection that one caller uses.
struct Lease {
    connection: DedicatedConnection,
    pool: Arc<Connections>,
    _permit: OwnedSemaphorePermit,
}

impl Lease {
    /// Returns the connection to its pool, unless it has failed.
    fn end<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        if !matches!(result, Err(Error::Connection { .. })) {
            self.pool.idle.lock().expect("no panic under this lock").push(self.connection);
        }
        result
    }
}

#[async_trait]
impl Cluster for Brokers {
    async fn list(&self, includes: &Filter) -> Result<Listing, Error> {
        let admin = self.client.admin();
        let topics = admin.list_topics().await?;
        let cluster_id = internals::cached_cluster_id(&self.client).unwrap_or_default();
        // Requested second, so that it covers every listed topic.
        let mut copied = match admin.list_closed_topics().await {
            Err(Error::Unsupported { .. }) => Vec::new(),
            closed => closed?,
        };
        copied.retain(|topic| !topic.is_sealed);
        let described = topics.into_iter().filter(|topic| includes(topic)).map(|metadata| {
            let name = metadata.name.to_string();
            let copy = copied.iter().find(|topic| topic.name == name);
            let is_being_copied = copy.is_some_and(|copy| copy.round_time_ms.is_none());
            let (cluster_id, is_copy) = (cluster_id.clone(), copy.is_some());
            (name, Arc::new(SourceTopic { cluster_id, metadata, is_being_copied, is_copy }))
        });
        Ok(described.collect_map())
    }

    fn cached_topic(&self, name: &str) -> Option<Arc<Topic>> {
        internals::cached_topic(&self.client, name)
    }

    async fn refresh_topic(&self, topic: &Topic) -> Result<(), Error> {
        internals::refresh(&self.client, std::slice::from_ref(&topic.name)).await?;
        Ok(())
    }

    async fn settings(&self, topic: &str) -> Result<Vec<ConfigEntry>, Error> {
        self.client.admin().describe_configs(&Resource::Topic(topic.to_owned())).await
    }

    /// Each leader has its own timeout, which includes the time that the request waits behind those of other
    /// tables.
    async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[i32],
        position: Position,
        isolation: Isolation,
    ) -> Offsets {
        let (mut offsets, mut by_leader) = (Offsets::new(), BTreeMap::<_, Vec<_>>::new());
        for &partition in partitions {
            let log = Log { topic, partition };
            offsets.insert(partition, Err(log.error(ErrorCode::RequestTimedOut)));
            let place = TopicPartition { topic: topic.name.clone(), partition };
            by_leader.entry(log.leader()).or_default().push((place, position));
        }
        let limit = internals::time_limits(&self.client).request_max;
        let mut requests = Vec::new();
        for wanted in by_leader.values() {
            requests.push(timeout(limit, internals::find_offsets_once(&self.client, wanted, isolation)));
        }
        for (place, found) in join_all(requests).await.into_iter().flatten().flatten() {
            offsets.insert(place.partition, found.map(|found| found.offset));
        }
        offsets
    }

    async fn fetch(&self, log: Log<'_>, offset: i64, bytes_max: usize) -> Result<Fetched, Error> {
        self.read(log, offset, bytes_max, Isolation::Committed).await
    }

    async fn batch_timestamp_ms(&self, log: Log<'_>, offset: i64) -> Result<Option<i64>, Error> {
        let Fetched::Batches(bytes, _) = self.read(log, offset, 1, Isolation::Uncommitted).await? else {
            return Ok(None);
        };
        Ok(Batches::new(&bytes).next().and_then(Result::ok).map(|batch| batch.header().timestamp_of_delta(0)))
    }

    async fn epoch_end(&self, log: Log<'_>, leader_epoch: i32) -> Result<Option<i64>, Error> {
        let partitions = vec![OffsetForLeaderPartition {
            partition: log.partition,
            current_leader_epoch: log.leader_epoch(),
            leader_epoch,
            ..Default::default()
        }];
        let topics =
            vec![OffsetForLeaderTopic { topic: log.topic.name.clone(), partitions, ..Default::default() }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        let lease = self.connect(log).await?;
        let response = async {
            let version = lease.connection.version::<OffsetForLeaderEpochRequest>(EPOCH_VERSIONS)?;
            lease.connection.send(&request, version, &[]).await?.await
        };
        let response = response.await;
        let response: OffsetForLeaderEpochResponse = match lease.end(response) {
            Err(Error::Unsupported { .. }) => return Ok(None),
            response => response?,
        };
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or_else(|| log.error(ErrorCode::UnknownServerError))?;
        check(found.error_code, |code| log.error(code))?;
        Ok((found.leader_epoch >= 0 && found.end_offset >= 0).then_some(found.end_offset))
    }

    async fn group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Error> {
        self.client.admin().describe_committed_offsets(group).await
    }

    async fn commit_group_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, CommittedOffset)],
    ) -> Result<(), Error> {
        self.client.admin().alter_committed_offsets(group, offsets).await
    }

    fn call_max(&self) -> Duration {
        internals::time_limits(&self.client).call_max
    }
}

impl Brokers {
    pub fn new(client: &Client) -> Brokers {
        Brokers { client: client.clone(), connections: Mutex::default() }
    }

    async fn read(
        &self,
        log: Log<'_>,
        offset: i64,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Fetched, Error> {
        let read = PartitionRead {
            place: TopicPartition { topic: log.topic.name.clone(), partition: log.partition },
            topic_id: log.topic.id,
            leader_epoch: log.leader_epoch(),
            isolation,
            offset,
            bytes_max,
            wait_ms: WAIT_MS_MAX,
        };
        for _ in 0..THROTTLES_MAX {
            let lease = self.connect(log).await?;
            let outcome =
                lease.connection.read(&read, is_stored_locally(&self.client, &read.place, offset)).await;
            return match lease.end(outcome).map(|outcome| outcome.content) {
                Ok(ReadContent::Batches(bytes, aborted)) => Ok(Fetched::Batches(bytes, aborted)),
                Ok(ReadContent::GapUntil(end)) => Ok(Fetched::NothingBelow(end)),
                Ok(ReadContent::Nothing) => Err(log.error(ErrorCode::OffsetNotAvailable)),
                Err(error) if error.code() == Some(ErrorCode::ThrottlingQuotaExceeded) => continue,
                Err(error) => Err(error),
            };
        }
        Err(log.error(ErrorCode::ThrottlingQuotaExceeded))
    }

    async fn connect(&self, log: Log<'_>) -> Result<Lease, Error> {
        let leader = log.leader().ok_or_else(|| log.error(ErrorCode::LeaderNotAvailable))?;
        let pool =
            self.connections.lock().expect("no panic under this lock").entry(leader).or_default().clone();
        let permit =
            timeout(internals::time_limits(&self.client).request_max, pool.permits.clone().acquire_owned())
                .await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(|| log.error(ErrorCode::RequestTimedOut))?;
        let idle = pool.idle.lock().expect("no panic under this lock").pop();
        let connection = match idle.filter(|connection| !connection.needs_replacement()) {
            Some(connection) => connection,
            None => DedicatedConnection::open(&self.client, leader).await?,
        };
        Ok(Lease { connection, pool, _permit: permit })
    }
}
