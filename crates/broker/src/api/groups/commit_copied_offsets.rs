//! CommitCopiedOffsets, an API of Ottla's own: stores the offsets that a group has committed in another cluster.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::{Client, Request};
use ottla_protocol::generated::commit_copied_offsets::{
    CommitCopiedOffsetsRequest, CommitCopiedOffsetsResponse, CopiedOffsetResult, CopiedOffsetsTopic,
    CopiedOffsetsTopicResult,
};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::wire::Str;

use super::offset_commit::commit_existing;
use crate::api::guard::{Guarded, Verdict, code, take_out};

pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: CommitCopiedOffsetsRequest,
    _version: i16,
) -> HandlerResponse<CommitCopiedOffsetsResponse> {
    let (image, group_id) = (state.image(), request.group_id);
    let topics = request.topics.into_iter().map(as_commit).collect();
    let commit = OffsetCommitRequest { group_id: group_id.clone(), topics, ..Default::default() };
    let ask = |commit| state.groups.ask_to_store(&image, &group_id, client, Request::CommitCopied(commit));
    commit_existing(&image, commit, false, ask).map(|response| {
        let topics = response.topics.into_iter().map(|topic| {
            result(topic.name, topic.partitions.iter().map(|it| (it.partition_index, it.error_code)))
        });
        CommitCopiedOffsetsResponse { topics: topics.collect(), ..Default::default() }
    })
}

fn as_commit(topic: CopiedOffsetsTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|copied| OffsetCommitRequestPartition {
        partition_index: copied.partition_index,
        committed_offset: copied.committed_offset,
        committed_metadata: Some(copied.committed_metadata),
        ..Default::default()
    });
    OffsetCommitRequestTopic { name: topic.name, partitions: partitions.collect(), ..Default::default() }
}

fn result(name: Str, codes: impl Iterator<Item = (i32, i16)>) -> CopiedOffsetsTopicResult {
    let partitions = codes.map(|(partition_index, error_code)| CopiedOffsetResult {
        partition_index,
        error_code,
        ..Default::default()
    });
    CopiedOffsetsTopicResult { name, partitions: partitions.collect(), ..Default::default() }
}

impl Guarded for CommitCopiedOffsetsRequest {
    type Response = CommitCopiedOffsetsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        let has_group = access.may(Group, &self.group_id);
        let error_code = code(if has_group { Topic } else { Group });
        let refused = take_out(
            &mut self.topics,
            |topic| has_group && access.may(Topic, &topic.name),
            |topic| result(topic.name, topic.partitions.iter().map(|it| (it.partition_index, error_code))),
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}
