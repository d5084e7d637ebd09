//! Requests about a group on the raw connection: its members, its settings, its offsets, and its explanation.

use ottla_protocol::generated::consumer_group_describe::{
    self, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::generated::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use ottla_protocol::generated::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use ottla_protocol::generated::explain_groups::{
    ExplainGroupsRequest, ExplainGroupsResponse, ExplainedGroup,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};

use crate::wire::Connection;

/// Settings of a broker, Ottla or Kafka, with which groups of all types settle within a second instead of ten.
pub const PROMPT: [(&str, &str); 11] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "500"),
    ("group.streams.min.heartbeat.interval.ms", "500"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
];

const GROUP_RESOURCE: i8 = 32;

impl Connection {
    /// ConsumerGroupDescribe 1 of one group.
    pub fn describe_consumer_group(&mut self, group: &str) -> consumer_group_describe::DescribedGroup {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let mut reply: ConsumerGroupDescribeResponse = self.ask(&request, 1);
        reply.groups.remove(0)
    }

    /// The number of members of a classic or consumer group, if it is stable.
    pub fn stable_members(&mut self, group: &str) -> Option<usize> {
        let classic = self.describe_group(group);
        if classic.error_code == 0 && &*classic.group_state == "Stable" {
            return Some(classic.members.len());
        }
        let consumer = self.describe_consumer_group(group);
        (consumer.error_code == 0 && &*consumer.group_state == "Stable").then_some(consumer.members.len())
    }

    /// The type of a group according to ListGroups 5.
    pub fn group_type(&mut self, group: &str) -> String {
        let reply: ListGroupsResponse = self.ask(&ListGroupsRequest::default(), 5);
        let listed = reply.groups.iter().find(|listed| &*listed.group_id == group);
        listed.expect("the group is listed").group_type.to_string()
    }

    /// Sets settings of a group.
    pub fn configure_group(&mut self, group: &str, settings: &[(&str, &str)]) {
        let configs = settings.iter().map(|(name, value)| AlterableConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        });
        let resource = AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.into(),
            configs: configs.collect(),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let reply: IncrementalAlterConfigsResponse = self.ask(&request, 1);
        assert_eq!(reply.responses[0].error_code, 0, "{group}: {:?}", reply.responses[0].error_message);
    }

    /// The records that a share group with one topic has not finished; `None` if this broker cannot tell.
    pub fn share_lag(&mut self, group: &str) -> Option<i64> {
        let asked = DescribeShareGroupOffsetsRequestGroup {
            group_id: group.into(),
            topics: None,
            ..Default::default()
        };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![asked], ..Default::default() };
        let mut reply: DescribeShareGroupOffsetsResponse = self.ask(&request, 1);
        let partitions = reply.groups.remove(0).topics.pop()?.partitions;
        partitions.iter().map(|one| (one.error_code == 0 && one.lag >= 0).then_some(one.lag)).sum()
    }

    /// DescribeGroups 5 of one group.
    pub fn describe_group(&mut self, group: &str) -> DescribedGroup {
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let mut reply: DescribeGroupsResponse = self.ask(&request, 5);
        reply.groups.remove(0)
    }

    /// ExplainGroups of one group.
    pub fn explain_group(&mut self, group: &str) -> ExplainedGroup {
        let request = ExplainGroupsRequest { group_ids: vec![group.into()], ..Default::default() };
        let mut reply: ExplainGroupsResponse = self.ask(&request, 0);
        reply.groups.remove(0)
    }

    /// OffsetFetch 8: the committed offsets of the partitions `0..count`, -1 for none; the group's error instead, if any.
    pub fn committed(&mut self, group: &str, topic: &str, count: i32) -> Result<Vec<i64>, i16> {
        let topics = OffsetFetchRequestTopics {
            name: topic.into(),
            partition_indexes: (0..count).collect(),
            ..Default::default()
        };
        let asked = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(vec![topics]),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![asked], ..Default::default() };
        let mut reply: OffsetFetchResponse = self.ask(&request, 8);
        let group = reply.groups.remove(0);
        if group.error_code != 0 {
            return Err(group.error_code);
        }
        let partitions = &group.topics[0].partitions;
        assert!((0..count).eq(partitions.iter().map(|partition| partition.partition_index)));
        partitions
            .iter()
            .map(|partition| match partition.error_code {
                0 => Ok(partition.committed_offset),
                code => Err(code),
            })
            .collect()
    }

    /// OffsetCommit 8 of partition 0 by a client that is not a member of the group; returns the error code.
    pub fn commit_alone(&mut self, group: &str, topic: &str, offset: i64, metadata: &str) -> i16 {
        let reply: OffsetCommitResponse =
            self.ask(&commit_request(group, -1, "", topic, offset, metadata), 8);
        reply.topics[0].partitions[0].error_code
    }
}

/// A commit of one offset of partition 0, for a version before 10.
pub fn commit_request(
    group: &str,
    generation: i32,
    member: &str,
    topic: &str,
    offset: i64,
    metadata: &str,
) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        committed_leader_epoch: -1,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    };
    let topic =
        OffsetCommitRequestTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id: member.into(),
        topics: vec![topic],
        ..Default::default()
    }
}
