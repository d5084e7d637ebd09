//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a transaction.

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::partition_in;
use ottla_broker_coordination::shards::transactions::unexpected_reply;
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_records::api::request::Context;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_cluster::transactions::{Partitions, Producer, Reply, Request, TransactionVersion};
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::ProducerId;

use crate::api::respond::with_internal_topic;

const CODES: CodesSince = CodesSince { fenced: 2, abortable: 4 };

/// Has `__consumer_offsets` created first: a producer may send offsets before any consumer has looked for its group.
pub(crate) fn handle(
    context: &Context,
    request: &AddOffsetsToTxnRequest,
) -> HandlerResponse<AddOffsetsToTxnResponse> {
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    let (transactional_id, group_id) = (request.transactional_id.detached(), request.group_id.detached());
    let added = with_internal_topic(
        &context.state,
        &context.connection,
        ApiKey::AddOffsetsToTxn,
        OFFSETS_TOPIC,
        move |state| {
            let image = state.image();
            let Some(topic) = image.topic_by_name(OFFSETS_TOPIC) else {
                return HandlerResponse::Now(Reply::Refused(ErrorCode::CoordinatorNotAvailable));
            };
            let partitions =
                Partitions::from([(OFFSETS_TOPIC.into(), [partition_in(topic, &group_id)].into())]);
            let version = TransactionVersion::V1;
            let add = Request::AddPartitions { transactional_id, producer, partitions, version };
            state.transactions.ask(&image, add)
        },
    );
    let version = context.version;
    added.map(move |reply| {
        let code = match reply {
            Reply::Done => ErrorCode::None,
            Reply::Refused(code) => CODES.for_client(code, version),
            Reply::Producer(_) | Reply::NotAdded(_) | Reply::NeedsProducerId => unexpected_reply(&reply),
        };
        AddOffsetsToTxnResponse { error_code: code.code(), ..Default::default() }
    })
}
