//! This broker and the controller: registration, heartbeats and requests.

mod confirmation;
pub mod controller_client;
mod followers;
pub mod lease;
pub mod lifecycle;
pub mod producer_ids;
pub mod reachable;
pub mod registration;
pub mod stale_directories;
