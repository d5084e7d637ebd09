//! ShareGroupDescribe: describes share groups with their members and assignments.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::Operation;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::{Client, Refusal};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ottla_protocol::wire::Str;

use super::denied;
use crate::api::guard::{Guarded, Verdict, take_out};

/// Responds immediately. A group that is named repeatedly is described once.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: ShareGroupDescribeRequest,
    version: i16,
) -> HandlerResponse<ShareGroupDescribeResponse> {
    let (mut seen, mut budget) = (BTreeSet::new(), ResponseBudget::new(&state.config));
    let groups = request.group_ids.into_iter().filter(|id| seen.insert(id.clone())).map(|id| {
        let described = || describe(state, &id).unwrap_or_else(|refusal| failed(id.clone(), refusal));
        let group = budget.fit(described, |group, writer| group.write(writer, version));
        let mut group = group.unwrap_or_else(|why| failed(id, Refusal::new(why.code(), why.text())));
        let is_asked = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations = authorized_operations::if_asked(is_asked, authorized_operations::GROUP);
        group
    });
    HandlerResponse::Now(ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
}

fn describe(state: &State, group_id: &Str) -> Result<DescribedGroup, Refusal> {
    let image = state.image();
    Ok(state
        .groups
        .shard_of(&image, group_id)?
        .read(|machine| machine.describe_share_group(&image, group_id))?)
}

fn failed(group_id: Str, Refusal { code, message }: Refusal) -> DescribedGroup {
    DescribedGroup { group_id, error_code: code.code(), error_message: message, ..Default::default() }
}

impl Guarded for ShareGroupDescribeRequest {
    type Response = ShareGroupDescribeResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused =
            take_out(&mut self.group_ids, |id| access.may(Group, id), |id| failed(id, denied(Group)));
        let (access, is_asked) = (access.clone(), self.include_authorized_operations);
        let verdict =
            Verdict::without(refused, !self.group_ids.is_empty(), |it: &mut Self::Response| &mut it.groups);
        verdict.and(move |response| {
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                let mut topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
                if !topics.all(|topic| access.sees(Operation::Describe, Topic, Some(&topic.topic_name))) {
                    let text =
                        "The group has described topic(s) that the client is not authorized to describe.";
                    *group = failed(
                        group.group_id.clone(),
                        Refusal::new(ErrorCode::TopicAuthorizationFailed, text),
                    );
                } else if is_asked {
                    group.authorized_operations =
                        access.operations(Group, Some(&group.group_id), authorized_operations::GROUP);
                }
            }
        })
    }
}
