//! Requests about the offsets, producers and copies of partitions. Produce and Fetch are in `ottla_broker_records`.

pub(crate) mod append_batches;
pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod init_producer_id;
pub(crate) mod offset_for_leader_epoch;
