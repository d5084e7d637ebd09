//! DescribeAcls: lists access control entries.

use ottla_cluster::acl::describe_acls;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::wire::Str;

use crate::api::request::Context;
use crate::api::state::State;

/// Answers DescribeAcls.
pub(crate) fn handle(Context { state, .. }: &Context, request: &DescribeAclsRequest) -> DescribeAclsResponse {
    if let Some((error_code, error_message)) = refusal(state) {
        return DescribeAclsResponse { error_code, error_message, ..Default::default() };
    }
    describe_acls(state.image().acls(), request)
}

/// The error for requests about access control entries if no authorizer is configured, as in Kafka.
pub(crate) fn refusal(state: &State) -> Option<(i16, Option<Str>)> {
    let text = Str::from_static("No Authorizer is configured.");
    (!state.authorization.is_on()).then(|| (ErrorCode::SecurityDisabled.code(), Some(text)))
}
