//! The metadata quorum: the committed metadata log and the controller's driver.
//!
//! `ottla-controller` decides; this crate does its I/O. Decisions become entries of the metadata log, which a Raft library
//! (behind the module `raft`) commits; clients get no answer before that. Brokers follow the committed entries through [`MetadataFeed`].
//! The quorum is one node inside the broker's process, or three or five nodes anywhere. This crate must never know what is in a
//! partition.
//!
//! A metadata change takes these steps:
//!
//! 1. A broker's handler calls `ControllerClient`, which answers once this broker has applied the decision.
//!    Its `CoordinatorHandle` asks the coordinator in this process, or the leader over the network
//!    (`QuorumClient::ask`). Both ways end in `ControllerRequest::decide`.
//! 2. The coordinator's `Driver` decides the waiting requests as one group (the controller, on a working
//!    copy), heartbeats first, and proposes one entry (`Quorum::propose`). openraft commits it, and
//!    `raft::state_machine` applies it to the `MetadataImage` and publishes that. Only then are the replies
//!    released.
//! 3. `MetadataFeed::next` returns committed entries to the broker, from memory or by a long poll.
//!    `drivers::reconcile` creates and removes partitions, and tells each changed one its metadata by one
//!    `Partition::apply`; nothing else does. The broker's `partitions/reconciler.rs` is its host.

mod controller_listeners;
mod controller_request;
mod coordinator;
mod directory_checks;
mod discovery;
mod driver;
mod driver_handle;
mod entry;
mod error;
mod error_response;
mod feed;
mod handle;
mod hard_state;
mod leader_request;
mod leadership;
pub mod limits;
mod links;
mod member_marker;
mod metadata_log;
mod migration;
pub mod process;
mod raft;
pub mod recover_quorum;
mod remote;
mod reserve;
mod server;
pub mod settings;
mod startup;
mod voter_id_file;
mod voters;

pub use controller_listeners::ControllerListeners;
pub use coordinator::{Coordinator, CoordinatorOptions, QuorumOptions, SnapshotLimits};
pub use directory_checks::check_foreign;
pub use entry::{EntryError, EntryKind, LogEntry};
pub use error::{OpenError, RequestError};
pub use error_response::ErrorResponse;
pub use feed::{FeedEntry, FeedError, ImageReplica, MetadataFeed};
pub use handle::{Committed, CoordinatorHandle, QuorumStatus};
pub use hard_state::HardStateError;
pub use leader_request::LeaderRequest;
pub use migration::await_migration;
pub use ottla_cluster::features::{OTTLA_FEATURE, OTTLA_FEATURE_LEVEL};
pub use ottla_process::config::Voter;
pub use raft::membership::MembershipError;
pub use raft::snapshot::SnapshotError;
pub use raft::{VoterEndpoint, VoterId, VoterNode};
pub use remote::RemoteOptions;
pub use remote::audit::AuditSource;

#[cfg(test)]
mod tests;
