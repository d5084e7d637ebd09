//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

/// Requests larger than this go to the work queue `requests`. Produce, AppendBatches, Fetch and ReportDurable never do.
pub const REQUEST_BYTES_INLINE_MAX: usize = 64 * 1024;

/// How long a stopping broker waits for outstanding replies.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);

/// How long the memory that a client has taken for groups counts for `BUDGET_SHARE`. So one client would need
/// eight days for the other half of that memory, and by then its first groups can be evicted (after 7 days by default).
pub(crate) const GROWTH_MEMORY: Duration = Duration::from_secs(24 * 60 * 60);

/// Clients whose taken memory is tracked for `BUDGET_SHARE`.
pub(crate) const GROWTH_CLIENTS_MAX: usize = 10_000;

/// Log lines per `LOG_PAUSE` of the transport about rebalances and groups that become empty, and as many about assignments that were not
/// stored: any client that may join groups can cause any number of them.
pub(crate) const GROUP_LINES_MAX: u32 = 50;

/// Partitions of one internal topic loaded simultaneously: each needs a buffer, such as of `offsets.load.buffer.size` bytes.
pub(crate) const SHARD_LOADS_MAX: usize = 2;

/// Groups or transactional ids of one shard listed or counted under one lock: requests to all others of the shard wait meanwhile.
pub const SUMMARIES_AT_ONCE_MAX: usize = 1000;

/// Pause after work that made all groups of a partition wait, so that their requests get a turn: a thread that immediately takes a lock
/// again starves the others.
pub(crate) const SHARD_PAUSE: Duration = Duration::from_millis(1);

pub(crate) const EARLY_EXPIRY_IDS_MAX: usize = 2000;

/// Groups without members give up their histories while groups take more than one part in this many of their memory.
pub(crate) const GROUP_HISTORIES_SHARE: usize = 4;

/// Idle groups are evicted when less than one part in this many of a limit for groups is free, so that requests need not be refused first.
pub(crate) const EVICTION_HEADROOM_SHARE: usize = 20;

/// An eviction frees one part in this many of the limit beyond what is needed, since each has to examine all groups.
pub(crate) const EVICTION_STEP_SHARE: usize = 100;

/// How often a read of a shard that waits for this broker's standing checks it.
pub(crate) const STANDING_POLL: Duration = Duration::from_millis(5);

/// How long a request to the transaction coordinator waits for its record to be committed. Then its client is told to retry.
pub(crate) const TRANSACTION_STORE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Log lines per `LOG_PAUSE` of the transport about transactions that time out, and as many about markers that cannot be written.
pub(crate) const TRANSACTION_LINES_MAX: u32 = 20;

/// How long the leader of a partition waits for the commit of a marker. Later requests of the coordinator's connection are handled
/// meanwhile, but their responses wait.
pub const MARKER_COMMIT_MAX: Duration = Duration::from_secs(5);

/// How long a share coordinator waits for the commit of a write. Below [`PEER_ANSWER_MAX`].
pub(crate) const SHARE_STATE_STORE_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a share coordinator is asked again while it moves or loads, and the first pause, which doubles.
pub const SHARE_STATE_RETRY_MAX: Duration = Duration::from_secs(10);

pub(crate) const SHARE_STATE_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Share partitions about which one request has coordinators asked at a time.
pub(crate) const SHARE_STATE_ASKED_MAX: usize = 500;

/// How long share coordinators have for a share group's job. The rest of the job's time is for the group's own writes.
pub(crate) const SHARE_JOB_WORK_MAX: Duration =
    Duration::from_millis(ottla_groups::SHARE_JOB_MS_MAX.unsigned_abs() / 2);

/// How long a job waits for the end of its group's previous one, and the pause between its attempts.
pub(crate) const SHARE_JOB_TURN_MAX: Duration = Duration::from_secs(3);

pub(crate) const SHARE_JOB_PAUSE: Duration = Duration::from_millis(20);

/// How long a request waits for another broker, from the time that it is queued. Above [`MARKER_COMMIT_MAX`].
pub(crate) const PEER_ANSWER_MAX: Duration = Duration::from_secs(8);

/// Items that wait for one connection to another broker. More fail at once, and are retried.
pub(crate) const PEER_QUEUE_MAX: usize = 10_000;

/// Nothing more is added to a request to another broker once it has this size.
pub(crate) const PEER_BATCH_BYTES: usize = REQUEST_BYTES_INLINE_MAX / 2;

/// Such requests that are not answered yet, on one connection. What comes meanwhile goes out together.
pub(crate) const PEER_REQUESTS_MAX: usize = 32;

/// Connections for verifications to one broker. A coordinator may hold a verification while it writes markers, and the responses behind it
/// on the connection wait, too.
pub const VERIFICATION_CONNECTIONS: i64 = 4;

/// The deliveries of a partition to a share group are dropped from memory after this time without locks, delays and requests.
pub(crate) const SHARE_PARTITION_IDLE_MS: i64 = 60_000;

/// A share partition is checked for an offset reset after this time without a request to its coordinator.
pub(crate) const SHARE_RESET_CHECK_MS: i64 = 2000;

/// Checks for an offset reset in one sweep. This limits the cost of many idle share partitions.
pub(crate) const SHARE_RESET_CHECKS_MAX: usize = 100;

/// Records of a share partition that are written to the dead-letter topic in one go.
pub(crate) const DEAD_LETTERS_AT_ONCE: i64 = 2000;

/// Size of a batch of dead letters, however large a topic allows them to be.
pub(crate) const DEAD_LETTER_BATCH_BYTES_MAX: usize = 16 << 20;

/// A retriable failure to write dead letters is reported once it has lasted this long. It is normal just after their topic was created.
pub(crate) const DEAD_LETTER_PATIENCE_MS: i64 = 2000;

/// The longest pause between two attempts to write the dead letters of a share partition.
pub(crate) const DEAD_LETTER_PAUSE_MS_MAX: i64 = 5000;

/// Partitions with blocked dead letters that a broker lists for one group.
pub(crate) const BLOCKED_DEAD_LETTERS_LISTED_MAX: usize = 100;

/// Threads that may read records for dead letters simultaneously.
pub(crate) const DEAD_LETTER_READERS_MAX: usize = 2;
