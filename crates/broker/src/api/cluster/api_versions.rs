//! ApiVersions: lists the API versions that this broker serves, plus the oldest Produce versions because librdkafka looks for them, the
//! feature levels that it supports, and those that the cluster has finalized.

use ottla_broker_records::api::call::Call;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::request::decode;
use ottla_broker_records::api::state::State;
use ottla_cluster::features;
use ottla_protocol::generated::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode, ResponseHeader};
use ottla_protocol::wire::Writer;
use ottla_transport::server::{Reply, ReplyFrame};

/// First ApiVersions version in which clients send their software's name and version (KIP-511).
const SOFTWARE_SINCE: i16 = 3;

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let request: ApiVersionsRequest = decode(raw.reader, raw.call.version)?;
    let (name, version) = (&request.client_software_name, &request.client_software_version);
    if is_software_text(name) && is_software_text(version) {
        raw.state.observations.software(raw.connection.id(), name, version);
    }
    Ok(raw.call.reply(&handle(raw.state, &request, raw.call.version)))
}

/// Answers ApiVersions.
pub(crate) fn handle(state: &State, request: &ApiVersionsRequest, version: i16) -> ApiVersionsResponse {
    if let Some(code) = refusal(state, request, version) {
        return ApiVersionsResponse { error_code: code.code(), ..Default::default() };
    }
    ApiVersionsResponse { api_keys: ranges(), ..features::api_versions(&state.image(), version) }
}

/// A client may say whom it expects here. If the address now belongs to another broker, its metadata is out of date (KIP-1242).
fn refusal(state: &State, request: &ApiVersionsRequest, version: i16) -> Option<ErrorCode> {
    let is_named =
        is_software_text(&request.client_software_name) && is_software_text(&request.client_software_version);
    if (version >= SOFTWARE_SINCE && !is_named) || request.cluster_id.is_some() != (request.node_id != -1) {
        return Some(ErrorCode::InvalidRequest);
    }
    let expected = (request.cluster_id.as_deref()?, request.node_id);
    (expected != (state.cluster_id.as_str(), state.config.node_id)).then_some(ErrorCode::RebootstrapRequired)
}

/// Whether a software name or version is valid in Kafka: letters, digits, dots and dashes, with a letter or digit at both ends.
fn is_software_text(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    text.chars().all(inner) && edge(text.chars().next()) && edge(text.chars().next_back())
}

fn ranges() -> Vec<ApiVersion> {
    let range = |key: &ApiKey| {
        let (min_version, max_version) = key.advertised_versions()?;
        Some(ApiVersion { api_key: key.code(), min_version, max_version, ..Default::default() })
    };
    ApiKey::ALL.iter().filter_map(range).collect()
}

/// Responds to an ApiVersions version that is not served: in version 0, with UNSUPPORTED_VERSION and only the range of ApiVersions itself,
/// so that the client can retry (KIP-511).
pub(crate) fn too_new(call: &Call) -> Reply {
    let own = ranges().into_iter().filter(|range| range.api_key == ApiKey::ApiVersions.code()).collect();
    let code = ErrorCode::UnsupportedVersion;
    let response = ApiVersionsResponse { error_code: code.code(), api_keys: own, ..Default::default() };
    let mut writer = Writer::with_capacity(64);
    ResponseHeader { correlation_id: call.correlation_id(), ..Default::default() }.write(&mut writer, 0);
    response.write(&mut writer, 0);
    call.count_error(code);
    call.finish();
    Reply::Ready(ReplyFrame::new(writer.finish_bytes().expect("a version 0 reply has no splices")))
}
