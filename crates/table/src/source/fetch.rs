//! Requests to the leader of one partition.

use std::sync::{Arc, Mutex};

use ottla_client_sdk::internals::{
    self, DedicatedConnection, PartitionRead, ReadContent, check, is_stored_locally,
};
use ottla_client_sdk::{Error, ErrorCode, Isolation, TopicPartition};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::records::Fetched;
use super::{Log, Source};

/// Per broker. Kafka serves one request at a time on each connection.
const CONNECTIONS_MAX: usize = 8;
const EPOCH_VERSIONS: (i16, i16) = (3, 4);
/// Only a read from tiered storage waits, because the request demands no bytes.
const WAIT_MS_MAX: i32 = 5000;
/// Maximum number of consecutive responses that a quota may leave empty.
const THROTTLES_MAX: usize = 20;

/// The connections to one broker.
pub(super) struct Connections {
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

impl Source {
    /// Up to `bytes_max`, or one larger batch. `offset` must be below the last stable offset.
    pub async fn fetch(&self, log: Log<'_>, offset: i64, bytes_max: usize) -> Result<Fetched, Error> {
        let read = PartitionRead {
            place: TopicPartition { topic: log.topic.name.clone(), partition: log.partition },
            topic_id: log.topic.id,
            leader_epoch: log.leader_epoch(),
            isolation: Isolation::Committed,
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

    /// The offset at which a leader epoch ends in the leader's log (KIP-320), if the leader knows it.
    pub async fn epoch_end(&self, log: Log<'_>, leader_epoch: i32) -> Result<Option<i64>, Error> {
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
