//! Clusters of processes: what they refuse at the start, their schema registry, and a standby.

mod refusals;
mod registry;
mod standby;
