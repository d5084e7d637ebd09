//! Keys of a broker about the quorum, replication and quotas.

use std::time::Duration;

use super::super::Check::{Any, AtLeast, Between, ZoneNetworks};
use super::super::Scope::{AllBrokers, ClusterWide, ReadOnly};
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Class, Int, List, Long, Text};
use super::reasons::{JAVA, METADATA_LOG, NO_EARLY_START, NO_IDLE_ENTRIES, NO_WINDOWS, PATIENT, RAFT};
use crate::config::{ByteRate, Key, KeyDef};

keys! {
    pub const ALTER_LOG_DIRS_REPLICATION_QUOTA_WINDOW_NUM: Key<i32> =
        KeyDef::new("alter.log.dirs.replication.quota.window.num", Int, Some("11"), ReadOnly, Any, NO_WINDOWS);
    pub const ALTER_LOG_DIRS_REPLICATION_QUOTA_WINDOW_SIZE_SECONDS: Key<i32> =
        KeyDef::new("alter.log.dirs.replication.quota.window.size.seconds", Int, Some("1"), ReadOnly, Any, NO_WINDOWS);
    pub const AUTO_LEADER_REBALANCE_ENABLE: Key<bool> = KeyDef::new(
        "auto.leader.rebalance.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether leadership automatically returns to preferred leaders that are in sync. Only takes effect on coordinators."),
    );
    pub const BROKER_HEARTBEAT_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "broker.heartbeat.interval.ms", Int, Some("500"), ReadOnly, AtLeast(1),
        Honoured("How often a broker sends a heartbeat to the controller."),
    ).differs_from_kafka(Some("2000"));
    pub const BROKER_ID: Key<i32> = KeyDef::new("broker.id", Int, Some("-1"), ReadOnly, AtLeast(-1), Honoured("Old name of node.id."));
    pub const BROKER_RACK: Key<Option<String>> = KeyDef::new(
        "broker.rack", Text, None, ReadOnly, Any,
        Honoured("The broker's rack. Clients see it in Metadata, and the replicas of a partition are spread over the racks."),
    );
    pub const BROKER_SESSION_TIMEOUT_MS: Key<Duration> = KeyDef::new(
        "broker.session.timeout.ms", Int, Some("4000"), ReadOnly, AtLeast(1),
        Honoured("A broker whose heartbeats have not reached the controller for this long is fenced: it leads no partition and is in no ISR. If its connection to the controller breaks, it is fenced after half a second unless it reconnects."),
    ).differs_from_kafka(Some("9000"));
    pub const CLIENT_QUOTA_CALLBACK_CLASS: Key<Option<String>> =
        KeyDef::new("client.quota.callback.class", Class, None, ReadOnly, Any, JAVA);
    pub const CONTROLLED_SHUTDOWN_ENABLE: Key<bool> = KeyDef::new(
        "controlled.shutdown.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether a broker hands the leadership of its partitions to other brokers before it stops."),
    );
    pub const CONTROLLER_LISTENER_NAMES: Key<Vec<String>> = KeyDef::new(
        "controller.listener.names", List, Some("CONTROLLER"), ReadOnly, Any,
        Honoured("Names of the controller listeners, on which coordinators serve each other, brokers and administrators. A node without the role controller must not have them in listeners."),
    ).differs_from_kafka(Some(""));
    pub const CONTROLLER_QUORUM_APPEND_LINGER_MS: Key<i32> =
        KeyDef::new("controller.quorum.append.linger.ms", Int, Some("25"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_AUTO_JOIN_ENABLE: Key<bool> = KeyDef::new(
        "controller.quorum.auto.join.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether a coordinator that is not a voter yet becomes one automatically. Since the number of voters stays odd, it may have to wait for another one."),
    ).differs_from_kafka(Some("false"));
    pub const CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: Key<Vec<String>> = KeyDef::new(
        "controller.quorum.bootstrap.servers", List, Some(""), ReadOnly, Any,
        Honoured("Addresses (host:port) at which a node looks for running coordinators. For the first start of several coordinators, set controller.quorum.voters on each of them."),
    );
    pub const CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS: Key<i32> =
        KeyDef::new("controller.quorum.election.backoff.max.ms", Int, Some("1000"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: Key<i32> =
        KeyDef::new("controller.quorum.election.timeout.ms", Int, Some("1000"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_FETCH_MAX_BYTES: Key<i32> =
        KeyDef::new("controller.quorum.fetch.max.bytes", Int, Some("1048576"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES: Key<i32> =
        KeyDef::new("controller.quorum.fetch.snapshot.max.bytes", Int, Some("1048576"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: Key<i32> =
        KeyDef::new("controller.quorum.fetch.timeout.ms", Int, Some("2000"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS: Key<i32> =
        KeyDef::new("controller.quorum.request.timeout.ms", Int, Some("2000"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_RETRY_BACKOFF_MS: Key<i32> =
        KeyDef::new("controller.quorum.retry.backoff.ms", Int, Some("20"), ReadOnly, Any, RAFT);
    pub const CONTROLLER_QUORUM_VOTERS: Key<Vec<String>> = KeyDef::new(
        "controller.quorum.voters", List, Some(""), ReadOnly, Any,
        Honoured("The first coordinators of a new cluster: 1, 3 or 5 of them, each as id@host:port. Brokers also use these addresses to find the coordinators."),
    );
    pub const CONTROLLER_QUOTA_WINDOW_NUM: Key<u32> = KeyDef::new(
        "controller.quota.window.num", Int, Some("11"), ReadOnly, Any,
        Honoured("A client may use what its controller_mutation_rate allows in this many windows at once."),
    );
    pub const CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS: Key<u32> = KeyDef::new(
        "controller.quota.window.size.seconds", Int, Some("1"), ReadOnly, Any,
        Honoured("Length of a window of controller.quota.window.num."),
    );
    pub const CONTROLLER_SOCKET_TIMEOUT_MS: Key<i32> =
        KeyDef::new("controller.socket.timeout.ms", Int, Some("30000"), ReadOnly, Any, RAFT);
    pub const EARLY_START_LISTENERS: Key<Vec<String>> =
        KeyDef::new("early.start.listeners", List, Some(""), ReadOnly, Any, NO_EARLY_START);
    pub const FOLLOWER_REPLICATION_THROTTLED_RATE: Key<ByteRate> = KeyDef::new(
        "follower.replication.throttled.rate", Long, Some("9223372036854775807"), ClusterWide, AtLeast(0),
        Honoured("Bytes per second that a broker fetches for all replicas in follower.replication.throttled.replicas. Replicas in sync count, but are never held back."),
    ).throttle();
    pub const INITIAL_BROKER_REGISTRATION_TIMEOUT_MS: Key<i32> =
        KeyDef::new("initial.broker.registration.timeout.ms", Int, Some("60000"), ReadOnly, Any, PATIENT);
    pub const INTER_BROKER_LISTENER_NAME: Key<Option<String>> = KeyDef::new(
        "inter.broker.listener.name", Text, None, ReadOnly, Any,
        Honoured("The listener for connections between brokers. If unset, the first listener with the protocol security.inter.broker.protocol; for a broker that is alone and has none, the first with logins."),
    );
    pub const INTER_BROKER_PROTOCOL_VERSION: Key<String> = KeyDef::new(
        "inter.broker.protocol.version", Text, Some("4.3-IV0"), ReadOnly, Any,
        NotUsed("Kafka removed this key in 4.0, but some tools read it as the version of the cluster"),
    );
    pub const LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: Key<i64> = KeyDef::new(
        "leader.imbalance.check.interval.seconds", Long, Some("300"), ReadOnly, AtLeast(1),
        Honoured("How often the controller checks whether leadership can return to preferred leaders. Only takes effect on coordinators."),
    );
    pub const LEADER_REPLICATION_THROTTLED_RATE: Key<ByteRate> = KeyDef::new(
        "leader.replication.throttled.rate", Long, Some("9223372036854775807"), ClusterWide, AtLeast(0),
        Honoured("Bytes per second that a broker sends to followers from all replicas in leader.replication.throttled.replicas. Followers in sync count, but are never held back."),
    ).throttle();
    pub const METADATA_LOG_DIR: Key<Option<String>> = KeyDef::new(
        "metadata.log.dir", Text, None, ReadOnly, Any,
        Honoured("The directory of the metadata log. If unset, the first of log.dirs."),
    );
    pub const METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS: Key<i64> =
        KeyDef::new("metadata.log.max.record.bytes.between.snapshots", Long, Some("20971520"), ReadOnly, Any, METADATA_LOG);
    pub const METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS: Key<i64> =
        KeyDef::new("metadata.log.max.snapshot.interval.ms", Long, Some("3600000"), ReadOnly, Any, METADATA_LOG);
    pub const METADATA_LOG_SEGMENT_BYTES: Key<i32> =
        KeyDef::new("metadata.log.segment.bytes", Int, Some("1073741824"), ReadOnly, Any, METADATA_LOG);
    pub const METADATA_LOG_SEGMENT_MS: Key<i64> =
        KeyDef::new("metadata.log.segment.ms", Long, Some("604800000"), ReadOnly, Any, METADATA_LOG);
    pub const METADATA_MAX_IDLE_INTERVAL_MS: Key<i32> =
        KeyDef::new("metadata.max.idle.interval.ms", Int, Some("500"), ReadOnly, Any, NO_IDLE_ENTRIES);
    pub const METADATA_MAX_RETENTION_BYTES: Key<i64> =
        KeyDef::new("metadata.max.retention.bytes", Long, Some("104857600"), ReadOnly, Any, METADATA_LOG);
    pub const METADATA_MAX_RETENTION_MS: Key<i64> =
        KeyDef::new("metadata.max.retention.ms", Long, Some("604800000"), ReadOnly, Any, METADATA_LOG);
    pub const NUM_REPLICA_ALTER_LOG_DIRS_THREADS: Key<Option<i32>> =
        KeyDef::new("num.replica.alter.log.dirs.threads", Int, None, ReadOnly, Any, NotUsed("a broker moves one replica at a time"));
    pub const NUM_REPLICA_FETCHERS: Key<i32> = KeyDef::new(
        "num.replica.fetchers", Int, Some("1"), ClusterWide, Any,
        NotUsed("a follower opens more connections to a leader automatically, for replicas that catch up and under a heavy load"),
    );
    pub const OTTLA_RACK_NETWORKS: Key<String> = KeyDef::new(
        "ottla.rack.networks", Text, Some(""), AllBrokers, ZoneNetworks,
        Honoured("The zones of clients by their addresses, such as `zone-a=10.0.0.0/20,zone-b=10.0.16.0/20`. A zone is a value of broker.rack, and may be listed several times. client.rack and `az=ZONE` in client.id take precedence."),
    );
    pub const OTTLA_RELAY_LINGER_MS: Key<i64> = KeyDef::new(
        "ottla.relay.linger.ms", Int, Some("250"), ReadOnly, Between(10, 1000),
        Honoured("How long an object of the relay gathers batches before it is uploaded, unless it reaches 8 MiB earlier."),
    );
    pub const OTTLA_RELAY_STORAGE: Key<Option<String>> = KeyDef::new(
        "ottla.relay.storage", Text, None, ReadOnly, Any,
        Honoured("The bucket through which relayed topics are sent, in the same forms as ottla.remote.storage, which is the default. All brokers need the same one. It may be in a single zone, since it never has the only copy of a record."),
    );
    pub const OTTLA_SLOW_BROKER_DETECTION_ENABLE: Key<bool> = KeyDef::new(
        "ottla.slow.broker.detection.enable", Boolean, Some("true"), AllBrokers, Any,
        Honoured("Whether a broker that is persistently much slower than the others hands over its leaderships and leaves the ISRs until it has recovered."),
    );
    pub const PROCESS_ROLES: Key<Vec<String>> = KeyDef::new(
        "process.roles", List, Some(""), ReadOnly, Any,
        Honoured("The roles of this node: broker, controller or both. If unset, ottla-broker has both, and ottla-coordinator is a controller."),
    );
    pub const QUOTA_WINDOW_NUM: Key<u32> = KeyDef::new(
        "quota.window.num", Int, Some("11"), ReadOnly, Any,
        Honoured("A client may use what its quotas of bytes and request time allow in this many windows, less one, at once."),
    );
    pub const QUOTA_WINDOW_SIZE_SECONDS: Key<u32> = KeyDef::new(
        "quota.window.size.seconds", Int, Some("1"), ReadOnly, Any,
        Honoured("Length of a window of quota.window.num, and the longest pause for request_percentage."),
    );
    pub const REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND: Key<i64> = KeyDef::new(
        "replica.alter.log.dirs.io.max.bytes.per.second", Long, Some("9223372036854775807"), ClusterWide, AtLeast(0),
        Honoured("How many bytes per second a broker copies when it moves replicas between its log directories."),
    ).throttle();
    pub const REPLICA_FETCH_BACKOFF_MS: Key<Duration> = KeyDef::new(
        "replica.fetch.backoff.ms", Int, Some("1000"), ReadOnly, AtLeast(0),
        Honoured("Maximum pause of a follower after failed requests. The first pause is a twentieth of it, and each further error in a row doubles it."),
    );
    pub const REPLICA_FETCH_MAX_BYTES: Key<i32> = KeyDef::new(
        "replica.fetch.max.bytes", Int, Some("1048576"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of bytes that a follower fetches from one partition with one request. A single batch may be larger."),
    );
    pub const REPLICA_FETCH_MIN_BYTES: Key<i32> = KeyDef::new(
        "replica.fetch.min.bytes", Int, Some("1"), ReadOnly, Any,
        NotUsed("a follower's fetch request is answered as soon as there are new records, since acks=all waits for followers"),
    );
    pub const REPLICA_FETCH_RESPONSE_MAX_BYTES: Key<i32> = KeyDef::new(
        "replica.fetch.response.max.bytes", Int, Some("10485760"), ReadOnly, AtLeast(0),
        Honoured("Maximum number of bytes that a follower fetches from all partitions together with one request."),
    );
    pub const REPLICA_FETCH_WAIT_MAX_MS: Key<Duration> = KeyDef::new(
        "replica.fetch.wait.max.ms", Int, Some("500"), ReadOnly, Any,
        Honoured("How long a follower's fetch request waits at the leader if there are no new records."),
    );
    pub const REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS: Key<i64> = KeyDef::new(
        "replica.high.watermark.checkpoint.interval.ms", Long, Some("5000"), ReadOnly, Any,
        NotUsed("high watermarks are written to disk together with the recovery points"),
    );
    pub const REPLICA_LAG_TIME_MAX_MS: Key<i64> = KeyDef::new(
        "replica.lag.time.max.ms", Long, Some("30000"), ReadOnly, AtLeast(1),
        Honoured("A follower that has not caught up with the leader for this long leaves the ISR. With ottla.durability=durable, only the records that it has on disk count."),
    );
    pub const REPLICA_SELECTOR_CLASS: Key<Option<String>> = KeyDef::new(
        "replica.selector.class", Text, None, ReadOnly, Any,
        Honoured("With org.apache.kafka.common.replica.RackAwareReplicaSelector, a consumer reads from an in-sync replica whose broker.rack is its client.rack. Any other class is ignored with a warning. If unset, consumers read from leaders."),
    );
    pub const REPLICA_SOCKET_RECEIVE_BUFFER_BYTES: Key<i32> = KeyDef::new(
        "replica.socket.receive.buffer.bytes", Int, Some("65536"), ReadOnly, Any,
        NotUsed("the operating system chooses the buffer sizes of connections between brokers"),
    );
    pub const REPLICA_SOCKET_TIMEOUT_MS: Key<Duration> = KeyDef::new(
        "replica.socket.timeout.ms", Int, Some("30000"), ReadOnly, AtLeast(1),
        Honoured("The longest time for which a follower keeps a connection on which nothing arrives, in addition to replica.fetch.wait.max.ms. It begins with two seconds, and waits longer after repeated timeouts."),
    );
    pub const REPLICATION_QUOTA_WINDOW_NUM: Key<i32> =
        KeyDef::new("replication.quota.window.num", Int, Some("11"), ReadOnly, Any, NO_WINDOWS);
    pub const REPLICATION_QUOTA_WINDOW_SIZE_SECONDS: Key<i32> =
        KeyDef::new("replication.quota.window.size.seconds", Int, Some("1"), ReadOnly, Any, NO_WINDOWS);
    pub const UNCLEAN_LEADER_ELECTION_ENABLE: Key<bool> = KeyDef::new(
        "unclean.leader.election.enable", Boolean, Some("false"), AllBrokers, Any,
        Honoured("Default of the topic key of the same name."),
    );
}
