//! The transaction coordinator (KIP-98, KIP-360, KIP-890): events in, actions out. One [`TransactionShard`] holds the transactional ids of
//! one partition of `__transaction_state`. It has no clock, log or network; a change takes effect only once it is stored.

mod api;
mod entry;
mod event;
mod idle;
pub mod limits;
mod markers;
mod memory;
mod record;
mod rules;
mod shard;
mod transaction;
mod turns;

pub use crate::state_record::ReplayError;
pub use api::{
    Action, AttemptId, Marker, MarkerAttempt, MarkerResult, Partitions, Producer, Reply, Request,
    TransactionConfig, TransactionVersion,
};
pub use event::Event;
pub use memory::{MemoryPart, TransactionMemory};
pub use shard::{TransactionCounts, TransactionShard};
pub use transaction::{State, TransactionView};

#[cfg(test)]
mod tests;
