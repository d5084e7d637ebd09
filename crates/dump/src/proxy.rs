//! The recording proxy. Clients connect to it instead of the broker. It forwards all bytes unchanged, except for the
//! addresses that brokers advertise: it replaces these with its own, so that the whole session remains visible. Either side may use
//! TLS, which ends at the proxy.
//!
//! Requests are forwarded as they arrive. Responses are forwarded once they are complete, since their addresses may
//! have to be replaced. Forwarded frames are sent to the receiver of the events, which decodes and shows many of them
//! at a time. If that is slower than the clients, they have to wait.

mod addresses;
mod connection;
mod handshake;
mod routes;
mod show;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use ottla_transport::tls::{Acceptor, ClientTls, explain};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::closing::{Closing, Party};
use crate::frame::Direction;
use crate::limits::{PROXY_CONNECTIONS_MAX, PROXY_QUEUE_BYTES_MAX, PROXY_QUEUE_FRAMES_MAX};
use crate::session::RawFrame;

use routes::Routes;
pub use show::show;

/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Options of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    /// Address that clients connect to.
    pub listen: String,
    /// The broker's host and port.
    pub upstream: String,
    /// Host name that clients receive; by default the address at which they reached the proxy.
    pub advertised_host: Option<String>,
    /// TLS on both sides.
    pub tls: ProxyTls,
    /// Time limit for connecting to a broker, and for each TLS handshake.
    pub timeout: Duration,
}

/// The TLS settings of a proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxyTls {
    /// For the connections to brokers; `None` for plaintext.
    pub brokers: Option<Arc<ClientTls>>,
    /// For clients that begin with a TLS handshake. Without it, their bytes are forwarded undecrypted.
    pub clients: Option<Acceptor>,
    /// Whether clients without TLS are refused.
    pub is_required: bool,
}

/// An event on a proxied connection.
#[derive(Debug)]
pub enum Event {
    /// A client has connected.
    Opened {
        /// Number of the connection.
        connection: u64,
        /// The client's address.
        client: SocketAddr,
        /// The broker that the client is connected to.
        upstream: String,
    },
    /// A frame was forwarded. Responses are unchanged, as sent by the broker.
    Frame {
        /// The frame.
        raw: RawFrame,
        /// Reserved space in the queue, released when this is dropped.
        permit: QueuePermit,
    },
    /// The following bytes are not frames, and are forwarded unchanged.
    Unreadable {
        /// Number of the connection.
        connection: u64,
        /// Their direction.
        direction: Direction,
        /// What is wrong with them.
        why: String,
    },
    /// The following bytes of both directions are TLS records, and are forwarded unchanged.
    Encrypted {
        /// Number of the connection.
        connection: u64,
        /// The direction of the first record.
        direction: Direction,
    },
    /// A connection has ended.
    Closed {
        /// Number of the connection.
        connection: u64,
        /// Who has ended it, and how.
        closing: Closing,
    },
}

/// Reserved space in the queue of events.
#[derive(Debug)]
pub struct QueuePermit(#[allow(dead_code, reason = "dropping it is its use")] OwnedSemaphorePermit);

/// State shared by all connections.
struct Shared {
    routes: Routes,
    tls: ProxyTls,
    timeout: Duration,
    events: mpsc::Sender<Event>,
    queue_bytes: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    next_connection: std::sync::atomic::AtomicU64,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// A proxy that is ready to run.
pub struct Proxy {
    listener: TcpListener,
    upstream: String,
    shared: Arc<Shared>,
}

/// The queue of a proxy's events.
pub type Events = mpsc::Receiver<Event>;

impl Proxy {
    /// Starts listening. Connections are only accepted by [`Proxy::run`].
    ///
    /// # Errors
    /// When the address is not available.
    pub async fn bind(options: ProxyOptions, stop: CancellationToken) -> io::Result<(Self, Events)> {
        let listener = TcpListener::bind(&options.listen).await?;
        let (events, receiver) = mpsc::channel(PROXY_QUEUE_FRAMES_MAX);
        let local = listener.local_addr()?;
        let shared = Shared {
            routes: Routes::new(local, &options),
            tls: options.tls,
            timeout: options.timeout,
            events,
            queue_bytes: Arc::new(Semaphore::new(PROXY_QUEUE_BYTES_MAX)),
            connections: Arc::new(Semaphore::new(PROXY_CONNECTIONS_MAX)),
            next_connection: 1.into(),
            stop,
            tasks: TaskTracker::new(),
        };
        Ok((Self { listener, upstream: options.upstream, shared: Arc::new(shared) }, receiver))
    }

    /// The address that it listens on.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Runs until it is stopped, then closes all connections. After that the events end.
    pub async fn run(self) {
        let Self { listener, upstream, shared } = self;
        let tasks = shared.tasks.clone();
        tasks.spawn(accept(listener, upstream, shared));
        tasks.close();
        tasks.wait().await;
    }
}

impl Shared {
    /// Sends an event to the receiver. Without a receiver, the proxy stops.
    async fn tell(&self, event: Event) {
        if self.events.send(event).await.is_err() {
            self.stop.cancel();
        }
    }

    /// Queues a frame to be shown; waits while the queue is full.
    async fn show(&self, raw: RawFrame) {
        let size = raw.bytes.len().clamp(1, PROXY_QUEUE_BYTES_MAX) as u32;
        let permit = self.queue_bytes.clone().acquire_many_owned(size).await;
        let permit = QueuePermit(permit.expect("the semaphore is never closed"));
        self.tell(Event::Frame { raw, permit }).await;
    }
}

/// Accepts clients for one broker.
async fn accept(listener: TcpListener, upstream: String, shared: Arc<Shared>) {
    loop {
        let permit = shared.connections.clone().acquire_owned();
        // Cancel-safe: connections that are not accepted yet stay in the listener's queue.
        let accepted = tokio::select! {
            () = shared.stop.cancelled() => return,
            accepted = async { (permit.await, listener.accept().await) } => accepted,
        };
        let (permit, Ok((client, address))) = accepted else {
            // Probably out of file descriptors. Connections that end release some.
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let id = shared.next_connection.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (shared, upstream) = (shared.clone(), upstream.clone());
        shared.tasks.clone().spawn(async move {
            serve(id, client, address, upstream, &shared).await;
            drop(permit);
        });
    }
}

async fn serve(id: u64, client: TcpStream, address: SocketAddr, upstream: String, shared: &Arc<Shared>) {
    shared.tell(Event::Opened { connection: id, client: address, upstream: upstream.clone() }).await;
    let closing = OnceLock::new();
    // Cancel-safe: bytes that were read but not forwarded are lost with the connection.
    tokio::select! {
        () = shared.stop.cancelled() => {}
        () = connection::run(id, client, &upstream, shared, &closing) => {}
    }
    let closing = closing.into_inner().unwrap_or_else(|| closed_by(Party::Proxy));
    shared.tell(Event::Closed { connection: id, closing }).await;
}

/// An orderly close at this moment.
fn closed_by(by: Party) -> Closing {
    Closing { by, is_reset: false, error: None, time_us: now_us() }
}

/// The closing that an error of the connection to `peer` means.
fn lost(peer: Party, error: &io::Error) -> Closing {
    match error.kind() {
        io::ErrorKind::ConnectionReset => Closing { is_reset: true, ..closed_by(peer) },
        // Many clients close a connection without the notification that TLS requires.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => closed_by(peer),
        _ => Closing { error: Some(explain(error)), ..closed_by(peer) },
    }
}

/// Microseconds since 1970.
fn now_us() -> i64 {
    let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX)
}
