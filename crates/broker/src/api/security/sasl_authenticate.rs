//! SaslAuthenticate: exchanges the messages of a login. After a failed login the response is delayed, and the client has to reconnect for
//! another attempt.

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_clients::observations::errors::Occurrence;
use ottla_broker_clients::observations::recent::Sender;
use ottla_broker_records::api::call::Call;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::request::decode;
use ottla_broker_records::api::state::State;
use ottla_broker_services::security::authentication::LoginReply;
use ottla_broker_services::security::stale_metadata;
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_transport::server::{Answer, ConnectionInfo, Reply, ReplyFrame};

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let request = decode(raw.reader, raw.call.version)?;
    Ok(handle(raw.state, raw.call, request, raw.connection))
}

/// Answers SaslAuthenticate.
pub(crate) fn handle(
    state: &Arc<State>,
    call: Call,
    request: SaslAuthenticateRequest,
    connection: &Arc<ConnectionInfo>,
) -> Reply {
    let heard = handle_message(state.clone(), connection.clone(), request.auth_bytes);
    Reply::hold(async move {
        call.frame(&match heard.await {
            // Clients treat an error response as final, but retry after a closed connection.
            Err((code, text)) if closes_connection(code) => return Answer::Close(text.into()),
            Ok(LoginReply { answer, lifetime, .. }) => SaslAuthenticateResponse {
                auth_bytes: answer,
                session_lifetime_ms: i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
                ..Default::default()
            },
            Err((code, text)) => SaslAuthenticateResponse {
                error_code: code.code(),
                error_message: Some(text.into()),
                ..Default::default()
            },
        })
    })
}

/// Answers a login message that is a frame of its own. After a failure the connection is closed without a response.
pub(crate) fn handle_bare(state: &Arc<State>, message: Bytes, connection: &Arc<ConnectionInfo>) -> Reply {
    let heard = handle_message(state.clone(), connection.clone(), message);
    Reply::hold(async move {
        match heard.await {
            Ok(heard) if heard.is_silent => Answer::None,
            Ok(heard) => Answer::Frame(ReplyFrame::new(heard.answer)),
            Err((_, text)) => Answer::Close(text.into()),
        }
    })
}

/// Checks a login message. This is immediate, except after failed logins, and for a token or a ticket with an unknown key.
async fn handle_message(
    state: Arc<State>,
    connection: Arc<ConnectionInfo>,
    message: Bytes,
) -> Result<LoginReply, (ErrorCode, String)> {
    let authentication = &state.authentication;
    let heard = match authentication.login_delay(&connection, &message) {
        Ok(wait) => {
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            let looked_up = authentication.look_up_key(&connection, &message).await;
            looked_up.and_then(|()| authentication.handle_message(&connection, &message, &state.image()))
        }
        Err(refused) => Err(refused),
    };
    let is_refused = match &heard {
        Ok(_) => state.refuses_for_stale_metadata(&connection, ApiKey::SaslAuthenticate),
        // The user or the password may be newer than this broker's metadata.
        Err((code, _)) => {
            *code == ErrorCode::SaslAuthenticationFailed
                && stale_metadata::restricts(&state.config, &state.controller, &connection)
        }
    };
    let heard = if is_refused {
        Err((ErrorCode::BrokerNotAvailable, stale_metadata::REFUSAL.to_owned()))
    } else {
        heard
    };
    if let Err((code, why)) = &heard
        && closes_connection(*code)
    {
        // It closes the connection, so that no response has it.
        state
            .errors
            .note(Sender::of(&connection), Occurrence::new(Some(ApiKey::SaslAuthenticate), code.name(), why));
    }
    if heard.is_err() {
        tokio::time::sleep(authentication.failure_delay()).await;
    }
    heard
}

/// Whether the client should retry after this error, which is therefore not sent.
fn closes_connection(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::ThrottlingQuotaExceeded | ErrorCode::BrokerNotAvailable)
}
