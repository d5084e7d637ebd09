//! Keys of a broker about topics and their logs.

use std::time::Duration;

use super::super::Check::{Any, AtLeast, Between, Fraction, GzipLevel, Lists, OneOf};
use super::super::Scope::{AllBrokers, ClusterWide, ReadOnly};
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Double, Int, List, Long, Text};
use super::CODECS;
use super::reasons::NO_PREALLOCATION;
use crate::config::{CleanupPolicy, Key, KeyDef};

keys! {
    pub const AUTO_CREATE_TOPICS_ENABLE: Key<bool> = KeyDef::new(
        "auto.create.topics.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether an unknown topic is created when a client requests its metadata."),
    );
    pub const COMPRESSION_GZIP_LEVEL: Key<i32> = KeyDef::new(
        "compression.gzip.level", Int, Some("-1"), ClusterWide, GzipLevel,
        Honoured("Compression level when the broker recompresses batches with gzip (compression.type)."),
    );
    pub const COMPRESSION_LZ4_LEVEL: Key<i32> = KeyDef::new(
        "compression.lz4.level", Int, Some("9"), ClusterWide, Between(1, 17),
        NotUsed("Ottla's LZ4 compressor has only one level"),
    );
    pub const COMPRESSION_TYPE: Key<String> = KeyDef::new(
        "compression.type", Text, Some("producer"), ClusterWide, OneOf(CODECS),
        Honoured("Compression of stored batches. producer: batches are stored as the producer has compressed them."),
    );
    pub const COMPRESSION_ZSTD_LEVEL: Key<i32> = KeyDef::new(
        "compression.zstd.level", Int, Some("3"), ClusterWide, Between(-131_072, 22),
        Honoured("Compression level when the broker recompresses batches with zstd (compression.type)."),
    );
    pub const DEFAULT_REPLICATION_FACTOR: Key<i32> = KeyDef::new(
        "default.replication.factor", Int, Some("3"), ReadOnly, Any,
        Honoured("Number of replicas of a new topic if the request does not specify it. Unless this key is set, a topic in a cluster with fewer brokers gets one replica on each, and gains the others as brokers join. For a topic that is created on first use, the value of the broker counts if it is set there; otherwise that of the coordinators."),
    ).differs_from_kafka(Some("1"));
    pub const DELETE_TOPIC_ENABLE: Key<bool> = KeyDef::new(
        "delete.topic.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether clients can delete topics. Only takes effect on coordinators."),
    );
    pub const LOG_CLEANER_BACKOFF_MS: Key<Duration> = KeyDef::new(
        "log.cleaner.backoff.ms", Long, Some("15000"), ClusterWide, AtLeast(0),
        Honoured("How long the log cleaner sleeps when no log needs compaction."),
    );
    pub const LOG_CLEANER_DEDUPE_BUFFER_SIZE: Key<u64> = KeyDef::new(
        "log.cleaner.dedupe.buffer.size", Long, Some("134217728"), ClusterWide, AtLeast(1),
        Honoured("Maximum memory for the log cleaner's table of keys, in bytes. The table grows with the keys. A log with more keys than fit is compacted in several passes. If unset, the maximum shrinks to fit the memory limit of the broker's cgroup."),
    );
    pub const LOG_CLEANER_DELETE_RETENTION_MS: Key<i64> = KeyDef::new(
        "log.cleaner.delete.retention.ms", Long, Some("86400000"), ClusterWide, AtLeast(0),
        Honoured("Default of delete.retention.ms."),
    );
    pub const LOG_CLEANER_ENABLE: Key<bool> = KeyDef::new(
        "log.cleaner.enable", Boolean, Some("true"), ReadOnly, Any,
        Honoured("Whether the log cleaner runs, which compacts logs."),
    );
    pub const LOG_CLEANER_IO_BUFFER_LOAD_FACTOR: Key<f64> = KeyDef::new(
        "log.cleaner.io.buffer.load.factor", Double, Some("0.9"), ClusterWide, Any,
        Honoured("How full the log cleaner's table of keys may become, from 0.1 to 0.95."),
    );
    pub const LOG_CLEANER_IO_BUFFER_SIZE: Key<usize> = KeyDef::new(
        "log.cleaner.io.buffer.size", Int, Some("524288"), ClusterWide, AtLeast(0),
        Honoured("Size of the log cleaner's buffers in bytes: one half is for reading, the other for writing."),
    );
    pub const LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: Key<f64> = KeyDef::new(
        "log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"), ClusterWide, Any,
        Honoured("Maximum number of bytes per second that the log cleaner reads and writes, counted together."),
    );
    pub const LOG_CLEANER_MAX_COMPACTION_LAG_MS: Key<i64> = KeyDef::new(
        "log.cleaner.max.compaction.lag.ms", Long, Some("9223372036854775807"), ClusterWide, AtLeast(1),
        Honoured("Default of max.compaction.lag.ms."),
    );
    pub const LOG_CLEANER_MIN_CLEANABLE_RATIO: Key<f64> = KeyDef::new(
        "log.cleaner.min.cleanable.ratio", Double, Some("0.5"), ClusterWide, Fraction,
        Honoured("Default of min.cleanable.dirty.ratio."),
    );
    pub const LOG_CLEANER_MIN_COMPACTION_LAG_MS: Key<i64> = KeyDef::new(
        "log.cleaner.min.compaction.lag.ms", Long, Some("0"), ClusterWide, AtLeast(0),
        Honoured("Default of min.compaction.lag.ms."),
    );
    pub const LOG_CLEANER_THREADS: Key<i32> = KeyDef::new(
        "log.cleaner.threads", Int, Some("1"), ClusterWide, AtLeast(0),
        NotUsed("one thread compacts all logs; more would compete for the same disks"),
    );
    pub const LOG_CLEANUP_POLICY: Key<CleanupPolicy> = KeyDef::new(
        "log.cleanup.policy", List, Some("delete"), ClusterWide, Lists(&["compact", "delete"]),
        Honoured("Default of cleanup.policy."),
    );
    pub const LOG_DIR: Key<Vec<String>> = KeyDef::new(
        "log.dir", List, Some("./ottla-data"), ReadOnly, Any,
        Honoured("The data directory, if log.dirs is unset."),
    ).differs_from_kafka(Some("/tmp/kafka-logs"));
    pub const LOG_DIR_FAILURE_TIMEOUT_MS: Key<i64> = KeyDef::new(
        "log.dir.failure.timeout.ms", Long, Some("30000"), ReadOnly, Any,
        NotUsed("each heartbeat reports the failed directories to the controller"),
    );
    pub const LOG_DIRS: Key<Vec<String>> = KeyDef::new("log.dirs", List, None, ReadOnly, Any, Honoured("The data directories."));
    pub const LOG_FLUSH_INTERVAL_MESSAGES: Key<i64> = KeyDef::new(
        "log.flush.interval.messages", Long, Some("9223372036854775807"), ClusterWide, AtLeast(1),
        Honoured("Default of flush.messages."),
    );
    pub const LOG_FLUSH_INTERVAL_MS: Key<Option<i64>> =
        KeyDef::new("log.flush.interval.ms", Long, None, ClusterWide, Any, Honoured("Default of flush.ms."));
    pub const LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "log.flush.offset.checkpoint.interval.ms", Int, Some("60000"), ReadOnly, AtLeast(0),
        Honoured("How often the recovery points of the logs are written to disk."),
    );
    pub const LOG_FLUSH_SCHEDULER_INTERVAL_MS: Key<i64> = KeyDef::new(
        "log.flush.scheduler.interval.ms", Long, Some("9223372036854775807"), ReadOnly, Any,
        Honoured("Default of flush.ms if log.flush.interval.ms is unset."),
    );
    pub const LOG_FLUSH_START_OFFSET_CHECKPOINT_INTERVAL_MS: Key<i32> = KeyDef::new(
        "log.flush.start.offset.checkpoint.interval.ms", Int, Some("60000"), ReadOnly, AtLeast(0),
        NotUsed("log start offsets are written together with the recovery points, and immediately by DeleteRecords"),
    );
    pub const LOG_INDEX_INTERVAL_BYTES: Key<i32> =
        KeyDef::new("log.index.interval.bytes", Int, Some("4096"), ClusterWide, AtLeast(0), Honoured("Default of index.interval.bytes."));
    pub const LOG_INDEX_SIZE_MAX_BYTES: Key<i32> = KeyDef::new(
        "log.index.size.max.bytes", Int, Some("10485760"), ClusterWide, AtLeast(4),
        Honoured("Default of segment.index.bytes."),
    );
    pub const LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS: Key<i64> = KeyDef::new(
        "log.message.timestamp.after.max.ms", Long, Some("3600000"), ClusterWide, AtLeast(0),
        Honoured("Default of message.timestamp.after.max.ms."),
    );
    pub const LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS: Key<i64> = KeyDef::new(
        "log.message.timestamp.before.max.ms", Long, Some("9223372036854775807"), ClusterWide, AtLeast(0),
        Honoured("Default of message.timestamp.before.max.ms."),
    );
    pub const LOG_MESSAGE_TIMESTAMP_TYPE: Key<String> = KeyDef::new(
        "log.message.timestamp.type", Text, Some("CreateTime"), ClusterWide, OneOf(&["CreateTime", "LogAppendTime"]),
        Honoured("Default of message.timestamp.type."),
    );
    pub const LOG_PREALLOCATE: Key<bool> = KeyDef::new("log.preallocate", Boolean, Some("false"), ClusterWide, Any, NO_PREALLOCATION);
    pub const LOG_RETENTION_BYTES: Key<i64> =
        KeyDef::new("log.retention.bytes", Long, Some("-1"), ClusterWide, Any, Honoured("Default of retention.bytes."));
    pub const LOG_RETENTION_CHECK_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "log.retention.check.interval.ms", Long, Some("300000"), ReadOnly, AtLeast(1),
        Honoured("How often the broker checks for segments to delete."),
    );
    pub const LOG_RETENTION_HOURS: Key<i32> =
        KeyDef::new("log.retention.hours", Int, Some("168"), ReadOnly, Any, Honoured("Default of retention.ms, in hours."));
    pub const LOG_RETENTION_MINUTES: Key<Option<i32>> = KeyDef::new(
        "log.retention.minutes", Int, None, ReadOnly, Any,
        Honoured("Default of retention.ms, in minutes. Takes precedence over log.retention.hours."),
    );
    pub const LOG_RETENTION_MS: Key<Option<i64>> = KeyDef::new(
        "log.retention.ms", Long, None, ClusterWide, Any,
        Honoured("Default of retention.ms. Takes precedence over log.retention.minutes and log.retention.hours."),
    );
    pub const LOG_ROLL_HOURS: Key<i32> =
        KeyDef::new("log.roll.hours", Int, Some("168"), ReadOnly, AtLeast(1), Honoured("Default of segment.ms, in hours."));
    pub const LOG_ROLL_JITTER_HOURS: Key<i32> =
        KeyDef::new("log.roll.jitter.hours", Int, Some("0"), ReadOnly, AtLeast(0), Honoured("Default of segment.jitter.ms, in hours."));
    pub const LOG_ROLL_JITTER_MS: Key<Option<i64>> = KeyDef::new(
        "log.roll.jitter.ms", Long, None, ClusterWide, AtLeast(0),
        Honoured("Default of segment.jitter.ms. Takes precedence over log.roll.jitter.hours."),
    );
    pub const LOG_ROLL_MS: Key<Option<i64>> = KeyDef::new(
        "log.roll.ms", Long, None, ClusterWide, AtLeast(1),
        Honoured("Default of segment.ms. Takes precedence over log.roll.hours."),
    );
    pub const LOG_SEGMENT_BYTES: Key<i32> =
        KeyDef::new("log.segment.bytes", Int, Some("1073741824"), ClusterWide, AtLeast(1_048_576), Honoured("Default of segment.bytes."));
    pub const LOG_SEGMENT_DELETE_DELAY_MS: Key<i64> = KeyDef::new(
        "log.segment.delete.delay.ms", Long, Some("60000"), ClusterWide, AtLeast(0),
        Honoured("Default of file.delete.delay.ms."),
    );
    pub const MAX_DECOMPRESSED_MESSAGE_BYTES: Key<i32> = KeyDef::new(
        "max.decompressed.message.bytes", Int, Some("2147483639"), ClusterWide, Between(1, 2_147_483_639),
        Honoured("Default of the topics' key of the same name."),
    );
    pub const MESSAGE_MAX_BYTES: Key<i32> =
        KeyDef::new("message.max.bytes", Int, Some("1048588"), ClusterWide, AtLeast(0), Honoured("Default of max.message.bytes."));
    pub const MIN_INSYNC_REPLICAS: Key<i32> =
        KeyDef::new("min.insync.replicas", Int, Some("2"), AllBrokers, AtLeast(1), Honoured("Default of the topic key of the same name. Unless one of the two keys is set, a partition with fewer than three replicas needs only one in sync.")).differs_from_kafka(Some("1"));
    pub const NUM_PARTITIONS: Key<i32> = KeyDef::new(
        "num.partitions", Int, Some("1"), ReadOnly, AtLeast(1),
        Honoured("Number of partitions of a new topic if the request does not specify it. For a topic that is created on first use, the value of the broker counts if it is set there; otherwise that of the coordinators."),
    );
    pub const NUM_RECOVERY_THREADS_PER_DATA_DIR: Key<usize> = KeyDef::new(
        "num.recovery.threads.per.data.dir", Int, Some("2"), ClusterWide, AtLeast(1),
        Honoured("Number of logs per data directory that are recovered in parallel when the broker starts."),
    );
    pub const PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "producer.id.expiration.check.interval.ms", Int, Some("600000"), ReadOnly, AtLeast(1),
        Honoured("How often partitions forget the producers whose producer.id.expiration.ms is over."),
    );
    pub const PRODUCER_ID_EXPIRATION_MS: Key<Duration> = KeyDef::new(
        "producer.id.expiration.ms", Int, Some("86400000"), ClusterWide, AtLeast(1),
        Honoured("How long a partition remembers an idempotent producer that no longer writes to it."),
    );
}
