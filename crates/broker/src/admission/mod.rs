//! Shares what is scarce among clients.

pub(crate) mod budget;
pub(crate) mod connection_limits;
pub(crate) mod quota_buckets;
mod quota_line;
pub(crate) mod quotas;
pub(crate) mod response_budget;
pub(crate) mod token_bucket;
pub(crate) mod work_queues;
