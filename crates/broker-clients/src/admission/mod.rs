//! Shares what is scarce among clients.

pub mod budget;
pub mod connection_limits;
pub mod quota_buckets;
mod quota_line;
pub mod quotas;
pub mod response_budget;
pub mod token_bucket;
pub mod work_queues;
