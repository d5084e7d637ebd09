//! Clusters of processes: what they refuse at the start, and their schema registry.

mod refusals;
mod registry;
