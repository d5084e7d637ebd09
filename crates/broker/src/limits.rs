//! Limits of the broker that have no setting. Those with a Kafka setting are in the configuration.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Compressed batches up to this size are checked on the connection's own thread. Larger ones are deferred.
pub(crate) const COMPRESSED_INLINE_BYTES_MAX: usize = 64 * 1024;

/// How large a compressed batch may become on the connection's own thread: [`INLINE_EXPANSION`] times its size, but within these bounds.
/// Others are deferred.
pub(crate) const DECOMPRESSED_INLINE_BYTES: RangeInclusive<u64> = 64 * 1024..=1024 * 1024;

/// How many times smaller ordinary records become by compression, at most: see [`DECOMPRESSED_INLINE_BYTES`].
pub(crate) const INLINE_EXPANSION: u64 = 16;

/// Sum of the sizes that [`DECOMPRESSED_INLINE_BYTES`] allows to the compressed batches of one request. Once it is used up, the rest of the
/// request is deferred.
pub(crate) const REQUEST_INLINE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// How many schemas of a batch's keys, and of its values, are looked up on the connection's own thread, and kept while it is checked.
pub(crate) const BATCH_SCHEMAS_MAX: usize = 32;

/// How long the records of one batch may be checked against their schemas. The work for each is limited, but a compressed batch may have
/// millions. An ordinary one takes milliseconds.
pub(crate) const BATCH_SCHEMAS_TIME_MAX: Duration = Duration::from_secs(5);

/// Most invalid records listed in the response to one request. Each takes a message, and a hundred of them may arrive in a few bytes.
pub(crate) const RECORD_FAULTS_MAX: usize = 10_000;

/// Producers after which a response to DescribeProducers describes no further partition. A partition may have 100,000.
pub(crate) const DESCRIBED_PRODUCERS_MAX: usize = 200_000;

/// ListOffsets requests that search records for a timestamp simultaneously: each occupies one of the threads for blocking work.
pub(crate) const LOOKUPS_MAX: usize = 8;

/// Appends that wait for one slow log directory simultaneously, each on a thread. As many fetches and acknowledgements may wait for them.
pub(crate) const SLOW_DISK_TURNS: usize = 8;

/// DescribeLogDirs requests handled simultaneously: each occupies one of the 64 threads for blocking work.
pub(crate) const DESCRIPTIONS_MAX: usize = 4;
/// ListTransactions requests with a regular expression that are handled simultaneously: each may hold a list of a million ids.
pub(crate) const FILTERED_LISTINGS_MAX: usize = 2;

/// Deferred batches decompressed simultaneously; never more than there are processors.
pub(crate) const DECOMPRESSIONS_MAX: usize = 32;

/// Long requests (`takes_long`) handled simultaneously, on at most half of the processors.
pub(crate) const LONG_REQUESTS_MAX: usize = 8;

/// A long request whose turn comes while memory is short gives up the turn, and queues again after this pause.
pub(crate) const HINDERED_PAUSE: Duration = Duration::from_millis(100);

/// How long a long request is postponed while memory is short. After that it is handled anyway, since the memory might never be released.
pub(crate) const HINDERED_MAX: Duration = Duration::from_secs(5);

/// Requests larger than this go to the work queue `requests`. Produce, AppendBatches, Fetch and ReportDurable never do.
pub(crate) const REQUEST_BYTES_INLINE_MAX: usize = 64 * 1024;

/// OffsetFetch requests larger than this go to the work queue `requests`: offsets carry metadata, so a response can be a thousand times as
/// long as its request.
pub(crate) const OFFSET_FETCH_BYTES_INLINE_MAX: usize = 4 * 1024;

/// On a broker with more partitions than this, every Metadata request goes to the work queue `requests`: a few bytes may request all
/// topics.
pub(crate) const PARTITIONS_INLINE_MAX: usize = 2_000;

/// Memory that the arrays of one decoded request may take, not counting strings and records: enough for hundreds of thousands of
/// partitions.
pub(crate) const DECODED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Largest encoded size of the answers about everything that one request names: enough for the settings of 10,000 topics. Until they are
/// written, they take a few times as much memory. Grows with `queued.max.request.bytes`, since Kafka's tools request all topics together.
pub(crate) const ANSWERS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Minimum time that an idempotent producer's batch may wait for its commit, even if the request's timeout is shorter. It exceeds the time
/// after which an unresponsive follower leaves the ISR. When a batch times out and a later one is acknowledged, librdkafka reports both as
/// acknowledged, the first without an offset.
pub(crate) const IDEMPOTENT_COMMIT_WAIT: Duration = Duration::from_secs(10);

/// Batches remembered because their partition was not here yet. When there are more, the newest are not remembered, and their producers'
/// next batches may be appended out of order.
pub(crate) const EARLY_BATCHES_MAX: usize = 1000;

/// How long a stopping broker waits for outstanding replies.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);

/// A log directory is taken offline when a write or sync takes longer than this; other brokers then lead its partitions. Far above the
/// longest time seen on a healthy disk under the heaviest load.
pub(crate) const DISK_HANG_MAX: Duration = Duration::from_secs(10);

/// Lowest disk throughput that is supported. A write or sync may exceed [`DISK_HANG_MAX`] by the time that such a disk needs for all bytes
/// being synced.
pub(crate) const DISK_BYTES_PER_SECOND_MIN: u64 = 16 * 1024 * 1024;

/// Memory for the fetch sessions of all consumers together: enough for over a million partitions. Beyond it, consumers are served without a
/// session. Grows with `queued.max.request.bytes`.
pub(crate) const FETCH_SESSIONS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// How often idle fetch sessions are looked for.
pub(crate) const FETCH_SESSIONS_SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// Log files may use one in this many of the process's file descriptors. When more are open, files that are not written to are closed, and
/// reopened when needed: that costs time, not availability.
pub(crate) const DESCRIPTOR_SHARE: usize = 4;

/// One reply to a consumer may hold one in this many of the files that all replies together may hold: a client may leave its reply unread
/// for long.
pub(crate) const REPLY_FILES_SHARE: usize = 4;

/// Connections may use one in this many of the process's file descriptors. Controller listeners, directory syncs and outgoing connections
/// need some, too.
pub(crate) const CONNECTIONS_SHARE: usize = 2;

/// Connections between brokers may use one in this many of the process's file descriptors, if brokers have a listener of their own.
pub(crate) const BROKER_CONNECTIONS_SHARE: usize = 16;

/// A broker whose connection limit is lower than this logs that at its start.
pub(crate) const CONNECTIONS_EXPECTED: usize = 10_000;

/// Memory for small batches that wait behind the journals. Beyond it, they are written to their segments at once.
pub(crate) const WRITE_BUFFERS_BYTES_MAX: usize = 64 << 20;
/// How much of a cgroup's memory limit the budgets may take. The rest is for metadata, partitions, producers, connections and the page cache.
pub(crate) const BUDGETS_MEMORY_PERCENT: u64 = 75;

/// No budget shrinks below this much of its default. That leaves room for the registry's longest list, and for one client to have two classic
/// groups of the largest size, or 150,000 transactional ids.
pub(crate) const BUDGETS_PERCENT_MIN: usize = 13;

/// Once half of a budget is used, a client that has one part in this many of it gets no more.
pub(crate) const BUDGET_SHARE: usize = 16;

/// How long the memory that a client has taken for groups counts for [`BUDGET_SHARE`]. So one client would need
/// eight days for the other half of that memory, and by then its first groups have expired (after 7 days by default).
pub(crate) const GROWTH_MEMORY: Duration = Duration::from_secs(24 * 60 * 60);

/// Clients whose taken memory is tracked for [`BUDGET_SHARE`].
pub(crate) const GROWTH_CLIENTS_MAX: usize = 10_000;

/// Delay before a client receives the error that a group has no room for it. Kafka's clients pause as long anyway before they retry
/// (`retry.backoff.ms`); others would retry immediately, each time with up to a megabyte of member metadata.
pub(crate) const PUT_OFF_PAUSE: Duration = Duration::from_millis(100);

/// Log lines per `LOG_PAUSE` of the transport about rebalances and groups that become empty, and as many about assignments that were not
/// stored: any client that may join groups can cause any number of them.
pub(crate) const GROUP_LINES_MAX: u32 = 50;

/// Log lines per `LOG_PAUSE` of the transport about topics that clients use but that cannot be created: a client retries ten times a
/// second.
pub(crate) const REFUSED_TOPIC_LINES_MAX: u32 = 5;

/// Partitions of one internal topic loaded simultaneously: each needs a buffer, such as of `offsets.load.buffer.size` bytes.
pub(crate) const SHARD_LOADS_MAX: usize = 2;

/// Groups or transactional ids of one shard listed or counted under one lock: requests to all others of the shard wait meanwhile.
pub(crate) const SUMMARIES_AT_ONCE_MAX: usize = 1000;

/// Pause after work that made all groups of a partition wait, so that their requests get a turn: a thread that immediately takes a lock
/// again starves the others.
pub(crate) const SHARD_PAUSE: Duration = Duration::from_millis(1);

/// How often idle transactional ids are chosen to expire early, and how many of one client and shard at most.
pub(crate) const EARLY_EXPIRY_PERIOD: Duration = Duration::from_secs(1);
pub(crate) const EARLY_EXPIRY_IDS_MAX: usize = 2000;

/// Groups without members give up their histories while groups take more than one part in this many of their memory.
pub(crate) const GROUP_HISTORIES_SHARE: usize = 4;

/// Log lines per `LOG_PAUSE` of the transport about refusals by one budget, and about ids that expire early. Refused clients retry ten times
/// a second.
pub(crate) const REFUSAL_LINES_MAX: u32 = 1;

/// How long a request to the transaction coordinator waits for its record to be committed. Then its client is told to retry.
pub(crate) const TRANSACTION_STORE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Log lines per `LOG_PAUSE` of the transport about transactions that time out, and as many about markers that cannot be written.
pub(crate) const TRANSACTION_LINES_MAX: u32 = 20;

/// How long a regular expression is matched before other clients have their turn.
pub(crate) const PATTERN_TURN: Duration = Duration::from_millis(10);
/// How long the turns of one request may take together.
pub(crate) const PATTERN_MATCHING_MAX: Duration = Duration::from_secs(10);

/// How long the leader of a partition waits for the commit of a marker. Later requests of the coordinator's connection are handled
/// meanwhile, but their responses wait.
pub(crate) const MARKER_COMMIT_MAX: Duration = Duration::from_secs(5);

/// Memory for the stored state of share partitions, beyond which no new ones are initialized, if `ottla.groups.bytes.max` is not more.
pub(crate) const SHARE_STATE_BYTES_MAX: usize = 256 << 20;

/// How long a share coordinator waits for the commit of a write. Below [`PEER_ANSWER_MAX`].
pub(crate) const SHARE_STATE_STORE_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a share coordinator is asked again while it moves or loads, and the first pause, which doubles.
pub(crate) const SHARE_STATE_RETRY_MAX: Duration = Duration::from_secs(10);
pub(crate) const SHARE_STATE_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Share partitions about which one request has coordinators asked at a time.
pub(crate) const SHARE_STATE_ASKED_MAX: usize = 500;

/// How long share coordinators have for a share group's job. The rest of the job's time is for the group's own writes.
pub(crate) const SHARE_JOB_WORK_MAX: Duration =
    Duration::from_millis(ottla_cluster::groups::SHARE_JOB_MS_MAX.unsigned_abs() / 2);

/// How long a job waits for the end of its group's previous one, and the pause between its attempts.
pub(crate) const SHARE_JOB_TURN_MAX: Duration = Duration::from_secs(3);
pub(crate) const SHARE_JOB_PAUSE: Duration = Duration::from_millis(20);

/// How long the first heartbeat of a share group's member waits for the state of its partitions.
pub(crate) const SHARE_JOIN_WAIT_MAX: Duration = Duration::from_secs(3);

/// How often share coordinators look for the state of topics whose deletion they have missed.
pub(crate) const SHARE_STATE_SWEEP_PERIOD: Duration = Duration::from_secs(300);

/// How long a request waits for another broker, from the time that it is queued. Above [`MARKER_COMMIT_MAX`].
pub(crate) const PEER_ANSWER_MAX: Duration = Duration::from_secs(8);

/// With so many log directories chosen for replicas that are not here, no more are remembered for partitions that do not exist.
pub(crate) const PREFERRED_DIRECTORIES_MAX: usize = 50_000;

/// Items that wait for one connection to another broker. More fail at once, and are retried.
pub(crate) const PEER_QUEUE_MAX: usize = 10_000;

/// Nothing more is added to a request to another broker once it has this size.
pub(crate) const PEER_BATCH_BYTES: usize = REQUEST_BYTES_INLINE_MAX / 2;

/// Such requests that are not answered yet, on one connection. What comes meanwhile goes out together.
pub(crate) const PEER_REQUESTS_MAX: usize = 32;

/// Rules of faults, spent ones included. Each request that one matches sends them all to every broker.
pub(crate) const FAULT_RULES_MAX: usize = 100;

/// A topic, group or id in such a rule.
pub(crate) const FAULT_NAME_BYTES_MAX: usize = 1024;

/// Longer than any client waits by default.
pub(crate) const FAULT_DELAY_MAX: Duration = Duration::from_secs(600);

/// Additions and counts that are recognized when they are sent again.
pub(crate) const FAULT_DECISIONS_MAX: usize = 64;

/// How often a change of the rules begins anew because another broker has newer ones.
pub(crate) const FAULT_CONFLICTS_MAX: usize = 16;

/// How long a change of the rules waits for a broker that hangs. Below [`PEER_ANSWER_MAX`].
pub(crate) const FAULT_COPY_WAIT_MAX: Duration = Duration::from_secs(4);

/// Connections for verifications to one broker. A coordinator may hold a verification while it writes markers, and the responses behind it
/// on the connection wait, too.
pub(crate) const VERIFICATION_CONNECTIONS: i64 = 4;

/// Longest part of a client's id in a member id that the broker generates: member ids are stored, sent and logged many times. Kafka's
/// clients allow no longer ids for static members.
pub(crate) const MEMBER_ID_PREFIX_BYTES_MAX: usize = 249;

/// How long a controlled shutdown waits for other brokers to lead this broker's partitions.
pub(crate) const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(20);

/// How long a broker with a fatal error waits for the controller to elect other leaders.
pub(crate) const RESIGN_MAX: Duration = Duration::from_secs(1);

/// Heartbeat interval of a broker that waits for the controller's permission to stop.
pub(crate) const STOPPING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// How often a broker logs that its heartbeats fail, while all of them do.
pub(crate) const HEARTBEAT_NOTICE_INTERVAL: Duration = Duration::from_secs(60);
/// How long the response to a heartbeat may be overdue before this broker doubts that it still leads.
pub(crate) const HEARTBEAT_SLACK: Duration = Duration::from_millis(1500);
/// How long a fetch from beyond the end of a log waits for the controller to confirm the leader. Within this time, a broker that has lost
/// the controller notices that itself.
pub(crate) const CONFIRM_MAX: Duration = Duration::from_secs(8);

/// Replicas whose log directory is reported to the controller in one request.
pub(crate) const ASSIGNMENTS_MAX: usize = 2_000;

/// ISR changes that leaders propose to the controller in one request.
pub(crate) const PROPOSALS_MAX: usize = 2_000;

/// Pause between attempts to get from the coordinators what a broker needs to start.
pub(crate) const START_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How many session timeouts a broker keeps trying to register while another one is registered with its id. The session of a killed process
/// has expired by then, even if the quorum's leader changed meanwhile.
pub(crate) const DUPLICATE_SESSIONS_MAX: u32 = 3;

/// How often a broker logs that it waits for the coordinators.
pub(crate) const WAIT_NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a broker with a fatal error may take to close its logs: on a disk that hangs it would never finish.
pub(crate) const FATAL_STOP_MAX: Duration = Duration::from_secs(15);

/// Most series in `/metrics` about high watermarks, and as many about members and about committed offsets of groups: scrapes stay small.
pub(crate) const METRICS_SERIES_MAX: usize = 20_000;

/// How long a starting broker tries to reach itself at its advertised address before it gives up. The name may be new, and name servers
/// cache for half a minute that it did not exist.
pub(crate) const ADVERTISED_REACHABLE_MAX: Duration = Duration::from_secs(60);

/// How long clients that connect during the broker's start are kept waiting before they are disconnected. A broker without others has
/// started by then.
pub(crate) const EARLY_CLIENTS_WAIT: Duration = Duration::from_millis(100);

/// How long other brokers try to connect to a broker that cannot reach itself: a load balancer in front of it may reject connections until
/// its health check succeeds.
pub(crate) const OTHERS_REACH_MAX: Duration = Duration::from_secs(30);

/// Topics for which a connection caches that its client is authorized.
pub(crate) const DECISIONS_MAX: usize = 64;

/// A log whose compaction failed is retried after this many times `log.cleaner.backoff.ms`: an hour by default. The disk may have failed
/// only briefly, or the damage may have been repaired.
pub(crate) const UNCLEANABLE_BACKOFFS: u32 = 240;

/// A log whose compaction lacked disk space is retried after one `log.cleaner.backoff.ms`, then after two, four and so on up to this many:
/// four minutes by default. Each attempt may fill the disk in vain.
pub(crate) const NO_ROOM_BACKOFFS_MAX: u32 = 16;

/// Idempotent producers remembered by all partitions together, which take 200 MB. Twice as many are kept if they have written recently.
pub(crate) const PRODUCERS_MAX: usize = 1_000_000;

/// How long a client may take to log in after connecting, where a login is required. Then its connection is closed.
pub(crate) const LOGIN_MAX: Duration = Duration::from_secs(30);

/// Least time between two requests for an identity provider's keys that tokens with unknown key ids cause.
pub(crate) const JWKS_PAUSE_MIN: Duration = Duration::from_secs(2);

/// How long a login waits for such a request. Then its connection is closed, and the client tries again.
pub(crate) const JWKS_WAIT_MAX: Duration = Duration::from_secs(4);

/// Keys with which the signature of a token is tried, if it has no key id.
pub(crate) const TOKEN_KEYS_TRIED_MAX: usize = 16;

/// Least lifetime of a login with a token that is about to expire, or is only accepted for the clock skew. To clients 0 means forever, and
/// they may not renew a login within a second.
pub(crate) const TOKEN_SESSION_MIN: Duration = Duration::from_secs(2);

/// Longest lifetime of a login with a token. Clients convert it to nanoseconds.
pub(crate) const TOKEN_SESSION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Interval between attempts to open a listener that was added at run time, while its port is in use or its host is unknown.
pub(crate) const LISTEN_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// How long a client's request waits for the controller while the metadata quorum has no leader. After a crash another node leads within
/// four seconds. Clients wait 30 seconds for a response, `ottla` 15 and some only 10; after that, users look for the cause elsewhere.
pub(crate) const LEADER_WAIT_MAX: Duration = Duration::from_secs(8);

/// How long a request that changes listeners waits until the metadata has the broker's new addresses. The request may have come through a
/// listener that is being closed: then `DRAIN_MAX` is left for the response.
pub(crate) const LISTENERS_TOLD_MAX: Duration = Duration::from_secs(3);

/// Minimum time that a client's request waits for the controller, however short its own timeout: an ordinary failover of the quorum is over
/// by then.
pub(crate) const LEADER_WAIT_MIN: Duration = Duration::from_secs(5);

/// How long a request waits for the controller if its client needs a topic that is created on first use, or a producer id. The client
/// retries by itself, and replies leave a connection in order, so its later requests wait, too.
pub(crate) const IMPLICIT_LEADER_WAIT_MAX: Duration = Duration::from_secs(2);

/// A client whose protocol is too old is named in the log once in this time.
pub(crate) const OLD_CLIENTS_PERIOD: Duration = Duration::from_secs(60);
/// Most such clients that are named in that time.
pub(crate) const OLD_CLIENTS_MAX: usize = 100;
/// Most bytes of their ids in a line.
pub(crate) const OLD_CLIENT_ID_BYTES_MAX: usize = 200;

/// Memory for the usage of client quotas. Clients that get no more of it share one bucket for each kind of quota.
pub(crate) const QUOTA_BUCKETS_BYTES_MAX: usize = 8 << 20;
/// How often the usage of clients that have become idle is forgotten.
pub(crate) const QUOTA_SWEEP_PERIOD: Duration = Duration::from_secs(30);
/// A response to a consumer has what is left of its quota's burst, but at least what the quota allows in this time, or one batch.
pub(crate) const FETCH_QUOTA_TURN: Duration = Duration::from_millis(250);
/// Longest pause for fetched bytes. Some clients send their heartbeats on the connection that they fetch on.
pub(crate) const FETCH_QUOTA_PAUSE_MAX: Duration = Duration::from_secs(1);
/// With more debt than this, fetches get no records, unless their connection was passed over (`admission::quota_line`).
pub(crate) const FETCH_QUOTA_DEBT_MAX: Duration = Duration::from_secs(2);
/// A connection that waits for its turn at a quota loses its place if it does not ask again for so long.
pub(crate) const FETCH_QUOTA_PLACE_IDLE_MAX: Duration = Duration::from_secs(60);

/// How long a fetch waits for the sync of acknowledged records. After that a disk that hangs must not keep it from other records.
pub(crate) const FETCH_SYNC_WAIT_MAX: Duration = Duration::from_secs(5);

/// Memory for what is observed of open connections. Closed ones have a part of that in addition.
pub(crate) const OBSERVATIONS_BYTES_MAX: usize = 16 << 20;
pub(crate) const OBSERVED_CLOSED_SHARE: usize = 4;
/// How long refusals, positions and closed connections are remembered.
pub(crate) const OBSERVATION_AGE_MAX: Duration = Duration::from_secs(600);
/// How long the answer to a request for a partition's end is remembered, unless the client fetches that partition.
pub(crate) const LISTED_END_AGE_MAX: Duration = Duration::from_secs(60);
/// How often older observations are forgotten.
pub(crate) const OBSERVATION_SWEEP_PERIOD: Duration = Duration::from_secs(30);
/// Length of a remembered name.
pub(crate) const OBSERVED_NAME_BYTES_MAX: usize = 255;
/// Groups, refusals and positions that are remembered of one connection.
pub(crate) const OBSERVED_GROUPS_MAX: usize = 16;
pub(crate) const OBSERVED_REFUSALS_MAX: usize = 64;
pub(crate) const OBSERVED_POSITIONS_MAX: usize = 8192;
/// How often the positions of a connection's fetches are noted.
pub(crate) const FETCH_SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// For this long after a connection has named a new partition, the positions of all its fetches are noted.
pub(crate) const FETCH_SAMPLES_EAGER: Duration = Duration::from_secs(2);
/// Clients that one ExplainClients may ask about.
pub(crate) const EXPLAINED_CLIENTS_MAX: usize = 1000;

/// Connections, groups and groups' partitions that may become active between two sweeps of the history. A quarter causes an early sweep.
pub(crate) const HISTORY_TALLIES_MAX: usize = 65_536;
/// Topics for which a connection counts as a new writer.
pub(crate) const HISTORY_CONNECTION_TOPICS_MAX: usize = 256;
/// In a full history, a user's topics may hold so many times what their groups or client ids may, whose names are free to invent.
pub(crate) const HISTORY_TOPICS_WEIGHT: usize = 16;
/// Idle partitions and groups that one request for the history may get. More do not fit into a response with the finest intervals.
pub(crate) const HISTORY_IDLE_SERIES_MAX: usize = 100_000;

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
/// Different errors that are remembered of one response.
pub(crate) const RESPONSE_ERRORS_MAX: usize = 128;
/// An error of the normal course counts after it has kept coming for this long, which outlasts a failover.
pub(crate) const ERROR_PATIENCE_MS: i64 = 15_000;
/// The same for a topic that does not exist, which is normal only while it is created.
pub(crate) const MISSING_TOPIC_PATIENCE_MS: i64 = 2000;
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

/// Memory of all share sessions.
pub(crate) const SHARE_SESSIONS_BYTES_MAX: usize = 32 << 20;
/// Memory for the deliveries to all share groups. Without more, records that were never delivered have to wait.
pub(crate) const SHARE_PARTITIONS_BYTES_MAX: usize = 256 << 20;
/// The deliveries of a partition to a share group are dropped from memory after this time without locks, delays and requests.
pub(crate) const SHARE_PARTITION_IDLE_MS: i64 = 60_000;
/// How often share partitions are checked for locks that have expired.
pub(crate) const SHARE_SWEEP_PERIOD: Duration = Duration::from_millis(500);
/// Bytes of one partition in a response to ShareFetch, unless a single batch is larger.
pub(crate) const SHARE_READ_BYTES_MAX: usize = 4 << 20;
/// Records of a share partition that are written to the dead-letter topic in one go.
pub(crate) const DEAD_LETTERS_AT_ONCE: i64 = 2000;
/// Size of a batch of dead letters, however large a topic allows them to be.
pub(crate) const DEAD_LETTER_BATCH_BYTES_MAX: usize = 16 << 20;
/// Attempts to write a batch of dead letters. The pauses between them add up to 25 seconds, which outlasts a failover.
pub(crate) const DEAD_LETTER_ATTEMPTS_MAX: u32 = 9;
/// Threads that may read records for dead letters simultaneously.
pub(crate) const DEAD_LETTER_READERS_MAX: usize = 2;

/// How long a broker tries to read `_schemas` up to its end for a request.
pub(crate) const REGISTRY_CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How long a schema that was found by its id waits for the news that it is deleted.
pub(crate) const REGISTRY_CONFIRM_MAX: Duration = Duration::from_millis(250);

/// How long the leader of `_schemas` works on one write. Below [`PEER_ANSWER_MAX`].
pub(crate) const REGISTRY_WRITE_MAX: Duration = Duration::from_secs(7);

/// How long a write looks for a leader that takes it: longer than an election, and shorter than clients wait.
pub(crate) const REGISTRY_RETRIES_MAX: Duration = Duration::from_secs(15);

/// How long a new leader of `_schemas` waits for the ids that a broker has seen, before it asks again.
pub(crate) const REGISTRY_IDS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The same for a fenced broker, which has most likely ended, and is asked again only when it is back.
pub(crate) const REGISTRY_FENCED_IDS_WAIT_MAX: Duration = Duration::from_millis(500);

/// Contexts whose lost ids are reserved in one batch.
pub(crate) const REGISTRY_RESERVATIONS_MAX: usize = 500;

/// The pause between two attempts to read or write `_schemas`.
pub(crate) const REGISTRY_PAUSE: Duration = Duration::from_millis(25);

/// How often a broker that uses the registry looks for new records unasked.
pub(crate) const REGISTRY_FOLLOW_PERIOD: Duration = Duration::from_millis(500);

/// How much of `_schemas` is read at once.
pub(crate) const REGISTRY_FETCH_BYTES: usize = 1 << 20;

/// The registry's connections may use one in this many of the process's file descriptors. Beyond that, the oldest makes room.
pub(crate) const REGISTRY_CONNECTIONS_SHARE: usize = 8;

/// See [`REGISTRY_CONNECTIONS_SHARE`].
pub(crate) const REGISTRY_CONNECTIONS_MAX: usize = 10_000;

/// A connection to the registry without a complete request for this long is closed.
pub(crate) const REGISTRY_IDLE_MAX: Duration = Duration::from_secs(600);

/// How long a TLS handshake with the registry may take, and the body of a request.
pub(crate) const REGISTRY_RECEIVE_MAX: Duration = Duration::from_secs(30);

/// The head of a request to the registry, with its token. Bodies up to this size are not counted in [`REGISTRY_BODIES_BYTES_MAX`].
pub(crate) const REGISTRY_HEAD_BYTES_MAX: usize = 64 << 10;

/// The body of a request to `/faults`.
pub(crate) const FAULT_BODY_BYTES_MAX: usize = 64 << 10;

/// How long a call about faults by HTTP or of an embedding program is repeated: less than the HTTP listener lets a connection be silent.
pub(crate) const FAULT_CALL_MAX: Duration = Duration::from_secs(15);

/// The pause before it is repeated.
pub(crate) const FAULT_CALL_PAUSE: Duration = Duration::from_millis(50);

/// Memory for the bodies of the registry's requests and responses.
pub(crate) const REGISTRY_BODIES_BYTES_MAX: usize = 512 << 20;

/// How long a password that was right need not be hashed again.
pub(crate) const PROVEN_PASSWORD_MEMORY: Duration = Duration::from_secs(300);

/// Most passwords that are remembered so.
pub(crate) const PROVEN_PASSWORDS_MAX: usize = 10_000;

/// Memory for the ranges that are read from the bucket. Grows with `queued.max.request.bytes`.
pub(crate) const TIERED_RANGES_BYTES_MAX: usize = 96 << 20;
/// The same for manifests, pages and footers.
pub(crate) const TIERED_FILES_BYTES_MAX: usize = 32 << 20;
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
pub(crate) const TIERED_CURSOR_IDLE_MAX: Duration = Duration::from_secs(15);
/// The same for one whose reader has not got what it has asked for. A consumer may work that long on the records of its other partitions.
pub(crate) const TIERED_CURSOR_OWED_MAX: Duration = Duration::from_secs(3600);
/// Requests of all readers to the bucket at a time, and the lookups among them of one client's request.
pub(crate) const TIERED_READ_REQUESTS_MAX: usize = 128;
pub(crate) const TIERED_LOOKUPS_AT_ONCE: usize = 16;

/// Most log files that may be open simultaneously.
pub(crate) fn descriptor_capacity() -> usize {
    (ottla_process::runner::descriptors_max() / DESCRIPTOR_SHARE).clamp(64, 100_000)
}

/// How long an event of ManageFaults waits for its coordinator, and the pause between its attempts.
pub(crate) const FAULT_EVENT_WAIT_MAX: Duration = Duration::from_secs(5);
pub(crate) const FAULT_EVENT_PAUSE: Duration = Duration::from_millis(50);

/// The shortest period of recurring work, whatever the settings say, so that none of it becomes a busy loop.
pub(crate) const PERIOD_MIN: Duration = Duration::from_millis(5);

/// The most of `queued.max.request.bytes` that counts. No machine has more, and the budgets that are multiples of it cannot overflow.
pub(crate) const QUEUED_REQUEST_BYTES_MAX: u64 = 1 << 48;

/// The most of `log.cleaner.io.buffer.size` that is used. Larger reads and writes are no faster.
pub(crate) const CLEANER_BUFFER_BYTES_MAX: usize = 64 << 20;
