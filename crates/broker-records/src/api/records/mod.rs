//! Writing and reading records.

pub mod early_batches;
pub mod fetch;
pub mod fetch_sessions;
pub mod list_offsets;
pub mod produce;
mod produce_audit;
pub mod produce_guard;
mod produce_lease;
pub mod produce_old;
mod produce_reply;
mod produce_schemas;
mod produce_transactional;
mod replica_selector;
pub mod report_durable;
pub mod share_acknowledge;
pub mod share_fetch;
