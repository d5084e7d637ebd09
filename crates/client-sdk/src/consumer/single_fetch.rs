//! Single fetches, for a reader that jumps around in a log. A consumer would prefetch data that such a reader discards.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::records::BatchHeader;
use tokio::sync::OnceCell;

use super::assignment::end_of;
use super::session::TOPIC_IDS_SINCE;
use super::{ConsumerRecord, FetchedBatches, Isolation};
use crate::connection::Connection;
use crate::error::{Error, check};
use crate::retry::Retries;
use crate::{Client, TopicPartition};

/// How long a broker may wait for records, for example from remote storage.
const WAIT_MS_MAX: i32 = 500;

/// Fetches from leaders, over one dedicated connection to each. Fetches may run concurrently.
#[derive(Debug)]
pub struct SingleFetcher {
    client: Client,
    isolation: Isolation,
    connections: Mutex<HashMap<i32, Arc<OnceCell<Connection>>>>,
}

/// The complete batches of one fetch.
#[derive(Debug)]
pub struct Fetched {
    /// The offsets that the batches cover. They may start before or after the requested offset.
    pub offsets: Range<i64>,
    /// Their size as stored.
    pub size_bytes: usize,
    /// The end of the readable part of the partition; `None` if the response was throttled.
    pub end: Option<i64>,
    batches: FetchedBatches,
}

impl Fetched {
    /// The visible records of the next batch, and the offset after that batch.
    pub fn next_batch(&mut self) -> Result<Option<(Vec<ConsumerRecord>, i64)>, Error> {
        let mut records = VecDeque::new();
        let decoded = self.batches.next_batch(self.offsets.start, &mut records)?;
        Ok(decoded.map(|(next, _)| (records.into(), next)))
    }
}

impl SingleFetcher {
    /// Opens no connection yet.
    #[must_use]
    pub fn new(client: &Client, isolation: Isolation) -> SingleFetcher {
        SingleFetcher { client: client.clone(), isolation, connections: Mutex::default() }
    }

    /// Fetches up to `bytes_max`, or one larger batch. The result is empty if the broker has returned no records in time.
    pub fn fetch<'a>(
        &'a self,
        place: &'a TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Fetched, Error>> {
        Box::pin(async move {
            let mut retries = Retries::new(format!("reading {place}"), self.client.call_max());
            loop {
                match self.attempt(place, offset, bytes_max.try_into().unwrap_or(i32::MAX)).await {
                    Ok(fetched) => return Ok(fetched),
                    Err(error) => retries.pause(error).await?,
                }
                self.client.refresh_topic(&place.topic).await?;
            }
        })
    }

    async fn attempt(&self, place: &TopicPartition, offset: i64, max_bytes: i32) -> Result<Fetched, Error> {
        let failed = |code| Error::partition(&place.topic, place.partition, code);
        let topic = self.client.topic(&place.topic).await?;
        let leader = topic.partition(place.partition).and_then(|partition| partition.leader);
        let leader = leader.ok_or_else(|| failed(ErrorCode::LeaderNotAvailable))?;
        let slot = self.slot(leader);
        let connection = slot.get_or_try_init(|| self.client.dedicated_connection(leader)).await?;
        let partitions = vec![FetchPartition {
            partition: place.partition,
            current_leader_epoch: -1,
            fetch_offset: offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: max_bytes,
            ..FetchPartition::default()
        }];
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: WAIT_MS_MAX,
            min_bytes: 1,
            max_bytes,
            isolation_level: self.isolation.code(),
            session_epoch: -1,
            topics: vec![FetchTopic { topic: place.topic.clone(), partitions, ..FetchTopic::default() }],
            ..FetchRequest::default()
        };
        let version = connection.version::<FetchRequest>((4, TOPIC_IDS_SINCE - 1))?;
        let response: FetchResponse =
            connection.call_within(&request, version, self.client.request_max()).await?;
        check(response.error_code, failed)?;
        // A throttled response has no partitions.
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let end = data.as_ref().map(|data| end_of(data, self.isolation));
        let data = data.unwrap_or_default();
        check(data.error_code, failed)?;
        let bytes = data.records.as_bytes().cloned().unwrap_or_default();
        let start = BatchHeader::parse(&bytes).map_or(offset, |header| header.base_offset.0);
        let place = (place.topic.clone(), place.partition);
        let batches = FetchedBatches::new(place, 0, bytes, data.aborted_transactions, (self.isolation, true));
        let offsets = batches.end().map_or(offset..offset, |(end, _)| start..end);
        Ok(Fetched { offsets, size_bytes: batches.charged_bytes, end, batches })
    }

    fn slot(&self, broker: i32) -> Arc<OnceCell<Connection>> {
        let mut connections = self.connections.lock().expect("no panic under this lock");
        connections.retain(|_, slot| !slot.get().is_some_and(Connection::needs_replacement));
        connections.entry(broker).or_default().clone()
    }
}
