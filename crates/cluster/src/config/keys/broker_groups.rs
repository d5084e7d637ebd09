//! Keys of a broker about groups and transactions.

use std::time::Duration;

use super::super::Check::{Any, AtLeast, Between, Lists, OneOfAnyCase};
use super::super::Scope::{ClusterWide, ReadOnly};
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Class, Int, List, Long, Short, Text};
use super::reasons::{
    JAVA, NO_BUFFERS, NO_LINGER, NO_OFFLOAD, NO_PURGATORY, NO_THREADS, NO_WARMUP, ONE_TASK_ASSIGNOR,
    OWN_DEADLINE, OWN_PAUSES,
};
use crate::config::{Key, KeyDef};

keys! {
    pub const ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS: Key<i32> =
        KeyDef::new("add.partitions.to.txn.retry.backoff.max.ms", Int, Some("100"), ReadOnly, Any, OWN_PAUSES);
    pub const ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MS: Key<i32> =
        KeyDef::new("add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), ReadOnly, Any, OWN_PAUSES);
    pub const ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE: Key<Option<bool>> = KeyDef::new(
        "errors.deadletterqueue.auto.create.topics.enable", Boolean, None, ClusterWide, Any,
        Honoured("Whether a share group's dead-letter topic is created if it is missing. If this is unset, a group's default topic is created, and one that errors.deadletterqueue.topic.name names is not."),
    ).differs_from_kafka(Some("false"));
    pub const ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX: Key<String> = KeyDef::new(
        "errors.deadletterqueue.topic.name.prefix", Text, Some("dlq."), ClusterWide, Any,
        Honoured("What the names of dead-letter topics must begin with."),
    );
    pub const GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.assignment.interval.ms", Int, Some("1000"), ClusterWide, AtLeast(0),
        Honoured("Minimum time between two target assignments of a consumer group."),
    );
    pub const GROUP_CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::new("group.consumer.assignor.offload.enable", Boolean, Some("true"), ClusterWide, Any, NO_OFFLOAD);
    pub const GROUP_CONSUMER_ASSIGNORS: Key<Vec<String>> = KeyDef::new(
        "group.consumer.assignors", List, Some("uniform,range"), ReadOnly, Any,
        Honoured("The assignors that members of consumer groups may ask for. The first one is the default."),
    );
    pub const GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("Interval between the heartbeats of a member of a consumer group."),
    );
    pub const GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.max.assignment.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(0),
        Honoured("Maximum of a group's consumer.assignment.interval.ms."),
    );
    pub const GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.max.heartbeat.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's consumer.heartbeat.interval.ms."),
    );
    pub const GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.consumer.max.session.timeout.ms", Int, Some("60000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's consumer.session.timeout.ms."),
    );
    pub const GROUP_CONSUMER_MAX_SIZE: Key<usize> = KeyDef::new(
        "group.consumer.max.size", Int, Some("2147483647"), ReadOnly, AtLeast(1),
        Honoured("Maximum number of members of a consumer group. Further ones are refused (GROUP_MAX_SIZE_REACHED)."),
    );
    pub const GROUP_CONSUMER_MIGRATION_POLICY: Key<String> = KeyDef::new(
        "group.consumer.migration.policy", Text, Some("bidirectional"), ReadOnly, OneOfAnyCase(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        Honoured("In which directions a group with members may change between the classic and the consumer protocol: bidirectional, upgrade, downgrade or disabled."),
    );
    pub const GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.min.assignment.interval.ms", Int, Some("0"), ReadOnly, AtLeast(0),
        Honoured("Minimum of a group's consumer.assignment.interval.ms."),
    );
    pub const GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.min.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's consumer.heartbeat.interval.ms."),
    );
    pub const GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.consumer.min.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's consumer.session.timeout.ms."),
    );
    pub const GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.consumer.regex.refresh.interval.ms", Int, Some("600000"), ReadOnly, Any,
        NotUsed("regular expressions are matched again after topics or access rights have changed"),
    );
    pub const GROUP_CONSUMER_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.consumer.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("A member of a consumer group is removed after this time without a heartbeat."),
    );
    pub const GROUP_COORDINATOR_APPEND_LINGER_MS: Key<i32> =
        KeyDef::new("group.coordinator.append.linger.ms", Int, Some("-1"), ReadOnly, Any, NO_LINGER);
    pub const GROUP_COORDINATOR_BACKGROUND_THREADS: Key<i32> =
        KeyDef::new("group.coordinator.background.threads", Int, Some("2"), ReadOnly, Any, NO_THREADS);
    pub const GROUP_COORDINATOR_CACHED_BUFFER_MAX_BYTES: Key<i32> =
        KeyDef::new("group.coordinator.cached.buffer.max.bytes", Int, Some("1048588"), ClusterWide, Any, NO_BUFFERS);
    pub const GROUP_COORDINATOR_REBALANCE_PROTOCOLS: Key<Vec<String>> = KeyDef::new(
        "group.coordinator.rebalance.protocols", List, Some("classic,consumer,streams"), ReadOnly, Lists(&["classic", "consumer", "share", "streams"]),
        Honoured("Without consumer or streams, the APIs of these groups are refused (UNSUPPORTED_VERSION). Classic and share groups are always served."),
    );
    pub const GROUP_COORDINATOR_THREADS: Key<i32> = KeyDef::new("group.coordinator.threads", Int, Some("4"), ReadOnly, Any, NO_THREADS);
    pub const GROUP_INITIAL_REBALANCE_DELAY_MS: Key<i32> = KeyDef::new(
        "group.initial.rebalance.delay.ms", Int, Some("3000"), ReadOnly, Any,
        Honoured("How long the first rebalance of an empty group waits for further members."),
    );
    pub const GROUP_MAX_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.max.session.timeout.ms", Int, Some("1800000"), ReadOnly, Any,
        Honoured("Maximum session timeout. Members that request a longer one are refused (INVALID_SESSION_TIMEOUT)."),
    );
    pub const GROUP_MAX_SIZE: Key<usize> = KeyDef::new(
        "group.max.size", Int, Some("2147483647"), ReadOnly, AtLeast(1),
        Honoured("Maximum number of members of a group. Further ones are refused (GROUP_MAX_SIZE_REACHED)."),
    );
    pub const GROUP_MIN_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.min.session.timeout.ms", Int, Some("6000"), ReadOnly, Any,
        Honoured("Minimum session timeout. Members that request a shorter one are refused (INVALID_SESSION_TIMEOUT)."),
    );
    pub const GROUP_SHARE_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.assignment.interval.ms", Int, Some("1000"), ClusterWide, AtLeast(0),
        Honoured("Minimum time between two target assignments of a share group."),
    );
    pub const GROUP_SHARE_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::new("group.share.assignor.offload.enable", Boolean, Some("true"), ClusterWide, Any, NO_OFFLOAD);
    pub const GROUP_SHARE_ASSIGNORS: Key<Vec<String>> = KeyDef::new(
        "group.share.assignors", List, Some("simple"), ReadOnly, Lists(&["simple"]),
        Honoured("The assignor of share groups; there is only one."),
    );
    pub const GROUP_SHARE_DELIVERY_COUNT_LIMIT: Key<i32> = KeyDef::new(
        "group.share.delivery.count.limit", Int, Some("5"), ReadOnly, Between(2, 10),
        Honoured("How often a record is delivered to a share group before it is given up."),
    );
    pub const GROUP_SHARE_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("How often the members of a share group send heartbeats."),
    );
    pub const GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.max.assignment.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(0),
        Honoured("Maximum of a group's share.assignment.interval.ms."),
    );
    pub const GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT: Key<i32> = KeyDef::new(
        "group.share.max.delivery.count.limit", Int, Some("10"), ReadOnly, Between(5, 25),
        Honoured("Highest share.delivery.count.limit of a group."),
    );
    pub const GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.max.heartbeat.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's share.heartbeat.interval.ms."),
    );
    pub const GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: Key<i32> = KeyDef::new(
        "group.share.max.partition.max.record.locks", Int, Some("4000"), ReadOnly, Between(2000, 10_000),
        Honoured("Highest share.partition.max.record.locks of a group."),
    );
    pub const GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS: Key<i32> = KeyDef::new(
        "group.share.max.record.lock.duration.ms", Int, Some("60000"), ReadOnly, Between(30_000, 3_600_000),
        Honoured("Highest share.record.lock.duration.ms of a group."),
    );
    pub const GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.share.max.session.timeout.ms", Int, Some("60000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's share.session.timeout.ms."),
    );
    pub const GROUP_SHARE_MAX_SHARE_SESSIONS: Key<usize> = KeyDef::new(
        "group.share.max.share.sessions", Int, Some("2000"), ReadOnly, AtLeast(1),
        Honoured("Most share sessions on this broker. A single user or network gets half of them."),
    );
    pub const GROUP_SHARE_MAX_SIZE: Key<usize> = KeyDef::new(
        "group.share.max.size", Int, Some("200"), ReadOnly, Between(1, 1000),
        Honoured("Maximum number of members of a share group. Further ones are refused (GROUP_MAX_SIZE_REACHED)."),
    );
    pub const GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.min.assignment.interval.ms", Int, Some("0"), ReadOnly, AtLeast(0),
        Honoured("Minimum of a group's share.assignment.interval.ms."),
    );
    pub const GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT: Key<i32> = KeyDef::new(
        "group.share.min.delivery.count.limit", Int, Some("2"), ReadOnly, Between(2, 5),
        Honoured("Lowest share.delivery.count.limit of a group."),
    );
    pub const GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.share.min.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's share.heartbeat.interval.ms."),
    );
    pub const GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS: Key<i32> = KeyDef::new(
        "group.share.min.partition.max.record.locks", Int, Some("100"), ReadOnly, Between(100, 2000),
        Honoured("Lowest share.partition.max.record.locks of a group."),
    );
    pub const GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS: Key<i32> = KeyDef::new(
        "group.share.min.record.lock.duration.ms", Int, Some("15000"), ReadOnly, Between(1000, 30_000),
        Honoured("Lowest share.record.lock.duration.ms of a group."),
    );
    pub const GROUP_SHARE_MIN_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.share.min.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's share.session.timeout.ms."),
    );
    pub const GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS: Key<i32> = KeyDef::new(
        "group.share.partition.max.record.locks", Int, Some("2000"), ReadOnly, Between(100, 10_000),
        Honoured("How many records a share group may get beyond the first one that it has not finished, in each partition."),
    );
    pub const GROUP_SHARE_RECORD_LOCK_DURATION_MS: Key<i32> = KeyDef::new(
        "group.share.record.lock.duration.ms", Int, Some("30000"), ReadOnly, Between(1000, 3_600_000),
        Honoured("How long a record stays locked for the share consumer that got it."),
    );
    pub const GROUP_SHARE_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.share.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("A member of a share group is removed after this time without a heartbeat."),
    );
    pub const GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG: Key<i64> = KeyDef::new(
        "group.streams.acceptable.recovery.lag", Long, Some("10000"), ReadOnly, AtLeast(0),
        Honoured("Told to members of streams groups: the lag up to which a task's state counts as caught up."),
    );
    pub const GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.assignment.interval.ms", Int, Some("1000"), ClusterWide, AtLeast(0),
        Honoured("Minimum time between two assignments of a streams group."),
    );
    pub const GROUP_STREAMS_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::new("group.streams.assignor.offload.enable", Boolean, Some("true"), ClusterWide, Any, NO_OFFLOAD);
    pub const GROUP_STREAMS_ASSIGNORS: Key<Vec<String>> =
        KeyDef::new("group.streams.assignors", List, Some("sticky"), ReadOnly, Any, ONE_TASK_ASSIGNOR);
    pub const GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("How often the members of a streams group send heartbeats."),
    );
    pub const GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS: Key<i32> = KeyDef::new(
        "group.streams.initial.rebalance.delay.ms", Int, Some("3000"), ReadOnly, AtLeast(0),
        Honoured("How long the first assignment of an empty streams group waits for further members."),
    );
    pub const GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.max.assignment.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(0),
        Honoured("Maximum of a group's `streams.assignment.interval.ms`."),
    );
    pub const GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.max.heartbeat.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's `streams.heartbeat.interval.ms`."),
    );
    pub const GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.streams.max.session.timeout.ms", Int, Some("60000"), ReadOnly, AtLeast(1),
        Honoured("Maximum of a group's `streams.session.timeout.ms`."),
    );
    pub const GROUP_STREAMS_MAX_SIZE: Key<usize> =
        KeyDef::new("group.streams.max.size", Int, Some("2147483647"), ReadOnly, AtLeast(1), Honoured("Members of one streams group."));
    pub const GROUP_STREAMS_MAX_STANDBY_REPLICAS: Key<i32> = KeyDef::new(
        "group.streams.max.standby.replicas", Int, Some("2"), ReadOnly, AtLeast(0),
        Honoured("Maximum of a group's `streams.num.standby.replicas`."),
    );
    pub const GROUP_STREAMS_MAX_WARMUP_REPLICAS: Key<i32> =
        KeyDef::new("group.streams.max.warmup.replicas", Int, Some("20"), ReadOnly, AtLeast(0), NO_WARMUP);
    pub const GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.min.assignment.interval.ms", Int, Some("0"), ReadOnly, AtLeast(0),
        Honoured("Minimum of a group's `streams.assignment.interval.ms`."),
    );
    pub const GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.min.heartbeat.interval.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's `streams.heartbeat.interval.ms`."),
    );
    pub const GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.streams.min.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's `streams.session.timeout.ms`."),
    );
    pub const GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.min.task.offset.interval.ms", Int, Some("15000"), ReadOnly, AtLeast(1),
        Honoured("Minimum of a group's `streams.task.offset.interval.ms`."),
    );
    pub const GROUP_STREAMS_NUM_STANDBY_REPLICAS: Key<i32> = KeyDef::new(
        "group.streams.num.standby.replicas", Int, Some("0"), ReadOnly, AtLeast(0),
        Honoured("Standby replicas of each task that has state."),
    );
    pub const GROUP_STREAMS_NUM_WARMUP_REPLICAS: Key<i32> =
        KeyDef::new("group.streams.num.warmup.replicas", Int, Some("2"), ReadOnly, AtLeast(0), NO_WARMUP);
    pub const GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Key<Vec<String>> = KeyDef::new(
        "group.streams.rack.aware.assignment.tags", List, Some(""), ReadOnly, Any,
        Honoured("Client tags that members of a streams group are told to set. The assignor does not use them."),
    );
    pub const GROUP_STREAMS_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "group.streams.session.timeout.ms", Int, Some("45000"), ReadOnly, AtLeast(1),
        Honoured("A member of a streams group is removed after this long without a heartbeat."),
    );
    pub const GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS: Key<i32> = KeyDef::new(
        "group.streams.task.offset.interval.ms", Int, Some("60000"), ReadOnly, AtLeast(1),
        Honoured("How often the members of a streams group report how far their state has got."),
    );
    pub const GROUP_STREAMS_TOPOLOGY_DESCRIPTION_PLUGIN_CLASS: Key<Option<String>> =
        KeyDef::new("group.streams.topology.description.plugin.class", Class, None, ReadOnly, Any, JAVA);
    pub const OFFSET_METADATA_MAX_BYTES: Key<usize> = KeyDef::new(
        "offset.metadata.max.bytes", Int, Some("4096"), ReadOnly, Any,
        Honoured("Maximum length of the metadata in an offset commit. Commits with longer metadata are refused (OFFSET_METADATA_TOO_LARGE)."),
    );
    pub const OFFSETS_COMMIT_TIMEOUT_MS: Key<Duration> = KeyDef::new(
        "offsets.commit.timeout.ms", Int, Some("5000"), ReadOnly, AtLeast(1),
        Honoured("How long an offset commit may take until it is replicated and on disk, before it fails."),
    );
    pub const OFFSETS_LOAD_BUFFER_SIZE: Key<usize> = KeyDef::new(
        "offsets.load.buffer.size", Int, Some("5242880"), ReadOnly, AtLeast(1),
        Honoured("Size of the buffer with which groups are loaded from `__consumer_offsets`, in bytes."),
    );
    pub const OFFSETS_RETENTION_CHECK_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "offsets.retention.check.interval.ms", Long, Some("600000"), ReadOnly, AtLeast(1),
        Honoured("How often expired offsets are removed."),
    );
    pub const OFFSETS_RETENTION_MINUTES: Key<i64> = KeyDef::new(
        "offsets.retention.minutes", Int, Some("10080"), ReadOnly, AtLeast(1),
        Honoured("How long committed offsets are kept after a group has lost its last member. If a group with members no longer subscribes to the topic, or if the offsets were committed without members, the time counts from the last commit. If this key is unset, an offset of that age expires only if the log start offset has passed it or its partition was never written, and groups of that age are evicted at the limits for groups. If it is set, even to the default, all offsets of that age expire."),
    );
    pub const OFFSETS_TOPIC_COMPRESSION_CODEC: Key<i32> = KeyDef::new(
        "offsets.topic.compression.codec", Int, Some("0"), ReadOnly, Between(0, 4),
        Honoured("Compression of the records in `__consumer_offsets`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."),
    );
    pub const OFFSETS_TOPIC_NUM_PARTITIONS: Key<i32> = KeyDef::new(
        "offsets.topic.num.partitions", Int, Some("50"), ReadOnly, AtLeast(1),
        Honoured("Number of partitions with which `__consumer_offsets` is created. The value of the broker that first needs the topic counts if it is set there; otherwise that of the coordinators."),
    );
    pub const OFFSETS_TOPIC_REPLICATION_FACTOR: Key<i16> = KeyDef::new(
        "offsets.topic.replication.factor", Short, Some("3"), ReadOnly, AtLeast(1),
        Honoured("Number of replicas of `__consumer_offsets`. While there are fewer brokers, it has one on each of them. The coordinators add replicas up to their own value; a higher one of the broker that first needs the topic counts when it is created."),
    );
    pub const OFFSETS_TOPIC_SEGMENT_BYTES: Key<i32> = KeyDef::new(
        "offsets.topic.segment.bytes", Int, Some("104857600"), ReadOnly, AtLeast(1),
        Honoured("`segment.bytes` with which `__consumer_offsets` is created. Values below 1 MiB count as 1 MiB. The value of the broker that first needs the topic counts if it is set there; otherwise that of the coordinators."),
    );
    pub const SHARE_COORDINATOR_APPEND_LINGER_MS: Key<i32> =
        KeyDef::new("share.coordinator.append.linger.ms", Int, Some("-1"), ReadOnly, Any, NO_LINGER);
    pub const SHARE_COORDINATOR_CACHED_BUFFER_MAX_BYTES: Key<i32> =
        KeyDef::new("share.coordinator.cached.buffer.max.bytes", Int, Some("1048588"), ClusterWide, Any, NO_BUFFERS);
    pub const SHARE_COORDINATOR_LOAD_BUFFER_SIZE: Key<usize> = KeyDef::new(
        "share.coordinator.load.buffer.size", Int, Some("5242880"), ReadOnly, AtLeast(1),
        Honoured("Size of the buffer with which the state of share partitions is loaded from `__share_group_state`, in bytes."),
    );
    pub const SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT: Key<i32> = KeyDef::new(
        "share.coordinator.snapshot.update.records.per.snapshot", Int, Some("500"), ReadOnly, Any,
        NotUsed("every change of a share partition is written as a snapshot"),
    );
    pub const SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC: Key<i32> = KeyDef::new(
        "share.coordinator.state.topic.compression.codec", Int, Some("0"), ReadOnly, Any,
        NotUsed("the state of share partitions is not compressed"),
    );
    pub const SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: Key<i32> = KeyDef::new(
        "share.coordinator.state.topic.min.isr", Short, Some("2"), ReadOnly, AtLeast(1),
        Honoured("`min.insync.replicas` with which `__share_group_state` is created. The value of the coordinators counts."),
    );
    pub const SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: Key<i32> = KeyDef::new(
        "share.coordinator.state.topic.num.partitions", Int, Some("50"), ReadOnly, AtLeast(1),
        Honoured("Number of partitions with which `__share_group_state` is created. The value of the coordinators counts."),
    );
    pub const SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: Key<i16> = KeyDef::new(
        "share.coordinator.state.topic.replication.factor", Short, Some("3"), ReadOnly, AtLeast(1),
        Honoured("Number of replicas of `__share_group_state`. While there are fewer brokers, it has one on each of them. The value of the coordinators counts."),
    );
    pub const SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES: Key<i32> = KeyDef::new(
        "share.coordinator.state.topic.segment.bytes", Int, Some("104857600"), ReadOnly, AtLeast(1),
        Honoured("`segment.bytes` with which `__share_group_state` is created. Values below 1 MiB count as 1 MiB. The value of the coordinators counts."),
    );
    pub const SHARE_COORDINATOR_THREADS: Key<i32> = KeyDef::new("share.coordinator.threads", Int, Some("1"), ReadOnly, Any, NO_THREADS);
    pub const SHARE_COORDINATOR_WRITE_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "share.coordinator.write.timeout.ms", Int, Some("5000"), ReadOnly, Any,
        NotUsed("a write of the state of a share partition waits for 5 seconds"),
    );
    pub const SHARE_FETCH_PURGATORY_PURGE_INTERVAL_REQUESTS: Key<i32> =
        KeyDef::new("share.fetch.purgatory.purge.interval.requests", Int, Some("1000"), ReadOnly, Any, NO_PURGATORY);
    pub const TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS: Key<i32> =
        KeyDef::new("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"), ReadOnly, Any, OWN_DEADLINE);
    pub const TRANSACTION_MAX_TIMEOUT_MS: Key<i32> = KeyDef::new(
        "transaction.max.timeout.ms", Int, Some("900000"), ReadOnly, AtLeast(1),
        Honoured("Highest `transaction.timeout.ms` that a producer may ask for. An open transaction holds back `read_committed` consumers for up to its timeout."),
    );
    pub const TRANSACTION_PARTITION_VERIFICATION_ENABLE: Key<bool> = KeyDef::new(
        "transaction.partition.verification.enable", Boolean, Some("true"), ClusterWide, Any,
        NotUsed("a leader always verifies that its partition is in the transaction, which could hang otherwise"),
    );
    pub const TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS: Key<i32> =
        KeyDef::new("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"), ReadOnly, Any, OWN_DEADLINE);
    pub const TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE: Key<usize> = KeyDef::new(
        "transaction.state.log.load.buffer.size", Int, Some("5242880"), ReadOnly, AtLeast(1),
        Honoured("Size of the buffer with which transactional ids are loaded from `__transaction_state`, in bytes."),
    );
    pub const TRANSACTION_STATE_LOG_MIN_ISR: Key<i32> = KeyDef::new(
        "transaction.state.log.min.isr", Int, Some("2"), ReadOnly, AtLeast(1),
        Honoured("`min.insync.replicas` with which `__transaction_state` is created. The value of the broker that first needs the topic counts if it is set there; otherwise that of the coordinators."),
    );
    pub const TRANSACTION_STATE_LOG_NUM_PARTITIONS: Key<i32> = KeyDef::new(
        "transaction.state.log.num.partitions", Int, Some("50"), ReadOnly, AtLeast(1),
        Honoured("Number of partitions with which `__transaction_state` is created. The value of the broker that first needs the topic counts if it is set there; otherwise that of the coordinators."),
    );
    pub const TRANSACTION_STATE_LOG_REPLICATION_FACTOR: Key<i16> = KeyDef::new(
        "transaction.state.log.replication.factor", Short, Some("3"), ReadOnly, AtLeast(1),
        Honoured("Number of replicas of `__transaction_state`. While there are fewer brokers, it has one on each of them. The coordinators add replicas up to their own value; a higher one of the broker that first needs the topic counts when it is created."),
    );
    pub const TRANSACTION_STATE_LOG_SEGMENT_BYTES: Key<i32> = KeyDef::new(
        "transaction.state.log.segment.bytes", Int, Some("104857600"), ReadOnly, AtLeast(1),
        Honoured("`segment.bytes` with which `__transaction_state` is created. Values below 1 MiB count as 1 MiB. The value of the broker that first needs the topic counts if it is set there; otherwise that of the coordinators."),
    );
    pub const TRANSACTION_TWO_PHASE_COMMIT_ENABLE: Key<bool> = KeyDef::new(
        "transaction.two.phase.commit.enable", Boolean, Some("false"), ReadOnly, Any,
        NotUsed("two-phase commit (KIP-939) is not supported"),
    );
    pub const TRANSACTIONAL_ID_EXPIRATION_MS: Key<i64> = KeyDef::new(
        "transactional.id.expiration.ms", Int, Some("604800000"), ReadOnly, AtLeast(1),
        Honoured("How long the transaction coordinator keeps a transactional id that has no open transaction and is not used."),
    );
}
