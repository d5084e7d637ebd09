//! SaslHandshake: the client selects a login mechanism. After version 0 the messages of the login are frames of their own, after version 1
//! they are sent in SaslAuthenticate (KIP-152).

use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::request::decode;
use ottla_broker_records::api::state::State;
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_transport::server::ConnectionInfo;
use ottla_transport::server::Reply;

pub(crate) fn serve(mut raw: RawRequest<'_>) -> Result<Reply, String> {
    let request: SaslHandshakeRequest = decode(raw.reader, raw.call.version)?;
    // That is how a client asks which mechanisms there are.
    raw.call.is_probe = request.mechanism.is_empty();
    Ok(raw.call.reply(&handle(raw.state, &request, raw.call.version, raw.connection)))
}

/// Answers SaslHandshake.
pub(crate) fn handle(
    state: &State,
    request: &SaslHandshakeRequest,
    version: i16,
    connection: &ConnectionInfo,
) -> SaslHandshakeResponse {
    let begun = state.authentication.begin(connection, &request.mechanism, version == 0);
    SaslHandshakeResponse {
        error_code: begun.err().map_or(0, |code| code.code()),
        mechanisms: state.authentication.offered(connection),
    }
}
