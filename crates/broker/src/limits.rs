//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

/// Producers after which a response to DescribeProducers describes no further partition. A partition may have 100,000.
pub(crate) const DESCRIBED_PRODUCERS_MAX: usize = 200_000;

/// OffsetFetch requests larger than this go to the work queue `requests`: offsets carry metadata, so a response can be a thousand times as
/// long as its request.
pub(crate) const OFFSET_FETCH_BYTES_INLINE_MAX: usize = 4 * 1024;

/// How often idle fetch sessions are looked for.
pub(crate) const FETCH_SESSIONS_SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// Delay before a client receives the error that a group has no room for it. Kafka's clients pause as long anyway before they retry
/// (`retry.backoff.ms`); others would retry immediately, each time with up to a megabyte of member metadata.
pub(crate) const PUT_OFF_PAUSE: Duration = Duration::from_millis(100);

/// How often idle transactional ids are chosen to expire early, and idle groups to be evicted.
pub(crate) const EARLY_EXPIRY_PERIOD: Duration = Duration::from_secs(1);

/// How long a regular expression is matched before other clients have their turn.
pub(crate) const PATTERN_TURN: Duration = Duration::from_millis(10);

/// How long the turns of one request may take together.
pub(crate) const PATTERN_MATCHING_MAX: Duration = Duration::from_secs(10);

/// How long the first heartbeat of a share group's member waits for the state of its partitions.
pub(crate) const SHARE_JOIN_WAIT_MAX: Duration = Duration::from_secs(3);

/// How often share coordinators look for the state of topics whose deletion they have missed.
pub(crate) const SHARE_STATE_SWEEP_PERIOD: Duration = Duration::from_secs(300);

/// Longest part of a client's id in a member id that the broker generates: member ids are stored, sent and logged many times. Kafka's
/// clients allow no longer ids for static members.
pub(crate) const MEMBER_ID_PREFIX_BYTES_MAX: usize = 249;

/// How long a broker with a fatal error may take to close its logs: on a disk that hangs it would never finish.
pub(crate) const FATAL_STOP_MAX: Duration = Duration::from_secs(15);

/// How long a starting broker tries to reach itself at its advertised address before it gives up. The name may be new, and name servers
/// cache for half a minute that it did not exist.
pub(crate) const ADVERTISED_REACHABLE_MAX: Duration = Duration::from_secs(60);

/// How long clients that connect during the broker's start are kept waiting before they are disconnected. A broker without others has
/// started by then.
pub(crate) const EARLY_CLIENTS_WAIT: Duration = Duration::from_millis(100);

/// How long other brokers try to connect to a broker that cannot reach itself: a load balancer in front of it may reject connections until
/// its health check succeeds.
pub(crate) const OTHERS_REACH_MAX: Duration = Duration::from_secs(30);

/// How often the usage of clients that have become idle is forgotten.
pub(crate) const QUOTA_SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// How often older observations are forgotten.
pub(crate) const OBSERVATION_SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// Clients that one ExplainClients may ask about.
pub(crate) const EXPLAINED_CLIENTS_MAX: usize = 1000;

/// Idle partitions and groups that one request for the history may get. More do not fit into a response with the finest intervals.
pub(crate) const HISTORY_IDLE_SERIES_MAX: usize = 100_000;

/// How often share partitions are checked for locks that have expired.
pub(crate) const SHARE_SWEEP_PERIOD: Duration = Duration::from_millis(500);

/// The body of a request to `/faults`.
pub(crate) const FAULT_BODY_BYTES_MAX: usize = 64 << 10;

/// How long a call about faults by HTTP or of an embedding program is repeated: less than the HTTP listener lets a connection be silent.
pub(crate) const FAULT_CALL_MAX: Duration = Duration::from_secs(15);

/// The pause before it is repeated.
pub(crate) const FAULT_CALL_PAUSE: Duration = Duration::from_millis(50);

/// How long an event of ManageFaults waits for its coordinator, and the pause between its attempts.
pub(crate) const FAULT_EVENT_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) const FAULT_EVENT_PAUSE: Duration = Duration::from_millis(50);
