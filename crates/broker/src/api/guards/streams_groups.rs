//! Guards for requests about streams groups. A topology is accepted from, and shown to, only those who may describe all of its topics.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_clients::security::authorized_operations;
use ottla_cluster::acl::Operation;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::streams_group::named_topics;
use ottla_protocol::generated::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use ottla_protocol::wire::Str;

use crate::api::groups::{streams_group_describe, streams_group_heartbeat};
use crate::api::guard::{Guarded, Verdict, refusal, take_out, text};

impl Guarded for StreamsGroupHeartbeatRequest {
    type Response = StreamsGroupHeartbeatResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused = |kind| Verdict::Refused(streams_group_heartbeat::failed(refusal(kind).0, text(kind)));
        if !access.may(Group, &self.group_id) {
            return refused(Group);
        }
        if !self.topology.iter().flat_map(named_topics).all(|topic| access.may(Topic, topic)) {
            return refused(Topic);
        }
        Verdict::Allowed
    }
}

impl Guarded for StreamsGroupDescribeRequest {
    type Response = StreamsGroupDescribeResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused = take_out(
            &mut self.group_ids,
            |group_id| access.may(Group, group_id),
            |group_id| streams_group_describe::failed(group_id, refusal(Group).0, None),
        );
        let (access, is_asked) = (access.clone(), self.include_authorized_operations);
        Verdict::without(refused, !self.group_ids.is_empty(), |response: &mut Self::Response| {
            &mut response.groups
        })
        .and(move |response| {
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                if !topics(group).all(|topic| access.sees(Operation::Describe, Topic, Some(topic))) {
                    let why =
                        "The described group uses topics that the client is not authorized to describe.";
                    let group_id = group.group_id.clone();
                    *group = streams_group_describe::failed(group_id, refusal(Topic).0, Some(why.into()));
                } else if is_asked {
                    group.authorized_operations =
                        access.operations(Group, Some(&group.group_id), authorized_operations::GROUP);
                }
            }
        })
    }
}

fn topics(group: &DescribedGroup) -> impl Iterator<Item = &Str> {
    let parts = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    parts.flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        part.source_topics
            .iter()
            .chain(&part.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    })
}
