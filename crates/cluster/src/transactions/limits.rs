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
/// Markers of one owner's wide transactions, or of its narrow ones, beyond which a shard begins no attempt for them. Also the most in one
/// attempt. A broker has up to 50 shards, and has to write what all of them have in flight within seconds.
pub const LANE_MARKERS_MAX: usize = 250;
/// The same for all owners together.
pub const SHARD_MARKERS_MAX: usize = 4 * LANE_MARKERS_MAX;
/// Partitions of a transaction that does not count as wide.
pub const NARROW_PARTITIONS_MAX: usize = 32;
/// One part in this many of the memory is for open transactions, the rest for ids.
pub const OPEN_TRANSACTIONS_SHARE: usize = 4;
/// While ids take more of their memory than this, some expire early. It is below what a single owner may have, which is then not refused.
pub const IDS_KEPT_PERCENT: usize = 75;
/// A repeated request stores its id's record again if that is older than this, so that the next coordinator knows of the use.
pub const RECORD_AGE_MS_MAX: i64 = 5 * 60 * 1000;
/// An id that was used within an hour never expires early: Flink commits its last transactions again when it restores a job. After a load,
/// only the time in its record is known.
pub const IDLE_MS_MIN: i64 = 60 * 60 * 1000 + RECORD_AGE_MS_MAX;
/// Owners whose ids expire early in one round.
pub const EXPIRING_OWNERS_MAX: usize = 1000;
/// Bytes of an owner's name that count, since the record of each of its ids has them.
pub const OWNER_NAME_BYTES_MAX: usize = 255;
/// Approximate size of an idle transactional id without its name.
pub const ID_BYTES: usize = 190;
/// Approximate size of an owner in each shard in which it has ids, without its name.
pub const OWNER_BYTES: usize = 700;
/// Approximate size of an open transaction without its partitions.
pub const TRANSACTION_BYTES: usize = 600;
/// Approximate size of a topic in a transaction, without its name. While the transaction changes or ends there are two copies.
pub const TOPIC_BYTES: usize = 1000;
/// What a partition in a transaction counts for. Most of it stands for the producer's state that its marker will leave in the partition.
pub const PARTITION_BYTES: usize = 100;
