//! DescribeConfigs: lists the settings of topics, brokers and groups, with their values and sources, and whether they can be changed.

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_records::api::request::Context;
use ottla_cluster::config::describe::{Describer, distinct, refused};
use ottla_process::logging::loggers;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_protocol::ids::BrokerId;

/// Answers DescribeConfigs.
pub(crate) fn handle(context: &Context, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let (state, version) = (&context.state, context.version);
    let (node, image) = (BrokerId(state.config.node_id), state.image());
    let describer = Describer { node, image: &image, fixed: &state.config.fixed, loggers: loggers::levels };
    let mut budget = ResponseBudget::new(&state.config);
    let results = distinct(request).map(|asked| {
        let result =
            budget.fit(|| describer.describe(asked, request), |it, writer| it.write(writer, version));
        result.unwrap_or_else(|why| refused(asked, ErrorCode::InvalidRequest, why.text()))
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}
