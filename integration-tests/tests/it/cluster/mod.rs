//! Clusters of processes: what they refuse at the start, their schema registry, a standby, a node that is restored from a copy,
//! a leader that is stalled, and a lost quorum.

mod default_replicas;
mod lost_quorum;
mod random_standby;
mod refusals;
mod registry;
mod restored;
mod stalled_leader;
mod standby;
