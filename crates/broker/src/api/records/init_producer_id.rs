//! InitProducerId: assigns ids to idempotent producers. Transactional ids are refused until transactions are served.

use ottla_cluster::controller::error_text;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use crate::api::request::Context;

/// Answers InitProducerId. A producer that sends its old id and epoch (KIP-360) gets a new id: without a transactional id, nothing ties it
/// to the old one. While no ids are available, the producer has to retry.
pub(crate) async fn handle(
    Context { state, .. }: Context,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    if let Some(id) = &request.transactional_id {
        tracing::debug!(transactional_id = ?error_text(id), "refused a transactional producer: transactions are not supported yet");
        return failed(ErrorCode::InvalidRequest);
    }
    match state.producer_ids.next(&state.controller).await {
        Ok(id) => InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() },
        Err(code) => {
            tracing::debug!(?code, "cannot get producer ids from the controller");
            // The same code as Kafka's, whatever the reason: older Java producers fail permanently after others.
            failed(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}

fn failed(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse { error_code: code.code(), producer_epoch: -1, ..Default::default() }
}
