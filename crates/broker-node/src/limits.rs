//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

pub(crate) use ottla_cluster::timeouts::{
    CONFIRM_MAX, CONTROLLED_SHUTDOWN_MAX, HEARTBEAT_SLACK, STANDING_INTERVAL, STANDING_INTERVAL_AFTER_STALL,
};

/// Memory for the fetch sessions of all consumers together: enough for half a million partitions. Beyond it, consumers are served without a
/// session. Grows with `queued.max.request.bytes`.
pub const FETCH_SESSIONS_BYTES_MAX: usize = 128 * 1024 * 1024;

/// How much of a cgroup's memory limit the budgets may take. The rest is for metadata, partitions, connections and the page cache.
pub(crate) const BUDGETS_MEMORY_PERCENT: u64 = 75;

/// No budget shrinks below this much of its default. That leaves room for the registry's longest list, and for one client to have two classic
/// groups of the largest size, or 150,000 transactional ids.
pub(crate) const BUDGETS_PERCENT_MIN: usize = 13;

/// Log lines per `LOG_PAUSE` of the transport about topics that clients use but that cannot be created: a client retries ten times a
/// second.
pub(crate) const REFUSED_TOPIC_LINES_MAX: u32 = 5;

/// Memory for the stored state of share partitions, beyond which no new ones are initialized, if `ottla.groups.bytes.max` is not more.
pub(crate) const SHARE_STATE_BYTES_MAX: usize = 256 << 20;

/// How long a broker with a fatal error waits for the controller to elect other leaders.
pub(crate) const RESIGN_MAX: Duration = Duration::from_secs(1);

/// Heartbeat interval of a broker that waits for the controller's permission to stop.
pub(crate) const STOPPING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// How often a broker logs that its heartbeats fail, while all of them do.
pub(crate) const HEARTBEAT_NOTICE_INTERVAL: Duration = Duration::from_secs(60);

/// Pause between attempts to get from the coordinators what a broker needs to start.
pub const START_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How many session timeouts a broker keeps trying to register while another one is registered with its id. The session of a killed process
/// has expired by then, even if the quorum's leader changed meanwhile.
pub(crate) const DUPLICATE_SESSIONS_MAX: u32 = 3;

/// If two such refusals are further apart, the quorum may have elected another leader between them.
pub(crate) const REFUSAL_INTERVAL_MAX: Duration =
    START_RETRY_PAUSE.saturating_add(Duration::from_millis(ottla_cluster::timeouts::ELECTION_TIMEOUT_MS_MIN));

/// How often a broker logs that it waits for the coordinators.
pub const WAIT_NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a client's request waits for the controller while the metadata quorum has no leader. After a crash another node leads within
/// four seconds. Clients wait 30 seconds for a response, `ottla` 15 and some only 10; after that, users look for the cause elsewhere.
pub(crate) const LEADER_WAIT_MAX: Duration = Duration::from_secs(8);

/// Minimum time that a client's request waits for the controller, however short its own timeout: an ordinary failover of the quorum is over
/// by then.
pub(crate) const LEADER_WAIT_MIN: Duration = Duration::from_secs(5);

/// How long a request waits for the controller if its client needs a topic that is created on first use, or a producer id. The client
/// retries by itself, and replies leave a connection in order, so its later requests wait, too.
pub const IMPLICIT_LEADER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Memory for what is observed of open connections. Closed ones have a part of that in addition.
pub const OBSERVATIONS_BYTES_MAX: usize = 16 << 20;

/// Memory for the states of idempotent producers in all partitions, and what one of them takes.
pub(crate) const PRODUCERS_BYTES_MAX: usize = 400_000_000;
pub(crate) const PRODUCER_BYTES: usize = 200;

/// Memory for the records that the console's pages read.
pub const CONSOLE_BYTES_MAX: usize = 512 << 20;

/// Memory of all share sessions.
pub const SHARE_SESSIONS_BYTES_MAX: usize = 32 << 20;

/// Memory for the deliveries to all share groups. Without more, records that were never delivered have to wait.
pub const SHARE_PARTITIONS_BYTES_MAX: usize = 256 << 20;

/// Memory for the bodies of the registry's requests and responses.
pub const REGISTRY_BODIES_BYTES_MAX: usize = 512 << 20;

/// Memory for the objects of the relay: a quarter for uploads, a quarter for downloads, and half for those that wait for their references.
pub(crate) const RELAY_BYTES_MAX: usize = 256 << 20;

/// Memory for the ranges that are read from the bucket. Grows with `queued.max.request.bytes`.
pub const TIERED_RANGES_BYTES_MAX: usize = 96 << 20;

/// The same for manifests, pages and footers.
pub const TIERED_FILES_BYTES_MAX: usize = 32 << 20;

/// The shortest period of recurring work, whatever the settings say, so that none of it becomes a busy loop.
pub const PERIOD_MIN: Duration = Duration::from_millis(5);

/// The most of `queued.max.request.bytes` that counts. No machine has more, and the budgets that are multiples of it cannot overflow.
pub(crate) const QUEUED_REQUEST_BYTES_MAX: u64 = 1 << 48;

/// The most of `log.cleaner.io.buffer.size` that is used. Larger reads and writes are no faster.
pub(crate) const CLEANER_BUFFER_BYTES_MAX: usize = 64 << 20;

/// How long a broker tries to confirm that its metadata is current. It is longer than an election, and shorter than the five seconds
/// after which our client tries another broker.
pub(crate) const METADATA_CHECK_MAX: Duration = Duration::from_secs(3);
