//! ElectLeaders: the controller decides. The type of election that exists for faults is not for clients.

use ottla_broker_records::api::request::Context;
use ottla_controller::NEXT_IN_SYNC;
use ottla_coordinator::ErrorResponse as _;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};

pub(crate) async fn handle(context: Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    if request.election_type == NEXT_IN_SYNC {
        return request.error_response(ErrorCode::InvalidRequest, None);
    }
    context.controller().decide(&request).await
}
