//! Shares what is scarce among clients.
//!
//! A client is a `ClientKey`: its principal or, without one, its network. It reserves shared resources in a
//! `Budget`. Once half of a budget is used, a client that has a sixteenth gets no more. Long work takes turns
//! in a `WorkQueue`. Request memory, connections, handshakes, room in the metadata, transactional ids
//! (`TransactionMemory`, a leaf among the locks) and the disk's pacer have rules of their own; their modules say
//! why. Each reports its fullness to `metrics::budgets`, and its refusals to `metrics::refusals`.
//!
//! Rates are limited by the quotas that operators set, with a `TokenBucket` for those who share one
//! (`admission/quota_buckets.rs`, in a `Budget`). The module comment of `api/metering.rs` describes how they
//! apply to a request.

pub mod budget;
pub mod connection_limits;
pub mod quota_buckets;
mod quota_line;
pub mod quotas;
pub mod response_budget;
pub mod work_queues;
