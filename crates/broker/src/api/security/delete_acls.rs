//! DeleteAcls: removes the access control entries that match filters.

use ottla_protocol::generated::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};

use crate::api::request::Context;
use crate::api::security::describe_acls::refusal;

/// Forwards the request to the controller, and responds when this broker has applied the decision.
pub(crate) async fn handle(context: Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let (controller, state) = (context.controller(), context.state);
    if let Some((error_code, error_message)) = refusal(&state) {
        let refused = DeleteAclsFilterResult { error_code, error_message, ..Default::default() };
        let filter_results = vec![refused; request.filters.len()];
        return DeleteAclsResponse { filter_results, ..Default::default() };
    }
    controller.decide(&request).await
}
