//! What leaders of partitions do for transactions, and the requests between brokers that this needs: the coordinator vouches for a
//! producer before its first batch is appended, and has markers written when the transaction ends.

pub mod codes;
pub mod markers;
pub mod verification;
