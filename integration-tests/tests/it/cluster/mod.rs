//! Clusters of processes: what they refuse at the start, their schema registry, a standby, and a node that is restored from a copy.

mod random_standby;
mod refusals;
mod registry;
mod restored;
mod standby;
