//! Guards for requests about groups.

use std::mem::replace;
use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorized_operations;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use ottla_protocol::generated::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use ottla_protocol::generated::explain_clients::{ExplainClientsRequest, ExplainClientsResponse};
use ottla_protocol::generated::explain_groups::{
    ExplainGroupsRequest, ExplainGroupsResponse, ExplainedGroup,
};
use ottla_protocol::generated::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::wire::{Str, Subject};

use crate::api::groups::join_group;
use crate::api::guard::{Guarded, Verdict, code, refusal, take_out, text};

const GROUP: ResourceType = ResourceType::Group;

/// FindCoordinator: first version with several keys.
const KEYS_SINCE: i16 = 4;
/// FindCoordinator: key types.
const KEY_OF_GROUP: i8 = 0;
const KEY_OF_TRANSACTION: i8 = 1;

/// Requests of a group's members.
macro_rules! of_a_member {
    ($($request:ty => $response:ident,)*) => {$(
        impl Guarded for $request {
            type Response = $response;

            fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<$response> {
                if access.may(GROUP, &self.group_id) {
                    return Verdict::Allowed;
                }
                Verdict::Refused($response { error_code: code(GROUP), ..Default::default() })
            }
        }
    )*};
}

of_a_member! {
    SyncGroupRequest => SyncGroupResponse,
    HeartbeatRequest => HeartbeatResponse,
    LeaveGroupRequest => LeaveGroupResponse,
}

impl Guarded for JoinGroupRequest {
    type Response = JoinGroupResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<JoinGroupResponse> {
        if access.may(GROUP, &self.group_id) {
            return Verdict::Allowed;
        }
        Verdict::Refused(join_group::failed(refusal(GROUP).0, self.member_id.clone(), version))
    }
}

impl Guarded for FindCoordinatorRequest {
    type Response = FindCoordinatorResponse;

    fn about(&self) -> Subject<'_> {
        let key = if let [only] = &self.coordinator_keys[..] { only } else { &self.key };
        match self.key_type {
            KEY_OF_GROUP => Subject { group_id: key, ..Subject::default() },
            KEY_OF_TRANSACTION => Subject { transactional_id: key, ..Subject::default() },
            _ => Subject::default(),
        }
    }

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<FindCoordinatorResponse> {
        let kind = match self.key_type {
            KEY_OF_GROUP => GROUP,
            KEY_OF_TRANSACTION => ResourceType::TransactionalId,
            // Only brokers look up the coordinators of share groups.
            _ => ResourceType::Cluster,
        };
        let may = |key: &Str| match kind {
            ResourceType::Cluster => access.may_cluster(),
            _ => access.may(kind, key),
        };
        if version < KEYS_SINCE {
            return if may(&self.key) {
                Verdict::Allowed
            } else {
                Verdict::Refused(FindCoordinatorResponse {
                    error_code: code(kind),
                    error_message: text(kind),
                    node_id: -1,
                    port: -1,
                    ..Default::default()
                })
            };
        }
        let refused = take_out(&mut self.coordinator_keys, may, |key| Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: code(kind),
            error_message: text(kind),
            ..Default::default()
        });
        Verdict::without(refused, !self.coordinator_keys.is_empty(), |response: &mut Self::Response| {
            &mut response.coordinators
        })
    }
}

impl Guarded for DescribeGroupsRequest {
    type Response = DescribeGroupsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeGroupsResponse> {
        let refused = take_out(
            &mut self.groups,
            |group_id| access.may(GROUP, group_id),
            |group_id| DescribedGroup { group_id, error_code: code(GROUP), ..Default::default() },
        );
        let (access, is_asked) = (access.clone(), self.include_authorized_operations);
        Verdict::without(refused, !self.groups.is_empty(), |response: &mut Self::Response| {
            &mut response.groups
        })
        .and(move |response| {
            for group in response.groups.iter_mut().filter(|group| is_asked && group.error_code == 0) {
                group.authorized_operations =
                    access.operations(GROUP, Some(&group.group_id), authorized_operations::GROUP);
            }
        })
    }
}

impl Guarded for ExplainGroupsRequest {
    type Response = ExplainGroupsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ExplainGroupsResponse> {
        let refused = take_out(
            &mut self.group_ids,
            |group_id| access.may(GROUP, group_id),
            |group_id| ExplainedGroup {
                group_id,
                error_code: code(GROUP),
                error_message: text(GROUP),
                ..Default::default()
            },
        );
        let access = access.clone();
        Verdict::without(refused, !self.group_ids.is_empty(), |response: &mut Self::Response| {
            &mut response.groups
        })
        .and(move |response| {
            for group in &mut response.groups {
                // A topic's partitions are adjacent, so that each topic is checked once.
                let (mut topic, mut is_seen) = (Str::default(), false);
                group.partitions.retain(|partition| {
                    if partition.topic != topic {
                        topic = partition.topic.clone();
                        is_seen = access.sees(Operation::Describe, ResourceType::Topic, Some(&topic));
                    }
                    is_seen
                });
            }
        })
    }
}

impl Guarded for ExplainClientsRequest {
    type Response = ExplainClientsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ExplainClientsResponse> {
        if !access.may(GROUP, &self.group_id) {
            let (error_code, error_message) = (code(GROUP), text(GROUP));
            return Verdict::Refused(ExplainClientsResponse {
                error_code,
                error_message,
                ..Default::default()
            });
        }
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            let sees = |topic: &str| access.sees(Operation::Describe, ResourceType::Topic, Some(topic));
            let sees_principals = access.sees_cluster(Operation::Describe);
            response.blocked_dead_letters.retain(|blocked| sees(&blocked.topic));
            for connection in &mut response.connections {
                connection.principal.take_if(|_| !sees_principals);
                connection.positions.retain(|position| sees(&position.topic));
                // The caller often has the consumer's own rights. It learns that some topic was denied, but not which or how many.
                let mut is_told = false;
                connection.refusals.retain_mut(|refusal| {
                    let is_hidden = refusal.topic.take_if(|topic| !sees(topic)).is_some();
                    !is_hidden
                        || refusal.error_code == code(ResourceType::Topic) && !replace(&mut is_told, true)
                });
            }
        }))
    }
}

impl Guarded for DeleteGroupsRequest {
    type Response = DeleteGroupsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DeleteGroupsResponse> {
        let refused = take_out(
            &mut self.groups_names,
            |group_id| access.may(GROUP, group_id),
            |group_id| DeletableGroupResult { group_id, error_code: code(GROUP), ..Default::default() },
        );
        Verdict::without(refused, !self.groups_names.is_empty(), |response: &mut Self::Response| {
            &mut response.results
        })
    }
}

impl Guarded for ListGroupsRequest {
    type Response = ListGroupsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ListGroupsResponse> {
        if access.sees_cluster(Operation::Describe) {
            return Verdict::Allowed;
        }
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            response.groups.retain(|group| access.sees(Operation::Describe, GROUP, Some(&group.group_id)));
        }))
    }
}
