//! The transaction coordinator (KIP-98, KIP-360, KIP-890): events in, actions out. One shard holds the transactional ids of one partition
//! of `__transaction_state`. It has no clock, log or network; a change takes effect only once it is stored.

mod api;

pub use api::{
    AttemptId, Marker, MarkerAttempt, MarkerResult, Partitions, Producer, Reply, Request, TransactionConfig,
    TransactionVersion,
};
