//! DeleteTopics: deletes topics by name or id. They no longer exist on this broker when the response is sent.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};

use crate::api::request::Context;

/// First version whose clients know TOPIC_DELETION_DISABLED.
const DISABLED_SINCE: i16 = 3;

/// Forwards the request to the controller, and responds when this broker has applied the decision.
pub(crate) async fn handle(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let (controller, version) = (context.controller(), context.version);
    let mut response = controller.decide(&request).await;
    for topic in &mut response.responses {
        if version < DISABLED_SINCE && topic.error_code == ErrorCode::TopicDeletionDisabled.code() {
            topic.error_code = ErrorCode::InvalidRequest.code();
        }
    }
    response
}
