//! Bounds on what one request may ask of the controller.

/// Partitions that one CreateTopics or CreatePartitions may make, as in Kafka.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;
/// Bytes that the records of one request may take. They are one entry of the log, which every node has to receive as a whole and in time.
pub const REQUEST_RECORDS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A user's topics may use up to this many times as much as is still free, of all partitions and of all bytes of settings, and so may its
/// transactions of their memory. So a single user gets at most eight ninths of everything.
pub const OWNERS_SHARE: usize = 8;
/// Length of a topic's name: with `-` and a partition's number it is still a file name.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Producer ids that a broker gets by one request, as in Kafka.
pub const PRODUCER_ID_BLOCK: i32 = 1000;
/// Each cluster chooses its first producer id at random from this range. Kafka and Ottla before 0.1.2 begin at 0, and stay far below it.
/// The ids stay below 2^53, so that programs which read them from JSON as floating-point numbers get them exactly.
pub const FIRST_PRODUCER_IDS: std::ops::Range<i64> = 1_000_000_000_000_000..8_000_000_000_000_000;
/// Length of a configuration value.
pub const CONFIG_VALUE_BYTES_MAX: usize = 30_000;
/// Bytes that all settings of one topic, group or broker may take: enough for four of the longest values and for all others.
pub const RESOURCE_SETTINGS_BYTES_MAX: usize = 128 * 1024;
/// Bytes that the settings of all topics may take. Every node has them in memory and sends them in snapshots, which have room for four
/// times as much.
pub const SETTINGS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Approximate length of an error message. The names that it repeats from a request may be longer, and are shortened.
pub const ERROR_TEXT_BYTES_MAX: usize = 2000;
/// Control connections per broker that the controller tracks.
pub const BROKER_CONNECTIONS_MAX: usize = 16;
/// Leaders that one round of rebalancing may change, as in Kafka.
pub const ELECTIONS_PER_REBALANCE_MAX: usize = 1000;
/// Length of the name of a user whose password is in the metadata. A login with a much longer name is not read.
pub const USER_NAME_BYTES_MAX: usize = 1024;
/// Access control entries that one DeleteAcls may name, as in Kafka.
pub const ACLS_DELETED_MAX: usize = 10_000;
/// After this many comparisons of filters with entries, one DeleteAcls processes no further filter. They take some tens of milliseconds.
pub const ACLS_COMPARED_MAX: usize = 1_000_000;
/// Length of all names in an access control entry together.
pub const ACL_BYTES_MAX: usize = 4096;
/// Length of the salt of a stored password.
pub const SALT_BYTES_MAX: usize = 1024;
/// Length of a user's name or a client id that has a quota.
pub const QUOTA_NAME_BYTES_MAX: usize = 1024;
/// Bytes that all client quotas may take: enough for about 100,000 with usual names. One response lists them all.
pub const QUOTAS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Topics that one AlterCopies may name.
pub const COPIES_PER_REQUEST_MAX: usize = 10_000;
/// Length of the name of a log that is copied into a topic.
pub const COPY_ORIGIN_BYTES_MAX: usize = 1024;
/// The end of a copied log. The offsets above are left for the records that follow.
pub const COPY_END_MAX: i64 = 1 << 62;
/// Length of the note of a copy: 100 bytes for each of 10,000 partitions. Copies count towards [`SETTINGS_BYTES_MAX`].
pub const COPY_NOTE_BYTES_MAX: usize = 1024 * 1024;
/// Problems that mirrors may report for all topics together.
pub const COPY_PROBLEMS_MAX: usize = 100_000;
/// Notes of the copying program that belong to no topic. It has a few for each source, as long as the note of a copy at most.
pub const SHARED_NOTES_MAX: usize = 256;
/// Bytes that all of these notes may take. One response may have them all.
pub const SHARED_NOTES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Length of the name of such a note.
pub const SHARED_NOTE_NAME_BYTES_MAX: usize = 1024;
/// Changes that one AlterTiers may have, and likewise tiers that it reports empty.
pub const TIER_CHANGES_PER_REQUEST_MAX: usize = 10_000;
/// While this many retired tiers are yet to be removed from the bucket, no further topic is tiered: every node remembers them.
pub const RETIRED_TIERS_MAX: usize = 100_000;

/// A thousand years. A longer time in the settings counts as this, so that it can be added to a clock's reading.
pub const PERIOD_MS_MAX: i64 = 1000 * 365 * 24 * 3_600_000;

/// Bytes of an id or a name that a sentence contains, so that it fits a string of the protocol.
pub const SHOWN_BYTES_MAX: usize = 300;
/// A partition that a slow replica has left needs this many in-sync replicas, even if `min.insync.replicas` is lower.
pub const DEGRADED_ISR_MIN: usize = 2;
/// The most brokers whose responses one broker times.
pub const TIMED_PEERS_MAX: usize = 8;
