//! Limits and timeouts of the coordinator.

use std::time::Duration;

use ottla_cluster::limits::REQUEST_RECORDS_BYTES_MAX;
pub use ottla_cluster::timeouts::{
    DEAD_BROKER_CHECK_MS, DISK_HANG_MAX, DISK_STALL_MAX, ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN,
    HANDOVER_PAUSE_MAX, HANDOVER_PAUSE_MIN, HEARTBEAT_ANSWER_MS_MAX, HEARTBEAT_MS, LEADER_LIVES,
    LINK_UNTRIED_MAX, NODE_LIVES, PEER_SILENCE_MAX, SEARCH_REPORTED_FOR, UNACKNOWLEDGED_MAX,
};

/// Requests in the driver's queue; further ones wait in their senders.
pub const QUEUE_REQUESTS_MAX: usize = 4096;
/// Ended control connections that the driver has not processed yet. A broker whose connection exceeds this is fenced only when its
/// session expires.
pub const CLOSED_CONNECTIONS_MAX: usize = 4096;
/// Size of the records after which a group takes no further request. The last request may exceed it.
pub const GROUP_BYTES_MAX: usize = 1024 * 1024;
/// Time after which a group takes no further request, in milliseconds: Raft's votes and heartbeats wait meanwhile.
pub const GROUP_MS_MAX: i64 = 20;
/// Size of the records in one entry. With a small overhead for each record, they have to fit a request to a controller listener.
pub const ENTRY_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;
const _: () = assert!(GROUP_BYTES_MAX + REQUEST_RECORDS_BYTES_MAX < ENTRY_BYTES_MAX);
/// Entries that are kept in memory for feeds; older ones are read from the log.
pub const FEED_ENTRIES_MAX: usize = 256;
/// Records in these entries. The newest entry may exceed this by itself.
pub const FEED_RECORDS_MAX: usize = 4096;
/// Or a record for one in this many partitions, if that is more. Otherwise each broker would have a failover read from the log for itself.
pub const FEED_PARTITIONS_SHARE: usize = 8;
/// Records of the whole metadata that are built before other tasks of the thread get a turn.
pub const RECORDS_PER_TURN: usize = 10_000;
/// Entries that a feed returns together.
pub const FEED_BATCH_ENTRIES_MAX: usize = 256;
/// Size of one read of the log.
pub const READ_BYTES: usize = 1024 * 1024;
/// Size of one segment of the metadata log.
pub const SEGMENT_BYTES: u64 = 1024 * 1024 * 1024;
/// Bytes that are kept on disk so that deletions can be committed when it is full.
pub const RESERVE_BYTES: usize = 256 * 1024;
/// The reserve is larger by this much for each partition, which is enough for the leader and ISR changes of several restarts.
pub const RESERVE_BYTES_PER_PARTITION: u64 = 1024;
/// The largest reserve.
pub const RESERVE_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Size after which the metadata log begins a new segment, so that a purge can remove the old one.
pub const ROLL_BYTES: u64 = 8 * 1024 * 1024;
/// A node accepts no more entries from the leader when its disk has less free space than this, including the reserve. Otherwise it could
/// not write its vote either, and would drop out of the quorum.
pub const ROOM_BYTES_MIN: u64 = 64 * 1024;
/// Entries that stay in the log although a snapshot contains them, so that a node that lags a little needs no snapshot.
pub const KEPT_ENTRIES: u64 = 100;
/// Entries after which a snapshot is made.
pub const SNAPSHOT_ENTRIES: u64 = 10_000;
/// Bytes of records after which a snapshot is made.
pub const SNAPSHOT_BYTES: u64 = 20 * 1024 * 1024;
/// Recently written entries that are kept in memory, to be applied or sent.
pub const RECENT_ENTRIES_MAX: usize = 64;
/// Size of these entries. The newest one may exceed this by itself.
pub const RECENT_BYTES_MAX: usize = 1024 * 1024;
/// How often a restarted candidate leaves the election to a voter with a longer log. That voter may be unable to win.
pub const FIRST_ELECTION_DEFERRALS_MAX: u32 = 5;
/// Size of one batch of records in a snapshot.
pub const SNAPSHOT_BATCH_BYTES: usize = 256 * 1024;
/// Default timeout of a request in milliseconds: Kafka's `request.timeout.ms`.
pub const REQUEST_TIMEOUT_MS: u64 = 30_000;
/// How long a caller waits for a connection to one coordinator before it tries the next.
pub const CONNECT_MS_MAX: u64 = 1000;
/// How long a caller waits for one coordinator's answer to a request that it may repeat.
pub const REPEATABLE_MS_MAX: u64 = 3000;
/// How long a caller waits for the answer of a replaced leader to a request that it may not repeat: the answer may be on its way.
pub const REPLACED_ANSWER_MS_MAX: u64 = 300;
/// How long a coordinator that has not answered is tried last. If it was the leader, another one leads by then.
pub const SILENT_LAST: Duration = Duration::from_millis(3 * ELECTION_TIMEOUT_MS_MAX);
/// Requests that the leader may take long for, and that have connections of their own. A node forwards this many simultaneously; others
/// wait.
pub const OWN_CONNECTIONS_MAX: usize = 8;
/// Pause before a caller tries again when there is no leader or a coordinator cannot be reached.
pub const RETRY_PAUSE_MS: u64 = 50;
/// The longest such pause of a feed.
pub const FEED_PAUSE_MS_MAX: u64 = 500;
/// How long a coordinator waits for new entries before it answers a feed that has everything.
pub const FEED_WAIT_MS: i32 = 1000;
/// The longest such wait that a feed may request.
pub const FEED_WAIT_MS_MAX: i32 = 30_000;
/// How much longer a feed's connection may be silent than the feed asked the coordinator to wait.
pub const FEED_ANSWER_MS_MAX: u64 = 2000;
/// Size of the records after which a response to a feed takes no further entry, and size of the pieces in which the whole metadata is
/// sent.
pub const FEED_BYTES: i32 = 1024 * 1024;
/// The largest response that a feed may request.
pub const FEED_BYTES_MAX: i32 = 16 * 1024 * 1024;
/// Size of a request to a controller listener.
pub const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;
/// Size of a request that a node forwards to the leader. One that exceeded the leader's limit would end the connection for all others.
pub const FORWARDED_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;
/// Size of all requests to controller listeners that are in memory; no more are read meanwhile.
pub const QUEUED_REQUEST_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Connections to controller listeners. A broker has a few. With more, strangers could take the file descriptors that the metadata log
/// needs.
pub const CONNECTIONS_MAX: usize = 4000;
/// Controller listeners use at most one in this many of the file descriptors that the process may open: a broker in the same process
/// needs the rest.
pub const CONNECTIONS_SHARE: usize = 16;
/// Connections from one address, which many brokers may share.
pub const CONNECTIONS_PER_IP_MAX: usize = 1000;
/// How long a stop waits for replies that are not ready or not sent.
pub const DRAIN_MAX: Duration = Duration::from_millis(200);
/// How long connecting to another coordinator may take.
pub const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Size of the entries that are sent to another coordinator on the connection of the heartbeats.
pub const SMALL_ENTRIES_BYTES_MAX: usize = 64 * 1024;
/// How long it may take to answer larger requests and pieces of snapshots.
pub const PEER_REQUEST_MAX: Duration = Duration::from_secs(30);
/// Pause after another coordinator could not be reached.
pub const PEER_BACKOFF: Duration = Duration::from_millis(100);
/// The longest such pause before it is sent a snapshot; each pause is twice the previous one.
pub const SNAPSHOT_BACKOFF_MAX: Duration = Duration::from_secs(3);
/// Size of the pieces in which a snapshot is sent.
pub const SNAPSHOT_PIECE_BYTES: usize = 1024 * 1024;
/// Size of a snapshot that is accepted from another coordinator.
pub const SNAPSHOT_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Nodes that are remembered because they have said hello.
pub const KNOWN_NODES_MAX: usize = 64;
/// Interval between the hellos of a node that searches for its quorum.
pub const HELLO_INTERVAL: Duration = Duration::from_millis(200);
/// How long a hello may take, including the connection.
pub const HELLO_MAX: Duration = Duration::from_millis(1500);
/// Interval at which a node that searches for its quorum logs what it waits for.
pub const HELLO_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The longest interval between the leader's checks whether the quorum has to change.
pub const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);
/// A node that has not heard its leader for this long no longer names it to others, since another one may lead.
pub const LEADER_NAMED: Duration = Duration::from_millis(ELECTION_TIMEOUT_MS_MAX);
/// A learner that has been silent for this long is removed.
pub const LEARNER_GONE: Duration = Duration::from_secs(60);
/// A node that lacks at most this many entries has caught up.
pub const CAUGHT_UP_ENTRIES: u64 = 64;
/// How long one change of the quorum may delay others.
pub const QUORUM_CHANGE_MAX: Duration = Duration::from_secs(5);
/// Timeout of RemoveRaftVoter, whose request contains none.
pub const VOTER_REMOVAL_MAX: Duration = Duration::from_secs(10);
/// How long a stopping leader waits for its successor.
pub const TRANSFER_MAX: Duration = Duration::from_millis(1500);
/// The most handovers of the quorum within one pause. The successor may fail to be elected, so that the same node leads again and again.
pub const HANDOVERS_PER_PAUSE_MAX: u32 = 3;
/// Maximum number of brokers in such a report.
pub const SEARCHING_BROKERS_MAX: usize = 4096;
/// How long the coordinator in a broker's process may be behind before the broker asks another for metadata.
pub const FALLBACK_CHECK: Duration = Duration::from_millis(HEARTBEAT_MS);
/// How long a leader waits until a majority that answers it has written an entry.
pub const COMMIT_MAX: Duration = Duration::from_secs(15);
/// Pause between attempts to write the metadata log while the process has no file descriptor left.
pub const DESCRIPTOR_PAUSE: Duration = Duration::from_millis(50);
/// How long a stopping node waits for a majority.
pub const STOP_WAITS_MAX: Duration = Duration::from_secs(1);
/// Size of a request before its sender has proven to be a node: Kafka's `sasl.server.max.receive.size`.
pub const UNPROVEN_BYTES_MAX: usize = 512 * 1024;
/// Time after which a connection that has not logged in is closed, on listeners with logins.
pub const LOGIN_MAX: Duration = Duration::from_secs(10);
/// Delay of the response to a failed login of a node.
pub const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(500);
/// Resources that one DescribeConfigs describes: the thread that does it also serves the quorum.
pub const DESCRIBED_RESOURCES_MAX: usize = 200;

/// Memory for the audit events that no broker has fetched yet.
pub(crate) const AUDIT_QUEUE_BYTES_MAX: usize = 2 << 20;
/// How much of a client id is kept for audit events.
pub(crate) const CLIENT_ID_BYTES_MAX: usize = 255;
