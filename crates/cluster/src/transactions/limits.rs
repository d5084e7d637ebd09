//! Limits for what clients can make a shard store, and for how long it waits.

/// Bytes of a transactional id: the key of its record stores the length in 16 bits.
pub const ID_BYTES_MAX: usize = i16::MAX as usize;
/// Bytes that the partitions of one transaction may take in its record, which has to fit into a batch of 1 MiB: four for each partition,
/// and the names of the topics.
pub const RECORD_PARTITIONS_BYTES_MAX: usize = 512 << 10;
/// Requests that wait for one id's write or markers. More are answered CONCURRENT_TRANSACTIONS.
pub const HELD_REQUESTS_MAX: usize = 64;
/// How long a request waits for its id's write or markers before it is answered CONCURRENT_TRANSACTIONS. Brief, since the responses to other
/// producers wait behind it on a connection between brokers.
pub const HOLD_MS: i64 = 200;
/// The same for InitProducerId, which may wait for a whole abort.
pub const HOLD_INIT_MS: i64 = 3000;
/// Pause after the first attempt in which a marker has failed. It doubles with each further one.
pub const MARKER_BACKOFF_MS_MIN: i64 = 10;
pub const MARKER_BACKOFF_MS_MAX: i64 = 1000;
/// After this time an attempt to write markers counts as lost. The driver gives up sooner, so that attempts do not overlap.
pub const MARKER_ATTEMPT_TIMEOUT_MS: i64 = 15_000;
/// Operators are told about markers that have not been written for this long, and again at this interval.
pub const MARKERS_OVERDUE_MS: i64 = 60_000;
/// Pause before a write that no client repeats is tried again.
pub const STORE_BACKOFF_MS: i64 = 500;
/// Ids that one tick handles, since requests wait meanwhile: each may cause a write.
pub const DUE_AT_ONCE_MAX: usize = 200;
/// Approximate size of a transactional id without its name and partitions.
pub const ID_BYTES: usize = 600;
/// Approximate size of a topic in a transaction, without its name. While the transaction changes or ends there are two copies.
pub const TOPIC_BYTES: usize = 1000;
/// The same for a partition.
pub const PARTITION_BYTES: usize = 24;
