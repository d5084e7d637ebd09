//! What every process of Ottla needs, whatever it does: settings and their sources, logging and the audit log, delays after failed logins,
//! signals and the orderly stop, health and metrics over HTTP. It knows nothing about the work of brokers and coordinators.

pub mod audit;
pub mod config;
pub mod health;
pub mod http;
pub mod links;
pub mod logging;
pub mod login_backoff;
pub mod manual;
pub mod metrics;
pub mod options;
pub mod random;
pub mod release;
pub mod runner;
pub mod shutdown;
