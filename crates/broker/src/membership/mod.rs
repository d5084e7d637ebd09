//! This broker and the controller: registration, heartbeats and requests.

pub(crate) mod controller_client;
pub(crate) mod lifecycle;
pub(crate) mod producer_ids;
pub(crate) mod reachable;
pub(crate) mod registration;
pub(crate) mod stale_directories;
