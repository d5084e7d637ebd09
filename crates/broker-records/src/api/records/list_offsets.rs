//! ListOffsets: finds the earliest offset, the latest, the one with the highest timestamp, or the first at or after a timestamp.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::reading::{LogBounds, LogReader, TimeLookup};
use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::image::MetadataImage;
use ottla_partition::append::PendingCommit;
use ottla_partition::read::ReadFrom;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::TimestampOffset;

use crate::api::records::fetch::{DEBUGGING_REPLICA_ID, READ_COMMITTED};
use crate::api::request::Context;
use crate::api::state::State;

/// The offset after the last visible record.
const LATEST: i64 = -1;
/// The first record.
const EARLIEST: i64 = -2;
/// The record with the highest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// The first record on this broker's own disk (KIP-405). Without tiered storage this is the earliest.
const EARLIEST_LOCAL: i64 = -4;
/// The last record in remote storage (KIP-1005). Without tiered storage there is none.
const LATEST_TIERED: i64 = -5;
/// The first record not yet in remote storage (KIP-1023). Without tiered storage there is none.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// First version whose clients know OFFSET_NOT_AVAILABLE. Older ones get another code after which clients retry.
const OFFSET_NOT_AVAILABLE_SINCE: i16 = 5;

/// What one partition of a request leads to.
enum Lookup {
    Done(ListOffsetsPartitionResponse),
    ByTime(TimeLookup, Visible),
}

/// What a client may be told of a search by time.
#[derive(Clone, Copy)]
struct Visible {
    /// The last stable offset, if the client reads only committed records.
    below: Option<Offset>,
    is_settled: bool,
}

/// A search by time, and the indexes of its topic and partition in the response.
type Search = (TimeLookup, (Visible, usize, usize));

pub fn handle(context: &Context, request: ListOffsetsRequest) -> HandlerResponse<ListOffsetsResponse> {
    let Context { state, connection, version, .. } = context.clone();
    let unsettled = unsettled(&state, &request);
    let reads_records = reads_records(&request);
    if unsettled.is_empty() && !reads_records {
        return HandlerResponse::Now(answer(&state, connection.id(), &request, version).0);
    }
    HandlerResponse::Later(Box::pin(async move {
        for end in unsettled {
            // If the leadership ended meanwhile, the response shows it.
            end.await.ok();
        }
        if !reads_records {
            return answer(&state, connection.id(), &request, version).0;
        }
        let turn = state.work_queues.lookups.acquire(connection.client()).await;
        let (mut response, searches) = answer(&state, connection.id(), &request, version);
        let (lookups, entries): (Vec<_>, Vec<_>) = searches.into_iter().unzip();
        let timeout = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        let results = state.partitions.find_by_time(lookups, Some(turn), timeout).await;
        for (result, (visible, topic, partition)) in results.into_iter().zip(entries) {
            let answer = &mut response.topics[topic].partitions[partition];
            let partition_index = answer.partition_index;
            *answer = ListOffsetsPartitionResponse { partition_index, ..visible.answer(result, version) };
        }
        response
    }))
}

/// Commits to wait for before responding: the unsynced ends of the logs for which more than the start offset is requested.
fn unsettled(state: &State, request: &ListOffsetsRequest) -> Vec<PendingCommit> {
    let (image, syncs) = (state.image(), state.partitions.observer.syncs.batch());
    let mut unsettled = Vec::new();
    for topic in &request.topics {
        let Ok(served) = find_topic(state, &image, &topic.name) else { continue };
        for asked in topic.partitions.iter().filter(|asked| tells_end(asked.timestamp)) {
            let partition = served.partition(asked.partition_index).ok();
            // With followers the wait would have no bound: there, as in Kafka, a record is not visible after acks=1 alone.
            let alone = partition.filter(|partition| partition.hides_unsynced() && partition.commits_alone());
            unsettled.extend(alone.and_then(|partition| partition.commit_log_end_in(&syncs)));
        }
    }
    unsettled
}

/// Whether the answer for this timestamp depends on where the log ends.
fn tells_end(timestamp: i64) -> bool {
    timestamp >= LATEST || timestamp == MAX_TIMESTAMP
}

fn find_topic(state: &State, image: &MetadataImage, name: &str) -> Result<Arc<ServedTopic>, ErrorCode> {
    state.partitions.served(image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?)
}

/// Whether the request searches by timestamp, for which clients take turns.
fn reads_records(request: &ListOffsetsRequest) -> bool {
    let mut asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    asked.any(|asked| asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP)
}

/// Answers ListOffsets, but for the searches by time.
fn answer(
    state: &State,
    connection_id: u64,
    request: &ListOffsetsRequest,
    version: i16,
) -> (ListOffsetsResponse, Vec<Search>) {
    let (image, now_ms, may_be_deposed) = (state.image(), now_ms(), state.controller.may_be_deposed());
    let twice = named_twice(request);
    let is_debugging = request.replica_id == DEBUGGING_REPLICA_ID;
    let is_read_committed = request.isolation_level == READ_COMMITTED && !is_debugging;
    let mut searches = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        let (served, mut ends) = (find_topic(state, &image, &topic.name), Vec::new());
        let twice = &twice[topic.name.as_bytes()];
        for asked in &topic.partitions {
            let partition =
                served.as_ref().map_err(|code| *code).and_then(|it| it.partition(asked.partition_index));
            let partition = partition.and_then(|found| {
                match may_be_deposed && tells_end(asked.timestamp) && !is_debugging {
                    true => state.controller.check_ends(found).map(|()| found),
                    false => Ok(found),
                }
            });
            let mut answer = match partition {
                _ if twice.binary_search(&asked.partition_index).is_ok() => failed(ErrorCode::InvalidRequest),
                Ok(partition) => {
                    let epoch = LeaderEpoch(asked.current_leader_epoch);
                    let source = if is_debugging { ReadFrom::AnyReplica } else { epoch.into() };
                    let reader = LogReader { partition, source, is_read_committed };
                    let answer = match look_up(&state.partitions, reader, asked.timestamp, version, now_ms) {
                        Lookup::Done(answer) => answer,
                        Lookup::ByTime(lookup, visible) => {
                            searches.push((lookup, (visible, topics.len(), partitions.len())));
                            ListOffsetsPartitionResponse::default()
                        }
                    };
                    if asked.timestamp == LATEST && answer.error_code == 0 {
                        ends.push((partition.key(), Offset(answer.offset)));
                    }
                    answer
                }
                Err(code) => failed(code),
            };
            answer.partition_index = asked.partition_index;
            partitions.push(answer);
        }
        state.observations.listed_ends(connection_id, &ends);
        topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..Default::default() });
    }
    (ListOffsetsResponse { topics, ..Default::default() }, searches)
}

/// For each topic, the partitions that are named more than once, in ascending order. They are refused as in Kafka, since each search by
/// timestamp costs a read.
fn named_twice(request: &ListOffsetsRequest) -> HashMap<&[u8], Vec<i32>> {
    let mut named: HashMap<&[u8], Vec<i32>> = HashMap::new();
    for topic in &request.topics {
        named
            .entry(topic.name.as_bytes())
            .or_default()
            .extend(topic.partitions.iter().map(|it| it.partition_index));
    }
    for indexes in named.values_mut() {
        indexes.sort_unstable();
        *indexes = indexes.chunk_by(i32::eq).filter_map(|same| same.get(1).copied()).collect();
    }
    named
}

fn look_up(
    partitions: &Partitions,
    reader: LogReader<'_>,
    timestamp: i64,
    version: i16,
    now_ms: i64,
) -> Lookup {
    let oldest_version = match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        unknown if unknown < EARLIEST_PENDING_UPLOAD => i16::MAX,
        _ => 0,
    };
    if version < oldest_version {
        return Lookup::Done(failed(ErrorCode::UnsupportedVersion));
    }
    let bounds @ LogBounds { log_start, local_start, tier, end, epoch, is_settled } =
        match reader.bounds(now_ms) {
            Ok(bounds) => bounds,
            Err(error) => return Lookup::Done(failed(error.code())),
        };
    let is_debugging = reader.source == ReadFrom::AnyReplica;
    let is_settled = is_settled || is_debugging;
    let with_epoch =
        |offset: Offset| found(offset.0, -1, partitions.known_epoch(reader.partition, &bounds, offset));
    let uploaded = tier.and_then(|tier| tier.uploaded);
    Lookup::Done(match timestamp {
        LATEST | MAX_TIMESTAMP if !is_settled => not_available(version),
        // As in Kafka, tools are told the end of this replica's log, committed or not.
        LATEST if is_debugging => {
            found(reader.partition.observe(|log, _| log.end_offset()).unwrap_or(end).0, -1, epoch)
        }
        LATEST => found(end.0, -1, epoch),
        EARLIEST => with_epoch(log_start),
        EARLIEST_LOCAL => found(local_start.0.0, -1, local_start.1),
        LATEST_TIERED => match uploaded {
            Some(uploaded) => found(uploaded.end.0 - 1, -1, uploaded.end_epoch),
            None => found(-1, -1, LeaderEpoch::NONE),
        },
        EARLIEST_PENDING_UPLOAD if tier.is_none() => found(-1, -1, LeaderEpoch::NONE),
        EARLIEST_PENDING_UPLOAD => with_epoch(uploaded.map_or(log_start, |it| it.end.max(log_start))),
        _ => {
            let lookup = reader.by_time((timestamp != MAX_TIMESTAMP).then_some(timestamp));
            return Lookup::ByTime(
                lookup,
                Visible { below: reader.is_read_committed.then_some(end), is_settled },
            );
        }
    })
}

impl Visible {
    fn answer(
        self,
        result: Result<Option<TimestampOffset>, ErrorCode>,
        version: i16,
    ) -> ListOffsetsPartitionResponse {
        match result {
            Ok(Some(record)) if self.below.is_none_or(|below| record.offset < below) => {
                found(record.offset.0, record.timestamp, record.leader_epoch)
            }
            Ok(_) if !self.is_settled => not_available(version),
            Ok(_) => found(-1, -1, LeaderEpoch::NONE),
            Err(code) => failed(code),
        }
    }
}

/// A new leader does not know yet what was committed before it led (KIP-207). Until then, only records that it knows to be committed are
/// found by timestamp.
fn not_available(version: i16) -> ListOffsetsPartitionResponse {
    let is_known = version >= OFFSET_NOT_AVAILABLE_SINCE;
    failed(if is_known { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable })
}

fn found(offset: i64, timestamp: i64, epoch: LeaderEpoch) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { offset, timestamp, leader_epoch: epoch.0, ..Default::default() }
}

fn failed(code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { error_code: code.code(), ..Default::default() }
}
