//! CreateAcls: adds access control entries.

use ottla_protocol::generated::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};

use crate::api::request::Context;
use crate::api::security::describe_acls::refusal;

/// Forwards the request to the controller, and responds when this broker has applied the decision.
pub(crate) async fn handle(context: Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let (controller, state) = (context.controller(), context.state);
    if let Some((error_code, error_message)) = refusal(&state) {
        let refused = AclCreationResult { error_code, error_message, ..Default::default() };
        return CreateAclsResponse { results: vec![refused; request.creations.len()], ..Default::default() };
    }
    controller.decide(&request).await
}
