//! The handle for requests to the driver in this process.

use std::sync::{Arc, Mutex, PoisonError};

use ottla_cluster::config::ConfigMap;
use ottla_protocol::ids::BrokerId;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::controller_request::{ControllerRequest, Origin};
use crate::driver::{Command, CommitCallback, QueuedRequest};
use crate::error::RequestError;
use crate::feed::{LocalFeed, PublishedMetadata};
use crate::handle::Committed;
use crate::limits::CLOSED_CONNECTIONS_MAX;
use crate::raft::local_node::LocalNode;

/// Sends requests to the coordinator in this process only.
#[derive(Clone)]
pub struct DriverHandle {
    pub(crate) queue: mpsc::Sender<Command>,
    /// The queue for heartbeats, which has priority.
    pub(crate) heartbeats: mpsc::Sender<QueuedRequest>,
    pub(crate) published: Arc<PublishedMetadata>,
    /// This node's place in the quorum.
    pub(crate) local_node: Arc<LocalNode>,
    /// Ended control connections, which bypass the queue.
    pub(crate) closed_connections: Arc<ClosedConnections>,
    /// The settings that this node was started with.
    pub(crate) fixed: Arc<ConfigMap>,
}

/// The settings contain passwords.
impl std::fmt::Debug for DriverHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DriverHandle").field("local_node", &self.local_node).finish_non_exhaustive()
    }
}

/// Control connections of brokers that have ended. They bypass the queue: even when it is full, the driver has to learn quickly that a
/// broker may have failed.
#[derive(Debug, Default)]
pub(crate) struct ClosedConnections {
    /// Broker, and number of the connection.
    ended: Mutex<Vec<(BrokerId, u64)>>,
    /// Notified when a connection is added.
    pub(crate) added: Notify,
}

impl ClosedConnections {
    /// Records that a connection has ended.
    pub(crate) fn note(&self, broker: BrokerId, connection: u64) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        if ended.len() < CLOSED_CONNECTIONS_MAX {
            ended.push((broker, connection));
        }
        drop(ended);
        self.added.notify_one();
    }

    /// The connections that have ended since the last call.
    pub(crate) fn take(&self) -> Vec<(BrokerId, u64)> {
        std::mem::take(&mut *self.ended.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl DriverHandle {
    /// Lets this node decide a request.
    ///
    /// # Errors
    /// When this node does not lead, or the decision could not be committed.
    pub(crate) async fn ask<Q: ControllerRequest>(
        &self,
        request: Q,
        origin: Origin,
    ) -> Result<Committed<Q::Response>, RequestError> {
        let (reply, answer) = oneshot::channel();
        let queued = QueuedRequest {
            decide: Box::new(move |scope| match scope {
                Ok(scope) => {
                    let outcome = request.decide(scope, origin);
                    if let (Some(broker), Origin::Connection(connection)) =
                        (request.as_heartbeat().map(|it| BrokerId(it.broker_id)), origin)
                        && reply.is_closed()
                    {
                        // The connection has ended before its heartbeat was handled. The driver may have processed that end already, and
                        // will not be notified again.
                        scope.soft_state.handle_disconnected(broker, connection, scope.now_ms);
                    }
                    let response = outcome.response;
                    let answer: CommitCallback = Box::new(move |result| {
                        // The caller may be gone; what was committed remains.
                        drop(reply.send(result.map(|index| Committed { index, response })));
                    });
                    Some((outcome.records, answer))
                }
                Err(error) => {
                    drop(reply.send(Err(error)));
                    None
                }
            }),
            rules: Q::RULES,
        };
        let is_queued = match Q::RULES.is_heartbeat {
            true => self.heartbeats.send(queued).await.is_ok(),
            false => self.queue.send(Command::Decide(queued)).await.is_ok(),
        };
        if !is_queued {
            return Err(RequestError::Stopped);
        }
        answer.await.map_err(|_| RequestError::Stopped)?
    }

    /// The id of this node's cluster; waits until the node belongs to one.
    ///
    /// # Errors
    /// When the coordinator stops before that.
    pub(crate) async fn cluster_id(&self) -> Result<String, RequestError> {
        let mut cluster_id = self.local_node.cluster_id();
        let known = cluster_id.wait_for(Option::is_some);
        tokio::select! {
            known = known => known.map_err(|_| RequestError::Stopped)?.clone().ok_or(RequestError::Stopped),
            () = self.queue.closed() => Err(RequestError::Stopped),
        }
    }

    /// Committed entries from `from` on.
    pub(crate) fn feed(&self, from: i64) -> LocalFeed {
        LocalFeed::new(from, self.published.clone(), self.queue.clone())
    }
}

#[cfg(test)]
mod tests;
