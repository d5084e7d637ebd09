//! Where a copy ends. A transaction with a batch before the cut in any partition is copied whole, in all of them, with its own markers.
//!
//! `planner` decides that from the batches alone, `producer` tells which markers belong together, and `live` reads a running cluster
//! until all outcomes are known.

mod live;
mod planner;
mod producer;
#[cfg(test)]
mod tests;

pub(crate) use live::of_live;
pub(crate) use planner::Planner;
