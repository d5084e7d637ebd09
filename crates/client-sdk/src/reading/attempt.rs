//! One attempt to read from a partition's leader.
//!
//! Compaction can remove the last batches before the end of a log, or before an open transaction. A fetch from such a gap returns
//! nothing, although its offset is below the end. But a response is also empty if the broker throttles the client, redirects it, waits
//! for tiered storage, or rebuilds its index of aborted transactions. Taking one of those for a gap would skip records, so a gap is
//! reported only with a proof.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::BatchHeader;

use crate::connection::Connection;
use crate::error::{Error, check};
use crate::retry::TIMEOUT_MAX;
use crate::{Client, Isolation, Position, Resource, TopicPartition, offsets};

/// From this version on, batches have the current format.
const VERSION_MIN: i16 = 4;
/// The last version to which a leader never responds with another replica.
const LEADER_ONLY_VERSION_MAX: i16 = 10;
const BY_NAME_VERSION_MAX: i16 = 12;
const VERSION_MAX: i16 = 18;

/// What to read from a partition.
#[derive(Clone, Debug)]
pub struct PartitionRead {
    /// The partition.
    pub place: TopicPartition,
    /// The read fails if the topic has another id. Zero addresses the topic by its name.
    pub topic_id: Uuid,
    /// The read fails if the leader has another epoch; -1 accepts any.
    pub leader_epoch: i32,
    /// Which records are readable.
    pub isolation: Isolation,
    /// The first offset.
    pub offset: i64,
    /// A larger batch is returned all the same, if it is the first.
    pub bytes_max: usize,
    /// How long the broker may wait for tiered storage. It does not wait for new records.
    pub wait_ms: i32,
}

/// The result of a [`PartitionRead`].
#[derive(Debug)]
pub struct ReadOutcome {
    /// What is at the offset.
    pub content: ReadContent,
    /// The log start offset.
    pub start: i64,
    /// The end of the readable part of the log.
    pub end: i64,
}

/// What a partition has at an offset.
#[derive(Debug)]
pub enum ReadContent {
    /// Batches as they are stored, of which the last may be cut off, and the aborted transactions among them.
    Batches(Bytes, Vec<AbortedTransaction>),
    /// There is no batch from the requested offset up to this one.
    GapUntil(i64),
    /// The offset is at the end of the log, or the broker cannot return its records yet.
    Nothing,
}

/// Sends one request for an isolation level, an offset and a maximum size.
type Request<'a> = dyn Fn(Isolation, i64, usize) -> BoxFuture<'a, Result<PartitionData, Error>> + Sync + 'a;

impl PartitionRead {
    /// See [`DedicatedConnection::read`](crate::internals::DedicatedConnection::read).
    pub(crate) fn attempt<'a>(
        &'a self,
        connection: &'a Connection,
        limit: Duration,
        is_local: BoxFuture<'a, bool>,
    ) -> BoxFuture<'a, Result<ReadOutcome, Error>> {
        Box::pin(async move {
            let request = move |isolation, offset, bytes_max| -> BoxFuture<'a, _> {
                let read = PartitionRead { isolation, offset, bytes_max, ..self.clone() };
                Box::pin(async move { read.send(connection, limit).await })
            };
            self.interpret(&request, is_local).await
        })
    }

    async fn interpret(
        &self,
        request: &Request<'_>,
        is_local: BoxFuture<'_, bool>,
    ) -> Result<ReadOutcome, Error> {
        let data = request(self.isolation, self.offset, self.bytes_max).await?;
        let (start, end) = (data.log_start_offset, readable_end(&data, self.isolation));
        let content = if let Some(bytes) = batches(&data) {
            ReadContent::Batches(bytes.clone(), data.aborted_transactions.unwrap_or_default())
        } else if self.offset >= end {
            ReadContent::Nothing
        } else {
            let next_batch = self.find_next_batch(data, request, is_local).await?;
            match next_batch.min(end) {
                until if until > self.offset => ReadContent::GapUntil(until),
                _ => ReadContent::Nothing,
            }
        };
        Ok(ReadOutcome { content, start, end })
    }

    /// The lowest offset at which there may be a batch, after the `empty` response.
    async fn find_next_batch(
        &self,
        empty: PartitionData,
        request: &Request<'_>,
        is_local: BoxFuture<'_, bool>,
    ) -> Result<i64, Error> {
        // An uncommitted read is not limited by an open transaction, and needs no index of aborted ones.
        let uncommitted = match self.isolation {
            Isolation::Committed => request(Isolation::Uncommitted, self.offset, 1).await?,
            Isolation::Uncommitted => empty,
        };
        if let Some(bytes) = batches(&uncommitted) {
            return Ok(BatchHeader::parse(bytes).map_or(self.offset, |header| header.base_offset.0));
        }
        let end = uncommitted.high_watermark;
        if end <= self.offset || !is_local.await {
            return Ok(self.offset);
        }
        // If there is nothing from here on, there is nothing at the last offset either.
        match request(Isolation::Uncommitted, end - 1, 1).await {
            Ok(last) if batches(&last).is_none() && last.high_watermark >= end => Ok(end),
            Err(error) if error.code() != Some(ErrorCode::OffsetOutOfRange) => Err(error),
            Ok(_) | Err(_) => Ok(self.offset),
        }
    }

    /// Returns the partition's data, unless the response says why it has no records.
    async fn send(&self, connection: &Connection, limit: Duration) -> Result<PartitionData, Error> {
        let failed = |code| Error::partition(&self.place.topic, self.place.partition, code);
        let request = fetch_request(std::slice::from_ref(self), self.bytes_max);
        for version_max in [self.version_max(), LEADER_ONLY_VERSION_MAX] {
            let version = connection.version::<FetchRequest>((VERSION_MIN, version_max))?;
            let response: FetchResponse = connection.call_within(&request, version, limit).await?;
            check(response.error_code, failed)?;
            let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            check(data.as_ref().map_or(0, |data| data.error_code), failed)?;
            match data {
                Some(data) if batches(&data).is_some() => return Ok(data),
                _ if response.throttle_time_ms > 0 => return Err(failed(ErrorCode::ThrottlingQuotaExceeded)),
                Some(data) if data.preferred_read_replica < 0 => return Ok(data),
                Some(_) | None => {}
            }
        }
        Err(failed(ErrorCode::ReplicaNotAvailable))
    }

    fn version_max(&self) -> i16 {
        if self.topic_id.is_zero() { BY_NAME_VERSION_MAX } else { VERSION_MAX }
    }

    /// The versions of Fetch that can carry this read.
    pub(super) fn versions(&self) -> (i16, i16) {
        (VERSION_MIN, self.version_max())
    }
}

/// A request without a session. The reads of a topic must be adjacent, and all must have the same isolation level and wait.
pub(super) fn fetch_request(reads: &[PartitionRead], bytes_max: usize) -> FetchRequest {
    let size = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let mut request = FetchRequest { min_bytes: 0, max_bytes: size(bytes_max), ..FetchRequest::default() };
    for read in reads {
        (request.isolation_level, request.max_wait_ms) = (read.isolation.code(), read.wait_ms);
        let partition = FetchPartition {
            partition: read.place.partition,
            current_leader_epoch: read.leader_epoch,
            fetch_offset: read.offset,
            partition_max_bytes: size(read.bytes_max),
            ..FetchPartition::default()
        };
        match request.topics.last_mut().filter(|topic| topic.topic == read.place.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => request.topics.push(FetchTopic {
                topic: read.place.topic.clone(),
                topic_id: read.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    request
}

/// The bytes of a response, unless there are none.
pub(crate) fn batches(data: &PartitionData) -> Option<&Bytes> {
    data.records.as_bytes().filter(|bytes| !bytes.is_empty())
}

/// The end of the readable part, as reported by a broker.
pub(crate) fn readable_end(data: &PartitionData, isolation: Isolation) -> i64 {
    match isolation {
        Isolation::Committed if data.last_stable_offset >= 0 => data.last_stable_offset,
        Isolation::Committed | Isolation::Uncommitted => data.high_watermark,
    }
}

/// Whether it is known that an offset is not in tiered storage. Brokers that do not report the start of their local log may have
/// a tiered storage of their own, so there the topic has to be compacted.
pub fn is_stored_locally<'a>(
    client: &'a Client,
    place: &'a TopicPartition,
    offset: i64,
) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let wanted = [(place.clone(), Position::LocalBeginning)];
        match offsets::find_once(client, &wanted, Isolation::Uncommitted, TIMEOUT_MAX).await.pop() {
            Some((_, Ok(local_start))) => (0..=offset).contains(&local_start.offset),
            Some((_, Err(Error::Unsupported { .. }))) => {
                let entries =
                    client.admin().describe_configs(&Resource::Topic(place.topic.to_string())).await;
                let has = |key: &str, word: &str| {
                    let entry = entries.iter().flatten().find(|entry| entry.key == key);
                    entry.and_then(|entry| entry.value.as_ref()).is_some_and(|value| value.contains(word))
                };
                has("cleanup.policy", "compact") && !has("remote.storage.enable", "true")
            }
            Some((_, Err(_))) | None => false,
        }
    })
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

    /// Committed reads at offset 5 are empty, and the last stable offset is 9. Uncommitted reads find `next_batch`, if they begin at
    /// `found_from` or later.
    #[tokio::test]
    async fn an_empty_response_alone_proves_no_gap() {
        for (case, is_local, next_batch, found_from, high_watermark, expected) in [
            ("gap at the end of the log", true, None, 0, 9, Some(9)),
            ("gap before an open transaction", false, Some(9), 0, 20, Some(9)),
            ("records that arrived meanwhile", true, Some(12), 0, 20, Some(9)),
            ("index rebuild", true, Some(5), 0, 9, None),
            ("index rebuild after a gap", true, Some(7), 0, 9, Some(7)),
            ("lagging high watermark", true, None, 0, 5, None),
            ("slow tiered storage", false, None, 0, 9, None),
            ("unreadable segment", true, Some(8), 8, 9, None),
        ] {
            let request = move |isolation, offset, _| -> BoxFuture<'_, _> {
                let is_found = isolation == Isolation::Uncommitted && offset >= found_from;
                let records = next_batch.filter(|_| is_found).map(batch_at).unwrap_or_default();
                let data =
                    PartitionData { records, high_watermark, last_stable_offset: 9, ..Default::default() };
                Box::pin(ready(Ok(data)))
            };
            let read = PartitionRead {
                place: TopicPartition::new("t", 0),
                topic_id: Uuid::ZERO,
                leader_epoch: -1,
                isolation: Isolation::Committed,
                offset: 5,
                bytes_max: 1,
                wait_ms: 0,
            };
            let gap_end = match read.interpret(&request, Box::pin(ready(is_local))).await.unwrap().content {
                ReadContent::GapUntil(end) => Some(end),
                ReadContent::Nothing => None,
                ReadContent::Batches(..) => panic!("{case}: uncommitted batches were returned"),
            };
            assert_eq!(gap_end, expected, "{case}");
        }
    }
}
