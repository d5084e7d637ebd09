//! CallRegistry, an API of Ottla's own: a request of the schema registry's REST API, or what brokers ask each other for it.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::request::{RawRequest, decode};
use ottla_broker_services::registry::{Request, SchemaRegistry};
use ottla_process::audit::{ClientIdentity, principal_called};
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_registry::Response;
use ottla_transport::server::Reply;

/// The registry checks its client's rights itself, since they depend on its state.
pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, mut call, connection, reader, .. } = raw;
    let request: CallRegistryRequest = decode(reader, call.version)?;
    let (registry, client) = (state.registry.clone(), ClientIdentity::of(connection));
    if request.forwarded.is_none() && request.fetch.is_none() && !request.count_members {
        // Held, since a short request may have a long answer.
        let answer = async move { answered(registry.call(rest_request(request, client)).await) };
        return Ok(call.answer(HandlerResponse::Held(Box::pin(answer))));
    }
    if !state.authorization.may_replicate(connection, ApiKey::CallRegistry, || state.image()) {
        return Ok(call.reply(&refused(ErrorCode::ClusterAuthorizationFailed)));
    }
    // Brokers try again until they find the leader.
    call.is_probe = true;
    Ok(Reply::later(async move {
        call.frame(&serve_broker(&registry, request, client).await.unwrap_or_else(refused))
    }))
}

async fn serve_broker(
    registry: &Arc<SchemaRegistry>,
    mut request: CallRegistryRequest,
    broker: ClientIdentity,
) -> Result<CallRegistryResponse, ErrorCode> {
    if let Some(fetch) = &request.fetch {
        return registry.serve_peer(fetch).await;
    }
    let Some(from) = request.forwarded.take() else {
        return Ok(CallRegistryResponse { member_count: registry.count_members()?, ..Default::default() });
    };
    let client = ClientIdentity {
        principal: principal_called(&from.principal),
        unmapped_name: (!from.unmapped_name.is_empty()).then(|| from.unmapped_name.as_str().into()),
        groups: from.groups.iter().map(ToString::to_string).collect(),
        client_id: from.client_id.to_string(),
        host: from.host.to_string(),
        via: Some(broker.host),
    };
    // Without a status, the outcome is not known.
    Ok(registry.serve_forwarded(rest_request(request, client)).await?.map(answered).unwrap_or_default())
}

fn rest_request(request: CallRegistryRequest, client: ClientIdentity) -> Request {
    Request {
        method: request.method.to_string(),
        target: request.path.to_string(),
        content_type: None,
        body: request.body,
        client,
    }
}

fn answered(response: Response) -> CallRegistryResponse {
    CallRegistryResponse {
        status: response.status.cast_signed(),
        body: response.body.into(),
        ..Default::default()
    }
}

fn refused(code: ErrorCode) -> CallRegistryResponse {
    CallRegistryResponse { error_code: code.code(), ..Default::default() }
}
