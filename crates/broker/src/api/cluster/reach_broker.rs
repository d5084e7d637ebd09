//! ReachBroker: tests a connection to another broker, which has just registered and cannot reach itself. Only addresses in the metadata are
//! tried, so that the API cannot be used to scan the network. It also echoes the large probes of other brokers, and tests the disks
//! for a broker whose own disk hangs.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_node::membership::reachable;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::request::decode;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::reach_broker::{ReachBrokerRequest, ReachBrokerResponse};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::Reply;

/// How long the other broker's registration may take to arrive here.
const KNOWN_MAX: Duration = Duration::from_secs(3);

/// Handles ReachBroker. Only brokers may have this one connect to others.
pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader, .. } = raw;
    let request = decode(reader, call.version)?;
    if !state.authorization.may_replicate(connection, ApiKey::ReachBroker, || state.image()) {
        return Ok(call.reply(&refused(ErrorCode::ClusterAuthorizationFailed, None)));
    }
    let answer = handle(state.clone(), request);
    Ok(Reply::later(async move { call.frame(&answer.await) }))
}

/// Responds without an error if a connection could be made, with `BROKER_NOT_AVAILABLE` if not, and with `BROKER_ID_NOT_REGISTERED` if this
/// broker does not receive the registration in time.
pub(crate) async fn handle(state: Arc<State>, request: ReachBrokerRequest) -> ReachBrokerResponse {
    if !request.echo.is_empty() {
        return ReachBrokerResponse { echo: request.echo, ..ReachBrokerResponse::default() };
    }
    if request.check_disks {
        let disks_respond = state.partitions.observer.disks_respond().await;
        return ReachBrokerResponse { disks_respond, ..ReachBrokerResponse::default() };
    }
    let (id, mut images) = (BrokerId(request.broker_id), state.controller.images());
    let is_known = |image: &Arc<MetadataImage>| {
        image.broker(id).is_some_and(|broker| broker.epoch >= request.broker_epoch)
    };
    let known = images.wait_for(is_known);
    let endpoint = match tokio::time::timeout(KNOWN_MAX, known).await {
        Ok(Ok(image)) => {
            image.broker(id).and_then(|broker| broker.endpoint(&state.config.inter_broker_listener)).cloned()
        }
        Ok(Err(_)) | Err(_) => None,
    };
    let Some(endpoint) = endpoint else { return refused(ErrorCode::BrokerIdNotRegistered, None) };
    match reachable::connect((&*endpoint.host, endpoint.port)).await {
        Ok(()) => ReachBrokerResponse::default(),
        Err(error) => refused(ErrorCode::BrokerNotAvailable, Some(error.to_string())),
    }
}

/// The response with this error.
pub(crate) fn refused(code: ErrorCode, why: Option<String>) -> ReachBrokerResponse {
    let error_message = why.map(|why| why.as_str().into());
    ReachBrokerResponse { error_code: code.code(), error_message, ..ReachBrokerResponse::default() }
}
