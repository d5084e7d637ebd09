//! Requests that administrators' clients send directly to a coordinator (KIP-919): who the coordinators are, and what the controller
//! decides. A node that does not lead returns an error; the client finds the leader by DescribeCluster.

use std::sync::Arc;

use ottla_cluster::acl::Operation;
use ottla_cluster::features;
use ottla_process::audit::audited;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::generated::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use super::ServerState;
use super::rights::Rights;
use crate::controller_request::Origin;
use crate::error_response::ErrorResponse;
use crate::raft::VoterNode;

/// `EndpointType`: brokers, which have their own listeners.
const BROKERS: i8 = 1;
/// `EndpointType`: controllers.
const CONTROLLERS: i8 = 2;

/// ApiVersions: the APIs served here, the feature levels that this program supports, and those that the cluster has finalized.
pub(super) fn api_versions(
    state: &ServerState,
    api_keys: Vec<ApiVersion>,
    version: i16,
) -> ApiVersionsResponse {
    ApiVersionsResponse { api_keys, ..features::api_versions(&state.driver.published.image(), version) }
}

/// DescribeCluster: the leader and the members of the quorum, with their addresses on the listener named `listener`, or else those for
/// other quorum nodes.
pub(super) fn describe_cluster(
    state: &ServerState,
    rights: &Rights,
    request: &DescribeClusterRequest,
    listener: &str,
) -> DescribeClusterResponse {
    let refused = match request.endpoint_type {
        CONTROLLERS => rights.on_cluster(Operation::Describe).err(),
        BROKERS => Some((ErrorCode::MismatchedEndpointType, "this listener serves controllers, not brokers")),
        _ => Some((
            ErrorCode::UnsupportedEndpointType,
            "the endpoint type must be 1 (brokers) or 2 (controllers)",
        )),
    };
    if let Some((code, text)) = refused {
        let error_message = Some(text.into());
        return DescribeClusterResponse { error_code: code.code(), error_message, ..Default::default() };
    }
    let view = state.local_node.view();
    let at = |node: &VoterNode| {
        let named = node.endpoints.iter().find(|endpoint| endpoint.name == listener);
        named.or(node.endpoints.first()).cloned()
    };
    let nodes = view.members.membership().nodes().filter_map(|(id, logged)| {
        let hello = state.local_node.hellos().get(id).map(|hello| hello.node.clone());
        let own = (*id == state.local_node.me).then(|| state.local_node.node());
        let endpoint = at(&hello.or(own).unwrap_or_else(|| logged.clone()))?;
        Some(DescribeClusterBroker {
            broker_id: id.id,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            ..DescribeClusterBroker::default()
        })
    });
    let mut response = DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: state.local_node.cluster_id().borrow().as_deref().unwrap_or_default().into(),
        controller_id: view.leader.map_or(-1, |leader| leader.id),
        brokers: nodes.collect(),
        ..DescribeClusterResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = rights.cluster_operations();
    }
    response
}

/// Answers a request if this node leads.
pub(super) async fn ask<Q: ErrorResponse>(
    state: Arc<ServerState>,
    rights: Rights,
    request: Q,
) -> Q::Response {
    let change = rights.audit(&request);
    let response = match request.clone().answer(&state.driver, Origin::Process).await {
        Ok(committed) => committed.response,
        Err(error) => request.error_response(error.error_code(), Some(error.to_string().into())),
    };
    audited(change, response)
}
