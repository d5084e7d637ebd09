//! Limits for what clients can make a shard store. `tests::memory` compares the approximate sizes with what
//! is allocated.

/// Groups in one shard (one partition of `__consumer_offsets`). Requests that would create more are answered COORDINATOR_NOT_AVAILABLE.
pub const GROUPS_MAX: usize = 100_000;
/// Members of one group that got an id and have not joined with it yet, whatever `group.max.size` is.
pub const PENDING_MEMBERS_MAX: usize = 10_000;
/// Bytes of names and metadata of all protocols that one member offers.
pub const MEMBER_PROTOCOLS_BYTES_MAX: usize = 1 << 20;
/// Up to this size of its protocols, an existing member may join again whatever all groups hold: otherwise its group could not rebalance.
pub const RETURNING_PROTOCOLS_BYTES_MAX: usize = 64 << 10;
/// How long a new member may wait for its first JoinGroup answer, whatever its session timeout, as in Kafka.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;
/// Tombstones in one write.
pub const REMOVALS_PER_STORE_MAX: usize = 1000;
/// Events that a group remembers for explanations.
pub const EVENTS_PER_GROUP_MAX: usize = 64;
/// How long a group without members keeps its events and owners even if memory is short.
pub const HISTORY_KEPT_MS: i64 = 60 * 60 * 1000;
/// Expired groups that a shard remembers for explanations, in 40 bytes each.
pub const EXPIRED_GROUPS_MAX: usize = 1024;
/// Partitions of a group whose owners are remembered.
pub const PARTITIONS_EXPLAINED_MAX: usize = 4096;
/// Memory for decoding a consumer's metadata or assignment: enough for half a million partitions. What needs more counts as undecodable.
pub const CONSUMER_DECODED_BYTES_MAX: usize = 16 << 20;
/// Reasons that one rebalance lists; the others are counted.
pub const REASONS_PER_REBALANCE_MAX: usize = 8;
/// Bytes of a client's own reason that are kept.
pub const REASON_BYTES_MAX: usize = 200;
pub use ottla_cluster::limits::SHOWN_BYTES_MAX;
/// Approximate size of a committed offset without its metadata.
pub const OFFSET_BYTES: usize = 150;
/// Approximate size of a topic with committed offsets in a group: its map has room for several partitions, even if it has one.
pub const TOPIC_BYTES: usize = 1200;
/// Approximate size of an open transaction without its offsets: its set has room for several.
pub const TRANSACTION_BYTES: usize = 1200;
/// Approximate size of a group without its names, members, offsets and history.
pub const GROUP_BYTES: usize = 1500;
/// Approximate size of a member without its names, protocols and assignment.
pub const MEMBER_BYTES: usize = 1000;
/// The same in a modern group, where each member has sets of its own for its subscription and assignment.
pub const MODERN_MEMBER_BYTES: usize = 1500;
/// Approximate size of the members' maps in a group: they have room for several members, even if there is one.
pub const FIRST_MEMBER_BYTES: usize = 6000;
/// Approximate size of a protocol that a member offers, without its name and metadata.
pub const PROTOCOL_BYTES: usize = 200;
/// Bytes that all members of one group may take: each rebalance iterates over them, their leader gets all of their metadata, and the
/// group has to fit into one record.
pub const MEMBERS_BYTES_MAX: usize = 32 << 20;
/// Approximate size of an id that was given to a member that has not joined yet.
pub const PENDING_BYTES: usize = 300;
/// Approximate size of an event without its text and the client's id.
pub const EVENT_BYTES: usize = 200;
/// Approximate size of a partition's ownership without the topic's name and the reason.
pub const OWNERSHIP_BYTES: usize = 200;
/// Bytes of an id or a name: the records of groups store the length in 16 bits.
pub const ID_BYTES_MAX: usize = 32_000;
/// Bytes of a group's id, which the record of each of its offsets contains.
pub const GROUP_ID_BYTES_MAX: usize = 500;
/// Distinct topics to which the members of a group subscribe. Beyond that, all topics count as subscribed.
pub const SUBSCRIBED_TOPICS_MAX: usize = 100_000;
/// Deadlines that one tick handles, since requests wait meanwhile.
pub const DUE_AT_ONCE_MAX: usize = 1000;
/// Actions after which a tick leaves the rest to the next one: each may be a write.
pub const ACTIONS_AT_ONCE_MAX: usize = 200;
/// Size of the groups that one tick handles for tasks that concern all groups.
pub const CLEANUP_BYTES_MAX: usize = 4 << 20;
/// Size of the groups that one step of a survey examines.
pub const SURVEYED_BYTES_MAX: usize = 4 << 20;
/// Time from the beginning of a tick with work left to the next one, so that at least half of the time remains for requests. A tick may
/// take longer than this, so that the driver pauses after each.
pub const TICK_INTERVAL_MS: i64 = 5;
/// A deadline that is overdue for longer means that the process was stalled. Then requests of members are handled for this long first.
pub const OVERDUE_MS: i64 = 1000;
/// Approximate size of the records of one commit. They form one batch, whose limit in the topic is far lower: this one is for batches
/// that compress well.
pub const COMMIT_BYTES_MAX: usize = 8 << 20;
/// Bytes that a leader may assign in one generation. They are stored in one record, whose limit is lower unless it compresses well.
pub const ASSIGNMENTS_BYTES_MAX: usize = 8 << 20;
/// Approximate size of one member's subscription in a modern group. Its record has to fit into a batch.
pub const SUBSCRIPTION_BYTES_MAX: usize = 768 << 10;
/// Approximate size of a name in a subscription, without its text.
pub const NAME_BYTES: usize = 32;
/// Bytes that the members of a modern group may take, with their assignments, before more are refused.
pub const MODERN_MEMBERS_BYTES_MAX: usize = 128 << 20;
/// Approximate size of a partition or task in a member's target assignment.
pub const TARGET_ITEM_BYTES: usize = 40;
/// Approximate size of a partition or task that a member holds, with its entry among the holders.
pub const HELD_ITEM_BYTES: usize = 200;
/// Bytes of records that a modern group puts into one batch, unless they have to be written atomically.
pub const GROUP_BATCH_BYTES_MAX: usize = 512 << 10;
/// Bytes of a modern group's records that are written atomically. The topic's default limit for a batch is 1 MiB.
pub const ATOMIC_BYTES_MAX: usize = 1000 << 10;
/// Bytes that one consumer's partitions may take in its record: 114,000 partitions of one topic, or 30,000 topics with one.
pub const MEMBER_PARTITIONS_BYTES_MAX: usize = 896 << 10;
/// Bytes of a modern group's records that may wait for the log. Beyond that its heartbeats are answered COORDINATOR_NOT_AVAILABLE.
pub const QUEUED_BYTES_MAX: usize = 16 << 20;
/// Time after which a modern group's failed write is repeated.
pub const STORE_RETRY_MS: i64 = 250;
/// The least time between two matchings of a group's regular expression against all topics.
pub const REGEX_MATCH_INTERVAL_MS: i64 = 1000;
/// Approximate size of a streams group's topology, which has to fit into one record.
pub const TOPOLOGY_BYTES_MAX: usize = 768 << 10;
/// Approximate size of a name or a setting in a topology, without its text.
pub const TOPOLOGY_PART_BYTES: usize = 64;
/// Bytes of a subtopology's id, which each record of tasks repeats. Kafka Streams uses small numbers.
pub const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;
/// Active tasks of one streams group. A single member may get all of them, and its record has to fit into a batch.
pub const TASKS_MAX: usize = 50_000;
/// Partitions that the active tasks of one streams group read. Members are told all of them for interactive queries.
pub const TASK_PARTITIONS_MAX: usize = 250_000;
/// Client tags of a streams group's member. Kafka Streams allows five for assignment.
pub const CLIENT_TAGS_MAX: usize = 100;
/// Approximate size of the records with which a group with members changes its protocol. They form one batch, whose default limit is 1 MiB.
pub const CONVERSION_BYTES_MAX: usize = 960 << 10;
/// Approximate size of the list of a share group's partitions that have state. It is one record, which has to fit into a batch.
pub const SHARE_TOPICS_BYTES_MAX: usize = 512 << 10;
/// Ids that a consumer group remembers having given to classic members that claim partitions. A member whose id is forgotten asks again.
pub const CLAIMANTS_MAX: usize = 16;
