//! The server on the controller listeners, for coordinators, brokers and administrators' clients. It uses Kafka's frames, has one match
//! on the API key ([`dispatch`]), and one file for each kind of client.

mod acls;
mod administration;
mod admission;
mod configs;
mod dispatch;
mod feed;
mod forward;
mod raft;
mod rights;

use std::io;
use std::sync::Arc;

pub(crate) use admission::Admission;
use ottla_process::audit::{AUDIT_PERIOD, Audit, EventQueue};
use ottla_process::runner;
use ottla_transport::server::{ConnectionLimits, Listener, Server, ServerOptions};
use tokio_util::sync::CancellationToken;

use crate::driver_handle::DriverHandle;
use crate::limits::{
    AUDIT_QUEUE_BYTES_MAX, CONNECTIONS_MAX, CONNECTIONS_PER_IP_MAX, CONNECTIONS_SHARE, DRAIN_MAX,
    QUEUED_REQUEST_BYTES_MAX, REQUEST_BYTES_MAX,
};
use crate::raft::local_node::LocalNode;

/// The state from which requests are answered.
pub(crate) struct ServerState {
    /// The handle for requests to this node's driver.
    pub(crate) driver: DriverHandle,
    /// This node's place in the quorum.
    pub(crate) local_node: Arc<LocalNode>,
    /// A snapshot that is being received.
    incoming: raft::IncomingSnapshot,
    /// The control connections of brokers.
    control: forward::ControlConnections,
    /// Access control.
    admission: Admission,
    /// Whole metadata in transfer, piece by piece.
    transfers: feed::MetadataTransfers,
}

impl ServerState {
    pub(crate) fn new(driver: DriverHandle, mut admission: Admission) -> Self {
        // Events are always queued, since only brokers know whether there is an audit topic.
        let queue = EventQueue::new(driver.local_node.me.id, AUDIT_QUEUE_BYTES_MAX);
        admission.audit = Arc::new(Audit::new(Some(Arc::new(queue))));
        Self {
            local_node: driver.local_node.clone(),
            driver,
            incoming: raft::IncomingSnapshot::default(),
            control: forward::ControlConnections::default(),
            admission,
            transfers: feed::MetadataTransfers::default(),
        }
    }
}

/// Serves on bound listeners until `shutdown` is cancelled. Must be called inside the coordinator's runtime.
///
/// # Errors
/// When the runtime cannot register the sockets.
pub(crate) fn start(
    listeners: Vec<Listener>,
    state: ServerState,
    shutdown: CancellationToken,
) -> io::Result<Server> {
    let options = ServerOptions {
        request_bytes_max: REQUEST_BYTES_MAX,
        queued_request_bytes_max: Some(QUEUED_REQUEST_BYTES_MAX),
        drain_max: DRAIN_MAX,
        connections: ConnectionLimits {
            total_max: Some(CONNECTIONS_MAX.min(runner::descriptors_max() / CONNECTIONS_SHARE)),
            per_ip_max: Some(CONNECTIONS_PER_IP_MAX),
            ..ConnectionLimits::default()
        },
        ..ServerOptions::default()
    };
    let (audit, stopping) = (state.admission.audit.clone(), shutdown.clone());
    tokio::spawn(async move {
        while stopping.run_until_cancelled(tokio::time::sleep(AUDIT_PERIOD)).await.is_some() {
            audit.end_period();
        }
        audit.flush();
    });
    Server::start(options, listeners, dispatch::Dispatch::new(state), shutdown)
}
