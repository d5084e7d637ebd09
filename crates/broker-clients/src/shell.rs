//! What a broker needs of its process.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use ottla_process::health::Health;
use ottla_process::shutdown::Shutdown;

use crate::metrics::Metrics;

/// What the process provides to the broker at its start. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Shell {
    /// Counters of the whole process, served at `/metrics`.
    pub metrics: Arc<Metrics>,
    /// State behind `/healthz` and `/readyz`.
    pub health: Arc<Health>,
    /// Set while a write or sync in a log directory has not returned for a while.
    pub is_disk_stalled: Arc<AtomicBool>,
    /// Small runtime for control traffic (metadata feed, heartbeats, consensus, HTTP). Spawn there what must continue while disk writes
    /// block the main runtime's threads.
    pub control: tokio::runtime::Handle,
    /// Requests an orderly stop of the process, and notifies all tasks when it begins.
    pub shutdown: Shutdown,
    /// Set when the schema registry listens.
    pub registry_address: Arc<OnceLock<SocketAddr>>,
}

impl Shell {
    /// For a broker that has yet to start.
    pub fn new(control: tokio::runtime::Handle) -> Shell {
        Shell {
            metrics: Arc::new(Metrics::new()),
            health: Arc::default(),
            is_disk_stalled: Arc::default(),
            control,
            shutdown: Shutdown::new(),
            registry_address: Arc::default(),
        }
    }
}
