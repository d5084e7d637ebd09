//! Heartbeat: keeps a member of a classic group alive, and informs it about rebalances.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};

/// Sends the heartbeat to the group. While the group is being loaded every heartbeat succeeds, as in Kafka: sessions start when it is
/// loaded, and some clients (aiokafka) fail if they receive COORDINATOR_LOAD_IN_PROGRESS here.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: HeartbeatRequest,
    _version: i16,
) -> HandlerResponse<HeartbeatResponse> {
    if request.group_id.is_empty() {
        return HandlerResponse::Now(failed(ErrorCode::InvalidGroupId));
    }
    let group_id = request.group_id.clone();
    state.groups.ask(&state.image(), &group_id, client, Request::Heartbeat(request)).map(
        |reply| match reply {
            Ok(Reply::Heartbeat(response)) => response,
            Ok(other) => unexpected_reply("Heartbeat", &other),
            Err(ErrorCode::CoordinatorLoadInProgress) => HeartbeatResponse::default(),
            Err(code) => failed(code),
        },
    )
}

fn failed(code: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse { error_code: code.code(), ..Default::default() }
}
