//! Settings and log levels that administrators read and change directly on a coordinator (`kafka-configs --bootstrap-controller`).

use std::sync::Arc;

use ottla_cluster::acl::Operation;
use ottla_cluster::config::concerns_listeners;
use ottla_cluster::config::describe::{Describer, distinct, refused};
use ottla_cluster::error_text::error_text;
use ottla_cluster::image::Resource;
use ottla_process::logging::loggers;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ottla_protocol::ids::BrokerId;

use super::ServerState;
use super::rights::Rights;
use crate::controller_request::Origin;
use crate::limits::DESCRIBED_RESOURCES_MAX;

/// `ConfigOperation` that removes a value.
const DELETE: i8 = 1;

/// DescribeConfigs, by the metadata that this node has. It need not lead.
pub(super) fn describe(
    state: &ServerState,
    rights: &Rights,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let (node, image) = (BrokerId(state.local_node.me.id), state.driver.published.image());
    let describer = Describer { node, image: &image, fixed: &state.driver.fixed, loggers: loggers::levels };
    let results = distinct(request).enumerate().map(|(number, asked)| {
        if number < DESCRIBED_RESOURCES_MAX {
            return match rights.on_settings(
                Operation::DescribeConfigs,
                asked.resource_type,
                &asked.resource_name,
            ) {
                Ok(()) => describer.describe(asked, request),
                Err((code, text)) => refused(asked, code, text.into()),
            };
        }
        refused(asked, ErrorCode::InvalidRequest, "the response is full: ask a broker for so many".into())
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

/// IncrementalAlterConfigs. Every node changes its own log levels; only the leader changes settings.
pub(super) async fn alter(
    state: Arc<ServerState>,
    rights: Rights,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut denied = Vec::new();
    request.resources.retain(|resource| {
        let allowed =
            rights.on_settings(Operation::AlterConfigs, resource.resource_type, &resource.resource_name);
        denied.extend(allowed.err().map(|(code, why)| failed(resource, code, why)));
        allowed.is_ok()
    });
    if request.resources.is_empty() {
        return IncrementalAlterConfigsResponse { responses: denied, ..Default::default() };
    }
    let change = rights.audit(&request);
    let mut responses = loggers::alter(BrokerId(state.local_node.me.id), &mut request);
    request.resources.retain(|resource| {
        let Some(why) = refusal(&state, resource) else { return true };
        responses.push(failed(resource, ErrorCode::InvalidRequest, why));
        false
    });
    if !request.resources.is_empty() {
        match state.driver.ask(request.clone(), Origin::Process).await {
            Ok(committed) => responses.extend(committed.response.responses),
            Err(error) => {
                let (code, why) = (error.error_code(), error.message::<IncrementalAlterConfigsRequest>());
                responses.extend(request.resources.iter().map(|resource| failed(resource, code, &why)));
            }
        }
    }
    let mut response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
    if let Some(change) = change {
        change.answered(&response);
    }
    response.responses.extend(denied);
    response
}

/// Why a resource cannot be changed on a coordinator.
fn refusal(state: &ServerState, resource: &AlterConfigsResource) -> Option<&'static str> {
    if resource.configs.iter().any(|config| concerns_listeners(&config.name)) {
        return Some(
            "a broker has to check the settings of its listeners: send them to it (--bootstrap-server)",
        );
    }
    let Resource::Broker(id) = Resource::from_wire(resource.resource_type, &resource.resource_name)? else {
        return None;
    };
    let is_coordinator =
        state.local_node.view().members.membership().nodes().any(|(node, _)| node.id == id.0);
    // Kafka's reassignment tool deletes the throttles of every node, whether they are set or not.
    let sets_value = resource.configs.iter().any(|config| config.config_operation != DELETE);
    (sets_value && is_coordinator && state.driver.published.image().broker(id).is_none()).then_some(
        "this node is a coordinator and no broker: a setting for it alone would have no effect. Set it for all (--entity-default)",
    )
}

fn failed(resource: &AlterConfigsResource, code: ErrorCode, why: &str) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: code.code(),
        error_message: Some(error_text(why)),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}
