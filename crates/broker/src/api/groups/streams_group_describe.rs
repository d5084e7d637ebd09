//! StreamsGroupDescribe: describes streams groups with their topologies, members and tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_groups::Client;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ottla_protocol::wire::Str;

/// The status of a topology's description for which the broker has no storage (KIP-1331).
const DESCRIPTION_NOT_STORED: i8 = 1;

/// Responds immediately. A group that is named repeatedly is described once, as by DescribeGroups.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: StreamsGroupDescribeRequest,
    version: i16,
) -> HandlerResponse<StreamsGroupDescribeResponse> {
    let mut seen = BTreeSet::new();
    let mut budget = ResponseBudget::new(&state.config);
    let groups = request.group_ids.iter().filter(|group_id| seen.insert(*group_id)).map(|group_id| {
        let group = budget.fit(|| describe(state, group_id), |group, writer| group.write(writer, version));
        let mut group = group.unwrap_or_else(|why| failed(group_id.clone(), why.code(), Some(why.text())));
        let asked = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations = authorized_operations::if_asked(asked, authorized_operations::GROUP);
        if request.include_topology_description && group.error_code == 0 {
            group.topology_description_status = DESCRIPTION_NOT_STORED;
        }
        group
    });
    HandlerResponse::Now(StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
}

fn describe(state: &State, group_id: &Str) -> DescribedGroup {
    let image = state.image();
    if let Err(why) = state.groups.check_type("streams") {
        return failed(group_id.clone(), ErrorCode::UnsupportedVersion, Some(why));
    }
    if group_id.is_empty() {
        return failed(group_id.clone(), ErrorCode::InvalidGroupId, None);
    }
    let shard = state.groups.shard_of(&image, group_id);
    let described = shard.and_then(|shard| shard.read(|machine| machine.describe_streams_group(group_id)));
    described.unwrap_or_else(|code| failed(group_id.clone(), code, None))
}

pub(crate) fn failed(group_id: Str, code: ErrorCode, error_message: Option<Str>) -> DescribedGroup {
    DescribedGroup { group_id, error_code: code.code(), error_message, ..Default::default() }
}
