//! CreateTopics: has the controller create topics. They are ready for use when the response is sent.

use ottla_protocol::generated::create_topics::{CreateTopicsRequest, CreateTopicsResponse};

use crate::api::request::Context;

/// Forwards the request to the controller, and responds when this broker has applied the decision.
pub(crate) async fn handle(context: Context, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let controller = context.controller();
    controller.create_topics(request).await
}
