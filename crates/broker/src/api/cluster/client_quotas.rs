//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use ottla_broker_records::api::request::Context;
use ottla_cluster::quotas::{check_quotas_level, describe_client_quotas};
use ottla_coordinator::ErrorResponse as _;
use ottla_protocol::generated::alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_protocol::generated::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

pub(crate) fn describe(
    context: &Context,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    describe_client_quotas(context.state.image().client_quotas(), request)
}

pub(crate) async fn alter(context: Context, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    // During an upgrade the controller may be too old to know the request, and could not say what to do.
    if let Err((code, text)) = check_quotas_level(&context.state.image()) {
        return request.error_response(code, Some(text.into()));
    }
    context.controller().decide(&request).await
}
