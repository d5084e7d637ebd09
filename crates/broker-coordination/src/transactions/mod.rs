//! What leaders of partitions do for transactions, and the requests between brokers that this needs: the coordinator vouches for a
//! producer before its first batch is appended, and has markers written when the transaction ends.
//!
//! A transaction takes these steps:
//!
//! 1. InitProducerId, AddPartitionsToTxn and EndTxn go to the id's shard of `__transaction_state`.
//!    `cluster::transactions::TransactionShard` answers when its record is committed, and briefly holds
//!    requests that arrive while their id's record or markers are being written.
//! 2. A batch or TxnOffsetCommit that would open a transaction in a partition goes through
//!    `Verifier::verify`. That takes a guard (`Partition::begin_verification`) and has the coordinator add or
//!    verify the partition. `Partition::append_transactional` refuses the batch if a marker of the producer
//!    or another leader came in between.
//! 3. Once PrepareCommit or PrepareAbort is committed, the machine tells its host a `MarkerAttempt` for some
//!    partitions at a time, when it is the transaction's turn (`cluster::transactions::turns`).
//!    `drivers::markers` tries each partition once (`Partition::append_marker`, on other brokers by
//!    WriteTxnMarkers, in `__consumer_offsets` through the group's shard). The machine repeats what has
//!    failed, and then stores the completion.
//! 4. `Partition::read_committed` reads up to the last stable offset, which passes a transaction when its
//!    marker is below the high watermark. It lists the aborted transactions from the segments' indexes
//!    (`storage::aborts`).

pub mod codes;
pub(crate) mod durations;
pub mod markers;
pub mod verification;
