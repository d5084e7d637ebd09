//! SyncGroup: the group's leader sends the assignment, and each member receives its part.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};

/// Sends the request to the group; the response comes when the leader's assignment is on disk. While the group is being loaded, members
/// have to rejoin, as in Kafka: Java's client fails if it receives COORDINATOR_LOAD_IN_PROGRESS here, but retries after it when it joins.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: SyncGroupRequest,
    _version: i16,
) -> HandlerResponse<SyncGroupResponse> {
    if request.group_id.is_empty() {
        return HandlerResponse::Now(failed(ErrorCode::InvalidGroupId));
    }
    let group_id = request.group_id.clone();
    state.groups.ask(&state.image(), &group_id, client, Request::sync(request)).map(|reply| match reply {
        Ok(Reply::Sync(response)) => response,
        Ok(other) => unexpected_reply("SyncGroup", &other),
        Err(ErrorCode::CoordinatorLoadInProgress) => failed(ErrorCode::RebalanceInProgress),
        Err(code) => failed(code),
    })
}

fn failed(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: code.code(), ..Default::default() }
}
