//! DescribeGroups: describes classic groups with their members and assignments.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_groups::Client;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use ottla_protocol::wire::Str;

/// Responds immediately. A group that is named repeatedly is described once: otherwise a few bytes could request any number of copies.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: DescribeGroupsRequest,
    version: i16,
) -> HandlerResponse<DescribeGroupsResponse> {
    let mut seen = BTreeSet::new();
    let mut budget = ResponseBudget::new(&state.config);
    let distinct = request.groups.iter().filter(|group_id| seen.insert(*group_id));
    let groups = distinct.map(|group_id| {
        let group =
            budget.fit(|| describe(state, group_id, version), |group, writer| group.write(writer, version));
        let mut group = group.unwrap_or_else(|why| DescribedGroup {
            error_message: Some(why.text()),
            ..failed(group_id, why.code())
        });
        let asked = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations = authorized_operations::if_asked(asked, authorized_operations::GROUP);
        group
    });
    HandlerResponse::Now(DescribeGroupsResponse { groups: groups.collect(), ..Default::default() })
}

fn describe(state: &State, group_id: &Str, version: i16) -> DescribedGroup {
    let shard = state.groups.shard_of(&state.image(), group_id);
    let described = shard.and_then(|shard| shard.read(|machine| machine.describe(group_id, version)));
    described.unwrap_or_else(|code| failed(group_id, code))
}

fn failed(group_id: &Str, code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: group_id.clone(), error_code: code.code(), ..Default::default() }
}
