//! AddPartitionsToTxn: adds partitions to a transaction, all or none. Clients send the versions up to 3. The later ones are for leaders,
//! which ask about the transactions of many producers at a time (KIP-890).

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::transactions::{exists, unexpected_reply};
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_records::api::request::{Context, RawRequest, decode};
use ottla_broker_records::api::state::State;
use ottla_cluster::topic_name::{OFFSETS_TOPIC, is_internal};
use ottla_cluster::transactions::{Partitions, Producer, Reply, Request, TransactionVersion};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;
use ottla_transport::server;

use crate::api::respond::Respond as _;

const CODES: CodesSince = CodesSince { fenced: 2, abortable: 5 };
const BROKERS_SINCE: i16 = 4;

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<server::Reply, String> {
    if raw.call.version < BROKERS_SINCE {
        return raw.respond(of_client);
    }
    let RawRequest { state, call, connection, reader, .. } = raw;
    let request: AddPartitionsToTxnRequest = decode(reader, call.version)?;
    if !state.authorization.may_replicate(connection, ApiKey::AddPartitionsToTxn, || state.image()) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return Ok(call.reply(&AddPartitionsToTxnResponse { error_code, ..Default::default() }));
    }
    // All are asked before any is awaited, so that their writes share a sync.
    let asked = request
        .transactions
        .iter()
        .map(|asked| (asked.transactional_id.detached(), add(state, asked, call.version)));
    let asked: Vec<_> = asked.collect();
    Ok(server::Reply::later(async move {
        let mut results_by_transaction = Vec::with_capacity(asked.len());
        for (transactional_id, results) in asked {
            let topic_results = results.ready().await;
            results_by_transaction.push(AddPartitionsToTxnResult {
                transactional_id,
                topic_results,
                ..Default::default()
            });
        }
        call.frame(&AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() })
    }))
}

fn of_client(
    context: &Context,
    request: AddPartitionsToTxnRequest,
) -> HandlerResponse<AddPartitionsToTxnResponse> {
    let asked = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..Default::default()
    };
    add(&context.state, &asked, context.version).map(to_client)
}

/// The response to a client of which nothing is added. `why` has the codes of the topics that are to blame.
pub(crate) fn refused(
    topics: &[AddPartitionsToTxnTopic],
    why: impl Fn(&Str) -> Option<ErrorCode>,
) -> AddPartitionsToTxnResponse {
    to_client(results(&distinct(topics), |topic, _| why(topic).unwrap_or(ErrorCode::OperationNotAttempted)))
}

fn to_client(
    results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult>,
) -> AddPartitionsToTxnResponse {
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
}

fn add(
    state: &State,
    asked: &AddPartitionsToTxnTransaction,
    api_version: i16,
) -> HandlerResponse<Vec<AddPartitionsToTxnTopicResult>> {
    let (image, named, is_broker) = (state.image(), distinct(&asked.topics), api_version >= BROKERS_SINCE);
    let fault = |topic: &Str, index: i32| {
        // Clients add the partition of a group with AddOffsetsToTxn, which needs a right to that group.
        if is_internal(topic) && !(is_broker && *topic == OFFSETS_TOPIC) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        (!exists(&image, topic, index)).then_some(ErrorCode::UnknownTopicOrPartition)
    };
    if named.iter().any(|(topic, indexes)| indexes.iter().any(|index| fault(topic, *index).is_some())) {
        let code_of = |topic: &Str, index| fault(topic, index).unwrap_or(ErrorCode::OperationNotAttempted);
        return HandlerResponse::Now(results(&named, code_of));
    }
    let producer = Producer { id: ProducerId(asked.producer_id), epoch: asked.producer_epoch };
    let (transactional_id, partitions) = (asked.transactional_id.detached(), named.clone());
    let request = if asked.verify_only {
        Request::Verify { transactional_id, producer, partitions }
    } else {
        let version = if is_broker { TransactionVersion::V2 } else { TransactionVersion::V1 };
        Request::AddPartitions { transactional_id, producer, partitions, version }
    };
    state.transactions.ask(&image, request).map(move |reply| {
        results(&named, |topic, index| CODES.for_client(code_of(&reply, topic, index), api_version))
    })
}

fn code_of(reply: &Reply, topic: &Str, index: i32) -> ErrorCode {
    match reply {
        Reply::NotAdded(missing) if missing.get(topic).is_some_and(|indexes| indexes.contains(&index)) => {
            ErrorCode::TransactionAbortable
        }
        Reply::Done | Reply::NotAdded(_) => ErrorCode::None,
        Reply::Refused(code) => *code,
        Reply::Producer(_) | Reply::NeedsProducerId => unexpected_reply(reply),
    }
}

/// The partitions that a request names, each once.
fn distinct(topics: &[AddPartitionsToTxnTopic]) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        partitions.entry(topic.name.detached()).or_default().extend(&topic.partitions);
    }
    partitions
}

fn results(
    partitions: &Partitions,
    code_of: impl Fn(&Str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = partitions.iter().map(|(name, indexes)| {
        let results = indexes.iter().map(|&partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: code_of(name, partition_index).code(),
            ..Default::default()
        });
        AddPartitionsToTxnTopicResult {
            name: name.clone(),
            results_by_partition: results.collect(),
            ..Default::default()
        }
    });
    topics.collect()
}
