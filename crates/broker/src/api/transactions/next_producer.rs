//! Requests to the transaction coordinator that may need a new producer id, which only the controller can give.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::transactions::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_cluster::transactions::{Producer, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;

/// Asks the coordinator, and if it needs one, again with a spare id. Returns the producer of the next transaction.
pub(crate) fn ask(
    state: &Arc<State>,
    request: impl Fn(Option<ProducerId>) -> Request + Send + 'static,
) -> HandlerResponse<Result<Producer, ErrorCode>> {
    let first = state.transactions.ask(&state.image(), request(None));
    let state = state.clone();
    HandlerResponse::Later(Box::pin(async move {
        let mut reply = first.ready().await;
        if reply == Reply::NeedsProducerId {
            let spare_id = producer_id(&state).await?;
            let second = state.transactions.ask(&state.image(), request(Some(spare_id)));
            reply = second.ready().await;
        }
        match reply {
            Reply::Producer(producer) => Ok(producer),
            Reply::Refused(code) => Err(code),
            Reply::Done | Reply::NotAdded(_) | Reply::NeedsProducerId => unexpected_reply(&reply),
        }
    }))
}

/// An id that was never used. While there is none, the producer has to retry.
pub(crate) async fn producer_id(state: &State) -> Result<ProducerId, ErrorCode> {
    state.producer_ids.next(&state.controller).await.map_err(|code| {
        tracing::debug!(?code, "cannot get producer ids from the controller");
        // The same code as Kafka's, whatever the reason: older Java producers fail permanently after others.
        ErrorCode::CoordinatorLoadInProgress
    })
}
