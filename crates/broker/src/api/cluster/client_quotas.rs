//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use ottla_broker_records::api::request::Context;
use ottla_cluster::quotas::describe_client_quotas;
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
    context.controller().decide(&request).await
}
