//! Handles Produce: validates batches before any lock, appends on the connection's own task, and responds according to acks.
//!
//! 1. The handler splits the request by partition. `protocol::records` checks every batch before any lock is
//!    taken. Batches that are costly to decompress wait for a turn, and hold back the connection's next
//!    requests (`DeferredProduce`).
//! 2. `Partition::append_as_leader` runs on the same task, under the partition's mutex. It checks epoch,
//!    producer and sequence, assigns offsets, and appends the patched header and the unchanged payload
//!    (`Log::append_as`): to the segment's write buffer if the batch is small and waits for a sync, otherwise
//!    by one write. All readers see the buffer through `SegmentFile`. If the directory's appends were slow
//!    lately (`WritePace`), the request first waits for a turn, and whoever writes or waits for the mutex
//!    leaves the runtime's worker (`disks/slow.rs`). It also waits while the partition outruns the disk.
//! 3. At the end of the request, `SyncBatch` wakes the followers and hands all its partitions to the
//!    directory's `partition::commit`. That has no threads: it decides by measured cost whether a group
//!    shares a frame of `storage::journal`, and `disks/syncs.rs` or the simulation runs the `Job`, which
//!    syncs without the partitions' locks and then moves their high watermarks. The committer also decides
//!    when write buffers go to their segments, and when a file of the journal is recycled. The journal is
//!    replayed before any log is recovered. A producer that waits for each response may have the `Job` run
//!    on its connection's thread (`SyncBatch::sync_here`).
//! 4. `ProduceReply::answer` replies immediately (acks=1), or when `Partition::committed` allows it
//!    (acks=all). After a stall of the process, acks=1 waits until the broker knows that it still leads
//!    (`produce_lease`).
//!
//! An entry of the relay first takes out the batches that it forwards (`relay/produce.rs`).

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_node::membership::lease::Lease;
use ottla_broker_replicas::disks::slow::write_turn;
use ottla_broker_replicas::disks::syncs::SyncBatch;
use ottla_broker_replicas::partitions::produce_rules::ProduceRules;
use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::is_internal;
use ottla_cluster::zones::RelayRoute;
use ottla_partition::append::{Acks, PendingCommit};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::{
    BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, ProduceRequest,
    ProduceResponse, TopicProduceData, TopicProduceResponse,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{
    BatchHeader, CompressionType, SentBatch, ValidateError, ValidateErrorKind, Validated,
};
use ottla_protocol::wire::{Message as _, Records};
use ottla_storage::directory::SLOW_WRITE;
use ottla_transport::server::{ClientKey, ConnectionInfo, Reply};

use crate::api::call::Call;
use crate::api::records::produce_audit;
use crate::api::records::produce_guard;
use crate::api::records::produce_lease::{self, UnconfirmedWrites};
use crate::api::records::produce_old;
use crate::api::records::produce_reply::{AwaitCommit, AwaitedPartition};
pub use crate::api::records::produce_reply::{NOT_IN_TIME, ProduceReply};
use crate::api::records::produce_schemas::{self, Inspector, Lack, Lookup};
use crate::api::records::produce_transactional::{self, Verified};
use crate::api::relay::produce as relay;
use crate::api::request::RawRequest;
use crate::api::request::decode;
use crate::api::state::State;
use crate::api::verdict::{ResponseCompletion, Verdict};
use crate::limits::{
    BATCH_SCHEMAS_TIME_MAX, COMPRESSED_INLINE_BYTES_MAX, DECOMPRESSED_INLINE_BYTES, IDEMPOTENT_COMMIT_WAIT,
    INLINE_EXPANSION, RECORD_FAULTS_MAX, REQUEST_INLINE_BYTES_MAX,
};

/// Oldest Produce version that may carry zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// First Produce version that names topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// Error text for a batch that takes more than [`BATCH_SCHEMAS_TIME_MAX`].
const TOO_COSTLY: &str =
    "checking the records against their schemas took too long, and none was stored: send smaller batches";

/// How a request has arrived.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    pub connection: &'a Arc<ConnectionInfo>,
    pub received: Instant,
    /// The connection has nothing else to do until it gets the response; see [`SyncBatch::sync_here`].
    pub may_sync_here: bool,
}

/// Where batches are checked, and how much work that may take.
#[derive(Clone, Copy)]
enum CheckMode {
    /// On the connection's thread, while other connections wait. The number is how many bytes may still be decompressed.
    Inline(u64),
    /// After waiting for a turn, while only this connection waits. One batch may take any amount of work.
    Queued,
}

/// What a request has to wait for before its next batch.
enum Obstacle {
    /// A new lease, before the first batch.
    Lease,
    /// The coordinator of its transaction.
    Verification(HandlerResponse<Verified>),
    /// A turn to check the batch, which takes more work than a connection's thread may do.
    Check,
    /// The schema registry, which may lack a new schema of the batch.
    Registry,
    /// A turn to append to this partition.
    SlowDisk(Arc<Partition>),
}

/// A request that is handled in part.
struct ProduceProgress {
    connection: Arc<ConnectionInfo>,
    /// What was appended so far.
    written: Cell<Traffic>,
    image: Arc<MetadataImage>,
    request: ProduceRequest,
    version: i16,
    acks: Acks,
    /// With acks=1, the lease when the request arrived.
    lease: Option<Lease>,
    /// The metadata before the first append, if the request has waited for a new lease. Otherwise that is `image`.
    image_of_lease: Option<Arc<MetadataImage>>,
    verified: Verified,
    /// Whether the schema registry has caught up since the request arrived, once that was tried; the error is the client's text.
    caught_up: Option<Result<(), String>>,
    /// Results of the topics that are done.
    response: ProduceResponse,
    /// Results so far of the next topic's partitions.
    answers: Vec<PartitionProduceResponse>,
    /// The next batch, if it was checked before it waited for a slow disk.
    checked: Option<Validated>,
    /// Commits that the response has to wait for.
    commits: Vec<AwaitedPartition>,
    /// How many more invalid records the response may list.
    faults_left: usize,
    wait_max: Duration,
    /// Adds the results for partitions that the client has no right to.
    rest: Option<ResponseCompletion<ProduceResponse>>,
}

/// A request that cannot continue immediately.
pub struct DeferredProduce {
    state: Arc<State>,
    progress: ProduceProgress,
    obstacle: Obstacle,
}

pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, mut call, connection, reader, client_id } = raw;
    let mut request: ProduceRequest = decode(reader, call.version)?;
    if let Some(batch) = produce_audit::events_of_broker(&call, &request) {
        return Ok(produce_audit::serve(call, batch));
    }
    call.set_subject(request.subject());
    if let Some(format) = produce_old::old_format(&request) {
        let sent = format_args!("messages in format {format}, and only record batches (format 2) are stored");
        state.old_clients.name(connection, client_id.map(|id| id.as_str()), sent);
    }
    let image = state.image();
    let access = state.authorization.access(connection, ApiKey::Produce, call.rights, || image.clone());
    let access = access.filter(|_| !produce_guard::is_dead_letters_of_broker(&call, &request, &image));
    let verdict =
        access.map_or(Verdict::Allowed, |access| produce_guard::guard(&mut request, &access, call.version));
    let rest = match verdict {
        Verdict::Allowed => None,
        Verdict::PartlyAllowed(rest) => Some(rest),
        Verdict::Refused(response) => {
            return Ok(ProduceReply::refused(&request, response).answer(call));
        }
    };
    if connection.forwarder().is_some() && !relay::resolve(state, &mut request) {
        return Ok(Reply::hold(async move {
            relay::reload(&call, &mut request).await;
            serve_permitted(call, image, request, rest)
        }));
    }
    Ok(serve_permitted(call, image, request, rest))
}

fn serve_permitted(
    call: Call,
    image: Arc<MetadataImage>,
    mut request: ProduceRequest,
    rest: Option<ResponseCompletion<ProduceResponse>>,
) -> Reply {
    let (connection, forwarded) = (&call.connection, relay::forward(&call, &image, &mut request));
    // A request quota would be charged with the time of the sync.
    let may_sync_here = !connection.is_pipelining() && call.meter.is_none();
    let arrival = Arrival { connection, received: call.received, may_sync_here };
    match handle(&call.state, arrival, image, request, call.version, rest) {
        Ok(produced) => produced.answer_with(forwarded, call),
        Err(deferred) => {
            let client = connection.client();
            Reply::hold(async move { deferred.finish(client).await.answer_with(forwarded, call) })
        }
    }
}

/// Handles Produce up to the append. `image` is the metadata by which the client's rights were checked: newer metadata may contain topics
/// for which they were not. `rest` completes the response.
///
/// # Errors
/// The remaining part of the request. Its future must hold back the connection's next requests.
pub fn handle(
    state: &Arc<State>,
    Arrival { connection, received, may_sync_here }: Arrival<'_>,
    image: Arc<MetadataImage>,
    request: ProduceRequest,
    version: i16,
    rest: Option<ResponseCompletion<ProduceResponse>>,
) -> Result<ProduceReply, Box<DeferredProduce>> {
    let acks = match request.acks {
        // A commit promises that all of the transaction's records are kept.
        0 | 1 if request.transactional_id.is_none() => Acks::Leader,
        -1..=1 => Acks::All,
        _ => {
            let response = refuse_all(&request, ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1");
            return Ok(ProduceReply::Now(response).completed(rest));
        }
    };
    let lease = (acks == Acks::Leader && request.acks == 1).then(|| state.controller.leases().current());
    let mut progress = ProduceProgress {
        connection: connection.clone(),
        written: Cell::default(),
        image,
        wait_max: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
        request,
        version,
        acks,
        lease,
        image_of_lease: None,
        verified: Verified::NoId,
        caught_up: None,
        response: ProduceResponse::default(),
        answers: Vec::new(),
        checked: None,
        commits: Vec::new(),
        faults_left: RECORD_FAULTS_MAX,
        rest,
    };
    if lease.is_some_and(|lease| produce_lease::has_ended(state, lease, received))
        && produce_lease::has_other_candidates(state, &progress.image, &progress.request, version)
    {
        return Err(Box::new(DeferredProduce { state: state.clone(), progress, obstacle: Obstacle::Lease }));
    }
    if let Some(id) = &progress.request.transactional_id {
        match produce_transactional::verify(state, &progress.image, &progress.request, id, version) {
            HandlerResponse::Now(verified) => progress.verified = verified,
            later => {
                let obstacle = Obstacle::Verification(later);
                return Err(Box::new(DeferredProduce { state: state.clone(), progress, obstacle }));
            }
        }
    }
    match progress.advance(state, CheckMode::Inline(REQUEST_INLINE_BYTES_MAX)) {
        Ok(syncs) => {
            if may_sync_here && progress.may_block() {
                syncs.sync_here();
            } else {
                drop(syncs);
            }
            Ok(progress.finish(state))
        }
        Err(obstacle) => Err(Box::new(DeferredProduce { state: state.clone(), progress, obstacle })),
    }
}

impl DeferredProduce {
    /// Handles the remaining part. Turns limit how many batches are decompressed or decoded, or wait for a slow disk, simultaneously.
    pub async fn finish(self: Box<Self>, client: ClientKey) -> ProduceReply {
        let Self { state, mut progress, mut obstacle } = *self;
        let inline = CheckMode::Inline(REQUEST_INLINE_BYTES_MAX);
        loop {
            let advanced = match obstacle {
                Obstacle::Lease => {
                    // The request keeps the lease that has ended, so that `UnconfirmedWrites` checks its partitions in any case.
                    state.controller.await_lease().await;
                    progress.image_of_lease = Some(state.image());
                    progress.advance(&state, inline)
                }
                Obstacle::Verification(verifying) => {
                    progress.verified = verifying.ready().await;
                    progress.advance(&state, inline)
                }
                Obstacle::Registry => {
                    let unavailable =
                        |why| format!("the topic validates schemas, and the registry is unavailable: {why}");
                    progress.caught_up = Some(state.registry.catch_up().await.map(drop).map_err(unavailable));
                    progress.advance(&state, inline)
                }
                Obstacle::Check => {
                    let _permit = state.work_queues.decompressions.acquire(client.clone()).await;
                    tokio::task::block_in_place(|| progress.advance(&state, CheckMode::Queued))
                }
                Obstacle::SlowDisk(partition) => {
                    let _turn = write_turn(&state.partitions.logs, &partition).await;
                    progress.advance(&state, inline)
                }
            };
            match advanced.map(drop) {
                Ok(()) => return progress.finish(&state),
                Err(next) => obstacle = next,
            }
        }
    }
}

impl ProduceProgress {
    /// Whether the connection may stand still until the request's sync has ended, even if the disk hangs: the client has no other
    /// broker to be sent to, and expects no early time-out.
    fn may_block(&self) -> bool {
        !self.commits.is_empty()
            && self.wait_max >= IDEMPOTENT_COMMIT_WAIT
            && self.image.brokers().nth(1).is_none()
    }

    /// Handles the remaining partitions, up to a batch that takes more work than `mode` allows or has yet to wait for a slow disk.
    /// Returns the syncs that have yet to be requested.
    fn advance<'a>(&mut self, state: &'a State, mut mode: CheckMode) -> Result<SyncBatch<'a>, Obstacle> {
        let directory_of = |partition: &Partition| state.partitions.logs.directory_of(partition.key());
        // A turn at a slow disk also covers the next partitions there while their appends are quick, so that they still share a sync.
        let mut turn: Option<(Option<usize>, Instant)> = None;
        let syncs = state.partitions.observer.syncs.batch();
        while let Some(topic) = self.request.topic_data.get(self.response.responses.len()) {
            let known = find_topic(state, &self.image, topic, self.version);
            self.answers.reserve_exact(topic.partition_data.len() - self.answers.len());
            while let Some(data) = topic.partition_data.get(self.answers.len()) {
                let (now_ms, checked) = (now_ms(), self.checked.take());
                let done = match find_partition(state, &known, topic, data, now_ms) {
                    Ok((served, partition)) => {
                        let rules = &served.rules;
                        let covers = |(directory, began): (_, Instant)| {
                            began.elapsed() < SLOW_WRITE && directory == directory_of(partition)
                        };
                        let is_slow = partition.is_on_slow_disk() || partition.outruns_disk();
                        let batch = match checked {
                            Some(batch) => {
                                turn = Some((directory_of(partition), Instant::now()));
                                Ok(batch)
                            }
                            None => match self.check(state, &mut mode, served, data, now_ms)? {
                                Ok(batch) if is_slow && !turn.is_some_and(covers) => {
                                    self.checked = Some(batch);
                                    return Err(Obstacle::SlowDisk(partition.clone()));
                                }
                                batch => batch,
                            },
                        };
                        batch
                            .inspect_err(|answer| note_refused(partition, &data.records, answer, now_ms))
                            .and_then(|batch| {
                                self.append(state, &syncs, (rules, partition), (data, &batch), now_ms)
                            })
                    }
                    Err(code) => Err(Box::new(failed(code, None))),
                };
                let mut answer = match done {
                    Ok((answer, None)) => answer,
                    Ok((answer, Some((commit, producer_id)))) => {
                        if producer_id != ProducerId::NONE {
                            self.wait_max = self.wait_max.max(IDEMPOTENT_COMMIT_WAIT);
                        }
                        self.commits.push(AwaitedPartition {
                            topic: self.response.responses.len(),
                            partition: self.answers.len(),
                            commit,
                        });
                        answer
                    }
                    Err(answer) => *answer,
                };
                answer.index = data.index;
                match self.faults_left.checked_sub(answer.record_errors.len()) {
                    Some(left) => self.faults_left = left,
                    // The error text quotes the first of them.
                    None => answer.record_errors = Vec::new(),
                }
                self.answers.push(answer);
            }
            // The name points into the request's frame, which must not stay in memory while the client waits for the disk.
            let name = if self.acks == Acks::All { topic.name.detached() } else { topic.name.clone() };
            self.response.responses.push(TopicProduceResponse {
                name,
                // Also in versions without it, for `note_writer`.
                topic_id: known.map_or(topic.topic_id, |served| served.id),
                partition_responses: std::mem::take(&mut self.answers),
                ..Default::default()
            });
        }
        Ok(syncs)
    }

    /// Checks one partition's batch, unless that takes more work than `mode` allows, or a newer state of the schema registry.
    fn check(
        &self,
        state: &State,
        mode: &mut CheckMode,
        topic: &ServedTopic,
        data: &PartitionProduceData,
        now_ms: i64,
    ) -> Result<Result<Validated, Box<PartitionProduceResponse>>, Obstacle> {
        if self.connection.forwarder().is_some() && relay::is_unresolved(data) {
            // All clients retry after this code, and know that nothing was appended.
            let text = "the leader cannot load the relayed object with these records";
            return Ok(Err(Box::new(failed(ErrorCode::NotEnoughReplicas, Some(text)))));
        }
        let Records::Bytes(bytes) = &data.records else {
            return Ok(Err(Box::new(failed(ErrorCode::InvalidRecord, Some("the partition has no records")))));
        };
        let mut options = topic.rules.options(self.version >= ZSTD_SINCE, now_ms);
        let batch = match SentBatch::read(bytes, &options) {
            Ok(batch) => batch,
            Err(error) => return Ok(Err(Box::new(invalid(&error)))),
        };
        let (is_compressed, has_turn) =
            (batch.codec() != CompressionType::None, matches!(mode, CheckMode::Queued));
        let takes_work = is_compressed || topic.rules.recompresses();
        if let CheckMode::Inline(left) = mode
            && takes_work
        {
            if bytes.len() > COMPRESSED_INLINE_BYTES_MAX {
                return Err(Obstacle::Check);
            }
            let (least, most) = DECOMPRESSED_INLINE_BYTES.into_inner();
            let bytes_max = (bytes.len() as u64 * INLINE_EXPANSION).clamp(least, most);
            *left = left.checked_sub(bytes_max).ok_or(Obstacle::Check)?;
            options.decompress_limit.bytes_max = bytes_max;
        }
        if has_turn && (takes_work || topic.rules.schemas.is_some()) {
            *mode = CheckMode::Inline(REQUEST_INLINE_BYTES_MAX);
        }
        let validated = match &topic.rules.schemas {
            None => batch.validate(&options),
            Some(rules) if !has_turn && produce_schemas::is_costly(rules) => return Err(Obstacle::Check),
            Some(rules) => {
                let (registry, is_caught_up) =
                    (state.registry.current().unwrap_or_default(), self.caught_up == Some(Ok(())));
                let turn_ends = has_turn.then(|| Instant::now() + BATCH_SCHEMAS_TIME_MAX);
                let mut inspector =
                    Inspector::new(Lookup { registry, is_caught_up, turn_ends, topic: &topic.name, rules });
                let validated = batch.validate_with(&options, Some(&mut |record| inspector.inspect(record)));
                match (inspector.lack, &self.caught_up) {
                    // A stalled machine may be the cause, so the refusal is not for good.
                    (Some(Lack::Time), _) if validated.is_ok() => {
                        return Ok(Err(Box::new(failed(ErrorCode::RequestTimedOut, Some(TOO_COSTLY)))));
                    }
                    (None | Some(Lack::Time), _) => {
                        state.metrics.schema_invalid_records.add(inspector.invalid_count);
                    }
                    (Some(Lack::Turn), _) => return Err(Obstacle::Check),
                    // All clients retry after this code, and know that nothing was appended.
                    (Some(Lack::Registry), Some(Err(why))) => {
                        return Ok(Err(Box::new(failed(ErrorCode::NotEnoughReplicas, Some(why)))));
                    }
                    (Some(Lack::Registry), _) => return Err(Obstacle::Registry),
                }
                validated
            }
        };
        // The batch is too large for this thread. Whether it is too large for the topic is decided when it has its turn.
        let is_too_much = |error: &ValidateError| error.kind == ValidateErrorKind::MessageTooLarge;
        if !has_turn && is_compressed && validated.as_ref().is_err_and(is_too_much) {
            return Err(Obstacle::Check);
        }
        Ok(validated.map_err(|error| Box::new(invalid(&error))))
    }

    /// Appends one partition's batch.
    fn append(
        &self,
        state: &State,
        syncs: &SyncBatch<'_>,
        (rules, partition): (&ProduceRules, &Arc<Partition>),
        (data, validated): (&PartitionProduceData, &Validated),
        now_ms: i64,
    ) -> Result<AppendedPartition, Box<PartitionProduceResponse>> {
        let started = Instant::now();
        let (header, payload) = (&validated.header, &validated.payload);
        let guard = if header.attributes.is_transactional() {
            let guard = self.verified.guard(partition, header, self.version, now_ms);
            guard.map_err(|(code, text)| match code {
                ErrorCode::PolicyViolation => {
                    let is_sealed =
                        state.image().topic_by_id(&partition.key().topic_id).is_some_and(|it| it.is_sealed());
                    Box::new(refused(if is_sealed {
                        &PartitionError::Sealed
                    } else {
                        &PartitionError::Closed
                    }))
                }
                _ => Box::new(failed(code, Some(text))),
            })?
        } else {
            None
        };
        let gather = |payload: &[u8], route: &RelayRoute| {
            Some(state.relay.objects.as_ref()?.offer(&[], payload, route)?.location)
        };
        let relaying =
            relay::arrived(state, &self.connection, partition.key().topic_id, (data, validated), &gather);
        let appended =
            partition.append_relaying(syncs, (header, payload), self.acks, guard, relaying, now_ms);
        let appended = appended.map_err(|error| Box::new(refused(&error)))?;
        if appended.duplicate_of.is_none() {
            state.metrics.appended(header.size_bytes(), header.records_count, started.elapsed());
            let traffic =
                state.tallies().produced(self.connection.id(), partition, header, appended.base_offset);
            self.written.set(self.written.get().plus(traffic));
        }
        let appended_ms = appended.duplicate_of.unwrap_or(header.max_timestamp);
        let log_append_time_ms = if rules.is_log_append_time() { appended_ms } else { -1 };
        let answer = PartitionProduceResponse {
            base_offset: appended.base_offset.0,
            log_append_time_ms,
            log_start_offset: appended.log_start_offset.0,
            ..Default::default()
        };
        let commit = (self.acks == Acks::All && !appended.is_committed)
            .then(|| (partition.committed(&appended).or_too_few_replicas(), header.producer_id));
        Ok((answer, commit))
    }

    fn finish(self, state: &State) -> ProduceReply {
        state.tallies().client(self.connection.id(), self.written.get());
        let Self { request, response, commits, wait_max, rest, lease, image, image_of_lease, .. } = self;
        let produced = if request.acks == 0 {
            ProduceReply::NoAnswer(response)
        } else if let Some(lease) = lease.filter(|it| produce_lease::has_ended(state, *it, Instant::now())) {
            ProduceReply::Unconfirmed(UnconfirmedWrites {
                response,
                lease,
                image: image_of_lease.unwrap_or(image),
            })
        } else if commits.is_empty() {
            ProduceReply::Now(response)
        } else {
            ProduceReply::Later(AwaitCommit::new(state, response, commits, wait_max))
        };
        produced.completed(rest)
    }
}

pub(crate) fn find_topic(
    state: &State,
    image: &MetadataImage,
    topic: &TopicProduceData,
    version: i16,
) -> Result<Arc<ServedTopic>, ErrorCode> {
    let known = if version >= TOPIC_IDS_SINCE {
        image.topic_by_id(&topic.topic_id).ok_or(ErrorCode::UnknownTopicId)
    } else {
        image.topic_by_name(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)
    };
    let known = known?;
    if is_internal(&known.name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    state.partitions.served(known)
}

/// Finds the partition of a batch. If this broker does not have it yet, the batch is refused and remembered. The partition is informed when
/// it exists, so that it does not accept the producer's next batches first.
fn find_partition<'a>(
    state: &State,
    known: &'a Result<Arc<ServedTopic>, ErrorCode>,
    topic: &TopicProduceData,
    data: &PartitionProduceData,
    now_ms: i64,
) -> Result<(&'a ServedTopic, &'a Arc<Partition>), ErrorCode> {
    let served = known.as_deref().map_err(|code| *code);
    let found = served.and_then(|served| Ok((served, served.partition(data.index)?)));
    match &found {
        Ok((_, partition)) => state.early_batches.hand_over(topic, partition, now_ms),
        Err(_) => state.early_batches.note(topic, data, now_ms),
    }
    found
}

/// Informs the partition about a refused batch, so that it does not append the following ones out of order. A batch that was corrupted in
/// transit, or could not be checked, is sent again; any other is refused for good. A corrupt header may name another producer, whose first
/// batches are then delayed by some seconds at worst.
fn note_refused(partition: &Partition, records: &Records, answer: &PartitionProduceResponse, now_ms: i64) {
    let Records::Bytes(bytes) = records else { return };
    let Ok(header) = BatchHeader::parse(bytes) else { return };
    if ErrorCode::from_code(answer.error_code).is_some_and(ErrorCode::is_retriable) {
        partition.note_refused(&header, now_ms);
    } else {
        partition.note_refused_for_good(&header, now_ms);
    }
}

/// [`note_refused`] for the batches of a topic that a rule of faults has kept from the handler.
pub fn note_injected(state: &State, topic: &TopicProduceData, version: i16, code: ErrorCode) {
    let (known, now_ms) = (find_topic(state, &state.image(), topic, version), now_ms());
    for data in &topic.partition_data {
        if let Ok((_, partition)) = find_partition(state, &known, topic, data, now_ms) {
            note_refused(partition, &data.records, &failed(code, None), now_ms);
        }
    }
}

/// Response for an appended batch. With acks=all also the commit to wait for, and the batch's producer.
type AppendedPartition = (PartitionProduceResponse, Option<(PendingCommit, ProducerId)>);

pub(crate) fn failed(code: ErrorCode, message: Option<&str>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        error_code: code.code(),
        base_offset: -1,
        error_message: message.map(Into::into),
        ..Default::default()
    }
}

fn refused(error: &PartitionError) -> PartitionProduceResponse {
    failed(error.code(), Some(&error.to_string()))
}

fn invalid(error: &ValidateError) -> PartitionProduceResponse {
    let code = match error.kind {
        ValidateErrorKind::CorruptMessage => ErrorCode::CorruptMessage,
        ValidateErrorKind::InvalidRecord => ErrorCode::InvalidRecord,
        ValidateErrorKind::InvalidTimestamp => ErrorCode::InvalidTimestamp,
        ValidateErrorKind::MessageTooLarge => ErrorCode::MessageTooLarge,
        ValidateErrorKind::UnsupportedCompressionType => ErrorCode::UnsupportedCompressionType,
    };
    let mut answer = failed(code, Some(&error.message));
    answer.record_errors = error
        .records
        .iter()
        .map(|(index, text)| BatchIndexAndErrorMessage {
            batch_index: *index,
            batch_index_error_message: Some(text.as_str().into()),
            ..Default::default()
        })
        .collect();
    answer
}

fn refuse_all(request: &ProduceRequest, code: ErrorCode, message: &str) -> ProduceResponse {
    let topic = |topic: &TopicProduceData| TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic
            .partition_data
            .iter()
            .map(|data| PartitionProduceResponse { index: data.index, ..failed(code, Some(message)) })
            .collect(),
        ..Default::default()
    };
    ProduceResponse { responses: request.topic_data.iter().map(topic).collect(), ..Default::default() }
}
