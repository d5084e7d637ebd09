//! OffsetDelete: deletes committed offsets of a group.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::MetadataImage;
use ottla_groups::{Client, Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

/// Responds with errors for topics that do not exist, and sends the others to the group. The response comes when the deletion is on disk.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    mut request: OffsetDeleteRequest,
    _version: i16,
) -> HandlerResponse<OffsetDeleteResponse> {
    if request.group_id.is_empty() {
        return HandlerResponse::Now(failed(ErrorCode::InvalidGroupId));
    }
    let image = state.image();
    let mut unknown = Vec::new();
    for topic in &mut request.topics {
        unknown.extend(take_unknown(&image, topic));
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    let group_id = request.group_id.clone();
    let reply = state.groups.ask_to_store(&state.image(), &group_id, client, Request::DeleteOffsets(request));
    reply.map(move |reply| match reply {
        Ok(Reply::DeleteOffsets(mut response)) => {
            // A group-level error is returned alone.
            if response.error_code == 0 {
                response.topics.extend(unknown);
            }
            response
        }
        Ok(other) => unexpected_reply("OffsetDelete", &other),
        Err(code) => failed(code),
    })
}

/// Removes partitions that do not exist from the request, and returns the response for them.
fn take_unknown(
    image: &MetadataImage,
    topic: &mut OffsetDeleteRequestTopic,
) -> Option<OffsetDeleteResponseTopic> {
    let count = image.topic_by_name(&topic.name).map_or(0, |topic| topic.partitions.len());
    let exists = |index: i32| usize::try_from(index).is_ok_and(|index| index < count);
    let (known, unknown): (Vec<_>, Vec<_>) =
        std::mem::take(&mut topic.partitions).into_iter().partition(|p| exists(p.partition_index));
    topic.partitions = known;
    let partitions = unknown.iter().map(|partition| OffsetDeleteResponsePartition {
        partition_index: partition.partition_index,
        error_code: ErrorCode::UnknownTopicOrPartition.code(),
    });
    let answer = OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() };
    Some(answer).filter(|answer| !answer.partitions.is_empty())
}

fn failed(code: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: code.code(), ..Default::default() }
}
