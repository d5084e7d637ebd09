//! Groups of all types and committed offsets: events in, actions out. One [`GroupShard`] holds the groups of one
//! partition of `__consumer_offsets`. It has no clock, log or network; offsets become visible only once they are stored.

mod activity;
mod api;
pub mod assignors;
mod classic;
mod cleanup;
mod consumer;
mod consumer_group;
mod context;
mod conversion;
mod copied;
mod disturbance;
mod event;
mod expiries;
mod explain;
mod group;
mod heartbeat;
mod idle;
mod invariants;
mod join;
mod kind;
mod leave;
pub mod limits;
mod members;
mod modern;
mod offsets;
mod pending_stores;
mod pulse;
mod queries;
mod rebalance;
mod record;
mod replay;
mod retention;
mod shard;
mod share_group;
mod static_members;
pub mod streams_group;
mod sync;
mod timers;
mod transactions;
mod write_queue;

pub use members::Protocol;
pub use ottla_cluster::machine::{
    Client, DeletedTopics, Machine, Now, Replayed, RequestId, StateRecord, StoreError, StoreId,
};
pub use ottla_cluster::state_record::ReplayError;

pub use activity::{Activity, OffsetMove};
pub use api::{Action, Event, GroupConfig, Reply, Request};
pub use consumer::Owners;
pub use consumer_group::RegexMatch;
pub use conversion::MigrationPolicy;
pub use disturbance::Disturbance;
pub use expiries::Expiry;
pub use explain::{GroupEvent, GroupExplanation, PartitionExplanation};
pub use idle::{IdleGroup, IdleSurvey, LogBounds};
pub use modern::{Bounded, Refusal, TypeConfig};
pub use pulse::Silence;
pub use queries::{GroupSummary, Liveness};
pub use shard::GroupShard;
pub use share_group::{SHARE_JOB_MS_MAX, ShareJob, ShareTask};

#[cfg(test)]
mod tests;
