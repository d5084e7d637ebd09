//! A cluster as either end of a copy, and as a standby that is promoted or an old primary that fails back.

mod access;
mod append;
mod brokers;
mod catalog;
mod copies;
mod durability;
pub(crate) mod expiry;
mod fetch;
#[cfg(test)]
mod fixtures;
mod held;
pub(crate) mod offsets;
pub(crate) mod schemas;
mod settings;
mod sink;
mod skipping;
mod source;
pub(crate) mod standby;
pub(crate) mod subjects;
mod target;
pub(crate) mod unserved;

pub(crate) use access::fingerprint as acl_fingerprint;
pub(crate) use catalog::{UNREAD_ACLS, may_have_transactions};
pub(crate) use settings::require as require_settings;
pub(crate) use sink::ClusterSink;
pub(crate) use source::ClusterSource;
