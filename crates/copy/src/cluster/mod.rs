//! A cluster as either end of a copy, and as a standby that is promoted or an old primary that fails back.

pub(crate) mod accepting;
mod access;
mod append;
mod brokers;
mod catalog;
mod copies;
mod durability;
pub(crate) mod expiry;
pub(crate) mod failback;
mod fetch;
#[cfg(test)]
mod fixtures;
mod held;
mod opening;
mod pending;
mod positions;
pub(crate) mod promotion;
pub(crate) mod resync;
mod review;
mod revocations;
pub(crate) mod schemas;
mod settings;
mod sink;
mod skipping;
mod source;
mod standing;
pub(crate) mod subjects;
mod target;
pub(crate) mod unserved;
pub(crate) mod upstream;
pub(crate) mod waiting;

pub(crate) use access::fingerprint as acl_fingerprint;
pub(crate) use catalog::{UNREAD_ACLS, may_have_transactions};
pub(crate) use settings::require as require_settings;
pub(crate) use sink::ClusterSink;
pub(crate) use source::ClusterSource;
