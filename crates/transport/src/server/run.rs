//! Accepts connections and runs them.

use super::connection::{CloseReason, Connection, log_bad_end, log_end};
use super::handshake::{HandshakeError, Handshakes, shake_hands};
use super::listener::{Source, accept};
use super::log_gate::LogGate;
use super::memory::{ConnectionClass, MemoryBudgets};
use super::occupancy::{Occupancy, Scarce};
use super::registry::{Command, Registry};
use super::{ConnectionInfo, ConnectionLimits, Failure, Listener, ServerOptions, ServerStats, Service};
use crate::limits::{POOL_IDLE_MAX, SWEEP_PAUSE_MAX, TLS_UNREAD_BYTES_MAX};
use crate::network::Established;
use crate::pool::BufferPool;
use crate::tls::ServerTls;
use socket2::SockRef;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};

/// A running server. It runs until its shutdown token is cancelled, even if this handle is dropped.
pub struct Server {
    shared: Arc<Shared>,
    /// The tasks that accept connections, by the listener's name.
    acceptors: Mutex<HashMap<Arc<str>, Acceptor>>,
    supervisor: JoinHandle<()>,
}

/// A task that accepts a listener's connections, and the token that ends it.
type Acceptor = (CancellationToken, JoinHandle<()>);

/// What the server's tasks share.
struct Shared {
    options: ServerOptions,
    service: Arc<dyn Service>,
    stats: Arc<ServerStats>,
    registry: Arc<Registry>,
    memories: MemoryBudgets,
    handshakes: Handshakes,
    /// The tasks that accept connections.
    acceptors: TaskTracker,
    /// The connections' tasks.
    tasks: TaskTracker,
    shutdown: CancellationToken,
    /// Cancelled before `shutdown` if pending replies are not to be sent.
    aborted: CancellationToken,
}

/// A listener's name, and its TLS settings if it has any.
struct ListenerSpec {
    name: Arc<str>,
    tls: Option<Arc<ServerTls>>,
}

impl Server {
    /// Accepts connections on all `listeners` until `shutdown` is cancelled. Must be called inside a tokio runtime, on which the
    /// connections then run.
    ///
    /// # Errors
    /// The runtime cannot use a socket; `shutdown` is cancelled then.
    pub fn start(
        options: ServerOptions,
        listeners: Vec<Listener>,
        service: Arc<dyn Service>,
        shutdown: CancellationToken,
    ) -> io::Result<Server> {
        let stats = Arc::new(ServerStats::default());
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let pool = BufferPool::for_workers(workers, options.queued_request_bytes_max);
        let shared = Arc::new(Shared {
            memories: MemoryBudgets::new(pool, &stats, options.queued_request_bytes_max),
            registry: Arc::new(Registry::new(service.clone(), stats.clone(), options.connections.clone())),
            options,
            service,
            stats,
            handshakes: Handshakes::default(),
            acceptors: TaskTracker::new(),
            tasks: TaskTracker::new(),
            shutdown,
            aborted: CancellationToken::new(),
        });
        let supervisor = tokio::spawn(supervise(shared.clone()));
        let server = Server { shared, acceptors: Mutex::default(), supervisor };
        for listener in listeners {
            server.open(listener).inspect_err(|_| server.shared.shutdown.cancel())?;
        }
        Ok(server)
    }

    /// Accepts connections on one more listener. Must be called inside the runtime in which the server was started.
    ///
    /// # Errors
    /// The runtime cannot use the socket.
    pub fn open(&self, listener: Listener) -> io::Result<()> {
        let Listener { name, source, tls, .. } = listener;
        let (shared, stop) = (self.shared.clone(), self.shared.shutdown.child_token());
        let task = match source {
            Source::Socket(socket) => {
                let (socket, spec) =
                    (TcpListener::from_std(socket)?, ListenerSpec { name: name.clone(), tls });
                self.shared.acceptors.spawn(accept_all(shared, spec, socket, stop.clone()))
            }
            Source::Given(source) => {
                self.shared.acceptors.spawn(take_all(shared, name.clone(), source, stop.clone()))
            }
        };
        self.acceptors.lock().expect("no panic under this lock").insert(name, (stop, task));
        Ok(())
    }

    /// Closes the listener with that name; others are not affected. Its port is free when this returns. Its connections are closed
    /// once their pending replies are sent, or after `drain_max`.
    pub async fn close(&self, name: &str) {
        let acceptor = self.acceptors.lock().expect("no panic under this lock").remove(name);
        let Some((stop, task)) = acceptor else { return };
        stop.cancel();
        // A panic of the task has been reported already, and has closed its socket.
        task.await.ok();
        let name = name.to_owned();
        self.drain(move |connection| connection.listener() == name);
    }

    /// Closes the connections with these ids. No more requests are read from them, and their long polls get no reply. They are closed once
    /// their other pending replies are sent, or after `drain_max`. Must be called inside a tokio runtime.
    pub fn close_connections(&self, ids: BTreeSet<u64>) {
        self.drain(move |connection| ids.contains(&connection.id()));
    }

    fn drain(&self, is_meant: impl Fn(&ConnectionInfo) -> bool + Send + 'static) {
        let shared = self.shared.clone();
        shared.registry.send(Command::Drain, |it| it.command() == Command::Run && is_meant(&it.info));
        self.shared.tasks.spawn(async move {
            let drain_time = tokio::time::sleep(shared.options.drain_max);
            // If the server stops meanwhile, it closes these connections, too.
            if shared.shutdown.run_until_cancelled(drain_time).await.is_some() {
                shared
                    .registry
                    .send(Command::Stop, |it| it.command() == Command::Drain && is_meant(&it.info));
            }
        });
    }

    /// Counters of this server.
    pub fn stats(&self) -> &Arc<ServerStats> {
        &self.shared.stats
    }

    /// A function that tells how much of `scarce` is taken. It does not keep the server alive.
    pub fn occupancy(&self, scarce: Scarce) -> impl Fn() -> Occupancy + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let Some(shared) = shared.upgrade() else { return Occupancy::default() };
            let memory = |class| shared.memories.of(class).occupancy();
            match scarce {
                Scarce::Connections => shared.registry.occupancy(),
                Scarce::ListenerConnections => shared.registry.fullest_listener(),
                Scarce::AddressConnections => shared.registry.fullest_address(),
                Scarce::Handshakes => shared.handshakes.occupancy(),
                Scarce::RequestMemory => Occupancy::fullest(
                    [ConnectionClass::Clients, ConnectionClass::Brokers].into_iter().map(memory),
                ),
                Scarce::LoginMemory => memory(ConnectionClass::Unauthenticated),
            }
        }
    }

    /// Changes the limits for new connections. Open ones stay.
    pub fn set_connection_limits(&self, limits: ConnectionLimits) {
        self.shared.registry.set_limits(limits);
    }

    /// Ends the mutes of all connections; see [`ConnectionInfo::mute`](super::ConnectionInfo::mute).
    pub fn unmute_all(&self) {
        self.shared.registry.unmute_all();
    }

    /// Cancels the shutdown token and closes all connections without their pending replies, as the end of the process would.
    pub fn abort(&self) {
        self.shared.aborted.cancel();
        self.shared.registry.send(Command::Stop, |_| true);
        self.shared.shutdown.cancel();
    }

    /// Waits until the shutdown token is cancelled and all connections have ended. After the cancellation no new requests are read,
    /// and pending replies have until `drain_max`. Nothing of the server runs after this returns.
    pub async fn join(self) {
        if let Err(error) = self.supervisor.await {
            error!(%error, "the server panicked");
        }
    }
}

/// Sweeps until the shutdown, then waits for all tasks to end.
async fn supervise(shared: Arc<Shared>) {
    sweep_until_shutdown(&shared).await;
    shared.acceptors.close();
    shared.acceptors.wait().await;
    // No connection is admitted from here on, so this reaches all of them.
    shared
        .registry
        .send(if shared.aborted.is_cancelled() { Command::Stop } else { Command::Drain }, |_| true);
    shared.tasks.close();
    if tokio::time::timeout(shared.options.drain_max, shared.tasks.wait()).await.is_err() {
        shared.registry.send(Command::Stop, |_| true);
        shared.tasks.wait().await;
    }
}

async fn sweep_until_shutdown(shared: &Shared) {
    let idle_max = shared.options.idle_max;
    let pause =
        idle_max.map_or(SWEEP_PAUSE_MAX, |idle| (idle / 4).clamp(Duration::from_millis(10), SWEEP_PAUSE_MAX));
    let mut pool_looked_at = Instant::now();
    // Cancel-safe: cancelling a sleep loses nothing.
    while shared.shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
        let now = Instant::now();
        shared.registry.sweep(now, idle_max);
        for memory in shared.memories.all() {
            shared.registry.make_room(memory);
            memory.wake_all();
        }
        if now.duration_since(pool_looked_at) >= POOL_IDLE_MAX {
            shared.memories.pool.trim();
            pool_looked_at = now;
        }
    }
}

/// Accepts one listener's connections until `stop` is cancelled.
async fn accept_all(shared: Arc<Shared>, spec: ListenerSpec, socket: TcpListener, stop: CancellationToken) {
    let ListenerSpec { name, tls } = spec;
    let _serves = tls.as_ref().map(|tls| tls.serve());
    let (mut refusals, mut failures) = (LogGate::new(1), LogGate::new(1));
    loop {
        let accepting = accept(&name, &socket, &mut failures);
        let Some(accepted) = stop.run_until_cancelled(accepting).await else { return };
        let Some((stream, peer)) = accepted else {
            shared.stats.accept_errors.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        let peer = canonical(peer);
        let turn = shared.registry.accept_delay(&name, peer.ip(), Instant::now());
        if let Ok(delay) = turn
            && !delay.is_zero()
            && stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_none()
        {
            return;
        }
        let local = turn.map_err(|refusal| refusal.to_string()).and_then(|_| set_up(&stream));
        if let Err(reason) = local.and_then(|local| match &tls {
            None => admit(&shared, &name, stream, peer, local),
            Some(tls) => admit_tls(&shared, &name, tls.clone(), stream, peer, local),
        }) {
            note_refused(&shared, &name, peer, &reason);
            if let Some(before) = refusals.open(Instant::now()) {
                warn!(listener = %name, %peer, reason, unlogged_before = before, "connection refused");
            }
        }
        // Connected clients must not wait until all new ones are accepted.
        tokio::task::yield_now().await;
    }
}

/// Takes the connections of a listener without a socket, until `stop` is cancelled or there are no more.
async fn take_all(
    shared: Arc<Shared>,
    name: Arc<str>,
    mut source: mpsc::Receiver<Established>,
    stop: CancellationToken,
) {
    // Cancel-safe: a connection that is lost at the end does not matter.
    while let Some(Some(taken)) = stop.run_until_cancelled(source.recv()).await {
        let Established { stream, peer, local } = taken;
        if let Err(reason) = admit(&shared, &name, stream, peer, local) {
            note_refused(&shared, &name, peer, &reason);
            warn!(listener = %name, %peer, reason, "connection refused");
        }
    }
}

fn note_refused(shared: &Shared, listener: &Arc<str>, peer: SocketAddr, reason: &str) {
    shared.stats.connections_rejected.fetch_add(1, Ordering::Relaxed);
    let unknown = SocketAddr::from(([0; 4], 0));
    shared.service.failed(
        &ConnectionInfo::new(0, peer, unknown, listener.clone()),
        Failure::Refused,
        &reason,
    );
}

/// Configures an accepted socket, and returns its own address.
fn set_up(stream: &TcpStream) -> Result<SocketAddr, String> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true).map_err(|error| error.to_string())?;
    socket.set_keepalive(true).map_err(|error| error.to_string())?;
    stream.local_addr().map(canonical).map_err(|error| error.to_string())
}

/// The IPv4 address of a peer that a socket for both kinds reports as an IPv6 address; others unchanged.
fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

/// Starts the task of an accepted connection, or returns why not.
fn admit<S>(
    shared: &Arc<Shared>,
    name: &Arc<str>,
    stream: S,
    peer: SocketAddr,
    local: SocketAddr,
) -> Result<(), String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let registration = shared.registry.admit(peer, local, name, Instant::now());
    let registration = registration.map_err(|refusal| refusal.to_string())?;
    let (service, memories, options) = (shared.service.clone(), &shared.memories, &shared.options);
    shared.tasks.spawn(Connection::new(stream, 0, service, memories, options, registration));
    Ok(())
}

/// Like `admit`, for a connection that first needs a TLS handshake, on a task of its own.
fn admit_tls(
    shared: &Arc<Shared>,
    name: &Arc<str>,
    tls: Arc<ServerTls>,
    stream: TcpStream,
    peer: SocketAddr,
    local: SocketAddr,
) -> Result<(), String> {
    let registration = shared.registry.admit(peer, local, name, Instant::now());
    let registration = registration.map_err(|refusal| refusal.to_string())?;
    let to_share = shared.clone();
    shared.tasks.spawn(async move {
        let shared = to_share;
        let shaking = shake_hands(&shared.handshakes, &tls, stream, &registration);
        match shared.shutdown.run_until_cancelled(shaking).await {
            Some(Ok(stream)) => {
                let (service, info) = (shared.service.clone(), registration.info());
                if info.principal().is_some()
                    && let Err(reason) = service.identified(info)
                {
                    return log_bad_end(&registration, Some(Failure::Certificate), &reason);
                }
                // The connection gets another task, since the handshake's is large.
                let (memories, options) = (&shared.memories, &shared.options);
                let unread = TLS_UNREAD_BYTES_MAX;
                shared.tasks.spawn(Connection::new(stream, unread, service, memories, options, registration));
            }
            // Not a warning, since healthy clients also exit while they connect to further brokers.
            Some(Err(HandshakeError::Abandoned(reason))) => {
                registration.service().failed(registration.info(), Failure::HandshakeAbandoned, &reason)
            }
            Some(Err(HandshakeError::Reason(reason))) => {
                log_bad_end(&registration, Some(Failure::Handshake), &reason)
            }
            Some(Err(HandshakeError::Certificate(reason))) => {
                log_bad_end(&registration, Some(Failure::Certificate), &reason)
            }
            Some(Err(HandshakeError::Closed(command))) => {
                log_end(&registration, &CloseReason::ByServer(command))
            }
            Some(Err(HandshakeError::Gone)) | None => {}
        }
    });
    Ok(())
}
