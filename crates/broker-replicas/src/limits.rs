//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

pub(crate) use ottla_cluster::timeouts::{DISK_CHECK_MAX, DISK_HANG_MAX, DISK_STALL_MIN, FENCING_MAX};

/// Appends that wait for one slow log directory simultaneously, each on a thread. As many fetches and acknowledgements may wait for them.
pub const SLOW_DISK_TURNS: usize = 8;

/// Lowest disk throughput that is supported. A write or sync may exceed [`DISK_HANG_MAX`] by the time that such a disk needs for all bytes
/// being synced.
pub(crate) const DISK_BYTES_PER_SECOND_MIN: u64 = 16 * 1024 * 1024;

/// One reply to a consumer may hold one in this many of the files that all replies together may hold: a client may leave its reply unread
/// for long.
pub(crate) const REPLY_FILES_SHARE: usize = 4;

/// Memory for small batches that wait behind the journals. Beyond it, they are written to their segments at once.
pub(crate) const WRITE_BUFFERS_BYTES_MAX: usize = 64 << 20;

/// With so many log directories chosen for replicas that are not here, no more are remembered for partitions that do not exist.
pub const PREFERRED_DIRECTORIES_MAX: usize = 50_000;

/// Replicas whose log directory is reported to the controller in one request.
pub(crate) const ASSIGNMENTS_MAX: usize = 2_000;

/// ISR changes that leaders propose to the controller in one request.
pub(crate) const PROPOSALS_MAX: usize = 2_000;

/// A log whose compaction failed is retried after this many times `log.cleaner.backoff.ms`: an hour by default. The disk may have failed
/// only briefly, or the damage may have been repaired.
pub(crate) const UNCLEANABLE_BACKOFFS: u32 = 240;

/// A log whose compaction lacked disk space is retried after one `log.cleaner.backoff.ms`, then after two, four and so on up to this many:
/// four minutes by default. Each attempt may fill the disk in vain.
pub(crate) const NO_ROOM_BACKOFFS_MAX: u32 = 16;

/// How long one of these is kept without being used.
pub(crate) const TIERED_FILE_IDLE_MAX: Duration = Duration::from_secs(60);

/// Bytes of one ranged request, unless a single batch is larger.
pub(crate) const TIERED_RANGE_BYTES_MAX: usize = 4 << 20;

/// How long a reader has to fetch a range that it has waited for, while others wait for its memory.
pub(crate) const TIERED_RANGE_KEPT_MIN: Duration = Duration::from_secs(1);

/// What is loaded ahead of one reader, in bytes and in ranges.
pub(crate) const TIERED_AHEAD_BYTES_MAX: usize = 32 << 20;

pub(crate) const TIERED_AHEAD_RANGES_MAX: usize = 16;

/// Places at which the bucket is being read, and how long one is remembered without a read.
pub(crate) const TIERED_CURSORS_MAX: usize = 16_384;

pub const TIERED_CURSOR_IDLE_MAX: Duration = Duration::from_secs(15);

/// The same for one whose reader has not got what it has asked for. A consumer may work that long on the records of its other partitions.
pub const TIERED_CURSOR_OWED_MAX: Duration = Duration::from_secs(3600);

/// Requests of all readers to the bucket at a time, and the lookups among them of one client's request.
pub(crate) const TIERED_READ_REQUESTS_MAX: usize = 128;

pub(crate) const TIERED_LOOKUPS_AT_ONCE: usize = 16;
