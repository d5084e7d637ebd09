//! AppendBatches, an API of Ottla's own: appends batches of another log at their own offsets to a closed topic. As with Produce, the
//! connection's own task checks and appends them, and goes on with the next request while the commit is pending.

use std::future::poll_fn;
use std::iter::once;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_records::api::call::Call;
use ottla_broker_records::api::records::produce::NOT_IN_TIME;
use ottla_broker_records::api::request::{RawRequest, decode};
use ottla_broker_records::api::state::State;
use ottla_broker_replicas::disks::slow::{ReadTurn, blocking, write_turn};
use ottla_cluster::image::MetadataImage;
use ottla_partition::append::Appended;
use ottla_partition::copied::CopiedBatches;
use ottla_partition::{Partition, PartitionError};
use ottla_process::audit::audited;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batches;
use ottla_protocol::wire::Records;
use ottla_transport::server::Reply;
use tokio::time::{Instant, timeout_at};

use crate::api::guard::{Guarded as _, Verdict};
use crate::api::records::delete_records::wait_for_replicas;
use crate::api::topics::alter_copies::own_records_text;

/// A code for the client, and its text.
struct Refusal(ErrorCode, Option<String>);

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self(code, None)
    }
}

impl From<PartitionError> for Refusal {
    fn from(error: PartitionError) -> Self {
        Self(error.code(), Some(error.to_string()))
    }
}

impl Refusal {
    fn into_response(self) -> AppendBatchesResponse {
        let (error_code, error_message) = (self.0.code(), self.1.map(Into::into));
        AppendBatchesResponse { error_code, error_message, ..Default::default() }
    }
}

/// What is left of a request after the append. It does not keep the request's frame in memory.
struct PendingCopy {
    partition: Arc<Partition>,
    appended: Appended,
    copy_epoch: i32,
    log_start: Offset,
    deadline: Instant,
}

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader, .. } = raw;
    let mut request: AppendBatchesRequest = decode(reader, call.version)?;
    let image = state.image();
    let access = state.authorization.access(connection, call.key, call.rights, || image.clone());
    if let Some(Verdict::Refused(response)) = access.map(|access| request.guard(&access, call.version)) {
        return Ok(call.reply(&response));
    }
    Ok(match find_partition(state, &image, &request) {
        Err(refusal) => call.reply(&refusal.into_response()),
        Ok(partition) if partition.is_on_slow_disk() => Reply::hold(async move {
            let _turn = write_turn(&call.state.partitions.logs, &partition).await;
            answer(call, partition, &request)
        }),
        Ok(partition) => answer(call, partition, &request),
    })
}

fn find_partition(
    state: &State,
    image: &MetadataImage,
    request: &AppendBatchesRequest,
) -> Result<Arc<Partition>, Refusal> {
    let topic = image.topic_by_id(&request.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    // An open partition cannot tell a claim that has ended from one that it has not heard of yet.
    match &topic.copy {
        Some(copy) if copy.epoch < request.copy_epoch => Err(PartitionError::NotLeader.into()),
        Some(copy) if !copy.stage.is_closed() => {
            Err(PartitionError::CopyFenced("the topic is open: its copy has ended".to_owned()).into())
        }
        _ => Ok(state.partitions.partition(topic, request.partition_index)?),
    }
}

fn answer(call: Call, partition: Arc<Partition>, request: &AppendBatchesRequest) -> Reply {
    let change = call.audit(request);
    match append(&call.state, call.connection.id(), partition, request) {
        Ok(pending) => Reply::acknowledgement(async move {
            let response = pending.finish(&call.state).await;
            call.frame(&audited(change, response.unwrap_or_else(Refusal::into_response)))
        }),
        Err(refusal) => call.reply(&audited(change, refusal.into_response())),
    }
}

fn append(
    state: &State,
    connection_id: u64,
    partition: Arc<Partition>,
    request: &AppendBatchesRequest,
) -> Result<PendingCopy, Refusal> {
    let records: &[u8] = if let Records::Bytes(bytes) = &request.records { bytes } else { &[] };
    let batches = CopiedBatches::verify(records)?;
    // A request that only asks is how a copy finds such records, and then releases the topic.
    if !records.is_empty() || request.log_start_offset > 0 {
        check_protection(&state.image(), &partition, request)?;
    }
    let (copy_epoch, started) = (request.copy_epoch, Instant::now());
    let appended = partition.append_copied(copy_epoch, Offset(request.from_offset), &batches, now_ms())?;
    let took = started.elapsed();
    // Batches that the log had already do not count.
    let headers = Batches::new(records).flatten().map(|batch| batch.header().clone());
    let mut new = headers.filter(|header| header.next_offset() > appended.base_offset).peekable();
    if new.peek().is_some() {
        state.metrics.append.observe(took);
    }
    let mut written = Traffic::default();
    for header in new {
        state.metrics.count_appended(header.size_bytes(), header.records_count);
        written = written.plus(Traffic::written(&header));
    }
    state.tallies().appended(&partition, written, appended.base_offset);
    state.tallies().client(connection_id, written);
    let deadline = started + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    Ok(PendingCopy { partition, appended, copy_epoch, log_start: Offset(request.log_start_offset), deadline })
}

fn check_protection(
    image: &MetadataImage,
    partition: &Partition,
    request: &AppendBatchesRequest,
) -> Result<(), Refusal> {
    let topic = image.topic_by_id(&request.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    if !image.is_protected(&topic.name) {
        return Ok(());
    }
    // The partition hears of a change before the image does.
    let copy = topic
        .copy
        .as_ref()
        .filter(|copy| copy.epoch >= request.copy_epoch)
        .ok_or(PartitionError::NotLeader)?;
    // A failback keeps the topic's own records on purpose, and a sealed partition refuses by itself.
    if !copy.is_failback && !topic.is_sealed() && partition.has_own_records(request.copy_epoch, now_ms())? {
        return Err(Refusal(ErrorCode::PolicyViolation, Some(own_records_text(&topic.name))));
    }
    Ok(())
}

impl PendingCopy {
    /// Waits for the commit, and then raises the log's start on all replicas.
    async fn finish(self, state: &State) -> Result<AppendBatchesResponse, Refusal> {
        let Self { partition, appended, copy_epoch, log_start, deadline } = self;
        let mut commit = partition.committed(&appended).or_too_few_replicas();
        let mut turn = ReadTurn::default();
        let finish = || partition.finish_copied(copy_epoch, &appended, log_start, now_ms());
        let finished = poll_fn(|context| -> Poll<Result<_, PartitionError>> {
            let _turn = ready!(turn.poll(context, &state.partitions.logs, once(&partition)));
            ready!(Pin::new(&mut commit).poll(context))?;
            if log_start <= appended.log_start_offset {
                return Poll::Ready(Ok((finish()?, None)));
            }
            // A new start renames segments and writes a checkpoint.
            let raise = || partition.copied_start_request(copy_epoch, &appended, log_start, now_ms());
            Poll::Ready(blocking(|| Ok((finish()?, raise()?))))
        });
        let late = |_| Refusal(ErrorCode::RequestTimedOut, Some(NOT_IN_TIME.to_owned()));
        let (mut bounds, raise) = timeout_at(deadline, finished).await.map_err(late)??;
        if let Some(raise) = raise {
            let codes =
                timeout_at(deadline, state.controller.alter_tiers(&[raise], &[])).await.map_err(late)?;
            // If the controller refuses, the leadership or the topic has changed. The client finds out how.
            if codes.map_err(|_| ErrorCode::RequestTimedOut)? != [ErrorCode::None] {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            bounds = blocking(finish)?;
        }
        // Only when the start has moved: a replica that is offline would otherwise hold up every request.
        if bounds.log_start_offset > appended.log_start_offset {
            wait_for_replicas(state, &partition, bounds.log_start_offset, deadline).await?;
        }
        state.controller.check_ends(&partition)?;
        Ok(AppendBatchesResponse {
            log_start_offset: bounds.log_start_offset.0,
            log_end_offset: bounds.log_end_offset.0,
            first_open_offset: bounds.first_open_offset.map_or(-1, |offset| offset.0),
            ..Default::default()
        })
    }
}
