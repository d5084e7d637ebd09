//! LeaveGroup: removes members from a classic group.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};

/// Sends the request to the group.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: LeaveGroupRequest,
    version: i16,
) -> HandlerResponse<LeaveGroupResponse> {
    if request.group_id.is_empty() {
        return HandlerResponse::Now(failed(ErrorCode::InvalidGroupId));
    }
    let group_id = request.group_id.clone();
    state.groups.ask(&state.image(), &group_id, client, Request::Leave { request, version }).map(|reply| {
        match reply {
            Ok(Reply::Leave(response)) => response,
            Ok(other) => unexpected_reply("LeaveGroup", &other),
            Err(code) => failed(code),
        }
    })
}

fn failed(code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: code.code(), ..Default::default() }
}
