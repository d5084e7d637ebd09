//! Access control entries that administrators read and change directly on a coordinator (`kafka-acls --bootstrap-controller`).

use std::sync::Arc;

use ottla_cluster::acl::{Operation, describe_acls};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

use super::ServerState;
use super::administration::ask;
use super::rights::{Refusal, Rights};
use crate::error_response::ErrorResponse;

/// DescribeAcls, by the metadata that this node has. It need not lead.
pub(super) fn describe(
    state: &ServerState,
    rights: &Rights,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    match check(state, rights, Operation::Describe) {
        Ok(()) => describe_acls(state.driver.published.image().acls(), request),
        Err((code, text)) => DescribeAclsResponse {
            error_code: code.code(),
            error_message: Some(text.into()),
            ..Default::default()
        },
    }
}

/// CreateAcls and DeleteAcls.
pub(super) async fn change<Q: ErrorResponse>(
    state: Arc<ServerState>,
    rights: Rights,
    request: Q,
) -> Q::Response {
    if let Err((code, text)) = check(&state, &rights, Operation::Alter) {
        return request.error_response(code, Some(text.into()));
    }
    ask(state, rights, request).await
}

fn check(state: &ServerState, rights: &Rights, operation: Operation) -> Result<(), Refusal> {
    if !state.admission.has_authorizer() {
        return Err((ErrorCode::SecurityDisabled, "No Authorizer is configured."));
    }
    rights.on_cluster(operation)
}
