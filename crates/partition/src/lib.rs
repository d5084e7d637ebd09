//! One replica of one partition, synchronous: the log joined with the replica state machine. Determines the order of append, sync,
//! acknowledge and truncate. Independent of the network and of the async runtime.

// The name by which the replicas in `tests/it/pair` know this crate.
#[cfg(test)]
extern crate self as ottla_partition;

pub mod append;
mod appender;
mod aside;
pub mod backlog;
pub mod clean;
mod closing;
pub mod commit;
mod context;
pub mod copied;
pub mod damage;
pub mod error;
mod fetched;
mod flush;
pub mod follow;
mod follower_reads;
mod guard;
mod invariants;
mod moving;
#[cfg(test)]
#[path = "../tests/it/pair/node.rs"]
#[allow(dead_code, unreachable_pub, reason = "other tests need more of it")]
mod node;
mod objection;
pub mod observers;
pub mod partition;
pub mod read;
mod refused_batches;
pub mod relay;
pub mod repair;
mod replica_core;
pub mod replicate;
pub mod retention;
mod scrutiny;
pub mod sessions;
mod slot;
pub mod spec;
mod state_lock;
pub mod tiered;
mod tombstones;
pub mod transactions;
pub mod uncommitted;
mod unsynced;
mod view;
pub mod wait;
mod writing;

pub use error::PartitionError;
pub use partition::{Partition, PartitionKey, TopicSettings};
pub use refused_batches::{AGAIN_MS as REFUSED_AGAIN_MS, may_come_again};
