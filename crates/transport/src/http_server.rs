//! The accept loop of all HTTP listeners, with limits on connections and optional TLS.
//!
//! It serves only HTTP/1, so that the limit on connections also limits the number of concurrent requests.

mod limits;
#[cfg(feature = "server")]
mod tls;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tower_service::Service as _;

#[cfg(feature = "server")]
use crate::server::{ConnectionInfo, Failure};
use limits::{LimitedListener, LimitedStream};
#[cfg(feature = "server")]
pub use tls::HttpTls;

/// Limits of an HTTP listener.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// With this many open connections, the oldest is closed to make room for a new one.
    pub connections_max: usize,
    /// A connection is closed if nothing arrives for this long, or if the head of a request takes longer.
    pub idle_max: Duration,
    /// Maximum size of a request's line and headers. It must be at least 8 KiB.
    pub head_bytes_max: usize,
}

/// An accepted connection.
#[derive(Debug)]
pub struct HttpConnection {
    /// The client's address.
    pub peer: SocketAddr,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
    /// Has the principal of a client certificate. Its id is 0, which no connection of Kafka's protocol has.
    #[cfg(feature = "server")]
    pub info: ConnectionInfo,
}

/// The request extension by which a [`Router`] recognizes a connection with TLS.
#[derive(Clone, Copy, Debug)]
pub struct Encrypted;

/// What an HTTP listener serves.
pub trait HttpService: Send + Sync + 'static {
    /// State that lasts as long as one connection.
    type Session: Default + Send + Sync;

    /// Responds to one request.
    fn respond(
        &self,
        connection: &HttpConnection,
        session: &Self::Session,
        request: Request,
    ) -> impl Future<Output = Response> + Send;

    /// Called when the oldest connection is closed to make room for one from `peer`.
    fn evicted_for(&self, _peer: SocketAddr) {}

    /// Called after a successful TLS handshake.
    ///
    /// # Errors
    /// Why the client's certificate is refused.
    #[cfg(feature = "server")]
    fn check_certificate(&self, _connection: &ConnectionInfo) -> Result<(), String> {
        Ok(())
    }

    /// Called when a TLS handshake has failed. By default this is not a warning, since browsers abort handshakes routinely.
    #[cfg(feature = "server")]
    fn handshake_failed(&self, connection: &ConnectionInfo, _failure: Failure, why: &str) {
        tracing::debug!(peer = %connection.peer(), why, "a TLS handshake with an HTTP listener has failed");
    }
}

/// Handlers get the client's address as `ConnectInfo<SocketAddr>`, and [`Encrypted`] if it applies.
impl HttpService for Router {
    type Session = ();

    async fn respond(&self, connection: &HttpConnection, (): &(), mut request: Request) -> Response {
        request.extensions_mut().insert(ConnectInfo(connection.peer));
        if connection.is_encrypted {
            request.extensions_mut().insert(Encrypted);
        }
        // A router is always ready.
        let Ok(response) = self.clone().call(request).await;
        response
    }
}

/// A bound HTTP listener.
#[derive(Debug)]
pub struct HttpAcceptor {
    listener: TcpListener,
    settings: Settings,
}

#[derive(Debug)]
struct Settings {
    limits: HttpLimits,
    #[cfg(feature = "server")]
    name: Arc<str>,
    #[cfg(feature = "server")]
    tls: Option<HttpTls>,
}

impl HttpAcceptor {
    /// A listener without TLS.
    #[must_use]
    pub fn new(listener: TcpListener, limits: HttpLimits) -> HttpAcceptor {
        let settings = Settings {
            limits,
            #[cfg(feature = "server")]
            name: "HTTP".into(),
            #[cfg(feature = "server")]
            tls: None,
        };
        HttpAcceptor { listener, settings }
    }

    /// Sets the listener's name in [`HttpConnection::info`].
    #[cfg(feature = "server")]
    #[must_use]
    pub fn name(mut self, name: &str) -> HttpAcceptor {
        self.settings.name = name.into();
        self
    }

    /// Sets the listener's TLS.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn tls(mut self, tls: Option<HttpTls>) -> HttpAcceptor {
        self.settings.tls = tls;
        self
    }

    /// Serves until the future is dropped, which also closes all connections.
    pub async fn serve<S: HttpService>(self, service: S) {
        let (service, settings) = (Arc::new(service), Arc::new(self.settings));
        let HttpLimits { connections_max, idle_max, .. } = settings.limits;
        let mut listener = LimitedListener::new(self.listener, connections_max, idle_max);
        let mut connections = JoinSet::new();
        loop {
            let (stream, peer) = listener.accept().await;
            while connections.try_join_next().is_some() {}
            if connections.len() >= connections_max {
                service.evicted_for(peer);
            }
            connections.spawn(open(service.clone(), settings.clone(), stream, peer));
        }
    }
}

async fn open<S: HttpService>(
    service: Arc<S>,
    settings: Arc<Settings>,
    stream: LimitedStream,
    peer: SocketAddr,
) {
    let connection = HttpConnection {
        peer,
        is_encrypted: false,
        #[cfg(feature = "server")]
        info: ConnectionInfo::new(0, peer, stream.local_address().unwrap_or(peer), settings.name.clone()),
    };
    #[cfg(feature = "server")]
    if let Some(tls) = &settings.tls {
        return Box::pin(tls.converse(&*service, settings.limits, stream, connection)).await;
    }
    converse(&*service, settings.limits, stream, &connection).await;
}

async fn converse<S: HttpService>(
    service: &S,
    limits: HttpLimits,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    connection: &HttpConnection,
) {
    let session = &S::Session::default();
    let respond = service_fn(move |request: Request<Incoming>| async move {
        Ok::<_, Infallible>(service.respond(connection, session, request.map(Body::new)).await)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(limits.idle_max).max_buf_size(limits.head_bytes_max);
    // Clients that disconnect or send invalid requests are not logged.
    builder.serve_connection(TokioIo::new(stream), respond).await.ok();
}
