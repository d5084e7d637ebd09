//! ListOffsets: finds the earliest offset, the latest, the one with the highest timestamp, or the first at or after a timestamp.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::append::PendingCommit;
use ottla_partition::read::ReadFrom;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::wire::Str;
use ottla_transport::server::Reply;

use crate::api::records::fetch::{DEBUGGING_REPLICA_ID, READ_COMMITTED};
use crate::api::request::RawRequest;
use crate::api::state::State;
use crate::clock::now_ms;
use crate::handler_response::HandlerResponse;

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

/// Who asks, which determines where a log ends for them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    /// At the high watermark.
    Uncommitted,
    /// At the last stable offset.
    Committed,
    /// A tool that compares replicas: at the end of this one.
    Debugging,
}

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let (state, version, connection) = (raw.state.clone(), raw.call.version, raw.connection.clone());
    raw.respond(move |_, request: ListOffsetsRequest| {
        let unsettled = unsettled(&state, &request);
        let reads_records = reads_records(&request);
        let (answering, connection_id) = (state.clone(), connection.id());
        let answer = move || handle(&answering, connection_id, &request, version);
        if unsettled.is_empty() && !reads_records {
            return HandlerResponse::Now(answer());
        }
        HandlerResponse::Later(Box::pin(async move {
            for end in unsettled {
                // If the leadership ended meanwhile, the response shows it.
                end.await.ok();
            }
            if !reads_records {
                return answer();
            }
            state.work_queues.lookups.run_blocking(connection.client(), answer).await
        }))
    })
}

/// Commits to wait for before responding: the unsynced ends of the logs for which more than the start offset is requested.
pub(crate) fn unsettled(state: &State, request: &ListOffsetsRequest) -> Vec<PendingCommit> {
    let image = state.image();
    let mut unsettled = Vec::new();
    for topic in &request.topics {
        for asked in topic
            .partitions
            .iter()
            .filter(|asked| asked.timestamp >= LATEST || asked.timestamp == MAX_TIMESTAMP)
        {
            let partition = state.partitions.partition_by_name(&image, &topic.name, asked.partition_index);
            // With followers the wait would have no bound: there, as in Kafka, a record is not visible after acks=1 alone.
            let alone = partition.ok().filter(|partition| partition.commits_alone());
            unsettled.extend(alone.and_then(|partition| partition.commit_log_end()));
        }
    }
    unsettled
}

/// Whether the request searches by timestamp. That reads and decompresses records, which must not happen on a thread that serves
/// connections.
pub(crate) fn reads_records(request: &ListOffsetsRequest) -> bool {
    let mut asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    asked.any(|asked| asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP)
}

/// Answers ListOffsets.
fn handle(
    state: &State,
    connection_id: u64,
    request: &ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    let image = state.image();
    let now_ms = now_ms();
    let twice = named_twice(request);
    let reader = match request.isolation_level {
        _ if request.replica_id == DEBUGGING_REPLICA_ID => Reader::Debugging,
        READ_COMMITTED => Reader::Committed,
        _ => Reader::Uncommitted,
    };
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let partition = state.partitions.partition_by_name(&image, &topic.name, asked.partition_index);
            let tells_end = asked.timestamp >= LATEST || asked.timestamp == MAX_TIMESTAMP;
            let partition = partition.and_then(|found| match tells_end && reader != Reader::Debugging {
                true => state.controller.check_ends(&found).map(|()| found),
                false => Ok(found),
            });
            let mut answer = match partition {
                _ if twice.contains(&(&topic.name, asked.partition_index)) => {
                    failed(ErrorCode::InvalidRequest)
                }
                Ok(partition) => {
                    let answer = look_up(&partition, asked, reader, version, now_ms);
                    if asked.timestamp == LATEST && answer.error_code == 0 {
                        state.observations.listed_end(connection_id, partition.key(), Offset(answer.offset));
                    }
                    answer
                }
                Err(code) => failed(code),
            };
            answer.partition_index = asked.partition_index;
            partitions.push(answer);
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..Default::default() });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

/// Partitions that are named more than once. They are refused as in Kafka, since each search by timestamp costs a read.
fn named_twice(request: &ListOffsetsRequest) -> HashSet<(&Str, i32)> {
    let topics = request.topics.iter();
    let named = topics
        .flat_map(|topic| topic.partitions.iter().map(move |asked| (&topic.name, asked.partition_index)));
    let mut once = HashSet::new();
    named.filter(|partition| !once.insert(*partition)).collect()
}

fn look_up(
    partition: &Arc<Partition>,
    asked: &ListOffsetsPartition,
    reader: Reader,
    version: i16,
    now_ms: i64,
) -> ListOffsetsPartitionResponse {
    let is_debugging = reader == Reader::Debugging;
    let source =
        if is_debugging { ReadFrom::AnyReplica } else { LeaderEpoch(asked.current_leader_epoch).into() };
    let oldest_version = match asked.timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        unknown if unknown < EARLIEST_PENDING_UPLOAD => i16::MAX,
        _ => 0,
    };
    if version < oldest_version {
        return failed(ErrorCode::UnsupportedVersion);
    }
    let bounds = match partition.bounds(source, now_ms) {
        Ok(bounds) => bounds,
        Err(error) => return failed(error.code()),
    };
    // A new leader does not know yet what was committed before it led (KIP-207). Until then, only records that it knows to be committed are
    // found by timestamp.
    let not_available = || {
        let is_known = version >= OFFSET_NOT_AVAILABLE_SINCE;
        failed(if is_known { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable })
    };
    let is_settled = bounds.is_settled || is_debugging;
    let is_visible = |offset| reader != Reader::Committed || offset < bounds.last_stable_offset;
    match asked.timestamp {
        LATEST | MAX_TIMESTAMP if !is_settled => not_available(),
        // As in Kafka, tools are told the end of this replica's log, committed or not.
        LATEST if is_debugging => {
            let end = partition.observe(|log, _| log.end_offset()).unwrap_or(bounds.high_watermark);
            found(end.0, -1, bounds.epoch)
        }
        LATEST if reader == Reader::Committed => found(bounds.last_stable_offset.0, -1, bounds.epoch),
        LATEST => found(bounds.high_watermark.0, -1, bounds.epoch),
        EARLIEST | EARLIEST_LOCAL => found(bounds.log_start_offset.0, -1, bounds.start_epoch),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => found(-1, -1, LeaderEpoch::NONE),
        timestamp => {
            let by_time = (timestamp != MAX_TIMESTAMP).then_some(timestamp);
            match partition.find_by_time(by_time, source, now_ms) {
                Ok(Some(record)) if is_visible(record.offset) => {
                    found(record.offset.0, record.timestamp, record.leader_epoch)
                }
                Ok(_) if !is_settled => not_available(),
                Ok(_) => found(-1, -1, LeaderEpoch::NONE),
                Err(error) => failed(error.code()),
            }
        }
    }
}

fn found(offset: i64, timestamp: i64, epoch: LeaderEpoch) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { offset, timestamp, leader_epoch: epoch.0, ..Default::default() }
}

fn failed(code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { error_code: code.code(), ..Default::default() }
}
