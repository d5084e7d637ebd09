//! The timeouts of failure detection and the order that they rely on.
//!
//! `broker.session.timeout.ms` and `replica.lag.time.max.ms` are settings. The assertions use their defaults.

use std::time::Duration;

// Links and slow brokers.

/// A connection is silent if a response is due, and no byte arrives for this long. A link is broken if all
/// attempts have failed for this long.
pub const SILENCE_MS: i64 = 2000;
/// How far apart brokers may notice the same change of the network. The controller's choice of a broker with broken
/// links has to stay the same for this long.
pub const LINK_SETTLE_MS: i64 = 1000;
/// How long a replica that has left the ISR for a broken link waits to rejoin if it has not fetched any record yet.
pub const PROBATION_MS: i64 = 2 * SILENCE_MS;
/// The default of `replica.lag.time.max.ms`.
pub const LAG_MS_MAX: i64 = 30_000;
/// A broker is degraded when it has been slow for this long without interruption.
pub const SLOW_MS: i64 = 4000;
/// A degraded broker returns when it has been healthy for this long, unless it has had a relapse.
pub const RECOVERY_MS: i64 = 30_000;
/// A degradation is a relapse if it begins within this time after a recovery.
pub const RELAPSE_MS: i64 = 3_600_000;

// Handovers of partitions.

/// How long a leader refuses `acks=1` while a successor fetches the last records.
pub const HANDOVER_DRAIN_MS: i64 = 3000;
/// The same for a leader that is stopping or has a full disk, provided that a successor makes progress.
pub const LEAVING_DRAIN_MS: i64 = 16_000;
/// A successor makes progress if it has fetched records within this time. One response may need seconds on a slow link.
pub const LEAVING_PROGRESS_MS: i64 = 5000;
/// How long a leader refuses `acks=1` after it has named its successor, if the controller does not respond.
pub const HANDOVER_ANSWER_MS: i64 = 5000;
/// How long it accepts them in any case after a wait in vain, unless the handover is required.
pub const HANDOVER_PAUSE_MS: i64 = 30_000;
/// How long the controller waits for a leader's answer before it decides without it.
pub const HANDOVER_OVERDUE_MS: i64 = 5000;
/// The same for a leader that is stopping or has a full disk.
pub const LEAVING_OVERDUE_MS: i64 = 18_000;

// Sessions of brokers.

/// The default of `broker.session.timeout.ms`.
const SESSION_MS: i64 = 4000;
/// How long a broker may take to open another control connection after its last one was reset.
pub const RECONNECT_MS: i64 = 500;
/// If a tick comes this much too late, the controller's own process was stalled. Brokers then get this much time to be heard from.
pub const CONTROLLER_STALL_MS: i64 = 1000;
/// How often a broker checks whether others have replaced it.
pub const STANDING_INTERVAL: Duration = Duration::from_millis(200);
/// The same while writes wait for the outcome of a stall.
pub const STANDING_INTERVAL_AFTER_STALL: Duration = Duration::from_millis(10);
/// How long the response to a heartbeat may be overdue before this broker doubts that it still leads.
pub const HEARTBEAT_SLACK: Duration = Duration::from_millis(1500);
/// How long a fetch from beyond the end of a log, or a write after a stall, waits for the controller to confirm the leader. Within this
/// time, a broker that has lost the controller notices that itself.
pub const CONFIRM_MAX: Duration = Duration::from_secs(8);
/// A broker with an authorizer restricts new connections when the controller has not confirmed its metadata for this long.
pub const METADATA_AGE_MAX: Duration = Duration::from_secs(20);
/// How long a controlled shutdown waits for other brokers to lead this broker's partitions.
pub const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(20);

// The metadata quorum.

/// Interval of a leader's heartbeats, and how long it waits for the answer. That is twice the latency to the most distant coordinator,
/// with some reserve for a busy machine.
pub const HEARTBEAT_MS: u64 = 300;
/// The shortest election timeout: how long a follower hears no leader before it asks for votes. If it were shorter, leaders would be
/// replaced on a busy machine.
pub const ELECTION_TIMEOUT_MS_MIN: u64 = 500;
/// The longest election timeout. For this time after they have heard a leader, nodes vote for no other. So a crashed leader is replaced
/// within twice this time, or three times if two nodes ask for votes simultaneously.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 1000;
/// A node that was heard within this time is alive.
pub const NODE_LIVES: Duration = Duration::from_millis(1500);
/// A leader that was heard within this time is still the leader: nodes that no longer hear it ask for votes by then.
pub const LEADER_LIVES: Duration = Duration::from_millis(2 * ELECTION_TIMEOUT_MS_MAX);
/// When a new leader has not heard a node for this long, which is two heartbeats, it also counts the broker in that node as failed.
pub const DEAD_BROKER_CHECK_MS: i64 = 2 * HEARTBEAT_MS as i64;
/// How long another coordinator may take to answer these, and how long a silent connection to it is used.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(2);
/// A connection to a coordinator is closed when its host acknowledges no packet for this long.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(3);
/// A link is no longer reported as broken when no attempt has failed for this long.
pub const LINK_UNTRIED_MAX: Duration = Duration::from_secs(5);
/// How long a caller waits for one coordinator's answer to a heartbeat.
pub const HEARTBEAT_ANSWER_MS_MAX: u64 = 1000;
/// How long a coordinator reports a heartbeat that has not reached the leader.
pub const SEARCH_REPORTED_FOR: Duration = Duration::from_secs(2);
/// How long a node that has handed the quorum over for a fault refrains from doing so again, unless a gain is known.
pub const HANDOVER_PAUSE_MIN: Duration = Duration::from_secs(60);
/// That time doubles up to this one while such handovers repeat.
pub const HANDOVER_PAUSE_MAX: Duration = Duration::from_secs(16 * 60);

// Disks.

/// A leader of the quorum whose disk has not answered for this long hands over its leadership.
pub const DISK_STALL_MAX: Duration = Duration::from_secs(2);
/// A log directory is stalled when a write or sync takes longer than this. A stall is detected before the liveness probe considers the
/// workers that wait for the disk to be stuck.
pub const DISK_STALL_MIN: Duration = Duration::from_secs(2);
/// How long a broker may take to show that its disks work.
pub const DISK_CHECK_MAX: Duration = Duration::from_secs(3);
/// A disk hangs when a write or sync takes longer than this; other brokers then lead its partitions, if they can. Far above the
/// longest time seen on a healthy disk under the heaviest load.
pub const DISK_HANG_MAX: Duration = Duration::from_secs(10);
/// How long a broker whose disk hangs waits for the controller to fence it. The quorum may have to change its leader first.
pub const FENCING_MAX: Duration = Duration::from_secs(5);

const fn ms(duration: Duration) -> i64 {
    duration.as_millis() as i64
}

// Routing around a link, including a handover without an answer, is quicker than waiting for a follower's removal.
const _: () = assert!(2 * SILENCE_MS + LINK_SETTLE_MS + HANDOVER_OVERDUE_MS < LAG_MS_MAX);
// A leader that is alive answers before the controller decides without it.
const _: () = assert!(SILENCE_MS < HANDOVER_DRAIN_MS && HANDOVER_DRAIN_MS < HANDOVER_OVERDUE_MS);
const _: () = assert!(HANDOVER_DRAIN_MS < LEAVING_DRAIN_MS && LEAVING_DRAIN_MS < LEAVING_OVERDUE_MS);
// A fault that persists is detected again before its broker has recovered.
const _: () = assert!(2 * SILENCE_MS < RECOVERY_MS && SLOW_MS < RECOVERY_MS && RECOVERY_MS < RELAPSE_MS);
// A stopping broker waits until its partitions have other leaders, even if it could not answer.
const _: () = assert!(LEAVING_OVERDUE_MS < ms(CONTROLLED_SHUTDOWN_MAX));
// An election of the quorum expires no session, and abandons no handover.
const _: () =
    assert!(3 * ELECTION_TIMEOUT_MS_MAX.cast_signed() < SESSION_MS && SESSION_MS < HANDOVER_ANSWER_MS);
// A voter that misses one heartbeat starts no election, and still counts as alive.
const _: () =
    assert!(HEARTBEAT_MS < ELECTION_TIMEOUT_MS_MIN && 2 * HEARTBEAT_MS.cast_signed() < ms(NODE_LIVES));
// The controller learns that a broker has turned to another coordinator before half of its session is over.
const _: () = assert!((HEARTBEAT_ANSWER_MS_MAX + HEARTBEAT_MS).cast_signed() < SESSION_MS / 2);
// A broker notices the loss of the controller before a request gives up waiting for that.
const _: () = assert!(ms(HEARTBEAT_SLACK) < SESSION_MS && SESSION_MS < ms(CONFIRM_MAX));
// The peers' disks are checked, and the quorum is handed over, before a disk counts as hanging.
const _: () = assert!(ms(DISK_STALL_MIN) + ms(DISK_CHECK_MAX) < ms(DISK_HANG_MAX));
const _: () = assert!(ms(DISK_STALL_MAX) + 3 * ELECTION_TIMEOUT_MS_MAX.cast_signed() < ms(DISK_HANG_MAX));
// A link that is still tried stays reported.
const _: () =
    assert!(ms(PEER_SILENCE_MAX) < ms(LINK_UNTRIED_MAX) && ms(UNACKNOWLEDGED_MAX) < ms(LINK_UNTRIED_MAX));
