//! A simulated network: messages arrive with a small delay, wait while their connection is cut, and are lost when a node loses its power.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_transport::network::{Connecting, Established, Network};
use ottla_transport::server::Listener;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};

use super::{SeededRng, simulated};

/// Bytes in transit in one direction.
const BYTES_MAX: usize = 16 * 1024;
const PACKET_BYTES: usize = 1400;
/// Connections that have not been accepted yet.
const BACKLOG: usize = 16;

/// Identifies one run of a node, or a caller.
pub(super) type IncarnationId = u64;

/// How the end of a node looks to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Its operating system closes the connections.
    Closed,
    /// The connections stay open, but silent.
    Silent,
}

/// A fault of the connections that one node makes to the listener of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Block {
    Dropped,
    /// Existing connections are reset, too.
    Refused,
    /// A connection stalls at its first message of more than [`PACKET_BYTES`].
    LargeDropped,
}

/// The node that has made a connection, and the one that has accepted it.
type Link = (IncarnationId, IncarnationId);

/// The connections between all nodes.
#[derive(Clone, Debug)]
pub(super) struct SimulatedNetwork {
    state: Arc<Mutex<State>>,
    /// Counts changes of the connections.
    changes: watch::Sender<u64>,
    rng: SeededRng,
}

#[derive(Debug, Default)]
struct State {
    last: IncarnationId,
    listeners: BTreeMap<SocketAddr, (IncarnationId, mpsc::Sender<Established>)>,
    /// The sender and receiver of connections that are cut.
    cut: BTreeSet<(IncarnationId, IncarnationId)>,
    blocked: BTreeMap<Link, Block>,
    ended: BTreeMap<IncarnationId, End>,
    /// The minimum delay of each message.
    latency: Duration,
}

impl SimulatedNetwork {
    pub(super) fn new(rng: SeededRng) -> Self {
        Self { state: Arc::default(), changes: watch::Sender::new(0), rng }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changes.send_modify(|count| *count += 1);
    }

    /// Connects a node or a caller to the network.
    pub(super) fn attach(&self, address: SocketAddr) -> NetworkInterface {
        let mut state = self.state();
        state.last += 1;
        NetworkInterface { network: self.clone(), incarnation: state.last, address }
    }

    pub(super) fn cut(&self, from: IncarnationId, to: IncarnationId) {
        self.change(|state| state.cut.extend([(from, to)]));
    }

    pub(super) fn block(&self, from: IncarnationId, to: IncarnationId, block: Block) {
        self.change(|state| state.blocked.extend([((from, to), block)]));
    }

    /// Waits while a message of this size is dropped.
    async fn unblocked(&self, link: Link, bytes: usize) {
        let passes = |_: &u64| {
            self.state()
                .blocked
                .get(&link)
                .is_none_or(|it| *it == Block::LargeDropped && bytes <= PACKET_BYTES)
        };
        drop(self.changes.subscribe().wait_for(passes).await);
    }

    /// Sets the minimum delay between all nodes.
    pub(super) fn set_latency(&self, latency: Duration) {
        self.state().latency = latency;
    }

    /// Restores all connections between live nodes.
    pub(super) fn heal(&self) {
        self.change(|state| {
            state.cut.clear();
            state.blocked.clear();
        });
    }

    /// Ends a node or caller: none of its messages arrives any more.
    pub(super) fn end(&self, incarnation: IncarnationId, end: End) {
        self.change(|state| {
            state.ended.insert(incarnation, end);
            if end == End::Closed {
                state.listeners.retain(|_, (listening, _)| *listening != incarnation);
            }
        });
    }

    /// Waits for a message's delay, and while its connection is cut.
    async fn pass(&self, from: IncarnationId, to: IncarnationId) {
        let latency = self.state().latency;
        simulated(latency + Duration::from_micros(100 + self.rng.below(4000))).await;
        let is_open = |_: &u64| {
            let state = self.state();
            let lives = |incarnation| !state.ended.contains_key(&incarnation);
            lives(from) && lives(to) && !state.cut.contains(&(from, to))
        };
        // `self` keeps the sender alive.
        drop(self.changes.subscribe().wait_for(is_open).await);
    }

    /// Waits until one of them has ended and its system has closed the connection, or it is reset.
    async fn closed(&self, (one, other): Link) {
        let is_closed = |_: &u64| {
            let state = self.state();
            [one, other].iter().any(|incarnation| state.ended.get(incarnation) == Some(&End::Closed))
                || state.blocked.get(&(one, other)) == Some(&Block::Refused)
        };
        drop(self.changes.subscribe().wait_for(is_closed).await);
    }

    async fn carry(
        self,
        link: Link,
        (from, to): (IncarnationId, IncarnationId),
        mut read: ReadHalf<tokio::io::DuplexStream>,
        mut write: WriteHalf<tokio::io::DuplexStream>,
    ) {
        let moving = async {
            let mut buffer = vec![0; BYTES_MAX];
            while let Ok(count @ 1..) = read.read(&mut buffer).await {
                self.unblocked(link, count).await;
                self.pass(from, to).await;
                if write.write_all(&buffer[..count]).await.is_err() {
                    return;
                }
            }
            self.unblocked(link, 0).await;
            self.pass(from, to).await;
        };
        tokio::select! {
            () = moving => {}
            () = self.closed(link) => {}
        }
        // The writer may be closed already.
        write.shutdown().await.ok();
    }
}

/// A node's or caller's access to the network.
#[derive(Clone, Debug)]
pub(super) struct NetworkInterface {
    network: SimulatedNetwork,
    pub(super) incarnation: IncarnationId,
    address: SocketAddr,
}

impl NetworkInterface {
    /// Accepts connections at its address, and replaces an earlier listener there.
    pub(super) fn listen(&self) -> Listener {
        let (sender, incoming) = mpsc::channel(BACKLOG);
        self.network.change(|state| drop(state.listeners.insert(self.address, (self.incarnation, sender))));
        Listener::given("CONTROLLER", self.address, incoming)
    }
}

impl Network for NetworkInterface {
    fn connect(&self, address: String) -> Connecting<'_> {
        Box::pin(async move {
            let to: SocketAddr = address.parse().map_err(io::Error::other)?;
            let found = self.network.state().listeners.get(&to).cloned();
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let (peer, listener) = found.ok_or_else(refused)?;
            let link = (self.incarnation, peer);
            if self.network.state().blocked.get(&link) == Some(&Block::Refused) {
                return Err(refused());
            }
            self.network.unblocked(link, 0).await;
            self.network.pass(self.incarnation, peer).await;
            self.network.pass(peer, self.incarnation).await;
            let ((near, near_end), (far, far_end)) = (duplex(BYTES_MAX), duplex(BYTES_MAX));
            let accepted = Established { stream: Box::new(far), peer: self.address, local: to };
            listener.send(accepted).await.map_err(|_| refused())?;
            let ((near_read, near_write), (far_read, far_write)) = (split(near_end), split(far_end));
            tokio::spawn(self.network.clone().carry(link, link, near_read, far_write));
            tokio::spawn(self.network.clone().carry(link, (peer, self.incarnation), far_read, near_write));
            Ok(Established { stream: Box::new(near), peer: to, local: self.address })
        })
    }
}
