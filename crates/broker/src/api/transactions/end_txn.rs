//! EndTxn: commits or aborts a transaction.

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_records::api::request::Context;
use ottla_cluster::transactions::{Producer, Request, TransactionVersion};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::ids::ProducerId;

use super::next_producer;

const CODES: CodesSince = CodesSince { fenced: 2, abortable: 4 };
/// First version whose producer gets a new epoch with the response (KIP-890).
const V2_SINCE: i16 = 5;

/// Answers when the decision is stored. The markers are written afterwards.
pub(crate) fn handle(context: &Context, request: &EndTxnRequest) -> HandlerResponse<EndTxnResponse> {
    let api_version = context.version;
    let version = if api_version >= V2_SINCE { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    let (id, is_commit) = (request.transactional_id.detached(), request.committed);
    let end =
        move |spare_id| Request::End { transactional_id: id.clone(), producer, is_commit, version, spare_id };
    next_producer::ask(&context.state, end).map(move |next| match next {
        Ok(next) if version == TransactionVersion::V2 => {
            EndTxnResponse { producer_id: next.id.0, producer_epoch: next.epoch, ..Default::default() }
        }
        Ok(_) => EndTxnResponse::default(),
        Err(code) => {
            EndTxnResponse { error_code: CODES.for_client(code, api_version).code(), ..Default::default() }
        }
    })
}
