//! ListGroups: lists the groups that this broker coordinates.

use std::collections::HashSet;

use ottla_broker_records::api::request::Context;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use ottla_protocol::wire::Str;

/// Answers ListGroups, sorted by group id. Filters ignore case. A filter that is no known state or type matches nothing.
pub(crate) fn handle(Context { state, .. }: &Context, request: &ListGroupsRequest) -> ListGroupsResponse {
    let (states, types) = (in_lower_case(&request.states_filter), in_lower_case(&request.types_filter));
    let wanted =
        |group: &ListedGroup| is_among(&states, &group.group_state) && is_among(&types, &group.group_type);
    let mut groups: Vec<ListedGroup> = Vec::new();
    for shard in state.groups.all() {
        let listed = shard.for_each_group(|group| {
            let group = group.listed();
            if wanted(&group) {
                groups.push(group);
            }
        });
        match listed {
            // These groups are listed by their current coordinator. A damaged partition has no coordinator, and must not prevent other
            // groups from being listed.
            Ok(()) | Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => {}
            Err(code) => return ListGroupsResponse { error_code: code.code(), ..Default::default() },
        }
    }
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    ListGroupsResponse { groups, ..Default::default() }
}

/// A set, because a request may contain any number of filters, and each group is compared with them.
fn in_lower_case(words: &[Str]) -> HashSet<String> {
    words.iter().map(|word| word.to_ascii_lowercase()).collect()
}

fn is_among(words: &HashSet<String>, word: &str) -> bool {
    words.is_empty() || words.contains(&word.to_ascii_lowercase())
}
