//! A cluster as either end of a copy.

mod access;
mod append;
mod brokers;
mod catalog;
mod copies;
mod fetch;
#[cfg(test)]
mod fixtures;
mod held;
mod positions;
pub(crate) mod schemas;
mod settings;
mod sink;
mod skipping;
mod source;
pub(crate) mod unserved;

pub(crate) use catalog::may_have_transactions;
pub(crate) use settings::require as require_settings;
pub(crate) use sink::ClusterSink;
pub(crate) use source::ClusterSource;
