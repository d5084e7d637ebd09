//! The registry's listener: HTTP/1 with the TLS and logins of a listener for clients.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::header::{
    AUTHORIZATION, CONTENT_TYPE, ORIGIN, USER_AGENT, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{self, HeaderValue, StatusCode};
use bytes::Bytes;
use ottla_broker_clients::admission::budget::{Budget, Reservation};
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::observations::recent::cut;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::limits::REGISTRY_BODIES_BYTES_MAX;
use ottla_process::audit::ClientIdentity;
use ottla_process::runner::descriptors_max;
use ottla_registry::{BODY_BYTES_MAX, Response};
use ottla_transport::http_server::{HttpAcceptor, HttpConnection, HttpLimits, HttpService, HttpTls};
use ottla_transport::server::{ClientKey, ConnectionInfo, Failure, Listener};
use ottla_transport::tls::ServerTls;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{Request, SchemaRegistry, browsers, key_of};
use crate::limits::{
    REGISTRY_CONNECTIONS_MAX, REGISTRY_CONNECTIONS_SHARE, REGISTRY_HEAD_BYTES_MAX, REGISTRY_IDLE_MAX,
    REGISTRY_RECEIVE_MAX,
};
use crate::security::authentication::{Authentication, HttpRefusal, HttpSession};
use crate::security::stale_metadata;

/// The listener, bound but not serving yet.
pub struct BoundRegistry {
    listener: TcpListener,
    address: SocketAddr,
    tls: Option<Arc<ServerTls>>,
}

struct Server {
    registry: Arc<SchemaRegistry>,
    authentication: Arc<Authentication>,
    bodies: Arc<Budget>,
    connections_max: usize,
}

/// A response that counts as memory until it is sent.
struct ReservedBody {
    text: String,
    _reservation: Option<Reservation>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl BoundRegistry {
    /// `None` if there is to be no listener. `clients` are the listeners for clients.
    pub fn new(config: &BrokerConfig, clients: &[Listener]) -> anyhow::Result<Option<Self>> {
        let Some(address) = config.registry.address else { return Ok(None) };
        let listener = match ottla_process::http::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && !config.registry.is_required => {
                tracing::warn!(%address, "the schema registry has no listener: its address is in use; set ottla.registry.listener to another");
                return Ok(None);
            }
            bound => bound.with_context(|| {
                format!("cannot listen on {address} for the schema registry (ottla.registry.listener)")
            })?,
        };
        let secured = clients.iter().find(|it| **it.name() == *config.registry.security.name);
        Ok(Some(Self {
            address: listener.local_addr()?,
            listener,
            tls: secured.and_then(Listener::tls).cloned(),
        }))
    }

    /// Serves until the broker stops. Returns the address.
    pub fn serve(self, registry: &Arc<SchemaRegistry>, authentication: Arc<Authentication>) -> SocketAddr {
        let (config, address) = (&registry.partitions.config, self.address);
        let budgets = &registry.partitions.metrics.budgets;
        let bodies = Budget::new(budgets, Limit::REGISTRY_BODIES, config.budget(REGISTRY_BODIES_BYTES_MAX));
        let connections_max = (descriptors_max() / REGISTRY_CONNECTIONS_SHARE).min(REGISTRY_CONNECTIONS_MAX);
        let server = Server { registry: registry.clone(), authentication, bodies, connections_max };
        if !server.needs_login() && self.tls.is_none() && !address.ip().to_canonical().is_loopback() {
            tracing::warn!(%address, "the schema registry has no logins: whoever reaches it may change schemas");
        }
        tracing::info!(
            "the schema registry is at http{}://{address}",
            if self.tls.is_some() { "s" } else { "" }
        );
        let limits = HttpLimits {
            connections_max,
            idle_max: REGISTRY_IDLE_MAX,
            head_bytes_max: REGISTRY_HEAD_BYTES_MAX,
        };
        let acceptor = HttpAcceptor::new(self.listener, limits).name(&config.registry.security.name);
        registry.follow();
        registry.peers.spawn(acceptor.tls(self.tls.map(HttpTls::new)).serve(server));
        address
    }
}

impl HttpService for Server {
    type Session = HttpSession;

    fn evicted_for(&self, peer: SocketAddr) {
        let why = format!("it has {} connections: the oldest is closed", self.connections_max);
        self.registry.partitions.metrics.registry.refused("connections", &peer.ip(), &why);
    }

    fn check_certificate(&self, connection: &ConnectionInfo) -> Result<(), String> {
        self.authentication.identified(connection)
    }

    fn handshake_failed(&self, connection: &ConnectionInfo, failure: Failure, why: &str) {
        self.registry.audit.connection_failed(connection, failure, &why);
        let why = format!("{}: {why}", connection.peer().ip());
        self.registry.warn("a TLS handshake with the schema registry has failed", &why);
    }

    async fn respond(
        &self,
        connection: &HttpConnection,
        session: &HttpSession,
        request: http::Request<Body>,
    ) -> http::Response<Body> {
        let began = std::time::Instant::now();
        let answered = async {
            let (request, _reservation) = self.receive(&connection.info, session, request).await?;
            let client = key_of(&request.client);
            let response = self.registry.call(request).await;
            let reservation = self.reserve(&client, response.body.len());
            Ok::<_, Response>(
                reservation.map_or_else(|refusal| (refusal, None), |reservation| (response, reservation)),
            )
        };
        let (Response { status, body }, reservation) = answered.await.unwrap_or_else(|refusal| {
            self.registry.partitions.metrics.registry.answered("refused", refusal.status, began.elapsed());
            (refusal, None)
        });
        let mut response = http::Response::new(Body::from(Bytes::from_owner(ReservedBody {
            text: body,
            _reservation: reservation,
        })));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(ottla_registry::CONTENT_TYPE));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(
                WWW_AUTHENTICATE,
                HeaderValue::from_static("Basic realm=\"schema registry\", charset=\"UTF-8\""),
            );
        }
        response
    }
}

impl Server {
    fn needs_login(&self) -> bool {
        let config = &self.registry.partitions.config;
        config.authorizer.is_some() || config.registry.security.protocol.has_logins()
    }

    /// Nothing of the body is read before the login.
    async fn receive(
        &self,
        connection: &ConnectionInfo,
        session: &HttpSession,
        request: http::Request<Body>,
    ) -> Result<(Request, Option<Reservation>), Response> {
        let (head, body) = request.into_parts();
        // Browsers send it with every change, also after DNS rebinding, and no page is ours.
        if !head.method.is_safe() && head.headers.contains_key(ORIGIN) {
            let why = "web pages may not change schemas: the request has the header Origin";
            return Err(self.refuse("origin", &connection.client(), 40301, why));
        }
        let config = &self.registry.partitions.config.registry;
        let is_open = connection.principal().is_none() && !self.needs_login();
        let is_local = config.address.is_some_and(|it| it.ip().to_canonical().is_loopback());
        if is_open && is_local && browsers::is_under_foreign_name(&head.headers, &config.hosts) {
            let why = "browsers must use localhost, an IP address, or a host name that is listed in ottla.registry.hosts";
            return Err(self.refuse("host", &connection.client(), 40301, why));
        }
        let header =
            |name| head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        connection.set_client_id(cut(&header(USER_AGENT).unwrap_or_default()));
        let client = self.identify(connection, session, header(AUTHORIZATION).as_deref()).await?;
        let key = key_of(&client);
        let too_large = || {
            let why =
                format!("the body of the request is incomplete, or has more than {BODY_BYTES_MAX} bytes");
            self.refuse("body", &key, 413, &why)
        };
        let announced = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        // What is too large is read up to the limit, too, since most clients read no answer before they have sent all.
        let reservation = self.reserve(&key, announced.unwrap_or(usize::MAX).min(BODY_BYTES_MAX))?;
        let body = timeout(REGISTRY_RECEIVE_MAX, to_bytes(body, BODY_BYTES_MAX)).await;
        let body = body
            .map_err(|_| self.refuse("time", &key, 408, "the body of the request has not arrived in time"))?
            .map_err(|_| too_large())?;
        let target = head.uri.path_and_query().map_or("/", |it| it.as_str()).to_owned();
        Ok((
            Request {
                method: head.method.to_string(),
                target,
                content_type: header(CONTENT_TYPE),
                body,
                client,
            },
            reservation,
        ))
    }

    /// The client of a request with this `Authorization` header.
    async fn identify(
        &self,
        connection: &ConnectionInfo,
        session: &HttpSession,
        header: Option<&str>,
    ) -> Result<ClientIdentity, Response> {
        let (config, controller) = (&self.registry.partitions.config, &self.registry.controller);
        let unavailable = || Response::error(503, stale_metadata::REFUSAL);
        let mut client = ClientIdentity::of(connection);
        if connection.principal().is_some() {
            self.registry.audit.authenticated(&client, connection.listener(), "HTTP with a certificate");
        } else if self.needs_login() {
            let image = self.registry.partitions.image();
            let login = self.authentication.log_in_by_http(
                (connection, session),
                header,
                &image,
                &self.registry.turns,
            );
            client = login.await.map_err(|why| match why {
                // The user or the password may be newer than this broker's metadata.
                HttpRefusal::Password if stale_metadata::restricts(config, controller, connection) => {
                    unavailable()
                }
                HttpRefusal::Missing | HttpRefusal::Password | HttpRefusal::Token(_) => {
                    Response::error(401, why)
                }
                HttpRefusal::Busy(text) => self.refuse("logins", &connection.client(), 42901, text),
            })?;
        }
        if stale_metadata::refuses_http(config, controller, connection, &client) {
            return Err(unavailable());
        }
        Ok(client)
    }

    fn reserve(&self, client: &ClientKey, bytes: usize) -> Result<Option<Reservation>, Response> {
        if bytes <= REGISTRY_HEAD_BYTES_MAX {
            return Ok(None);
        }
        let why = "too many large requests and responses are under way: try again, or ask for less at once";
        self.bodies.reserve(client, bytes).map(Some).ok_or_else(|| self.refuse("memory", client, 42901, why))
    }

    fn refuse(&self, limit: &'static str, client: &ClientKey, code: u32, why: &str) -> Response {
        self.registry.partitions.metrics.registry.refused(limit, client, why);
        Response::error(code, why)
    }
}
