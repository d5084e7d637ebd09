//! DescribeCluster: lists the brokers, on request also fenced ones (KIP-1073), the controller and the cluster's id.

use ottla_broker_clients::security::authorized_operations;
use ottla_broker_records::api::request::Context;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

/// `EndpointType`: brokers.
const BROKERS: i8 = 1;
/// `EndpointType`: controllers, which have a listener of their own (KIP-919).
const CONTROLLERS: i8 = 2;

/// Answers DescribeCluster.
pub(crate) fn handle(
    Context { state, connection, .. }: &Context,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let refused = match request.endpoint_type {
        BROKERS => None,
        CONTROLLERS => {
            Some((ErrorCode::MismatchedEndpointType, "this listener serves brokers, not controllers"))
        }
        _ => Some((
            ErrorCode::UnsupportedEndpointType,
            "the endpoint type must be 1 (brokers) or 2 (controllers)",
        )),
    };
    if let Some((code, text)) = refused {
        return DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(text.into()),
            ..Default::default()
        };
    }
    let image = state.image();
    let mut brokers = state.all_endpoints(&image, connection.listener());
    brokers.retain(|broker| request.include_fenced_brokers || !broker.fenced);
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: state.cluster_id.as_str().into(),
        controller_id: state.told_controller(&brokers),
        cluster_authorized_operations: authorized_operations::if_asked(
            request.include_cluster_authorized_operations,
            authorized_operations::CLUSTER,
        ),
        brokers: brokers
            .into_iter()
            .map(|broker| DescribeClusterBroker {
                broker_id: broker.id.0,
                host: broker.host.into(),
                port: broker.port,
                rack: broker.rack.map(Into::into),
                is_fenced: broker.fenced,
                is_cordoned: image.is_cordoned(broker.id),
                degraded_since_ms: image.degradation(broker.id).map_or(0, |it| it.since_ms),
                degraded_reason: image.degradation(broker.id).map(|it| it.cause.to_string().into()),
                degraded_by_link: image.degradation(broker.id).is_some_and(|it| it.cause.is_link()),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
