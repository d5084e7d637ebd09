//! Guards for requests about consumer groups (KIP-848). Nobody learns of a topic that they may not describe.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorized_operations;
use ottla_cluster::acl::Operation;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_protocol::generated::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::wire::Str;

use crate::api::groups::{consumer_group_describe, consumer_group_heartbeat};
use crate::api::guard::{Guarded, Verdict, refusal, take_out, text};

impl Guarded for ConsumerGroupHeartbeatRequest {
    type Response = ConsumerGroupHeartbeatResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused = |kind| consumer_group_heartbeat::failed(refusal(kind).0, text(kind));
        if !access.may(Group, &self.group_id) {
            return Verdict::Refused(refused(Group));
        }
        if !self.subscribed_topic_names.iter().flatten().all(|topic| access.may(Topic, topic)) {
            return Verdict::Refused(refused(Topic));
        }
        // Members with the same regular expression share its topics, which may have been matched with the rights of another one. Leaving
        // such a topic out would hide that nobody reads its partitions.
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            let assigned = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            if !assigned
                .filter_map(|topic| access.name_of(&topic.topic_id))
                .all(|name| access.may(Topic, &name))
            {
                *response = refused(Topic);
            }
        }))
    }
}

impl Guarded for ConsumerGroupDescribeRequest {
    type Response = ConsumerGroupDescribeResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused = take_out(
            &mut self.group_ids,
            |group_id| access.may(Group, group_id),
            |group_id| consumer_group_describe::failed(group_id, refusal(Group).0, None),
        );
        let (access, is_asked) = (access.clone(), self.include_authorized_operations);
        Verdict::without(refused, !self.group_ids.is_empty(), |response: &mut Self::Response| {
            &mut response.groups
        })
        .and(move |response| {
            let sees = |topic: &Str| access.sees(Operation::Describe, Topic, Some(topic));
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                if !assigned_topics(group).all(sees) {
                    let why =
                        "The group has described topic(s) that the client is not authorized to describe.";
                    *group = consumer_group_describe::failed(
                        group.group_id.clone(),
                        refusal(Topic).0,
                        Some(why.into()),
                    );
                    continue;
                }
                group.members.iter_mut().for_each(|member| member.subscribed_topic_names.retain(sees));
                if is_asked {
                    group.authorized_operations =
                        access.operations(Group, Some(&group.group_id), authorized_operations::GROUP);
                }
            }
        })
    }
}

fn assigned_topics(group: &DescribedGroup) -> impl Iterator<Item = &Str> {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name)
}
