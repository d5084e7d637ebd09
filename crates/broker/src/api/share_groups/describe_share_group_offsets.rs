//! DescribeShareGroupOffsets: the start offsets of share groups, and how many records they have yet to deal with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::limits::SHARE_STATE_RETRY_MAX;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::state::{Found, Operation};
use ottla_groups::{Client, Refusal};
use ottla_protocol::generated::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup as GroupOffsets,
    DescribeShareGroupOffsetsResponsePartition as PartitionOffsets,
    DescribeShareGroupOffsetsResponseTopic as TopicOffsets,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use super::denied;
use crate::api::guard::{Guarded, Verdict, take_out};

/// First version with the lag.
const LAG_SINCE: i16 = 1;

/// A group of the response, and the positions of the topics and partitions in it that have state.
type Outline = (GroupOffsets, Vec<(usize, usize)>);

/// A group that is named repeatedly is described once.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: DescribeShareGroupOffsetsRequest,
    version: i16,
) -> HandlerResponse<DescribeShareGroupOffsetsResponse> {
    let (mut seen, mut budget) = (BTreeSet::new(), ResponseBudget::new(&state.config));
    let outlines =
        request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())).map(|asked| {
            let id = asked.group_id.clone();
            let failed = |refusal| (failed(id.clone(), refusal), Vec::new());
            let fitted = budget.fit(
                || outline(state, asked).unwrap_or_else(failed),
                |it, writer| it.0.write(writer, version),
            );
            fitted.unwrap_or_else(|why| failed(Refusal::new(why.code(), why.text())))
        });
    let (outlines, state): (Vec<_>, _) = (outlines.collect(), state.clone());
    HandlerResponse::Held(Box::pin(async move {
        DescribeShareGroupOffsetsResponse {
            groups: filled(&state, outlines, version).await,
            ..Default::default()
        }
    }))
}

fn outline(state: &State, asked: DescribeShareGroupOffsetsRequestGroup) -> Result<Outline, Refusal> {
    let (image, group_id) = (state.image(), asked.group_id);
    let stored = state
        .groups
        .shard_of(&image, &group_id)?
        .read(|machine| machine.share_partitions(&image, &group_id))?;
    let stored: BTreeMap<_, _> = stored.into_iter().flatten().collect();
    let topics = match asked.topics {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect(),
        None => Vec::from_iter(stored.clone()),
    };
    let (mut group, mut places) = (GroupOffsets { group_id, ..Default::default() }, Vec::new());
    for (at, (topic_name, indexes)) in topics.into_iter().enumerate() {
        let has_state = |index| stored.get(&topic_name).is_some_and(|all| all.binary_search(index).is_ok());
        places.extend(
            indexes
                .iter()
                .enumerate()
                .filter(|(_, index)| has_state(index))
                .map(|(position, _)| (at, position)),
        );
        let topic_id = image.topic_by_name(&topic_name).map_or(Uuid::ZERO, |topic| topic.id);
        let partitions = indexes.into_iter().map(unset).collect();
        group.topics.push(TopicOffsets { topic_name, topic_id, partitions, ..Default::default() });
    }
    Ok((group, places))
}

/// Asks the share coordinators, and then the leaders. The lag of a partition whose leader does not answer is unknown.
async fn filled(state: &State, mut outlines: Vec<Outline>, version: i16) -> Vec<GroupOffsets> {
    let (mut asked, mut wanted) = (Vec::new(), BTreeSet::new());
    for (group, places) in &outlines {
        for &(at, position) in places {
            let topic = &group.topics[at];
            let partition = topic.partitions[position].partition_index;
            let key =
                SharePartitionKey { group_id: group.group_id.clone(), topic_id: topic.topic_id, partition };
            asked.push((key, Operation::Summarize));
            wanted.extend((version >= LAG_SINCE).then(|| (topic.topic_name.clone(), partition)));
        }
    }
    let mut replies =
        state.share_persister.ask_all(asked, Instant::now() + SHARE_STATE_RETRY_MAX).await.into_iter();
    let ends = state.high_watermarks.of(wanted.into_iter().collect()).await;
    for (group, places) in &mut outlines {
        for (&(at, position), reply) in places.iter().zip(&mut replies) {
            let topic = &mut group.topics[at];
            let partition = &mut topic.partitions[position];
            match reply {
                Ok(Found { leader_epoch, state }) => {
                    (partition.start_offset, partition.leader_epoch) = (state.start_offset, leader_epoch);
                    let end = ends.get(&(topic.topic_name.clone(), partition.partition_index));
                    if let Some(end) =
                        end.filter(|_| state.start_offset >= 0 && state.delivery_complete_count >= 0)
                    {
                        partition.lag = (end - state.start_offset)
                            .saturating_sub(state.delivery_complete_count.into())
                            .max(0);
                    }
                }
                Err(code) => partition.error_code = code.code(),
            }
        }
    }
    outlines.into_iter().map(|(group, _)| group).collect()
}

fn unset(partition_index: i32) -> PartitionOffsets {
    PartitionOffsets { partition_index, start_offset: -1, ..Default::default() }
}

fn failed(group_id: Str, Refusal { code, message }: Refusal) -> GroupOffsets {
    GroupOffsets { group_id, error_code: code.code(), error_message: message, ..Default::default() }
}

fn denied_topic(topic: DescribeShareGroupOffsetsRequestTopic) -> TopicOffsets {
    let Refusal { code, message } = denied(Topic);
    let partition =
        |index| PartitionOffsets { error_code: code.code(), error_message: message.clone(), ..unset(index) };
    TopicOffsets {
        topic_name: topic.topic_name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    }
}

impl Guarded for DescribeShareGroupOffsetsRequest {
    type Response = DescribeShareGroupOffsetsResponse;

    /// Topics that are named get an error; others are left out.
    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let refused = take_out(
            &mut self.groups,
            |it| access.may(Group, &it.group_id),
            |it| failed(it.group_id, denied(Group)),
        );
        let mut hidden = BTreeMap::new();
        for group in &mut self.groups {
            let topics = group
                .topics
                .as_mut()
                .map(|all| take_out(all, |it| access.may(Topic, &it.topic_name), denied_topic));
            hidden.entry(group.group_id.clone()).or_insert(topics.unwrap_or_default());
        }
        let access = access.clone();
        let verdict =
            Verdict::without(refused, !self.groups.is_empty(), |it: &mut Self::Response| &mut it.groups);
        verdict.and(move |response| {
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                group
                    .topics
                    .retain(|topic| access.sees(acl::Operation::Describe, Topic, Some(&topic.topic_name)));
                group.topics.extend(hidden.remove(&group.group_id).unwrap_or_default());
            }
        })
    }
}
