//! Finds out whether there are records at an offset, or only transaction markers and aborted records. No API reports that, so this fetches.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};

use super::Admin;
use super::replicas::by_topic;
use crate::client::Route;
use crate::consumer::FetchedBatches;
use crate::{Client, Error, Isolation, TopicPartition};

/// Ottla does not count the reads of this client as traffic, and findings do not take it for a member of a group.
const CLIENT_ID: &str = "ottla-lag-probe";
/// The versions that name topics.
const FETCH_VERSIONS: (i16, i16) = (4, 12);
const FETCH_BYTES_MAX: i32 = 8 << 20;
/// Only a read from tiered storage has to wait.
const WAIT_MS_MAX: i32 = 500;
const READ_COMMITTED: i8 = 1;

/// What a `read_committed` consumer finds from an offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peeked {
    /// A batch with records, which ends at this offset.
    Records(i64),
    /// No record before this offset.
    NothingBefore(i64),
    /// The first batch did not fit into the response.
    TooLarge,
}

/// A client with connections of its own, which it opens on first use.
#[derive(Debug)]
pub struct Peeker(Client);

impl Peeker {
    /// With the brokers and credentials of `admin`.
    #[must_use]
    pub fn new(admin: &Admin) -> Peeker {
        Peeker(admin.client.renamed(CLIENT_ID))
    }

    /// Sends one Fetch request. Partitions with an error are left out.
    #[must_use]
    pub fn peek<'a>(
        &'a self,
        leader: i32,
        offsets: &[(&TopicPartition, i64)],
        partition_max_bytes: i32,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, Peeked>, Error>> {
        let partitions = offsets.iter().map(|&(place, fetch_offset)| {
            let partition = place.partition;
            (place, FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() })
        });
        let request = FetchRequest {
            max_wait_ms: WAIT_MS_MAX,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: READ_COMMITTED,
            topics: by_topic(
                partitions,
                |topic| FetchTopic { topic, ..Default::default() },
                |topic, partition| topic.partitions.push(partition),
            ),
            ..Default::default()
        };
        Box::pin(
            async move { Ok(judge(self.0.call(Route::Broker(leader), &request, FETCH_VERSIONS).await?)) },
        )
    }
}

fn judge(response: FetchResponse) -> BTreeMap<TopicPartition, Peeked> {
    let mut found = BTreeMap::new();
    for topic in response.responses {
        for data in topic.partitions.into_iter().filter(|data| data.error_code == 0) {
            let place = TopicPartition { topic: topic.topic.clone(), partition: data.partition_index };
            let batches = FetchedBatches::new(
                (place.topic.clone(), place.partition),
                0,
                data.records.as_bytes().cloned().unwrap_or_default(),
                data.aborted_transactions,
                (Isolation::Committed, false),
            );
            let peeked = match (batches.end(), batches.first_visible_batch()) {
                (_, Ok(Some(offset))) => Peeked::Records(offset),
                (Some((next, _)), Ok(None)) => Peeked::NothingBefore(next),
                // Brokers return the first batch of a response whatever its size (KIP-74), unless a quota withholds it.
                (None, Ok(None)) if !found.is_empty() && response.throttle_time_ms == 0 => Peeked::TooLarge,
                (None, Ok(None)) | (_, Err(_)) => continue,
            };
            found.insert(place, peeked);
        }
    }
    found
}
