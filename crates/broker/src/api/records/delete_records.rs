//! DeleteRecords: raises the start offsets of logs. The response is sent when the new start offsets are in the checkpoint on disk and, as
//! in Kafka, all replicas on serving brokers have deleted as much. Eligible replicas must have done so, too, even on fenced brokers: they
//! may lead next, and the records would reappear.
//!
//! The start of a tiered partition is raised by the controller, and its replicas follow the metadata. That needs no request to the bucket.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_cluster::limits::TIER_CHANGES_PER_REQUEST_MAX;
use ottla_cluster::tiering::{TierChange, TierRequest};
use ottla_partition::Partition;
use ottla_partition::wait::Waiter;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopic, DeleteRecordsTopicResult,
};
use ottla_protocol::ids::Offset;
use tokio::time::Instant;

/// A partition and the new start offset of its log.
type Deleted = Result<(Arc<Partition>, Offset), ErrorCode>;

/// Answers DeleteRecords.
pub(crate) async fn handle(
    Context { state, .. }: Context,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let request = detached(request);
    let deadline = Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    commit_acknowledged(&state, &request, deadline).await;
    // This renames segments and syncs directories, so the thread's other connections are served meanwhile.
    let (mut deleted, tiered) = tokio::task::block_in_place(|| delete(&state, &request));
    raise_tiered(&state, &tiered, &mut deleted).await;
    if deleted.iter().any(Result::is_ok) && !state.checkpoint_start_offsets().await {
        deleted.iter_mut().filter(|d| d.is_ok()).for_each(|d| *d = Err(ErrorCode::KafkaStorageError));
    }
    let mut deleted = deleted.into_iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (asked, deleted) in topic.partitions.iter().zip(&mut deleted) {
            let low_watermark = match deleted {
                Ok((partition, start)) => wait_for_replicas(&state, &partition, start, deadline).await,
                Err(code) => Err(code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: asked.partition_index,
                low_watermark: low_watermark.map_or(-1, |offset| offset.0),
                error_code: low_watermark.err().unwrap_or(ErrorCode::None).code(),
                ..Default::default()
            });
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions, ..Default::default() });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// A copy that does not keep the request's frame in memory while it waits.
fn detached(request: DeleteRecordsRequest) -> DeleteRecordsRequest {
    let topics = request.topics.into_iter().map(|topic| DeleteRecordsTopic {
        name: topic.name.detached(),
        partitions: topic.partitions,
        ..Default::default()
    });
    DeleteRecordsRequest { topics: topics.collect(), timeout_ms: request.timeout_ms, ..Default::default() }
}

/// Raises the start offsets of the logs here, in the order of the request. For those of tiered partitions it also returns what the
/// controller has to do, with their places in that order.
fn delete(state: &State, request: &DeleteRecordsRequest) -> (Vec<Deleted>, Vec<(usize, TierRequest)>) {
    let (image, now_ms, mut tiered) = (state.image(), now_ms(), Vec::new());
    let asked = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    let delete = |(place, (topic, asked)): (usize, (&DeleteRecordsTopic, &DeleteRecordsPartition))| {
        let partition = state.partitions.partition_by_name(&image, &topic.name, asked.partition_index)?;
        if image.is_protected(&topic.name) {
            return Err(ErrorCode::PolicyViolation);
        }
        let offset = Offset(asked.offset);
        let checked = partition.check_deletion(offset, now_ms).map_err(|error| error.code())?;
        let before = partition.published_bounds();
        let start = match checked {
            Some(raise @ TierRequest { change: TierChange::RaiseStart(start), .. }) => {
                tiered.push((place, raise));
                start
            }
            Some(_) | None => partition.delete_records(offset, now_ms).map_err(|error| error.code())?,
        };
        state.tallies().start_moved(&partition, before);
        Ok((partition, start))
    };
    (asked.enumerate().map(delete).collect(), tiered)
}

/// Has the controller raise the starts of `tiered` partitions, and enters its refusals in `deleted`.
async fn raise_tiered(state: &State, tiered: &[(usize, TierRequest)], deleted: &mut [Deleted]) {
    for some in tiered.chunks(TIER_CHANGES_PER_REQUEST_MAX) {
        let (places, raises): (Vec<_>, Vec<_>) = some.iter().copied().unzip();
        let codes = state.controller.alter_tiers(&raises, &[]).await;
        for (number, place) in places.into_iter().enumerate() {
            match codes.as_ref().map(|codes| codes.get(number)) {
                Ok(Some(ErrorCode::None)) => {}
                // The leadership or the topic has changed meanwhile. The client finds out how.
                Ok(_) => deleted[place] = Err(ErrorCode::NotLeaderOrFollower),
                Err(_) => deleted[place] = Err(ErrorCode::RequestTimedOut),
            }
        }
    }
}

/// Waits until no serving or eligible replica has records below `start`, and returns the low watermark.
pub(super) async fn wait_for_replicas(
    state: &State,
    partition: &Arc<Partition>,
    start: Offset,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let mut images = state.partitions.images.clone();
    loop {
        let image = images.borrow_and_update().clone();
        let serving = |id| image.serving_epoch(id);
        let waiter = Waiter::new();
        let low = partition.as_leader().low_watermark(start, &waiter, &serving, now_ms());
        let low = low.map_err(|error| error.code())?;
        if low >= start {
            return Ok(low);
        }
        tokio::select! {
            () = waiter.woken() => {}
            // A fenced broker no longer counts, unless its replica is eligible. An error means that this broker stops.
            changed = images.changed() => changed.map_err(|_| ErrorCode::NotLeaderOrFollower)?,
            () = tokio::time::sleep_until(deadline) => return Err(ErrorCode::RequestTimedOut),
        }
    }
}

/// Waits until acknowledged records are visible, so that they can be deleted. Where that depends on followers it may take forever, so the
/// wait ends at the deadline.
async fn commit_acknowledged(state: &State, request: &DeleteRecordsRequest, deadline: Instant) {
    let image = state.image();
    let mut ends = Vec::new();
    for topic in &request.topics {
        for asked in &topic.partitions {
            let partition = state.partitions.partition_by_name(&image, &topic.name, asked.partition_index);
            let end =
                |partition: Arc<Partition>| Some((partition.commit_log_end()?, partition.commits_alone()));
            ends.extend(partition.ok().and_then(end));
        }
    }
    for (end, commits_alone) in ends {
        // The response shows if the leadership has ended meanwhile, or if records are still not visible.
        if commits_alone {
            end.await.ok();
        } else {
            tokio::time::timeout_at(deadline, end).await.ok();
        }
    }
}
