//! Joins the state machines of `ottla_cluster` with partitions: the reconciler, checkpoints, shards, and what passes between the coordinator of a transaction and the
//! leaders of its partitions. Nothing here waits, sends or reads a clock. The broker and the simulation do that, and run the same drivers:
//! those of `tiering` are futures, which await only what their host provides.

pub mod checkpoints;
pub mod directory_epochs;
pub mod load;
pub mod markers;
pub mod outcomes;
pub mod placement;
pub mod reconcile;
pub mod relay_sweep;
pub mod shard;
mod store;
pub mod tiering;
pub mod transactions;
pub mod verification;
