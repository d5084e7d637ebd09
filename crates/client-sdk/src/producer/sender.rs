//! Sends to one broker: takes batches that are due, writes requests in order with several in flight, and evaluates the
//! answers.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_protocol::generated::produce::{
    LeaderIdAndEpoch, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Records;
use ottla_transport::client::ClientError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::Shared;
use super::batch::Batch;
use super::delivery::{BatchReceipt, ProduceOutcome};
use super::options::Acks;
use super::queue::DueBatches;
use super::size_limits::SizeLimits;
use super::transactional::TransactionVersion;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Error, code_of};

/// From version 3 on, batches have the current format.
const PRODUCE_VERSIONS: (i16, i16) = (3, 13);
/// The last version that identifies topics by name; later ones use ids (KIP-516).
const PRODUCE_BY_NAME_MAX: i16 = 12;
/// From this version on, the leader adds the partition to the transaction (KIP-890).
const PRODUCE_ADDS_PARTITION_SINCE: i16 = 12;
const REQUESTS_IN_FLIGHT_MAX: usize = 5;
/// A broker that has not answered for this long may no longer lead. From then on that is checked every `LOOK_EVERY`.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The answer to one request, with the batches that were sent.
struct CompletedRequest {
    batches: Vec<Batch>,
    /// The size of the encoded batches.
    bytes: usize,
    connection: Arc<Connection>,
    response: Result<ProduceResponse, Error>,
    latency: Duration,
}

/// Detects that a silent broker has been replaced as leader.
struct SilenceMonitor {
    look_at: Instant,
}

impl SilenceMonitor {
    fn heard(&mut self) {
        self.look_at = Instant::now() + SILENCE_MAX;
    }

    /// Returns when the broker is silent and others lead partitions that were sent to it. Cancel-safe.
    async fn superseded(&mut self, shared: &Shared, broker: i32) {
        loop {
            sleep_until(self.look_at).await;
            self.look_at = Instant::now() + LOOK_EVERY;
            if shared.is_superseded(broker) {
                tracing::warn!(
                    broker,
                    "a broker does not respond, and others lead its partitions now: sending its batches again"
                );
                return;
            }
        }
    }
}

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>, broker: i32, work: Arc<Notify>) {
    let mut connection: Option<Arc<Connection>> = None;
    let mut in_flight = FuturesUnordered::new();
    let mut monitor = SilenceMonitor { look_at: Instant::now() };
    let mut limits = SizeLimits::new(broker);
    loop {
        let may_send = in_flight.len() < in_flight_max(connection.as_deref());
        let mut due = if may_send { shared.take(broker) } else { DueBatches::default() };
        if !due.batches.is_empty() {
            if in_flight.is_empty() {
                monitor.heard();
            }
            let mut answered_bytes = None;
            let begun = {
                let mut begun =
                    pin!(send_request(&shared, broker, &mut connection, &mut limits, &mut due.batches));
                loop {
                    // A broker that reads slowly may meanwhile answer earlier requests.
                    tokio::select! {
                        begun = &mut begun => break begun,
                        Some(completed) = in_flight.next(), if !in_flight.is_empty() => {
                            let completed: CompletedRequest = completed;
                            monitor.heard();
                            answered_bytes = answered_bytes.max(completed.response.is_ok().then_some(completed.bytes));
                            complete_request(&shared, completed);
                        }
                        () = monitor.superseded(&shared, broker) => break Err(silent(broker)),
                    }
                }
            };
            if let Some(bytes) = answered_bytes {
                limits.handle_success(bytes);
            }
            match begun.map_err(|error| limits.explain(error)) {
                Ok(Some(response)) => in_flight.push(response),
                Ok(None) => {}
                Err(error) => {
                    close_connection(&mut connection);
                    shared.complete(due.batches.into_iter().map(|batch| (batch, outcome_of_unsent(&error))));
                }
            }
            continue;
        }
        let retry_at = async {
            match due.retry_at {
                Some(when) => sleep_until(when).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = work.notified() => {}
            () = retry_at => {}
            Some(completed) = in_flight.next(), if !in_flight.is_empty() => {
                let mut completed: CompletedRequest = completed;
                monitor.heard();
                match &mut completed.response {
                    Ok(_) => limits.handle_success(completed.bytes),
                    Err(error) => *error = limits.explain(error.clone()),
                }
                if completed.response.as_ref().is_err_and(Error::is_connection)
                    && connection.as_ref().is_some_and(|current| Arc::ptr_eq(current, &completed.connection))
                {
                    connection = None;
                }
                complete_request(&shared, completed);
            }
            () = monitor.superseded(&shared, broker), if !in_flight.is_empty() => {
                close_connection(&mut connection);
            }
        }
    }
}

/// Maximum number of requests in flight: one while the connection is being replaced, since requests on two connections
/// could overtake each other.
fn in_flight_max(connection: Option<&Connection>) -> usize {
    if connection.is_some_and(Connection::needs_replacement) { 1 } else { REQUESTS_IN_FLIGHT_MAX }
}

/// Closes a connection, so that its pending requests fail immediately.
fn close_connection(connection: &mut Option<Arc<Connection>>) {
    if let Some(connection) = connection.take() {
        connection.close();
    }
}

fn silent(broker: i32) -> Error {
    Error::Connection { broker: broker.to_string().into(), source: ClientError::Timeout(SILENCE_MAX) }
}

/// The error after `delivery_max`. Unlike a connection's own time limits, that includes the pauses of quotas, which may take hours.
fn overdue(connection: &Connection, delivery_max: Duration) -> Error {
    Error::Connection { broker: connection.address().clone(), source: ClientError::Timeout(delivery_max) }
}

/// Writes one request with `batches` and returns a future of its answer; `None` when there will be none. Batches that
/// are left in `batches`, also when this future is dropped, have not been sent as far as is known.
async fn send_request(
    shared: &Arc<Shared>,
    broker: i32,
    connection: &mut Option<Arc<Connection>>,
    limits: &mut SizeLimits,
    batches: &mut Vec<Batch>,
) -> Result<Option<impl Future<Output = CompletedRequest> + use<>>, Error> {
    let connection = match connection {
        Some(connection) if !connection.needs_replacement() => connection.clone(),
        before => {
            if before.is_some() && shared.options.acks == Acks::None {
                // Without answers, a closed connection is the only sign that the broker no longer leads.
                shared.refresh_leaders.store(true, Ordering::Relaxed);
                shared.wake_supervisor.notify_one();
            }
            let opened = Arc::new(shared.options.client.dedicated_connection(broker).await?);
            if let Some(limit) = limits.handle_connection(&shared.options.client).await {
                shared.queue().request_limits.insert(broker, limit);
            }
            before.insert(opened).clone()
        }
    };
    let has_ids = batches.iter().all(|batch| !batch.topic_id.is_zero());
    let newest = if has_ids { PRODUCE_VERSIONS.1 } else { PRODUCE_BY_NAME_MAX };
    let versions = match shared.protocol.as_ref().map(|protocol| protocol.version) {
        None => (PRODUCE_VERSIONS.0, newest),
        Some(TransactionVersion::V1) => (PRODUCE_VERSIONS.0, PRODUCE_ADDS_PARTITION_SINCE - 1),
        Some(TransactionVersion::V2) => (PRODUCE_ADDS_PARTITION_SINCE, newest),
    };
    let version = match connection.version::<ProduceRequest>(versions) {
        Ok(version) => version,
        Err(error) => {
            let refused = batches.drain(..).map(|batch| (batch, ProduceOutcome::Refused(error.clone())));
            shared.complete(refused);
            return Ok(None);
        }
    };
    let (request, records) = build(shared, limits, batches);
    if batches.is_empty() {
        return Ok(None);
    }
    let bytes = records.iter().map(Bytes::len).sum();
    limits.handle_request(bytes, request.topic_data.iter().map(|topic| &topic.name));
    for batch in batches.iter_mut() {
        batch.attempts.begin((broker, batch.leader_epoch), bytes);
    }
    let answered = shared.options.acks != Acks::None;
    let delivery_max = shared.options.delivery_max;
    let begun = Instant::now();
    let sent = connection.send_spliced(&request, version, &records, answered);
    let pending =
        timeout(delivery_max, sent).await.map_err(|_elapsed| overdue(&connection, delivery_max))??;
    let batches = std::mem::take(batches);
    let Some(pending) = pending else {
        limits.handle_success(bytes);
        let written = BatchReceipt { base_offset: None, log_append_time_ms: None };
        shared.complete(batches.into_iter().map(|batch| (batch, ProduceOutcome::Written(written))));
        return Ok(None);
    };
    let limit = shared.options.client.request_max();
    Ok(Some(async move {
        let received = timeout(delivery_max, connection.receive(limit, pending)).await;
        let response = match received {
            Ok(Ok(frame)) => connection.decode(frame, ApiKey::Produce, version),
            Ok(Err(error)) => Err(error),
            Err(_elapsed) => Err(overdue(&connection, delivery_max)),
        };
        CompletedRequest { batches, bytes, connection, response, latency: begun.elapsed() }
    }))
}

/// Builds the request, and the encoded batches to splice into it. Batches that cannot be encoded or are known to be
/// too large are removed.
fn build(shared: &Shared, limits: &mut SizeLimits, batches: &mut Vec<Batch>) -> (ProduceRequest, Vec<Bytes>) {
    let timeout = shared.options.client.request_max().as_millis();
    let mut request = ProduceRequest {
        transactional_id: shared.protocol.as_ref().map(|protocol| protocol.transactional_id.clone()),
        acks: shared.options.acks.code(),
        timeout_ms: i32::try_from(timeout).unwrap_or(i32::MAX),
        ..ProduceRequest::default()
    };
    let mut encoded: Vec<(Batch, Bytes)> = Vec::with_capacity(batches.len());
    for mut batch in batches.drain(..) {
        let checked = batch.encode().and_then(|records| limits.check(&mut batch).map(|()| records));
        match checked {
            Ok(records) => encoded.push((batch, records)),
            Err(error) => {
                let outcome = split_if_too_large(shared, &batch, ProduceOutcome::Refused(error));
                shared.complete([(batch, outcome)]);
            }
        }
    }
    // The partitions of a topic have to be adjacent in the request.
    encoded.sort_by(|(a, _), (b, _)| a.completion.topic.cmp(&b.completion.topic));
    let mut spliced = Vec::with_capacity(encoded.len());
    for (batch, records) in encoded {
        let data = PartitionProduceData {
            index: batch.completion.partition,
            records: Records::Spliced(u32::try_from(records.len()).expect("a batch is below 2 GiB")),
            ..PartitionProduceData::default()
        };
        spliced.push(records);
        match request.topic_data.last_mut() {
            Some(topic) if topic.name == batch.completion.topic => topic.partition_data.push(data),
            _ => request.topic_data.push(TopicProduceData {
                name: batch.completion.topic.clone(),
                topic_id: batch.topic_id,
                partition_data: vec![data],
                ..TopicProduceData::default()
            }),
        }
        batches.push(batch);
    }
    (request, spliced)
}

fn complete_request(shared: &Shared, completed: CompletedRequest) {
    let (response, client) = (completed.response, &shared.options.client);
    if response.is_ok() {
        shared.queue().meters.request_latency.add(completed.latency);
    }
    for node in response.iter().flat_map(|response| &response.node_endpoints) {
        client.update_address(node.node_id, &node.host, node.port);
    }
    let outcomes = completed.batches.into_iter().map(|mut batch| {
        let outcome = match &response {
            Ok(response) => judge(client, &mut batch, response),
            Err(error) => outcome_of_error(error),
        };
        let outcome = split_if_too_large(shared, &batch, outcome);
        (batch, outcome)
    });
    // Outside of the queue's lock, since splitting a batch means compressing it again.
    let outcomes: Vec<_> = outcomes.collect();
    shared.complete(outcomes);
}

fn split_if_too_large(shared: &Shared, batch: &Batch, outcome: ProduceOutcome) -> ProduceOutcome {
    let ProduceOutcome::Refused(error) = outcome else { return outcome };
    let too_large = matches!(error.code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge));
    // A limit may have been lowered since that attempt.
    if too_large && batch.attempts.has_unanswered() {
        return ProduceOutcome::Refused(batch.unknown_outcome(&error.to_string()));
    }
    if !too_large || batch.records_count < 2 {
        return ProduceOutcome::Refused(error);
    }
    match batch.split(shared.options.compression) {
        Ok(halves) => ProduceOutcome::Split(Box::new(halves)),
        Err(why) => {
            tracing::warn!(%why, "cannot split a batch that is too large");
            ProduceOutcome::Refused(error)
        }
    }
}

/// The outcome of batches that could not be sent. A rejected user or certificate may only be unknown to this broker so
/// far, so the batches are retried until `delivery_max` has passed.
pub(super) fn outcome_of_unsent(error: &Error) -> ProduceOutcome {
    match error {
        Error::Login { .. }
        | Error::Token { .. }
        | Error::Connection { source: ClientError::Tls { .. }, .. } => ProduceOutcome::Retry(error.clone()),
        _ => outcome_of_error(error),
    }
}

fn outcome_of_error(error: &Error) -> ProduceOutcome {
    if error.is_retriable() {
        ProduceOutcome::Retry(error.clone())
    } else {
        ProduceOutcome::Refused(error.clone())
    }
}

fn judge(client: &Client, batch: &mut Batch, response: &ProduceResponse) -> ProduceOutcome {
    let completion = &batch.completion;
    let partition_response = response
        .responses
        .iter()
        // By name or by id, as in the request.
        .filter(|topic| {
            topic.name == completion.topic || (!topic.topic_id.is_zero() && topic.topic_id == batch.topic_id)
        })
        .flat_map(|topic| &topic.partition_responses)
        .find(|partition| partition.index == completion.partition);
    let Some(partition_response) = partition_response else {
        return ProduceOutcome::Refused(Error::partition(
            &completion.topic,
            completion.partition,
            ErrorCode::UnknownServerError,
        ));
    };
    match code_of(partition_response.error_code) {
        ErrorCode::None => ProduceOutcome::Written(written(partition_response)),
        ErrorCode::DuplicateSequenceNumber => {
            ProduceOutcome::Written(BatchReceipt { base_offset: None, log_append_time_ms: None })
        }
        code => {
            batch.attempts.handle_error(code);
            let error = Error::Partition {
                topic: completion.topic.to_string(),
                partition: completion.partition,
                code,
                message: partition_response.error_message.as_ref().map(ToString::to_string),
            };
            let LeaderIdAndEpoch { leader_id, leader_epoch, .. } = partition_response.current_leader;
            let is_led_elsewhere = code == ErrorCode::NotLeaderOrFollower
                && client.update_leader(&completion.topic, completion.partition, leader_id, leader_epoch);
            if is_led_elsewhere {
                ProduceOutcome::NewLeader(leader_id, error)
            } else {
                outcome_of_error(&error)
            }
        }
    }
}

fn written(partition_response: &PartitionProduceResponse) -> BatchReceipt {
    BatchReceipt {
        base_offset: (partition_response.base_offset >= 0).then_some(partition_response.base_offset),
        log_append_time_ms: (partition_response.log_append_time_ms >= 0)
            .then_some(partition_response.log_append_time_ms),
    }
}
