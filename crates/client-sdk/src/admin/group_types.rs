//! Describes consumer, share and streams groups, each of which has an API of its own.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::generated::share_group_describe::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ottla_protocol::generated::streams_group_describe::{
    self, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, Subtopology, TaskIds,
};
use ottla_protocol::wire::Str;

use super::{Admin, DescribedGroup, GroupMember, GroupType};
use crate::error::{Error, check};
use crate::metadata::ClusterMetadata;
use crate::offsets::TopicPartition;
use crate::{ErrorCode, coordinator};

const CONSUMER_GROUP_DESCRIBE_VERSIONS: (i16, i16) = (0, 1);
const SHARE_GROUP_DESCRIBE_VERSIONS: (i16, i16) = (1, 1);
const STREAMS_GROUP_DESCRIBE_VERSIONS: (i16, i16) = (0, 1);

impl Admin {
    pub(super) fn describe_consumer_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<DescribedGroup, Error>> {
        Box::pin(async move {
            let request =
                ConsumerGroupDescribeRequest { group_ids: vec![Str::from(group)], ..Default::default() };
            let judge = |response: &ConsumerGroupDescribeResponse| {
                check_group(group, response.groups.first().map(|said| said.error_code))
            };
            let response =
                coordinator::ask(&self.client, group, &request, CONSUMER_GROUP_DESCRIBE_VERSIONS, judge)
                    .await?;
            let said = response.groups.into_iter().next().expect("judged");
            let members = said.members.iter().map(|member| {
                let topics = member.assignment.topic_partitions.iter();
                GroupMember {
                    instance_id: member.instance_id.as_ref().map(ToString::to_string),
                    partitions: topics
                        .flat_map(|topic| places(&topic.topic_name, &topic.partitions))
                        .collect(),
                    topics: member.subscribed_topic_names.iter().map(Str::detached).collect(),
                    ..member_with(
                        &member.member_id,
                        member.member_epoch,
                        &member.client_id,
                        &member.client_host,
                    )
                }
            });
            Ok(DescribedGroup {
                assignor: said.assignor_name.to_string(),
                members: members.collect(),
                ..self.group_with(group, GroupType::Consumer, &said.group_state, said.group_epoch).await?
            })
        })
    }

    pub(super) fn describe_share_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<DescribedGroup, Error>> {
        Box::pin(async move {
            let request =
                ShareGroupDescribeRequest { group_ids: vec![Str::from(group)], ..Default::default() };
            let judge = |response: &ShareGroupDescribeResponse| {
                check_group(group, response.groups.first().map(|said| said.error_code))
            };
            let response =
                coordinator::ask(&self.client, group, &request, SHARE_GROUP_DESCRIBE_VERSIONS, judge).await?;
            let said = response.groups.into_iter().next().expect("judged");
            let members = said.members.iter().map(|member| {
                let topics = member.assignment.topic_partitions.iter();
                GroupMember {
                    partitions: topics
                        .flat_map(|topic| places(&topic.topic_name, &topic.partitions))
                        .collect(),
                    topics: member.subscribed_topic_names.iter().map(Str::detached).collect(),
                    ..member_with(
                        &member.member_id,
                        member.member_epoch,
                        &member.client_id,
                        &member.client_host,
                    )
                }
            });
            Ok(DescribedGroup {
                assignor: said.assignor_name.to_string(),
                members: members.collect(),
                ..self.group_with(group, GroupType::Share, &said.group_state, said.group_epoch).await?
            })
        })
    }

    pub(super) fn describe_streams_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<DescribedGroup, Error>> {
        Box::pin(async move {
            let said = streams_group(self, group).await?;
            let subtopologies = said.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
            let topics: Vec<Str> = subtopologies.iter().flat_map(sources).map(Str::detached).collect();
            if !topics.is_empty() {
                self.client.refresh(&topics, false, self.client.call_max()).await?;
            }
            let cluster = self.client.cluster();
            let members = said.members.iter().map(|member| {
                let tasks = &member.assignment;
                GroupMember {
                    instance_id: member.instance_id.as_ref().map(ToString::to_string),
                    partitions: inputs(&tasks.active_tasks, &subtopologies, &cluster),
                    topics: subtopologies
                        .iter()
                        .flat_map(|it| &it.source_topics)
                        .map(Str::detached)
                        .collect(),
                    active_tasks: task_names(&tasks.active_tasks).collect(),
                    standby_tasks: task_names(&tasks.standby_tasks)
                        .chain(task_names(&tasks.warmup_tasks))
                        .collect(),
                    ..member_with(
                        &member.member_id,
                        member.member_epoch,
                        &member.client_id,
                        &member.client_host,
                    )
                }
            });
            Ok(DescribedGroup {
                assignor: said.assignor_name.unwrap_or_default().to_string(),
                members: members.collect(),
                ..self.group_with(group, GroupType::Streams, &said.group_state, said.group_epoch).await?
            })
        })
    }

    /// A group without assignor and members.
    async fn group_with(
        &self,
        id: &str,
        group_type: GroupType,
        state: &str,
        epoch: i32,
    ) -> Result<DescribedGroup, Error> {
        Ok(DescribedGroup {
            id: id.to_owned(),
            state: state.to_owned(),
            protocol_type: group_type.name().to_owned(),
            coordinator: coordinator::find(&self.client, id).await?,
            group_type,
            epoch: Some(epoch),
            ..DescribedGroup::default()
        })
    }
}

/// A streams group with its topology, as its coordinator describes it.
pub fn streams_group<'a>(
    admin: &'a Admin,
    group: &'a str,
) -> BoxFuture<'a, Result<streams_group_describe::DescribedGroup, Error>> {
    Box::pin(async move {
        let request = StreamsGroupDescribeRequest { group_ids: vec![Str::from(group)], ..Default::default() };
        let judge = |response: &StreamsGroupDescribeResponse| {
            check_group(group, response.groups.first().map(|said| said.error_code))
        };
        let response =
            coordinator::ask(&admin.client, group, &request, STREAMS_GROUP_DESCRIBE_VERSIONS, judge).await?;
        Ok(response.groups.into_iter().next().expect("judged"))
    })
}

/// Checks the error code of the one group in a response; `None` if the group is missing there.
pub(super) fn check_group(group: &str, code: Option<i16>) -> Result<(), Error> {
    check(code.unwrap_or(ErrorCode::UnknownServerError.code()), |code| Error::group(group, code))
}

fn member_with(id: &str, epoch: i32, client_id: &str, host: &str) -> GroupMember {
    GroupMember {
        id: id.to_owned(),
        client_id: client_id.to_owned(),
        host: host.to_owned(),
        epoch: Some(epoch),
        ..GroupMember::default()
    }
}

fn places(topic: &Str, partitions: &[i32]) -> impl Iterator<Item = TopicPartition> {
    let topic = topic.detached();
    partitions.iter().map(move |partition| TopicPartition { topic: topic.clone(), partition: *partition })
}

/// A task reads the partition with its number in each source topic of its subtopology that has one.
fn inputs(
    tasks: &[TaskIds],
    subtopologies: &[Subtopology],
    cluster: &ClusterMetadata,
) -> Vec<TopicPartition> {
    let mut inputs = Vec::new();
    for tasks in tasks {
        for subtopology in subtopologies.iter().filter(|it| it.subtopology_id == tasks.subtopology_id) {
            for topic in sources(subtopology).filter_map(|name| cluster.topic(name, Duration::MAX)) {
                let exists = |place: &TopicPartition| topic.partition(place.partition).is_some();
                inputs.extend(places(&topic.name, &tasks.partitions).filter(exists));
            }
        }
    }
    inputs
}

fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitioned)
}

fn task_names(tasks: &[TaskIds]) -> impl Iterator<Item = String> {
    tasks.iter().flat_map(|tasks| {
        tasks.partitions.iter().map(|partition| format!("{}_{partition}", tasks.subtopology_id))
    })
}
