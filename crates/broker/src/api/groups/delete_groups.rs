//! DeleteGroups: deletes groups that have no members, with their offsets or the state of their share partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, Reply, Request, ShareTask};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use ottla_protocol::wire::Str;

/// Sends one request to each group, and responds when all are deleted or refused.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: DeleteGroupsRequest,
    _version: i16,
) -> HandlerResponse<DeleteGroupsResponse> {
    let distinct: BTreeSet<Str> = request.groups_names.into_iter().collect();
    let asked: Vec<_> = distinct
        .into_iter()
        .map(|group_id| {
            let reply = delete(state, client, &group_id);
            (group_id, reply)
        })
        .collect();
    HandlerResponse::Later(Box::pin(async move {
        let mut response = DeleteGroupsResponse::default();
        for (group_id, reply) in asked {
            let code = match reply.ready().await {
                Ok(Reply::DeleteGroup(code)) => code,
                Ok(other) => unexpected_reply("DeleteGroups", &other),
                Err(code) => code,
            };
            response.results.push(DeletableGroupResult {
                group_id,
                error_code: code.code(),
                ..Default::default()
            });
        }
        response
    }))
}

fn delete(state: &Arc<State>, client: &Client, group_id: &Str) -> HandlerResponse<Result<Reply, ErrorCode>> {
    let delete = |state: &State, client: &Client, id: &Str| {
        state.groups.ask_to_store(&state.image(), id, client, Request::DeleteGroup(id.clone()))
    };
    let shard = state.groups.shard_of(&state.image(), group_id);
    if shard.and_then(|shard| shard.read(|machine| machine.is_share_group(group_id))) != Ok(true) {
        return delete(state, client, group_id);
    }
    let job = state.share_jobs.run(client, group_id, ShareTask::Delete(None));
    let (state, client, group_id) = (state.clone(), client.clone(), group_id.clone());
    HandlerResponse::Later(Box::pin(async move {
        let deletions = job.await.map_err(|refusal| refusal.code)?.deletions;
        match deletions.into_values().find(|code| *code != ErrorCode::None) {
            Some(code) => Err(code),
            None => delete(&state, &client, &group_id).ready().await,
        }
    }))
}
