//! ConsumerGroupDescribe: describes consumer groups (KIP-848) with their members, assignments and target assignments.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_groups::Client;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::wire::Str;

/// Responds immediately. A group that is named repeatedly is described once, as in DescribeGroups.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: ConsumerGroupDescribeRequest,
    version: i16,
) -> HandlerResponse<ConsumerGroupDescribeResponse> {
    let (mut seen, mut budget) = (BTreeSet::new(), ResponseBudget::new(&state.config));
    let groups = request.group_ids.iter().filter(|group_id| seen.insert(*group_id)).map(|group_id| {
        let group = budget.fit(|| describe(state, group_id), |group, writer| group.write(writer, version));
        let mut group = group.unwrap_or_else(|why| failed(group_id.clone(), why.code(), Some(why.text())));
        let asked = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations = authorized_operations::if_asked(asked, authorized_operations::GROUP);
        group
    });
    HandlerResponse::Now(ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
}

pub(crate) fn failed(group_id: Str, code: ErrorCode, error_message: Option<Str>) -> DescribedGroup {
    DescribedGroup { group_id, error_code: code.code(), error_message, ..Default::default() }
}

fn describe(state: &State, group_id: &Str) -> DescribedGroup {
    let image = state.image();
    if let Err(why) = state.groups.check_type("consumer") {
        return failed(group_id.clone(), ErrorCode::UnsupportedVersion, Some(why));
    }
    let shard = state.groups.shard_of(&image, group_id);
    let described = shard.and_then(|shard| shard.read(|machine| machine.describe_consumer_group(group_id)));
    described.unwrap_or_else(|code| failed(group_id.clone(), code, None))
}
