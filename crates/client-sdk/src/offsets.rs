//! Looks up offsets in a partition's log: its beginning, its end, or by timestamp.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use ottla_protocol::wire::Str;
use tokio::time::timeout;

use crate::client::{Client, Route};
use crate::consumer::Isolation;
use crate::error::{Error, check};
use crate::retry::{Retries, TIMEOUT_MAX};

const LIST_OFFSETS_VERSIONS: (i16, i16) = (1, 8);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// The partition's index.
    pub partition: i32,
}

impl TopicPartition {
    /// A partition by name and index.
    #[must_use]
    pub fn new(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: Str::from(topic), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Where to start reading a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// The first record of the log.
    Beginning,
    /// After the last record that the [`Isolation`] level shows.
    End,
    /// This offset.
    Offset(i64),
    /// The first record with this timestamp (milliseconds since 1970) or a later one; the end when there is none.
    Timestamp(i64),
    /// The record with the highest timestamp; the end when there is none. Kafka before 3.0 does not support this
    /// ([`Error::Unsupported`]).
    MaxTimestamp,
    /// The first record on the leader's disk. In a tiered topic, earlier ones are only in remote storage (KIP-405).
    /// Kafka before 3.5 does not support this.
    LocalBeginning,
    /// The first record that is not in remote storage; the beginning when none is there (KIP-1005). Kafka before 3.9
    /// does not support this.
    AfterUploaded,
}

impl Position {
    /// The first version of ListOffsets that supports it; earlier ones would read it as a timestamp.
    fn since(self) -> i16 {
        match self {
            Position::Beginning | Position::End | Position::Offset(_) | Position::Timestamp(_) => {
                LIST_OFFSETS_VERSIONS.0
            }
            Position::MaxTimestamp => 7,
            Position::LocalBeginning => 8,
            Position::AfterUploaded => 9,
        }
    }

    /// What counts where the broker finds nothing.
    fn fallback(self) -> Option<Position> {
        match self {
            Position::Timestamp(_) | Position::MaxTimestamp => Some(Position::End),
            Position::AfterUploaded => Some(Position::Beginning),
            Position::Beginning | Position::End | Position::Offset(_) | Position::LocalBeginning => None,
        }
    }
}

/// The result of looking up a [`Position`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundOffset {
    /// The offset; the end of the log when no record has the requested time or a later one.
    pub offset: i64,
    /// The timestamp of the record, if one was found by time.
    pub timestamp_ms: Option<i64>,
    /// The leader epoch of the record at this offset; -1 where the broker does not report it.
    pub leader_epoch: i32,
}

/// One attempt: the answers of all leaders within `limit`. Partitions without a known leader get a retriable error.
pub(crate) fn find_once<'a>(
    client: &'a Client,
    wanted: &'a [(TopicPartition, Position)],
    isolation: Isolation,
    limit: Duration,
) -> BoxFuture<'a, Vec<(TopicPartition, Result<FoundOffset, Error>)>> {
    Box::pin(async move {
        let cluster = client.cluster();
        let mut found = Vec::with_capacity(wanted.len());
        // Separate requests for newer positions: brokers that do not support them can still answer the rest.
        let mut by_leader: BTreeMap<(i32, i16), Vec<(TopicPartition, Position)>> = BTreeMap::new();
        for (place, position) in wanted {
            if let Position::Offset(offset) = position {
                found.push((
                    place.clone(),
                    Ok(FoundOffset { offset: *offset, timestamp_ms: None, leader_epoch: -1 }),
                ));
                continue;
            }
            let known = cluster.topics.get(place.topic.as_str()).map(|known| &known.topic);
            let leader = known.and_then(|topic| topic.partition(place.partition)).and_then(|p| p.leader);
            match leader {
                Some(leader) => {
                    by_leader.entry((leader, position.since())).or_default().push((place.clone(), *position));
                }
                None => {
                    let code = ErrorCode::LeaderNotAvailable;
                    found.push((place.clone(), Err(Error::partition(&place.topic, place.partition, code))));
                }
            }
        }
        let asked = by_leader.into_iter().map(|((leader, _), places)| async move {
            let answered = timeout(limit, find_at(client, leader, &places, isolation)).await;
            answered.unwrap_or_else(|_elapsed| {
                let late = |place: &TopicPartition| {
                    Error::partition(&place.topic, place.partition, ErrorCode::RequestTimedOut)
                };
                places.iter().map(|(place, _)| (place.clone(), Err(late(place)))).collect()
            })
        });
        found.extend(join_all(asked).await.into_iter().flatten());
        found
    })
}

/// The answers of one leader.
async fn find_at(
    client: &Client,
    leader: i32,
    places: &[(TopicPartition, Position)],
    isolation: Isolation,
) -> Vec<(TopicPartition, Result<FoundOffset, Error>)> {
    let fallbacks = places.iter().filter_map(|(place, position)| Some((place.clone(), position.fallback()?)));
    let fallbacks: Vec<_> = fallbacks.collect();
    let mut found = BTreeMap::new();
    if !fallbacks.is_empty() {
        // Requested first, so that records appended in between are not skipped.
        found.extend(answers(&fallbacks, &ask(client, leader, &fallbacks, isolation).await));
    }
    // Each request has positions of one version.
    let is_after_uploaded = places.iter().any(|(_, position)| *position == Position::AfterUploaded);
    for (place, mut answer) in answers(places, &ask(client, leader, places, isolation).await) {
        if is_after_uploaded && let Ok(last) = answer {
            // The broker names the last uploaded record, which may have been deleted since.
            if matches!(found.get(&place), Some(Ok(beginning)) if beginning.offset > last.offset) {
                continue;
            }
            let offset = last.offset.saturating_add(1);
            answer = Ok(FoundOffset { offset, timestamp_ms: None, leader_epoch: -1 });
        }
        found.insert(place, answer);
    }
    found.into_iter().collect()
}

/// Retries until all offsets are found or the client's `call_max` has passed.
///
/// # Errors
/// The first error that is not retriable.
pub(crate) fn find<'a>(
    client: &'a Client,
    wanted: &'a [(TopicPartition, Position)],
    isolation: Isolation,
) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, FoundOffset>, Error>> {
    Box::pin(async move {
        let mut retries = Retries::new("looking up offsets", client.call_max());
        let mut found = BTreeMap::new();
        let mut left = wanted.to_vec();
        for (place, _) in wanted {
            check_exists(client, place).await?;
        }
        loop {
            let mut last = None;
            let answers =
                retries.attempt(async { Ok(find_once(client, &left, isolation, TIMEOUT_MAX).await) }).await?;
            for (place, answer) in answers {
                match answer {
                    Ok(offset) => {
                        found.insert(place, offset);
                    }
                    Err(error) => last = Some(error),
                }
            }
            let Some(error) = last else { return Ok(found) };
            left.retain(|(place, _)| !found.contains_key(place));
            retries.pause(error).await?;
            find_leaders(client, &left, retries.left()).await.map_err(|error| retries.as_own(error))?;
        }
    })
}

/// Looks up a partition before requests about it are retried, since retries would not make it exist.
///
/// # Errors
/// [`Error::Topic`], [`Error::NoSuchPartition`].
pub(crate) async fn check_exists(client: &Client, place: &TopicPartition) -> Result<(), Error> {
    let mut topic = client.topic(&place.topic).await?;
    if topic.partition(place.partition).is_none() {
        topic = client.refresh_topic(&place.topic).await?;
    }
    if topic.partition(place.partition).is_none() {
        return Err(Error::NoSuchPartition {
            topic: place.topic.to_string(),
            partition: place.partition,
            count: topic.partitions_count(),
        });
    }
    Ok(())
}

/// Retries until all offsets are found or `limit` has passed, and returns those found. One partition without a leader
/// does not affect the others.
pub(crate) fn find_within<'a>(
    client: &'a Client,
    wanted: &'a [(TopicPartition, Position)],
    isolation: Isolation,
    limit: Duration,
) -> BoxFuture<'a, BTreeMap<TopicPartition, FoundOffset>> {
    Box::pin(async move {
        let mut retries = Retries::new("looking up offsets", limit);
        let (mut found, mut left) = (BTreeMap::new(), wanted.to_vec());
        loop {
            let mut last: Option<Error> = None;
            for (place, answer) in find_once(client, &left, isolation, retries.left()).await {
                match answer {
                    Ok(offset) => {
                        found.insert(place, offset);
                    }
                    // A retriable error takes precedence, since it allows another attempt.
                    Err(error) => last = last.filter(Error::is_retriable).or(Some(error)),
                }
            }
            left.retain(|(place, _)| !found.contains_key(place));
            let Some(error) = last else { return found };
            if let Err(error) = retries.pause(error).await {
                tracing::warn!(%error, missing = left.len(), "cannot find some offsets");
                return found;
            }
            // Some leaders may be known even if this fails.
            find_leaders(client, &left, retries.left()).await.ok();
        }
    })
}

/// Requests the current leaders of these partitions.
async fn find_leaders(
    client: &Client,
    places: &[(TopicPartition, Position)],
    limit: Duration,
) -> Result<(), Error> {
    let mut topics: Vec<Str> = places.iter().map(|(place, _)| place.topic.clone()).collect();
    topics.dedup();
    client.refresh(&topics, false, limit).await
}

async fn ask(
    client: &Client,
    leader: i32,
    places: &[(TopicPartition, Position)],
    isolation: Isolation,
) -> Result<ListOffsetsResponse, Error> {
    let mut request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation.code(),
        ..ListOffsetsRequest::default()
    };
    let mut by_topic: BTreeMap<&Str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (place, position) in places {
        let partition = ListOffsetsPartition {
            partition_index: place.partition,
            current_leader_epoch: -1,
            timestamp: match position {
                Position::Beginning => EARLIEST,
                Position::End | Position::Offset(_) => LATEST,
                Position::Timestamp(timestamp) => *timestamp,
                Position::MaxTimestamp => MAX_TIMESTAMP,
                Position::LocalBeginning => EARLIEST_LOCAL,
                Position::AfterUploaded => LATEST_TIERED,
            },
            ..ListOffsetsPartition::default()
        };
        by_topic.entry(&place.topic).or_default().push(partition);
    }
    for (name, partitions) in by_topic {
        request.topics.push(ListOffsetsTopic { name: name.clone(), partitions, ..Default::default() });
    }
    let (oldest, usual) = LIST_OFFSETS_VERSIONS;
    let first = places.iter().map(|(_, position)| position.since()).max().unwrap_or(oldest);
    client.call(Route::Promptly(leader), &request, (first, usual.max(first))).await
}

/// The offsets found by one request. A partition is missing when no record is as late as requested.
fn answers(
    places: &[(TopicPartition, Position)],
    asked: &Result<ListOffsetsResponse, Error>,
) -> Vec<(TopicPartition, Result<FoundOffset, Error>)> {
    let response = match asked {
        Ok(response) => response,
        Err(error) => return places.iter().map(|(place, _)| (place.clone(), Err(error.clone()))).collect(),
    };
    let mut by_place: BTreeMap<(&str, i32), &ListOffsetsPartitionResponse> = BTreeMap::new();
    for topic in &response.topics {
        for said in &topic.partitions {
            by_place.insert((topic.name.as_str(), said.partition_index), said);
        }
    }
    let answer = |place: &TopicPartition| -> Option<Result<FoundOffset, Error>> {
        let refused = |code| Error::partition(&place.topic, place.partition, code);
        let Some(said) = by_place.get(&(place.topic.as_str(), place.partition)) else {
            return Some(Err(refused(ErrorCode::UnknownServerError)));
        };
        if let Err(error) = check(said.error_code, refused) {
            return Some(Err(error));
        }
        (said.offset >= 0).then_some(Ok(FoundOffset {
            offset: said.offset,
            timestamp_ms: (said.timestamp >= 0).then_some(said.timestamp),
            leader_epoch: said.leader_epoch,
        }))
    };
    places.iter().filter_map(|(place, _)| Some((place.clone(), answer(place)?))).collect()
}
