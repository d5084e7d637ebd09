//! DescribeAcls, CreateAcls and DeleteAcls. Without an authorizer they are refused, as in Kafka.

use ottla_broker_records::api::request::Context;
use ottla_cluster::acl::describe_acls;
use ottla_coordinator::ErrorResponse;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::wire::Str;

const NO_AUTHORIZER: &str = "No Authorizer is configured.";

pub(crate) fn describe(
    Context { state, .. }: &Context,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    if !state.authorization.is_on() {
        let (error_code, error_message) =
            (ErrorCode::SecurityDisabled.code(), Some(Str::from_static(NO_AUTHORIZER)));
        return DescribeAclsResponse { error_code, error_message, ..Default::default() };
    }
    describe_acls(state.image().acls(), request)
}

pub(crate) async fn change<Q: ErrorResponse>(context: Context, request: Q) -> Q::Response {
    if !context.state.authorization.is_on() {
        return request.error_response(ErrorCode::SecurityDisabled, Some(Str::from_static(NO_AUTHORIZER)));
    }
    context.controller().decide(&request).await
}
