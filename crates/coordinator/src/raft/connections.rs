//! Connections to another node of the quorum. They outlive their users: the library gives up a heartbeat or a vote long before a distant
//! node is reached, and its next request uses the connection that was made meanwhile.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use ottla_cluster::links::LinkFault;
use ottla_protocol::wire::Message;
use ottla_transport::client::Client;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::local_node::LocalNode;
use super::network::connect;
use crate::limits::PEER_SILENCE_MAX;
use crate::links::LinkError;

/// The connections to one other node.
pub(super) struct PeerConnections {
    /// For votes, heartbeats and ordinary entries.
    pub(super) small: SharedConnection,
    /// For large entries and snapshots, which would delay other messages.
    pub(super) large: SharedConnection,
    /// Whether the last request for the node's vote has had no response, nor has any request with entries since.
    pub(super) is_vote_overdue: AtomicBool,
}

impl PeerConnections {
    pub(super) fn new(node_id: i32) -> Self {
        let connection = || SharedConnection { node_id, kept: Mutex::default() };
        Self { small: connection(), large: connection(), is_vote_overdue: AtomicBool::new(false) }
    }

    /// Drops the connections, so that the next request makes new ones.
    pub(super) fn reset(&self) {
        *self.small.lock() = None;
        *self.large.lock() = None;
    }
}

/// A connection with concurrent users, made on demand.
pub(super) struct SharedConnection {
    node_id: i32,
    kept: Mutex<Option<Connection>>,
}

/// The future client of a connection in progress.
type Connecting = Shared<BoxFuture<'static, Result<Arc<Client>, LinkError>>>;

struct Connection {
    address: String,
    client: Connecting,
    /// Continues to connect even if nobody waits for it.
    _connecting: AbortOnDropHandle<Result<Arc<Client>, LinkError>>,
    /// When the connection was begun, or has last brought an answer.
    heard_at: Instant,
}

impl SharedConnection {
    /// The lock is only held briefly.
    fn lock(&self) -> MutexGuard<'_, Option<Connection>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is a connection to `address`. Cancel-safe: connecting continues.
    pub(super) async fn wait_connected(
        &self,
        local_node: &Arc<LocalNode>,
        address: String,
    ) -> Result<(), LinkError> {
        let connecting = self.connection(local_node, address);
        let reached = connecting.clone().await;
        let mut kept = self.lock();
        if reached.is_err() && kept.as_ref().is_some_and(|kept| kept.client.ptr_eq(&connecting)) {
            *kept = None;
        }
        reached.map(drop)
    }

    /// Sends a request to `address` and waits at most `wait_max` for its answer. Cancel-safe: the connection remains.
    /// `connected` is called before the request is sent.
    pub(super) async fn call<Q: Message, R: Message>(
        &self,
        local_node: &Arc<LocalNode>,
        address: String,
        request: &Q,
        wait_max: Duration,
        connected: impl FnOnce(),
    ) -> Result<R, LinkError> {
        let connecting = self.connection(local_node, address);
        let answered = tokio::time::timeout(wait_max, async {
            let client = connecting.clone().await?;
            connected();
            client.call::<Q, R>(request, 0).await.map_err(LinkError::from)
        });
        let Ok(answered) = answered.await else {
            return Err(LinkError::new(LinkFault::Timeout, format!("no answer within {wait_max:?}")));
        };
        let mut kept = self.lock();
        if let Some(connection) = kept.as_mut().filter(|kept| kept.client.ptr_eq(&connecting)) {
            match answered {
                Ok(_) => connection.heard_at = Instant::now(),
                Err(_) => *kept = None,
            }
        }
        answered
    }

    /// The existing connection, unless it leads to another address or has been silent for a while. Then the other node may have failed
    /// without closing it, which nothing else would show.
    fn connection(&self, local_node: &Arc<LocalNode>, address: String) -> Connecting {
        let mut kept = self.lock();
        let is_good =
            |kept: &&Connection| kept.address == address && kept.heard_at.elapsed() < PEER_SILENCE_MAX;
        if let Some(connection) = kept.as_ref().filter(is_good) {
            return connection.client.clone();
        }
        let (local_node, to, node_id) = (local_node.clone(), address.clone(), Some(self.node_id));
        let client = async move { connect(&local_node, to, node_id).await.map(Arc::new) }.boxed().shared();
        let connecting = AbortOnDropHandle::new(tokio::spawn(client.clone()));
        let heard_at = Instant::now();
        *kept = Some(Connection { address, client: client.clone(), _connecting: connecting, heard_at });
        client
    }
}
