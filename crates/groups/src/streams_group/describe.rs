//! A streams group as StreamsGroupDescribe shows it.

use ottla_protocol::generated::records::streams_group as stored;
use ottla_protocol::generated::streams_group_describe::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, Subtopology, TaskIds, TaskOffset, TopicInfo,
};
use ottla_protocol::wire::Str;

use super::tasks::{self, Task, TaskId};
use super::topology::Topology;
use super::{Process, Streams, assignor};
use crate::modern::{GroupType, Member};
use crate::{GroupShard, Refusal};

impl GroupShard {
    /// One group of StreamsGroupDescribe.
    #[must_use]
    pub fn describe_streams_group(&self, group_id: &Str) -> DescribedGroup {
        let named = DescribedGroup { group_id: group_id.clone(), ..Default::default() };
        match self.modern::<Streams>(group_id) {
            Ok(group) => DescribedGroup {
                group_state: Streams::state(group).into(),
                group_epoch: group.epoch,
                assignment_epoch: group.target_epoch,
                topology: group.own.topology.as_ref().map(|topology| group.own.describe_topology(topology)),
                members: group.members().values().map(|member| group.own.describe_member(member)).collect(),
                assignor_name: Some(assignor::NAME.into()),
                ..named
            },
            Err(Refusal { code, message }) => {
                DescribedGroup { error_code: code.code(), error_message: message, ..named }
            }
        }
    }
}

impl Streams {
    /// Internal topics have the numbers of partitions that they need, where these are known.
    fn describe_topology(&self, topology: &Topology) -> wire::Topology {
        let info = |topic: &stored::TopicInfo| TopicInfo {
            name: topic.name.clone(),
            partitions: self.layout.partitions.get(&topic.name).copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: topic
                .topic_configs
                .iter()
                .map(|config| pair((&config.key, &config.value)))
                .collect(),
            ..Default::default()
        };
        let parts = topology.subtopologies().iter().map(|part| Subtopology {
            subtopology_id: part.subtopology_id.clone(),
            source_topics: part.source_topics.clone(),
            repartition_sink_topics: part.repartition_sink_topics.clone(),
            state_changelog_topics: part.state_changelog_topics.iter().map(info).collect(),
            repartition_source_topics: part.repartition_source_topics.iter().map(info).collect(),
            ..Default::default()
        });
        wire::Topology { epoch: topology.epoch(), subtopologies: Some(parts.collect()), ..Default::default() }
    }

    fn describe_member(&self, member: &Member<Self>) -> wire::Member {
        let profile = &member.profile;
        let Process { id, topology_epoch, endpoint, tags } = &profile.subscription;
        wire::Member {
            member_id: member.id.clone(),
            member_epoch: member.current.epoch,
            instance_id: profile.instance_id.clone(),
            rack_id: profile.rack_id.clone(),
            client_id: profile.client_id.clone(),
            client_host: profile.client_host.clone(),
            topology_epoch: *topology_epoch,
            process_id: id.clone(),
            user_endpoint: endpoint.clone().map(|(host, port)| Endpoint { host, port, ..Default::default() }),
            client_tags: tags.iter().map(pair).collect(),
            task_offsets: self.progress.offsets(&member.id).iter().map(offset).collect(),
            task_end_offsets: self.progress.end_offsets(&member.id).iter().map(offset).collect(),
            assignment: assignment(member.current.assigned.keys()),
            target_assignment: assignment(&member.target),
            ..Default::default()
        }
    }
}

fn pair((key, value): (&Str, &Str)) -> KeyValue {
    KeyValue { key: key.clone(), value: value.clone(), ..Default::default() }
}

fn offset((id, offset): &(TaskId, i64)) -> TaskOffset {
    TaskOffset {
        subtopology_id: id.subtopology.clone(),
        partition: id.partition,
        offset: *offset,
        ..Default::default()
    }
}

fn assignment<'a>(all: impl IntoIterator<Item = &'a Task>) -> Assignment {
    let entry = |_, subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] = tasks::lists(all, entry);
    Assignment { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}
