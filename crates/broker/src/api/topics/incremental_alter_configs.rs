//! IncrementalAlterConfigs: sets and removes single settings, and changes settings that are lists.

use std::sync::Arc;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_cluster::config::concerns_listeners;
use ottla_cluster::config::keys::broker::CORDONED_LOG_DIRS;
use ottla_cluster::error_text::error_text;
use ottla_cluster::image::Resource;
use ottla_controller::named_twice;
use ottla_process::logging::loggers;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::ClientKey;

/// The values of `ConfigOperation` that add entries to a list.
const SET: i8 = 0;
const APPEND: i8 = 2;

/// Changes this broker's log levels, and has the controller change everything else.
pub(crate) async fn handle(
    context: Context,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let (controller, client, state) = (context.controller(), context.client(), context.state);
    let of_loggers = loggers::alter(BrokerId(state.config.node_id), &mut request);
    let mut response = forward(state, controller, client, request).await;
    response.responses.extend(of_loggers);
    response
}

/// Forwards the request to the controller, and responds when this broker has applied the decision. Changes to this broker's listeners and
/// cordoned directories are checked here first, in the client's turn: only this broker has access to its files and ports.
async fn forward(
    state: Arc<State>,
    controller: ControllerClient,
    client: ClientKey,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    if !needs_local_check(&request) {
        return controller.decide(&request).await;
    }
    let looking = state.clone();
    let look = move || admitted(&looking, request);
    let (request, refused) = state.work_queues.requests.run_blocking(client, look).await;
    let mut response = controller.decide(&request).await;
    state.security.applied(state.image().index()).await;
    response.responses.extend(refused);
    response
}

fn needs_local_check(request: &IncrementalAlterConfigsRequest) -> bool {
    let mut changes = request.resources.iter().flat_map(|resource| &resource.configs);
    changes.any(|config| concerns_listeners(&config.name) || config.name == CORDONED_LOG_DIRS.name)
}

/// Refuses to cordon a path that is none of this broker's log directories.
fn check_cordoned(state: &State, resource: &AlterConfigsResource) -> Result<(), (ErrorCode, String)> {
    let own = Resource::Broker(BrokerId(state.config.node_id));
    if Resource::from_wire(resource.resource_type, &resource.resource_name) != Some(own) {
        return Ok(());
    }
    let added = resource
        .configs
        .iter()
        .filter(|it| it.name == CORDONED_LOG_DIRS.name && matches!(it.config_operation, SET | APPEND));
    let mut entries = added.flat_map(|it| CORDONED_LOG_DIRS.read(it.value.as_deref()));
    match entries.find(|entry| !state.partitions.logs.can_cordon(entry)) {
        Some(entry) => Err((
            ErrorCode::InvalidConfig,
            format!("{CORDONED_LOG_DIRS} names {entry}, which is not in log.dirs."),
        )),
        None => Ok(()),
    }
}

/// The request without the resources that this broker refuses, and the responses for those.
fn admitted(
    state: &State,
    mut request: IncrementalAlterConfigsRequest,
) -> (IncrementalAlterConfigsRequest, Vec<AlterConfigsResourceResponse>) {
    let (image, is_alone, mut refused) = (state.image(), state.controller.is_alone(), Vec::new());
    let named = |it: &AlterConfigsResource| Resource::from_wire(it.resource_type, &it.resource_name);
    let twice = named_twice(request.resources.iter().filter_map(named));
    request.resources.retain_mut(|resource| {
        let admitted = match named(resource).is_some_and(|it| twice.contains(&it)) {
            // The controller returns the same error, but this check comes before private keys are decrypted, which may be expensive.
            true => Err((ErrorCode::InvalidRequest, "Each resource must appear at most once.".to_owned())),
            false => check_cordoned(state, resource)
                .and_then(|()| state.security.admit(&image, &state.authentication, resource, is_alone)),
        };
        let Err((code, text)) = admitted else { return true };
        refused.push(AlterConfigsResourceResponse {
            error_code: code.code(),
            error_message: Some(error_text(&text)),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        });
        false
    });
    (request, refused)
}
