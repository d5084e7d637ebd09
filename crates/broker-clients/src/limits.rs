//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

/// ListOffsets requests that search records for a timestamp simultaneously: each occupies one of the threads for blocking work.
pub(crate) const LOOKUPS_MAX: usize = 8;

/// DescribeLogDirs requests handled simultaneously: each occupies one of the 64 threads for blocking work.
pub const DESCRIPTIONS_MAX: usize = 4;

/// ListTransactions requests with a regular expression that are handled simultaneously: each may hold a list of a million ids.
pub(crate) const FILTERED_LISTINGS_MAX: usize = 2;

/// Deferred batches decompressed simultaneously; never more than there are processors.
pub(crate) const DECOMPRESSIONS_MAX: usize = 32;

/// Long requests (`takes_long`) handled simultaneously, on at most half of the processors.
pub const LONG_REQUESTS_MAX: usize = 8;

/// A long request whose turn comes while memory is short gives up the turn, and queues again after this pause.
pub(crate) const HINDERED_PAUSE: Duration = Duration::from_millis(100);

/// How long a long request is postponed while memory is short. After that it is handled anyway, since the memory might never be released.
pub(crate) const HINDERED_MAX: Duration = Duration::from_secs(5);

/// Largest encoded size of the answers about everything that one request names: enough for the settings of 10,000 topics. Until they are
/// written, they take a few times as much memory. Grows with `queued.max.request.bytes`, since Kafka's tools request all topics together.
pub(crate) const ANSWERS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Connections may use one in this many of the process's file descriptors. Controller listeners, directory syncs and outgoing connections
/// need some, too.
pub(crate) const CONNECTIONS_SHARE: usize = 2;

/// Connections between brokers may use one in this many of the process's file descriptors, if brokers have a listener of their own.
pub(crate) const BROKER_CONNECTIONS_SHARE: usize = 16;

/// A broker whose connection limit is lower than this logs that at its start.
pub(crate) const CONNECTIONS_EXPECTED: usize = 10_000;

/// Once half of a budget is used, a client that has one part in this many of it gets no more.
pub const BUDGET_SHARE: usize = 16;

/// Log lines per `LOG_PAUSE` of the transport about refusals by one budget, and about ids that expire early. Refused clients retry ten times
/// a second.
pub const REFUSAL_LINES_MAX: u32 = 1;

/// Most series in `/metrics` about high watermarks, and as many about members and about committed offsets of groups: scrapes stay small.
pub const METRICS_SERIES_MAX: usize = 20_000;

/// Topics for which a connection caches that its client is authorized.
pub(crate) const DECISIONS_MAX: usize = 64;

/// Memory for the usage of client quotas. Clients that get no more of it share one bucket for each kind of quota.
pub(crate) const QUOTA_BUCKETS_BYTES_MAX: usize = 8 << 20;

/// A response to a consumer has what is left of its quota's burst, but at least what the quota allows in this time, or one batch.
pub(crate) const FETCH_QUOTA_TURN: Duration = Duration::from_millis(250);

/// Longest pause for fetched bytes. Some clients send their heartbeats on the connection that they fetch on.
pub(crate) const FETCH_QUOTA_PAUSE_MAX: Duration = Duration::from_secs(1);

/// With more debt than this, fetches get no records, unless their connection was passed over (`admission::quota_line`).
pub(crate) const FETCH_QUOTA_DEBT_MAX: Duration = Duration::from_secs(2);

/// A connection that waits for its turn at a quota loses its place if it does not ask again for so long.
pub(crate) const FETCH_QUOTA_PLACE_IDLE_MAX: Duration = Duration::from_secs(60);

pub(crate) const OBSERVED_CLOSED_SHARE: usize = 4;

/// How long refusals, positions and closed connections are remembered.
pub(crate) const OBSERVATION_AGE_MAX: Duration = Duration::from_secs(600);

/// How long the answer to a request for a partition's end is remembered, unless the client fetches that partition.
pub(crate) const LISTED_END_AGE_MAX: Duration = Duration::from_secs(60);

/// Length of a remembered name.
pub const OBSERVED_NAME_BYTES_MAX: usize = 255;

/// Groups, refusals and positions that are remembered of one connection.
pub const OBSERVED_GROUPS_MAX: usize = 16;

pub const OBSERVED_REFUSALS_MAX: usize = 64;

pub const OBSERVED_POSITIONS_MAX: usize = 8192;

/// How often the positions of a connection's fetches are noted.
pub const FETCH_SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// For this long after a connection has named a new partition, the positions of all its fetches are noted.
pub(crate) const FETCH_SAMPLES_EAGER: Duration = Duration::from_secs(2);

/// Connections, groups and groups' partitions that may become active between two sweeps of the history. A quarter causes an early sweep.
pub(crate) const HISTORY_TALLIES_MAX: usize = 65_536;

/// Topics for which a connection counts as a new writer.
pub(crate) const HISTORY_CONNECTION_TOPICS_MAX: usize = 256;

/// In a full history, a user's topics may hold so many times what their groups or client ids may, whose names are free to invent.
pub(crate) const HISTORY_TOPICS_WEIGHT: usize = 16;

/// How long errors and the writers of topics are remembered after they were last seen.
pub(crate) const REMEMBERED_MS_MAX: i64 = 24 * 3_600_000;

/// Remembered errors. With the longest names and reason, each takes 2 KiB.
pub(crate) const ERRORS_MAX: usize = 4096;

/// Remembered pairs of a writer and a topic. With the longest names, each takes 1 KiB.
pub(crate) const WRITERS_MAX: usize = 8192;

/// A full memory of errors or writers forgets one in so many entries at once, so that it seldom has to choose.
pub(crate) const FORGOTTEN_SHARE: usize = 8;

/// Length of the reason of a remembered error.
pub(crate) const ERROR_REASON_BYTES_MAX: usize = 512;

/// An error that pauses for longer has not kept coming.
pub(crate) const ERROR_GAP_MS_MAX: i64 = 10_000;

/// Some errors also count when they have come back after this many such pauses.
pub(crate) const ERROR_RETURNS: u32 = 2;

/// After a longer pause, an error has not come back but is new. It outlasts the default of `max.poll.interval.ms` well.
pub(crate) const ERROR_RETURN_MS_MAX: i64 = 15 * 60_000;

/// Log lines about errors per pause of their gate.
pub(crate) const ERROR_LINES_MAX: u32 = 20;

/// A kind of error is logged again after this time.
pub(crate) const ERROR_LINE_PERIOD_MS: i64 = 3_600_000;

/// Log files may use one in this many of the process's file descriptors. When more are open, files that are not written to are closed, and
/// reopened when needed: that costs time, not availability.
pub(crate) const DESCRIPTOR_SHARE: usize = 4;

/// Most log files that may be open simultaneously.
pub fn descriptor_capacity() -> usize {
    (ottla_process::runner::descriptors_max() / DESCRIPTOR_SHARE).clamp(64, 100_000)
}

/// Memory for the events that wait for the audit topic.
pub(crate) const AUDIT_QUEUE_BYTES_MAX: usize = 16 << 20;
