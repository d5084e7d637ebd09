//! The path of every request to its handler, and the handlers that records pass through.

pub mod call;
pub mod dispatch;
pub mod leaders;
pub mod metering;
pub mod old_clients;
pub mod readmission;
pub mod reasons;
pub mod records;
pub mod redirects;
pub mod relay;
pub mod request;
pub mod routes;
pub mod state;
pub mod verdict;
pub mod zones;
