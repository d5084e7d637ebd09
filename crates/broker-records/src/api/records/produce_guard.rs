//! Checks the permissions for a Produce request.

use std::cell::LazyCell;

use ottla_broker_clients::security::authorization::{Access, refusal};
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::dead_letter_topic::takes_dead_letters;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData, TopicProduceResponse,
};
use ottla_protocol::wire::Str;

use crate::api::call::Call;
use crate::api::metering::is_from_broker;
use crate::api::verdict::{Verdict, take_out};

const TOPIC: ResourceType = ResourceType::Topic;

/// First Produce version that names topics by id (KIP-516).
const PRODUCE_IDS_SINCE: i16 = 13;

/// Whether another broker writes to a dead-letter topic, for which it needs no permission. It may have just created the topic: if `image`
/// lacks that, the handler refuses the request with a retriable error, and no denial is logged.
pub(super) fn is_dead_letters_of_broker(
    call: &Call,
    request: &ProduceRequest,
    image: &MetadataImage,
) -> bool {
    let is_permitted = |topic: &TopicProduceData| {
        image.topic_by_name(&topic.name).is_none() || takes_dead_letters(image, &topic.name)
    };
    call.version < PRODUCE_IDS_SINCE
        && request.transactional_id.is_none()
        && is_from_broker(&call.state, &call.connection, call.key, Some(call.sender().client_id))
        && request.topic_data.iter().all(is_permitted)
}

/// Removes the topics that the client may not write to.
pub fn guard(request: &mut ProduceRequest, access: &Access, version: i16) -> Verdict<ProduceResponse> {
    let refuse = |topic: TopicProduceData, (code, text): (ErrorCode, &'static str)| TopicProduceResponse {
        partition_responses: topic
            .partition_data
            .iter()
            .map(|data| PartitionProduceResponse {
                index: data.index,
                error_code: code.code(),
                error_message: Some(Str::from_static(text)),
                base_offset: -1,
                ..Default::default()
            })
            .collect(),
        // The response may have to wait, and must not keep the request's frame in memory meanwhile.
        name: topic.name.detached(),
        topic_id: topic.topic_id,
        ..Default::default()
    };
    if let Some(id) = &request.transactional_id
        && !access.may(ResourceType::TransactionalId, id)
    {
        let all = std::mem::take(&mut request.topic_data).into_iter();
        let why = refusal(ResourceType::TransactionalId);
        let responses = all.map(|topic| refuse(topic, why)).collect();
        return Verdict::Refused(ProduceResponse { responses, ..Default::default() });
    }
    // This searches all entries, so it is evaluated at most once per request.
    let writes_to_some = LazyCell::new(|| access.sees_any(TOPIC, Operation::Write));
    let may_write = |topic: &TopicProduceData| match version >= PRODUCE_IDS_SINCE {
        // The handler uses the same metadata, and will not find the topic either. But it remembers batches that arrive before their
        // topic: only for clients that may write to some topic.
        true => {
            access.may_by_id(&topic.topic_id) || access.name_of(&topic.topic_id).is_none() && *writes_to_some
        }
        false => access.may(TOPIC, &topic.name),
    };
    let refused = take_out(&mut request.topic_data, may_write, |topic| {
        let why = access.topic_refusal(&topic.topic_id);
        refuse(topic, why)
    });
    Verdict::without(refused, !request.topic_data.is_empty(), |response: &mut ProduceResponse| {
        &mut response.responses
    })
}
