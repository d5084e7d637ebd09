//! Single fetches, for a reader that jumps around in a log. A consumer would prefetch data that such a reader discards.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::BatchHeader;
use tokio::sync::OnceCell;
use tokio::time::sleep;

use super::attempt::{PartitionRead, ReadContent, ReadOutcome, is_stored_locally};
use crate::connection::Connection;
use crate::consumer::{ConsumerRecord, FetchedBatches, Isolation};
use crate::error::Error;
use crate::retry::Retries;
use crate::{Client, TopicPartition};

/// How long a broker may wait for tiered storage.
const WAIT_MS_MAX: i32 = 500;
/// Pauses for a quota that do not count towards the time limit of a fetch.
const THROTTLES_MAX: usize = 20;
/// The pause before a fetch at the end of a log is repeated.
const END_PAUSE: Duration = Duration::from_millis(50);

/// Fetches from leaders, over one dedicated connection to each. Fetches may run concurrently.
#[derive(Debug)]
pub struct SingleFetcher {
    pub(super) client: Client,
    isolation: Isolation,
    connections: Mutex<HashMap<i32, Arc<OnceCell<Connection>>>>,
    /// The offset of each partition's last fetch that was at or beyond its end.
    ends: Mutex<HashMap<TopicPartition, i64>>,
}

/// The complete batches of one fetch. A gap that compaction has left counts as a batch without records.
#[derive(Debug)]
pub struct Fetched {
    /// The offsets that the batches cover. They may start before or after the requested offset. Empty only at the end of the log.
    pub offsets: Range<i64>,
    /// Their size as stored.
    pub size_bytes: usize,
    /// The end of the readable part of the partition.
    pub end: i64,
    pub(super) batches: FetchedBatches,
}

impl Fetched {
    /// The visible records of the next batch, and the offset after that batch.
    pub fn next_batch(&mut self) -> Result<Option<(Vec<ConsumerRecord>, i64)>, Error> {
        let mut records = VecDeque::new();
        let decoded = self.batches.next_batch(self.offsets.start, &mut records)?;
        Ok(decoded.map(|(next, _)| (records.into(), next)))
    }

    /// After an error of [`Fetched::next_batch`], skips the batch if it is only too large, and returns its offsets.
    pub fn skip_oversized(&mut self) -> Option<Range<i64>> {
        self.batches.skip_oversized()
    }
}

impl SingleFetcher {
    /// Opens no connection yet.
    #[must_use]
    pub fn new(client: &Client, isolation: Isolation) -> SingleFetcher {
        SingleFetcher {
            client: client.clone(),
            isolation,
            connections: Mutex::default(),
            ends: Mutex::default(),
        }
    }

    /// Fetches up to `bytes_max`, or one larger batch. Retries until the result advances beyond `offset`, unless that is the end.
    ///
    /// Brokers respond immediately at the end, and the end that a new leader reports may lag behind. So a repeated fetch pauses first.
    pub fn fetch<'a>(
        &'a self,
        place: &'a TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Fetched, Error>> {
        Box::pin(async move {
            let is_repeated = self.ends().get(place) == Some(&offset);
            if is_repeated {
                sleep(END_PAUSE).await;
            }
            let new_retries =
                || Retries::new(format!("reading {place} at offset {offset}"), self.client.call_max());
            let (mut retries, mut throttles) = (new_retries(), 0);
            let read = self.read(place, offset, bytes_max);
            loop {
                let leader = self
                    .client
                    .topic(&place.topic)
                    .await?
                    .partition(place.partition)
                    .and_then(|it| it.leader);
                let attempt = match leader {
                    Some(leader) => self.attempt(leader, &read).await,
                    None => {
                        Err(Error::partition(&place.topic, place.partition, ErrorCode::LeaderNotAvailable))
                    }
                };
                match attempt {
                    Ok(fetched) => {
                        if offset >= fetched.end {
                            self.ends().insert(place.clone(), offset);
                        } else if is_repeated {
                            self.ends().remove(place);
                        }
                        return Ok(fetched);
                    }
                    Err(error)
                        if error.code() == Some(ErrorCode::ThrottlingQuotaExceeded)
                            && throttles < THROTTLES_MAX =>
                    {
                        (retries, throttles) = (new_retries(), throttles + 1);
                    }
                    Err(error) => {
                        retries.pause(error).await?;
                        self.client.refresh_topic(&place.topic).await?;
                    }
                }
            }
        })
    }

    pub(super) fn read(&self, place: &TopicPartition, offset: i64, bytes_max: usize) -> PartitionRead {
        PartitionRead {
            place: place.clone(),
            topic_id: Uuid::ZERO,
            leader_epoch: -1,
            isolation: self.isolation,
            offset,
            bytes_max,
            wait_ms: WAIT_MS_MAX,
        }
    }

    pub(super) async fn attempt(&self, leader: i32, read: &PartitionRead) -> Result<Fetched, Error> {
        let PartitionRead { place, offset, .. } = read;
        let slot = self.slot(leader);
        let connection = slot.get_or_try_init(|| self.client.dedicated_connection(leader)).await?;
        let is_local = is_stored_locally(&self.client, place, *offset);
        let ReadOutcome { content, end, .. } =
            read.attempt(connection, self.client.request_max(), is_local).await?;
        let (key, rules) = ((place.topic.clone(), place.partition), (self.isolation, true));
        let (start, batches) = match content {
            ReadContent::Batches(bytes, aborted) => {
                let start = BatchHeader::parse(&bytes).map_or(*offset, |header| header.base_offset.0);
                (start, FetchedBatches::new(key, 0, bytes, Some(aborted), rules).limited_by(&self.client))
            }
            ReadContent::GapUntil(until) => (*offset, FetchedBatches::of_gap(key, 0, (until, -1))),
            ReadContent::Nothing => (*offset, FetchedBatches::new(key, 0, Default::default(), None, rules)),
        };
        let offsets = batches.end().map_or(*offset..*offset, |(next, _)| start..next);
        if offsets.end <= *offset && *offset < end && !batches.begins_with_damage() {
            let (code, message) =
                (ErrorCode::OffsetNotAvailable, Some("the leader returns no records".to_owned()));
            return Err(Error::Partition {
                topic: place.topic.to_string(),
                partition: place.partition,
                code,
                message,
            });
        }
        Ok(Fetched { offsets, size_bytes: batches.charged_bytes, end, batches })
    }

    fn ends(&self) -> MutexGuard<'_, HashMap<TopicPartition, i64>> {
        self.ends.lock().expect("no panic under this lock")
    }

    pub(super) fn slot(&self, broker: i32) -> Arc<OnceCell<Connection>> {
        let mut connections = self.connections.lock().expect("no panic under this lock");
        connections.retain(|_, slot| !slot.get().is_some_and(Connection::needs_replacement));
        connections.entry(broker).or_default().clone()
    }
}
