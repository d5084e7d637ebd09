//! Transactions: requests to their coordinator, and to the leaders of their partitions.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod add_partitions_to_txn;
pub(crate) mod describe_transactions;
pub(crate) mod end_txn;
pub(crate) mod list_transactions;
pub(crate) mod next_producer;
pub(crate) mod write_txn_markers;
