//! Brokers, their log directories, the quorum and features.

pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
pub(crate) mod call_registry;
pub(crate) mod client_quotas;
pub(crate) mod describe_cluster;
pub(crate) mod describe_log_dirs;
pub(crate) mod explain_broker;
pub(crate) mod manage_tiers;
pub(crate) mod reach_broker;
