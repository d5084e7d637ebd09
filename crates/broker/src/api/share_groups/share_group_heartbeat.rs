//! ShareGroupHeartbeat: a member joins, stays in or leaves a share group, and learns its partitions.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::{Client, Refusal, Reply, Request, ShareTask};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::denied;
use crate::api::guard::{Guarded, Verdict};
use crate::limits::SHARE_JOIN_WAIT_MAX;

/// A member that joins waits briefly for the state of new partitions, and so gets them a heartbeat interval earlier.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: ShareGroupHeartbeatRequest,
    _version: i16,
) -> HandlerResponse<ShareGroupHeartbeatResponse> {
    let (group_id, join) = (request.group_id.clone(), (request.member_epoch == 0).then(|| request.clone()));
    let asked = match ask(state, client, request) {
        // Otherwise the repeated join could overtake the member's leave.
        HandlerResponse::Later(asked) if join.is_some() => HandlerResponse::Held(asked),
        asked => asked,
    };
    let (state, client) = (state.clone(), client.clone());
    asked.and_then(move |(response, needs_state)| {
        let initialized =
            needs_state.then(|| state.share_jobs.run(&client, &group_id, ShareTask::Initialize));
        let Some((initialized, join)) = initialized.zip(join) else { return HandlerResponse::Now(response) };
        HandlerResponse::Held(Box::pin(async move {
            match tokio::time::timeout(SHARE_JOIN_WAIT_MAX, initialized).await {
                Ok(Ok(_)) => ask(&state, &client, join).ready().await.0,
                Ok(Err(_)) | Err(_) => response,
            }
        }))
    })
}

/// Also says whether partitions need their state.
fn ask(
    state: &State,
    client: &Client,
    request: ShareGroupHeartbeatRequest,
) -> HandlerResponse<(ShareGroupHeartbeatResponse, bool)> {
    let group_id = request.group_id.clone();
    state.groups.ask_to_store(&state.image(), &group_id, client, Request::ShareHeartbeat(request)).map(
        |reply| match reply {
            Ok(Reply::ShareHeartbeat { response, needs_state }) => (response, needs_state),
            Ok(other) => unexpected_reply("ShareGroupHeartbeat", &other),
            Err(code) => (refused(code.into()), false),
        },
    )
}

fn refused(Refusal { code, message }: Refusal) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse { error_code: code.code(), error_message: message, ..Default::default() }
}

impl Guarded for ShareGroupHeartbeatRequest {
    type Response = ShareGroupHeartbeatResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        if !access.may(Group, &self.group_id) {
            Verdict::Refused(refused(denied(Group)))
        } else if !self.subscribed_topic_names.iter().flatten().all(|name| access.may(Topic, name)) {
            Verdict::Refused(refused(denied(Topic)))
        } else {
            Verdict::Allowed
        }
    }
}
