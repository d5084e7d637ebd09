//! A server around a closure, and waiting for conditions.

use bytes::Bytes;
use ottla_test_support::TimedOut;
use ottla_transport::client::RawConnection;
use ottla_transport::server::{
    ConnectionInfo, Listener, ListenerOptions, Reply, Server, ServerOptions, ServerStats, Service,
};
use ottla_transport::tls::ServerTls;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// A service that is one closure, and counts its connections.
pub struct Scripted<F> {
    call: F,
    open: Arc<AtomicUsize>,
}

impl<F: Fn(&Arc<ConnectionInfo>, Bytes) -> Reply + Send + Sync + 'static> Service for Scripted<F> {
    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply {
        (self.call)(connection, frame)
    }

    fn opened(&self, _connection: &Arc<ConnectionInfo>) {
        self.open.fetch_add(1, Ordering::SeqCst);
    }

    fn closed(&self, _connection: &Arc<ConnectionInfo>) {
        self.open.fetch_sub(1, Ordering::SeqCst);
    }
}

pub struct TestServer {
    pub address: SocketAddr,
    /// Its second listener, `OTHER`, which is bound to all addresses.
    pub other: SocketAddr,
    pub stats: Arc<ServerStats>,
    pub shutdown: CancellationToken,
    pub server: Server,
    /// Connections opened and not closed, as the service heard.
    pub open: Arc<AtomicUsize>,
}

/// Starts a server on a free port of the loopback.
pub fn serve(
    options: ServerOptions,
    call: impl Fn(&Arc<ConnectionInfo>, Bytes) -> Reply + Send + Sync + 'static,
) -> TestServer {
    serve_with(options, None, call)
}

/// As `serve`, with TLS.
pub fn serve_with(
    options: ServerOptions,
    tls: Option<Arc<ServerTls>>,
    call: impl Fn(&Arc<ConnectionInfo>, Bytes) -> Reply + Send + Sync + 'static,
) -> TestServer {
    let open = Arc::new(AtomicUsize::new(0));
    let service = Arc::new(Scripted { call, open: open.clone() });
    serve_by(options, tls, service, open)
}

/// As `serve_with`, by any service.
pub fn serve_by(
    options: ServerOptions,
    tls: Option<Arc<ServerTls>>,
    service: Arc<dyn Service>,
    open: Arc<AtomicUsize>,
) -> TestServer {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let listening = ListenerOptions { tls, ..ListenerOptions::new("TEST", any) };
    let listener = Listener::bind(&listening).expect("a free port");
    let all = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    let second = Listener::bind(&ListenerOptions::new("OTHER", all)).expect("a free port");
    let other = SocketAddr::from((Ipv4Addr::LOCALHOST, second.local_address().port()));
    let address = listener.local_address();
    let shutdown = CancellationToken::new();
    let server = Server::start(options, vec![listener, second], service, shutdown.clone());
    let server = server.expect("inside a runtime");
    TestServer { address, other, stats: server.stats().clone(), shutdown, server, open }
}

/// Answers each frame with itself.
pub fn echo(options: ServerOptions) -> TestServer {
    serve(options, |_connection, frame| Reply::bytes(frame))
}

impl TestServer {
    pub async fn connect(&self) -> RawConnection {
        RawConnection::connect(self.address).await.expect("the server listens")
    }

    /// A frame comes back: the server is well.
    pub async fn assert_echoes(&self) {
        let mut connection = self.connect().await;
        connection.send_frame(b"ping").await.unwrap();
        assert_eq!(connection.receive().await.unwrap().as_deref(), Some(&b"ping"[..]));
    }
}

/// Waits until the condition holds, for at most 10 seconds.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !condition() {
        TimedOut::check(deadline, format_args!("did not come about: {what}"));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
