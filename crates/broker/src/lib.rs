//! The Ottla broker: listeners, one handler file per API, and the process around them (configuration, logging, metrics, HTTP listener,
//! signals). The binary is a thin `main` over this library, so that tests can use the modules.

pub mod authentication;
pub mod authorization;
pub mod authorized_operations;
pub mod broker;
pub mod budget;
pub mod cleaner;
pub mod config;
mod connection_limits;
pub mod controller_client;
pub mod directories;
pub mod directory_assignments;
pub mod disk_monitor;
pub mod dispatch;
pub mod early_batches;
pub mod fetch_sessions;
mod first_users;
pub mod groups;
pub mod handler_response;
pub mod handlers;
pub mod joining;
pub mod leaders;
pub mod lifecycle;
pub mod limits;
mod listener_reconciler;
pub mod listener_security;
pub mod logs;
pub mod maintenance;
pub mod mending;
pub mod metrics;
pub mod old_clients;
pub mod options;
pub mod process;
pub mod produce_rules;
pub mod producer_ids;
mod reachable;
pub mod reconciler;
pub mod recovery;
pub mod registration;
pub mod replication;
mod response_budget;
mod scrubber;
mod secrets;
pub mod state;
pub mod topics;
mod wanted_topics;
pub mod work_queues;

pub use config::BrokerConfig;
pub use metrics::Metrics;
pub use ottla_process::{health, shutdown};

use std::sync::Arc;

/// What the process provides to the broker at its start. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Shell {
    /// Counters of the whole process, served at `/metrics`.
    pub metrics: Arc<Metrics>,
    /// State behind `/healthz` and `/readyz`.
    pub health: Arc<health::Health>,
    /// Small runtime for control traffic (metadata feed, heartbeats, consensus, HTTP). Spawn there what must continue while disk writes
    /// block the main runtime's threads.
    pub control: tokio::runtime::Handle,
    /// Requests an orderly stop of the process, and notifies all tasks when it begins.
    pub shutdown: shutdown::Shutdown,
}
