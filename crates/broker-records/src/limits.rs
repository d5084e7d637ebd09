//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Compressed batches up to this size are checked on the connection's own thread. Larger ones are deferred.
pub(crate) const COMPRESSED_INLINE_BYTES_MAX: usize = 64 * 1024;

/// How large a compressed batch may become on the connection's own thread: [`INLINE_EXPANSION`] times its size, but within these bounds.
/// Others are deferred.
pub const DECOMPRESSED_INLINE_BYTES: RangeInclusive<u64> = 64 * 1024..=1024 * 1024;

/// How many times smaller ordinary records become by compression, at most: see [`DECOMPRESSED_INLINE_BYTES`].
pub(crate) const INLINE_EXPANSION: u64 = 16;

/// Sum of the sizes that [`DECOMPRESSED_INLINE_BYTES`] allows to the compressed batches of one request. Once it is used up, the rest of the
/// request is deferred.
pub const REQUEST_INLINE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// How many schemas of a batch's keys, and of its values, are looked up on the connection's own thread, and kept while it is checked.
pub const BATCH_SCHEMAS_MAX: usize = 32;

/// How long the records of one batch may be checked against their schemas. The work for each is limited, but a compressed batch may have
/// millions. An ordinary one takes milliseconds.
pub(crate) const BATCH_SCHEMAS_TIME_MAX: Duration = Duration::from_secs(5);

/// Most invalid records listed in the response to one request. Each takes a message, and a hundred of them may arrive in a few bytes.
pub const RECORD_FAULTS_MAX: usize = 10_000;

/// On a broker with more partitions than this, every Metadata request goes to the work queue `requests`: a few bytes may request all
/// topics.
pub const PARTITIONS_INLINE_MAX: usize = 2_000;

/// Memory that the arrays of one decoded request may take, not counting strings and records: enough for hundreds of thousands of
/// partitions.
pub const DECODED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Minimum time that an idempotent producer's batch may wait for its commit, even if the request's timeout is shorter. It exceeds the time
/// after which an unresponsive follower leaves the ISR. When a batch times out and a later one is acknowledged, librdkafka reports both as
/// acknowledged, the first without an offset.
pub(crate) const IDEMPOTENT_COMMIT_WAIT: Duration = Duration::from_secs(10);

/// Batches remembered because their partition was not here yet. When there are more, the newest are not remembered, and their producers'
/// next batches may be appended out of order.
pub(crate) const EARLY_BATCHES_MAX: usize = 1000;

/// A client whose protocol is too old is named in the log once in this time.
pub(crate) const OLD_CLIENTS_PERIOD: Duration = Duration::from_secs(60);

/// Most such clients that are named in that time.
pub(crate) const OLD_CLIENTS_MAX: usize = 100;

/// Most bytes of their ids in a line.
pub(crate) const OLD_CLIENT_ID_BYTES_MAX: usize = 200;

/// How long a fetch waits for the sync of acknowledged records. After that a disk that hangs must not keep it from other records.
pub(crate) const FETCH_SYNC_WAIT_MAX: Duration = Duration::from_secs(5);

/// Different errors that are remembered of one response.
pub const RESPONSE_ERRORS_MAX: usize = 128;

/// An error of the normal course counts after it has kept coming for this long, which outlasts a failover.
pub(crate) const ERROR_PATIENCE_MS: i64 = 15_000;

/// The same for a topic that does not exist, which is normal only while it is created.
pub(crate) const MISSING_TOPIC_PATIENCE_MS: i64 = 2000;

/// Bytes of one partition in a response to ShareFetch, unless a single batch is larger.
pub(crate) const SHARE_READ_BYTES_MAX: usize = 4 << 20;
