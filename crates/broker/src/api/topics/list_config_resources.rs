//! ListConfigResources: lists everything that has settings, according to this broker's metadata image (KIP-1142).

use ottla_broker_records::api::request::Context;
use ottla_controller::list_config_resources;
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};

/// Answers ListConfigResources.
pub(crate) fn handle(context: &Context, request: &ListConfigResourcesRequest) -> ListConfigResourcesResponse {
    let (state, version) = (&context.state, context.version);
    list_config_resources(&state.image(), request, version)
}
