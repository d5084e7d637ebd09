//! Writing and reading records.

pub(crate) mod append_batches;
pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod early_batches;
pub(crate) mod fetch;
pub(crate) mod fetch_sessions;
pub(crate) mod init_producer_id;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod produce_old;
mod produce_schemas;
mod produce_transactional;
mod replica_selector;
pub(crate) mod report_durable;
pub(crate) mod share_acknowledge;
pub(crate) mod share_fetch;
