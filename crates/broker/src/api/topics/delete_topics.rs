//! DeleteTopics: deletes topics by name or id. They no longer exist on this broker when the response is sent.

use ottla_broker_records::api::request::Context;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::ids::Uuid;

use super::mutations::{EXCEEDED, EXCEEDED_TEXT, Mutations};
use crate::api::guard::take_out;

/// First version whose clients know TOPIC_DELETION_DISABLED.
const DISABLED_SINCE: i16 = 3;
/// First version whose clients know THROTTLING_QUOTA_EXCEEDED.
const STRICT_SINCE: i16 = 5;

/// Forwards the request to the controller, and responds when this broker has applied the decision.
pub(crate) async fn handle(context: Context, mut request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let (controller, version) = (context.controller(), context.version);
    let (mut mutations, image) =
        (Mutations::new(&context, version >= STRICT_SINCE, false), context.state.image());
    let find = |name: Option<&str>, id: &Uuid| {
        name.map_or_else(|| image.topic_by_id(id), |name| image.topic_by_name(name))
    };
    let admit = |asked: &DeleteTopicState| {
        find(asked.name.as_deref(), &asked.topic_id)
            .is_none_or(|topic| mutations.admit(&(&*topic.name).into(), topic.partitions.len()))
    };
    let refuse = |topic: DeleteTopicState| DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: EXCEEDED,
        error_message: EXCEEDED_TEXT,
        ..Default::default()
    };
    let refused = take_out(&mut request.topics, admit, refuse);
    let mut response = controller.decide(&request).await;
    for topic in &mut response.responses {
        if let Some(kept) = find(topic.name.as_deref(), &topic.topic_id).filter(|_| topic.error_code != 0) {
            mutations.correct(&kept.name, 0);
        }
        if version < DISABLED_SINCE && topic.error_code == ErrorCode::TopicDeletionDisabled.code() {
            topic.error_code = ErrorCode::InvalidRequest.code();
        }
    }
    mutations.throttle();
    response.responses.extend(refused);
    response
}
