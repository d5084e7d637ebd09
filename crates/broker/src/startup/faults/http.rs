//! `/faults` on the HTTP listener. A request passes the setting, then the console's checks against other sites, then login and right;
//! only then its body is read.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{self, ConnectInfo, Request};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use ottla_broker_clients::admission::work_queues::WorkQueue;
use ottla_broker_clients::observations::recent::cut;
use ottla_broker_records::api::state::State;
use ottla_broker_services::security::authentication::{HttpRefusal, HttpSession};
use ottla_broker_services::security::stale_metadata;
use ottla_cluster::acl::Operation;
use ottla_console::guard::{self, Policy, Rejection};
use ottla_process::audit::ClientIdentity;
use ottla_process::http::HttpServer;
use ottla_protocol::generated::manage_faults::ManageFaultsResponse;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_transport::http_server::Encrypted;
use ottla_transport::server::ConnectionInfo;
use serde_json::{Value, json};

use super::{FaultCall, FaultControl, json};
use crate::limits::FAULT_BODY_BYTES_MAX;

const PATH: &str = "/faults";
const JSON: &str = "application/json";

struct Server {
    control: FaultControl,
    address: SocketAddr,
    /// Turns to hash passwords.
    logins: WorkQueue,
}

struct Refusal(StatusCode, String);

impl Refusal {
    fn new(status: StatusCode, why: impl Display) -> Refusal {
        Refusal(status, why.to_string())
    }

    fn stopping() -> Refusal {
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the broker is stopping")
    }
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Refusal {
        Refusal(rejection.status, rejection.text)
    }
}

/// Also where faults are off, to say so.
pub(in crate::startup) fn mount(http: &HttpServer, control: FaultControl) {
    let server = Server { control, address: http.address(), logins: WorkQueue::new(1) };
    http.mount(PATH, Router::new().fallback(answer).with_state(Arc::new(server)));
}

async fn answer(
    extract::State(server): extract::State<Arc<Server>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let answered = async {
        let client = server.admit(peer, &head).await?;
        server.serve(client, &head.method, head.uri.path(), &head.headers, body).await
    };
    let (status, value) = match answered.await {
        Ok(value) => (StatusCode::OK, value),
        Err(Refusal(status, why)) => (status, json!({ "error": why })),
    };
    let mut response = (status, [(CONTENT_TYPE, JSON)], format!("{value}\n")).into_response();
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"faults\", charset=\"UTF-8\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    guard::restrict(response.headers_mut());
    response
}

impl Server {
    async fn admit(&self, peer: SocketAddr, head: &Parts) -> Result<ClientIdentity, Refusal> {
        let Parts { method, headers, extensions, .. } = head;
        let state = self.control.state.upgrade().ok_or_else(Refusal::stopping)?;
        // Before the login, so that nobody can try passwords at a broker that has no use for them here.
        if !state.config.faults_enable {
            let why = "faults are off: start every broker with ottla.faults.enable=true, but only for tests";
            return Err(Refusal::new(StatusCode::FORBIDDEN, why));
        }
        let (console, address) = (&state.config.console, peer.ip().to_canonical());
        let listener = listener_for_logins(&state);
        let policy = Policy {
            hosts: &console.hosts,
            is_trusted: console.trusts(address),
            is_open: listener.is_none(),
            is_encrypted: extensions.get::<Encrypted>().is_some(),
        };
        let route = guard::check(headers, address, !method.is_safe(), &policy)?;
        // The id is that of no connection of Kafka's protocol.
        let connection =
            ConnectionInfo::new(0, peer, self.address, listener.as_deref().unwrap_or_default().into());
        connection
            .set_client_id(cut(headers.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default()));
        if listener.is_none() {
            return Ok(ClientIdentity::of(&connection));
        }
        if !route.is_private {
            return Err(Rejection::not_private(address).into());
        }

        let header = headers.get(AUTHORIZATION).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let (image, session) = (state.image(), HttpSession::default());
        let login = state.authentication.log_in_by_http(
            (&connection, &session),
            header.as_deref(),
            &image,
            &self.logins,
        );
        let client = login.await.map_err(|why| match why {
            HttpRefusal::Missing | HttpRefusal::Password | HttpRefusal::Token(_) => {
                Refusal::new(StatusCode::UNAUTHORIZED, why)
            }
            HttpRefusal::Busy(_) => Refusal::new(StatusCode::TOO_MANY_REQUESTS, why),
        })?;
        if stale_metadata::refuses_http(&state.config, &state.controller, &connection, &client) {
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, stale_metadata::REFUSAL));
        }
        if !state.authorization.may_on_cluster(
            &client,
            Operation::Alter,
            ApiKey::ManageFaults,
            &state.image(),
        ) {
            return Err(Refusal::new(
                StatusCode::FORBIDDEN,
                client.explain_denial("faults need the right Alter on the cluster".to_owned()),
            ));
        }
        Ok(client)
    }

    async fn serve(
        &self,
        client: ClientIdentity,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Value, Refusal> {
        let rest = path.strip_prefix(PATH).unwrap_or(path).trim_matches('/');
        let invalid = |error| Refusal::new(StatusCode::BAD_REQUEST, error);
        let all = |response: ManageFaultsResponse| response.rules.iter().map(json::of_rule).collect();
        let only = |response: ManageFaultsResponse, id: Option<i64>| {
            let rule = response.rules.iter().find(|rule| id.is_none_or(|id| id == rule.id));
            let why = "there is no such rule: it was removed, or the brokers have restarted";
            rule.map(json::of_rule).ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, why))
        };
        match (method.as_str(), rest, rest.parse().ok()) {
            ("GET", "", _) => self.call(client, FaultCall::List).await.map(all),
            ("DELETE", "", _) => self.call(client, FaultCall::Clear).await.map(all),
            ("POST", "", _) => {
                let rule = json::read_rule(&receive(headers, body).await?).map_err(invalid)?;
                only(self.call(client, FaultCall::Add(Box::new(rule))).await?, None)
            }
            ("GET", _, Some(id)) => only(self.call(client, FaultCall::List).await?, Some(id)),
            ("DELETE", _, Some(id)) => only(self.call(client, FaultCall::Remove(id)).await?, Some(id)),
            ("POST", "events", _) => {
                let event = json::read_event(&receive(headers, body).await?).map_err(invalid)?;
                let done = self.call(client, FaultCall::Start(event)).await?.done;
                Ok(json!({ "done": done.iter().map(|sentence| &**sentence).collect::<Vec<&str>>() }))
            }
            (_, rest, id) => {
                let is_known = id.is_some() || matches!(rest, "" | "events");
                let status = if is_known { StatusCode::METHOD_NOT_ALLOWED } else { StatusCode::NOT_FOUND };
                Err(Refusal::new(
                    status,
                    "there are GET, POST and DELETE /faults, GET and DELETE /faults/ID, and POST /faults/events",
                ))
            }
        }
    }

    async fn call(&self, client: ClientIdentity, call: FaultCall) -> Result<ManageFaultsResponse, Refusal> {
        let response = self.control.call(call, client).await.ok_or_else(Refusal::stopping)?;
        let code = super::code_of(&response);
        let status = match code {
            ErrorCode::None => return Ok(response),
            ErrorCode::InvalidRequest => StatusCode::BAD_REQUEST,
            ErrorCode::GroupIdNotFound
            | ErrorCode::UnknownMemberId
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::UnknownTopicOrPartition => StatusCode::NOT_FOUND,
            _ if super::is_transient(code) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Err(Refusal::new(status, response.error_message.as_deref().unwrap_or(code.name())))
    }
}

/// The listener whose logins count; `None` if the broker protects nothing by logins, certificates or rights. The registry may have been
/// opened on purpose, which does not open this.
fn listener_for_logins(state: &State) -> Option<String> {
    let config = &state.config;
    let preferred = &config.registry.security.name;
    let is_protected = config.authorizer.is_some() || state.security.requires_certificates(&state.image());
    state.authentication.listener_with_logins(preferred).or_else(|| is_protected.then(|| preferred.clone()))
}

/// No page of another site can send this content type without asking first, which is never granted.
async fn receive(headers: &HeaderMap, body: Body) -> Result<Bytes, Refusal> {
    let kind = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(JSON)) {
        return Err(Refusal::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("send the header Content-Type: {JSON}"),
        ));
    }
    let body = to_bytes(body, FAULT_BODY_BYTES_MAX).await.map_err(|_| {
        let why = format!("the body is incomplete, or has more than {FAULT_BODY_BYTES_MAX} bytes");
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, why)
    })?;
    Ok(body.strip_prefix("\u{feff}".as_bytes()).map_or_else(|| body.clone(), |rest| body.slice_ref(rest)))
}
