//! Requests to the leader of one partition.

use std::sync::Mutex;

use ottla_client_sdk::internals::{self, DedicatedConnection, check};
use ottla_client_sdk::{Error, ErrorCode, Resource};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::records::BatchHeader;
use ottla_protocol::wire::Message;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::records::Fetched;
use super::{Log, Source};

/// Per broker. Kafka serves one request at a time on each connection.
const CONNECTIONS_MAX: usize = 8;
/// The first version of Fetch that returns zstd, and the last one that never redirects to a follower.
const LEADER_ONLY_VERSION: i16 = 10;
const BY_NAME_VERSION_MAX: i16 = 12;
const VERSION_MAX: i16 = 18;
const EPOCH_VERSIONS: (i16, i16) = (3, 4);
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// Only a read from tiered storage waits, because the request demands no bytes.
const WAIT_MS_MAX: i32 = 5000;
/// Maximum number of consecutive responses that a quota may leave empty.
const THROTTLES_MAX: usize = 20;

/// The connections to one broker.
pub(super) struct Connections {
    permits: Semaphore,
    idle: Mutex<Vec<DedicatedConnection>>,
}

impl Default for Connections {
    fn default() -> Self {
        Connections { permits: Semaphore::new(CONNECTIONS_MAX), idle: Mutex::default() }
    }
}

impl Source {
    /// Up to `bytes_max`, or one larger batch. `offset` must be below the last stable offset.
    pub async fn fetch(&self, log: Log<'_>, offset: i64, bytes_max: usize) -> Result<Fetched, Error> {
        let request = |isolation| self.fetch_data(log, offset, bytes_max, isolation);
        let fetched = batches_or_gap(offset, request, self.is_compacted(log)).await?;
        fetched.ok_or_else(|| log.error(ErrorCode::OffsetNotAvailable))
    }

    async fn is_compacted(&self, log: Log<'_>) -> bool {
        let settings =
            self.client.admin().describe_configs(&Resource::Topic(log.topic.name.to_string())).await;
        let has = |key: &str, word: &str| {
            let entry = settings.iter().flatten().find(|entry| entry.key == key);
            entry.and_then(|entry| entry.value.as_ref()).is_some_and(|value| value.contains(word))
        };
        // A tiered topic can inherit this policy from a default, but it is not compacted.
        has("cleanup.policy", "compact") && !has("remote.storage.enable", "true")
    }

    async fn fetch_data(
        &self,
        log: Log<'_>,
        fetch_offset: i64,
        bytes_max: usize,
        isolation_level: i8,
    ) -> Result<PartitionData, Error> {
        let max_bytes = bytes_max.try_into().unwrap_or(i32::MAX);
        let partitions = vec![FetchPartition {
            partition: log.partition,
            current_leader_epoch: log.leader_epoch(),
            fetch_offset,
            partition_max_bytes: max_bytes,
            ..Default::default()
        }];
        let (topic, topic_id) = (log.topic.name.clone(), log.topic.id);
        let request = FetchRequest {
            max_wait_ms: WAIT_MS_MAX,
            min_bytes: 0,
            max_bytes,
            isolation_level,
            topics: vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let mut version_max = if topic_id.is_zero() { BY_NAME_VERSION_MAX } else { VERSION_MAX };
        for _ in 0..THROTTLES_MAX {
            let response: FetchResponse =
                self.call(log, &request, (LEADER_ONLY_VERSION, version_max)).await?;
            check(response.error_code, |code| log.error(code))?;
            let Some(data) = response.responses.into_iter().flat_map(|topic| topic.partitions).next() else {
                continue;
            };
            check(data.error_code, |code| log.error(code))?;
            if data.preferred_read_replica >= 0 {
                version_max = LEADER_ONLY_VERSION;
            } else if data.records.size_bytes() > 0 || response.throttle_time_ms == 0 {
                return Ok(data);
            }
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
        let response: OffsetForLeaderEpochResponse = match self.call(log, &request, EPOCH_VERSIONS).await {
            Err(Error::Unsupported { .. }) => return Ok(None),
            response => response?,
        };
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or_else(|| log.error(ErrorCode::UnknownServerError))?;
        check(found.error_code, |code| log.error(code))?;
        Ok((found.leader_epoch >= 0 && found.end_offset >= 0).then_some(found.end_offset))
    }

    async fn call<Q: Message + Sync, R: Message + Send>(
        &self,
        log: Log<'_>,
        request: &Q,
        versions: (i16, i16),
    ) -> Result<R, Error> {
        let leader = log.leader().ok_or_else(|| log.error(ErrorCode::LeaderNotAvailable))?;
        let pool =
            self.connections.lock().expect("no panic under this lock").entry(leader).or_default().clone();
        let permit = timeout(internals::time_limits(&self.client).request_max, pool.permits.acquire()).await;
        let _permit = permit.map_err(|_elapsed| log.error(ErrorCode::RequestTimedOut))?;
        let idle = pool.idle.lock().expect("no panic under this lock").pop();
        let connection = match idle.filter(|connection| !connection.needs_replacement()) {
            Some(connection) => connection,
            None => DedicatedConnection::open(&self.client, leader).await?,
        };
        let response = connection.send(request, connection.version::<Q>(versions)?, &[]).await?.await?;
        pool.idle.lock().expect("no panic under this lock").push(connection);
        Ok(response)
    }
}

/// Returns `None` if the response is empty although there may be records. `request` takes an isolation level.
///
/// Compaction can leave a gap before the last stable offset. But a response is also empty while the leader
/// waits for tiered storage or rebuilds its index of aborted transactions. Neither affects an uncommitted
/// read of a compacted topic, so only such a read proves a gap.
async fn batches_or_gap<F: Future<Output = Result<PartitionData, Error>>>(
    offset: i64,
    request: impl Fn(i8) -> F,
    is_compacted: impl Future<Output = bool>,
) -> Result<Option<Fetched>, Error> {
    let batches = |data: &PartitionData| data.records.as_bytes().filter(|bytes| !bytes.is_empty()).cloned();
    let data = request(READ_COMMITTED).await?;
    if let Some(bytes) = batches(&data) {
        return Ok(Some(Fetched::Batches(bytes, data.aborted_transactions.unwrap_or_default())));
    } else if !is_compacted.await {
        return Ok(None);
    }
    let probe = request(READ_UNCOMMITTED).await?;
    let next_batch = match batches(&probe) {
        Some(bytes) => BatchHeader::parse(&bytes).map_or(offset, |header| header.base_offset.0),
        None => probe.high_watermark,
    };
    let end = next_batch.min(data.last_stable_offset);
    Ok((end > offset).then_some(Fetched::NothingBelow(end)))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use ottla_protocol::records::HEADER_BYTES;
    use ottla_protocol::wire::Records;

    use super::*;

    fn batch_at(base_offset: i64) -> Records {
        // The base offset, length, leader epoch and magic byte.
        let mut bytes = [&base_offset.to_be_bytes()[..], &[0, 0, 0, 49], &[0; 4], &[2]].concat();
        bytes.resize(HEADER_BYTES, 0);
        Records::Bytes(bytes.into())
    }

    #[tokio::test]
    async fn an_empty_response_alone_proves_no_gap() {
        for (case, is_compacted, next_batch, high_watermark, expected) in [
            ("gap at the end of the log", true, None, 9, Some(9)),
            ("gap before an open transaction", true, Some(9), 20, Some(9)),
            ("records that arrived meanwhile", true, Some(12), 20, Some(9)),
            ("index rebuild", true, Some(5), 9, None),
            ("index rebuild after a gap", true, Some(7), 9, Some(7)),
            ("lagging high watermark", true, None, 5, None),
            ("slow tiered storage", false, None, 9, None),
        ] {
            let request = |isolation| {
                let records =
                    next_batch.filter(|_| isolation == READ_UNCOMMITTED).map(batch_at).unwrap_or_default();
                ready(Ok(PartitionData {
                    records,
                    high_watermark,
                    last_stable_offset: 9,
                    ..Default::default()
                }))
            };
            let fetched = batches_or_gap(5, request, ready(is_compacted)).await.unwrap();
            let gap_end = fetched.map(|fetched| match fetched {
                Fetched::NothingBelow(end) => end,
                Fetched::Batches(..) => panic!("{case}: uncommitted batches were returned"),
            });
            assert_eq!(gap_end, expected, "{case}");
        }
    }
}
