//! OffsetCommit: stores the offsets up to which a group has read.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_groups::{Client, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};

/// First version that names topics by id (KIP-848).
const TOPIC_IDS_SINCE: i16 = 10;

/// The response comes when the offsets are on disk.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: OffsetCommitRequest,
    version: i16,
) -> HandlerResponse<OffsetCommitResponse> {
    let image = state.image();
    commit_existing(&image, request, version >= TOPIC_IDS_SINCE, |request| {
        let group_id = request.group_id.clone();
        state.groups.ask_to_store(&image, &group_id, client, Request::Commit { request, version })
    })
}

/// Responds with errors for partitions that do not exist, and has `ask` send the others to the group.
pub(super) fn commit_existing(
    image: &MetadataImage,
    mut request: OffsetCommitRequest,
    has_topic_ids: bool,
    ask: impl FnOnce(OffsetCommitRequest) -> HandlerResponse<Result<Reply, ErrorCode>>,
) -> HandlerResponse<OffsetCommitResponse> {
    let mut response = OffsetCommitResponse::default();
    let mut known = Vec::with_capacity(request.topics.len());
    for topic in std::mem::take(&mut request.topics) {
        let (answer, topic) = check_partitions(image, topic, has_topic_ids);
        response.topics.push(answer);
        if !topic.partitions.is_empty() {
            known.push(topic);
        }
    }
    if known.is_empty() {
        return HandlerResponse::Now(response);
    }
    request.topics = known;
    ask(request).map(move |reply| {
        match reply {
            Ok(Reply::Commit(stored)) => fill(&mut response, &stored),
            Ok(other) => unexpected_reply("OffsetCommit", &other),
            Err(code) => fail(&mut response, code),
        }
        response
    })
}

/// The response for a topic, in which existing partitions have no error yet, and the request for these partitions.
fn check_partitions(
    image: &MetadataImage,
    mut topic: OffsetCommitRequestTopic,
    has_topic_ids: bool,
) -> (OffsetCommitResponseTopic, OffsetCommitRequestTopic) {
    let found = if has_topic_ids {
        image.topic_by_id(&topic.topic_id).ok_or(ErrorCode::UnknownTopicId)
    } else {
        image.topic_by_name(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)
    };
    if let (true, Ok(found)) = (has_topic_ids, &found) {
        topic.name = (&*found.name).into();
    }
    let code_of = |index| match &found {
        Ok(found) if has_partition(found, index) => ErrorCode::None,
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(code) => *code,
    };
    let answers = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: code_of(partition.partition_index).code(),
        ..Default::default()
    });
    let answer = OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: answers.collect(),
        ..Default::default()
    };
    // The stored record contains the topic's id in all versions: an offset must not apply to a later topic of the same name.
    topic.topic_id = found.as_ref().map_or(topic.topic_id, |found| found.id);
    topic.partitions.retain(|partition| code_of(partition.partition_index) == ErrorCode::None);
    (answer, topic)
}

fn has_partition(topic: &TopicImage, index: i32) -> bool {
    usize::try_from(index).is_ok_and(|index| index < topic.partitions.len())
}

/// Fills in the group's results. They are in the order of the request, for the partitions that have no error yet.
fn fill(response: &mut OffsetCommitResponse, stored: &OffsetCommitResponse) {
    let mut codes = stored.topics.iter().flat_map(|topic| &topic.partitions);
    for partition in unanswered(response) {
        let stored = codes.next().expect("the group answers for each partition");
        assert_eq!(stored.partition_index, partition.partition_index, "the group keeps the order");
        partition.error_code = stored.error_code;
    }
}

fn fail(response: &mut OffsetCommitResponse, code: ErrorCode) {
    for partition in unanswered(response) {
        partition.error_code = code.code();
    }
}

fn unanswered(
    response: &mut OffsetCommitResponse,
) -> impl Iterator<Item = &mut OffsetCommitResponsePartition> {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions.filter(|partition| partition.error_code == ErrorCode::None.code())
}
