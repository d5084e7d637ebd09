//! Keys of a topic.

use super::super::Check::{Any, AtLeast, OneOf};
use super::super::Scope::Topic;
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, List, Long, Text};
use super::reasons::NO_PREALLOCATION;
use super::{broker, hours, minutes, same};
use crate::config::schema_validation::{NAME_STRATEGIES, TOPIC_NAME_STRATEGY};
use crate::config::{Check, CleanupPolicy, Durability, Key, KeyDef, NameStrategy, ThrottledReplicas};

keys! {
    pub const CLEANUP_POLICY: Key<CleanupPolicy> = KeyDef::overriding(
        "cleanup.policy", Topic, &[same(broker::LOG_CLEANUP_POLICY)],
        Honoured("delete: old segments are deleted. compact: only the last record of each key is kept, and records without a key are refused. A topic can have both."),
    );
    pub const COMPRESSION_GZIP_LEVEL: Key<i32> = KeyDef::overriding(
        "compression.gzip.level", Topic, &[same(broker::COMPRESSION_GZIP_LEVEL)],
        Honoured("Compression level when the broker recompresses batches with gzip (compression.type)."),
    );
    pub const COMPRESSION_LZ4_LEVEL: Key<i32> = KeyDef::overriding(
        "compression.lz4.level", Topic, &[same(broker::COMPRESSION_LZ4_LEVEL)],
        NotUsed("Ottla's LZ4 compressor has only one level"),
    );
    pub const COMPRESSION_TYPE: Key<String> = KeyDef::overriding(
        "compression.type", Topic, &[same(broker::COMPRESSION_TYPE)],
        Honoured("Compression of stored batches. producer: batches are stored as the producer has compressed them."),
    );
    pub const COMPRESSION_ZSTD_LEVEL: Key<i32> = KeyDef::overriding(
        "compression.zstd.level", Topic, &[same(broker::COMPRESSION_ZSTD_LEVEL)],
        Honoured("Compression level when the broker recompresses batches with zstd (compression.type)."),
    );
    pub const CONFLUENT_KEY_SCHEMA_VALIDATION: Key<bool> = KeyDef::new(
        "confluent.key.schema.validation", Boolean, Some("false"), Topic, Any,
        Honoured("Whether the key of each record must name a schema that is registered under its subject. Other records are refused, unless the key is null."),
    );
    pub const CONFLUENT_KEY_SUBJECT_NAME_STRATEGY: Key<NameStrategy> = KeyDef::new(
        "confluent.key.subject.name.strategy", Text, Some(TOPIC_NAME_STRATEGY), Topic, OneOf(NAME_STRATEGIES),
        Honoured("The subject under which the schemas of keys must be registered, by one of three classes in that package. TopicNameStrategy: TOPIC-key. RecordNameStrategy: the full name of the record. TopicRecordNameStrategy: TOPIC-NAME."),
    );
    pub const CONFLUENT_SCHEMA_VALIDATION_CONTEXT_NAME: Key<String> = KeyDef::new(
        "confluent.schema.validation.context.name", Text, Some("default"), Topic, Any,
        Honoured("The context of the schema registry in which the subjects of validated keys and values are."),
    );
    pub const CONFLUENT_VALUE_SCHEMA_VALIDATION: Key<bool> = KeyDef::new(
        "confluent.value.schema.validation", Boolean, Some("false"), Topic, Any,
        Honoured("Whether the value of each record must name a schema that is registered under its subject. Other records are refused, unless the value is null."),
    );
    pub const CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY: Key<NameStrategy> = KeyDef::new(
        "confluent.value.subject.name.strategy", Text, Some(TOPIC_NAME_STRATEGY), Topic, OneOf(NAME_STRATEGIES),
        Honoured("The subject under which the schemas of values must be registered, by one of three classes in that package. TopicNameStrategy: TOPIC-value. RecordNameStrategy: the full name of the record. TopicRecordNameStrategy: TOPIC-NAME."),
    );
    pub const DELETE_RETENTION_MS: Key<i64> = KeyDef::overriding(
        "delete.retention.ms", Topic, &[same(broker::LOG_CLEANER_DELETE_RETENTION_MS)],
        Honoured("How long a tombstone is kept after the first compaction that has processed it."),
    );
    pub const ERRORS_DEADLETTERQUEUE_GROUP_ENABLE: Key<bool> = KeyDef::new(
        "errors.deadletterqueue.group.enable", Boolean, Some("false"), Topic, Any,
        Honoured("Whether share groups may write dead letters to this topic."),
    );
    pub const FILE_DELETE_DELAY_MS: Key<i64> = KeyDef::overriding(
        "file.delete.delay.ms", Topic, &[same(broker::LOG_SEGMENT_DELETE_DELAY_MS)],
        Honoured("How long the files of a deleted segment stay on disk, under another name."),
    );
    pub const FLUSH_MESSAGES: Key<i64> = KeyDef::overriding(
        "flush.messages", Topic, &[same(broker::LOG_FLUSH_INTERVAL_MESSAGES)],
        Honoured("A partition is synced to disk (fdatasync) when this many records have not been synced yet."),
    );
    pub const FLUSH_MS: Key<i64> = KeyDef::new(
        "flush.ms", Long, Some("9223372036854775807"), Topic, AtLeast(0),
        Honoured("Maximum time until a record is synced to disk (fdatasync)."),
    ).synonyms(&[same(broker::LOG_FLUSH_INTERVAL_MS), same(broker::LOG_FLUSH_SCHEDULER_INTERVAL_MS)]);
    pub const FOLLOWER_REPLICATION_THROTTLED_REPLICAS: Key<ThrottledReplicas> = KeyDef::new(
        "follower.replication.throttled.replicas", List, Some(""), Topic, Check::ThrottledReplicas,
        Honoured("The replicas to which their broker's follower.replication.throttled.rate applies: pairs partition:broker, or * for all."),
    );
    pub const INDEX_INTERVAL_BYTES: Key<i32> = KeyDef::overriding(
        "index.interval.bytes", Topic, &[same(broker::LOG_INDEX_INTERVAL_BYTES)],
        Honoured("Number of bytes in a log between two entries of its index. Values above 1 MiB count as 1 MiB."),
    );
    pub const LEADER_REPLICATION_THROTTLED_REPLICAS: Key<ThrottledReplicas> = KeyDef::new(
        "leader.replication.throttled.replicas", List, Some(""), Topic, Check::ThrottledReplicas,
        Honoured("The replicas to which their broker's leader.replication.throttled.rate applies: pairs partition:broker, or * for all."),
    );
    pub const LOCAL_RETENTION_BYTES: Key<i64> = KeyDef::overriding(
        "local.retention.bytes", Topic, &[same(broker::LOG_LOCAL_RETENTION_BYTES)],
        Honoured("Size above which a tiered partition removes its oldest uploaded segments from the disk; -2 for retention.bytes, -1 for no limit."),
    );
    pub const LOCAL_RETENTION_MS: Key<i64> = KeyDef::overriding(
        "local.retention.ms", Topic, &[same(broker::LOG_LOCAL_RETENTION_MS)],
        Honoured("Age at which a tiered partition removes an uploaded segment from the disk; -2 for retention.ms, -1 for no limit."),
    );
    pub const MAX_COMPACTION_LAG_MS: Key<i64> = KeyDef::overriding(
        "max.compaction.lag.ms", Topic, &[same(broker::LOG_CLEANER_MAX_COMPACTION_LAG_MS)],
        Honoured("Maximum time that a record stays uncompacted. Then its log is compacted regardless of min.cleanable.dirty.ratio."),
    );
    pub const MAX_DECOMPRESSED_MESSAGE_BYTES: Key<i32> = KeyDef::overriding(
        "max.decompressed.message.bytes", Topic, &[same(broker::MAX_DECOMPRESSED_MESSAGE_BYTES)],
        Honoured("Maximum size in bytes of each record in a compressed batch, after decompression. Larger ones are refused."),
    );
    pub const MAX_MESSAGE_BYTES: Key<i32> = KeyDef::overriding(
        "max.message.bytes", Topic, &[same(broker::MESSAGE_MAX_BYTES)],
        Honoured("Maximum size of a record batch in bytes, after compression."),
    );
    pub const MESSAGE_TIMESTAMP_AFTER_MAX_MS: Key<i64> = KeyDef::overriding(
        "message.timestamp.after.max.ms", Topic, &[same(broker::LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS)],
        Honoured("How far the timestamp of a record may be ahead of the broker's clock. Other records are refused."),
    );
    pub const MESSAGE_TIMESTAMP_BEFORE_MAX_MS: Key<i64> = KeyDef::overriding(
        "message.timestamp.before.max.ms", Topic, &[same(broker::LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS)],
        Honoured("How far the timestamp of a record may be behind the broker's clock. Other records are refused."),
    );
    pub const MESSAGE_TIMESTAMP_TYPE: Key<String> = KeyDef::overriding(
        "message.timestamp.type", Topic, &[same(broker::LOG_MESSAGE_TIMESTAMP_TYPE)],
        Honoured("CreateTime: records keep the timestamps that their producer has set. LogAppendTime: they get the time at which the broker appends them."),
    );
    pub const MIN_CLEANABLE_DIRTY_RATIO: Key<f64> = KeyDef::overriding(
        "min.cleanable.dirty.ratio", Topic, &[same(broker::LOG_CLEANER_MIN_CLEANABLE_RATIO)],
        Honoured("A log is compacted when the share of its bytes that has not been compacted yet exceeds this (0 to 1)."),
    );
    pub const MIN_COMPACTION_LAG_MS: Key<i64> = KeyDef::overriding(
        "min.compaction.lag.ms", Topic, &[same(broker::LOG_CLEANER_MIN_COMPACTION_LAG_MS)],
        Honoured("Minimum age of a record before it is compacted."),
    );
    pub const MIN_INSYNC_REPLICAS: Key<i32> = KeyDef::overriding(
        "min.insync.replicas", Topic, &[same(broker::MIN_INSYNC_REPLICAS)],
        Honoured("Minimum number of replicas in sync. With fewer, writes with acks=all are refused, and no new records are committed. The default is 1 for a partition with fewer than three replicas. Unless the key is set, writes with acks=1 are refused as well."),
    );
    pub const OTTLA_DELETION_PROTECTION: Key<bool> = KeyDef::new(
        "ottla.deletion.protection", Boolean, Some("false"), Topic, Any,
        Honoured("Whether the topic is kept from being deleted or purged: DeleteTopics and DeleteRecords are refused, and cleanup.policy can neither gain delete nor lose compact. Retention and compaction go on."),
    );
    pub const OTTLA_DURABILITY: Key<Durability> = KeyDef::overriding(
        "ottla.durability", Topic, &[same(broker::OTTLA_DURABILITY)],
        Honoured("When writes with acks=all are acknowledged. durable: when the records are on disk on all replicas in sync. replicated: when they are in the memory of all replicas in sync, as in Kafka. A power failure of one broker then loses nothing only if at least two replicas have to be in sync."),
    );
    pub const OTTLA_RELAY_ENABLE: Key<bool> = KeyDef::new(
        "ottla.relay.enable", Boolean, Some("false"), Topic, Any,
        Honoured("Sends records to other zones through the bucket, and has clients write to a broker in their own zone. Acknowledgements take longer. Every broker needs broker.rack and a bucket."),
    );
    pub const OTTLA_SCHEMA_VALIDATION: Key<String> = KeyDef::new(
        "ottla.schema.validation", Text, Some("none"), Topic, OneOf(&["none", "records"]),
        Honoured("records: values are validated as with confluent.value.schema.validation, and must also be decodable with their schemas; so must keys, with confluent.key.schema.validation. none: nothing is decoded."),
    );
    pub const PREALLOCATE: Key<bool> = KeyDef::overriding("preallocate", Topic, &[same(broker::LOG_PREALLOCATE)], NO_PREALLOCATION);
    pub const REMOTE_COPY_LAG_BYTES: Key<i64> = KeyDef::overriding(
        "remote.copy.lag.bytes", Topic, &[same(broker::LOG_REMOTE_COPY_LAG_BYTES)],
        Honoured("A closed segment of a tiered topic is uploaded when this many newer bytes follow it, or earlier by remote.copy.lag.ms; -1 for the local retention."),
    );
    pub const REMOTE_COPY_LAG_MS: Key<i64> = KeyDef::overriding(
        "remote.copy.lag.ms", Topic, &[same(broker::LOG_REMOTE_COPY_LAG_MS)],
        Honoured("A closed segment of a tiered topic is uploaded when its newest record is this old, or earlier by remote.copy.lag.bytes; -1 for the local retention."),
    );
    pub const REMOTE_LOG_COPY_DISABLE: Key<bool> = KeyDef::new(
        "remote.log.copy.disable", Boolean, Some("false"), Topic, Any,
        Honoured("Stops the uploads of a tiered topic. What is in the bucket can still be read, and expires; the local retention has to equal the total one."),
    );
    pub const REMOTE_LOG_DELETE_ON_DISABLE: Key<bool> = KeyDef::new(
        "remote.log.delete.on.disable", Boolean, Some("false"), Topic, Any,
        Honoured("Allows remote.storage.enable to be switched off, which deletes the records that are only in the bucket."),
    );
    pub const REMOTE_STORAGE_ENABLE: Key<bool> = KeyDef::new(
        "remote.storage.enable", Boolean, Some("false"), Topic, Any,
        Honoured("Uploads closed segments to the bucket in ottla.remote.storage, so that the disks only need the local retention. Not for compacted topics."),
    );
    pub const RETENTION_BYTES: Key<i64> = KeyDef::overriding(
        "retention.bytes", Topic, &[same(broker::LOG_RETENTION_BYTES)],
        Honoured("Size in bytes above which the oldest segments of a partition are deleted. At least this much is kept. -1: no limit."),
    );
    pub const RETENTION_MS: Key<i64> = KeyDef::new(
        "retention.ms", Long, Some("604800000"), Topic, AtLeast(-1),
        Honoured("Segments are deleted when all their records are older than this. -1: no limit."),
    ).synonyms(&[same(broker::LOG_RETENTION_MS), minutes(broker::LOG_RETENTION_MINUTES), hours(broker::LOG_RETENTION_HOURS)]);
    pub const SEGMENT_BYTES: Key<i32> = KeyDef::overriding(
        "segment.bytes", Topic, &[same(broker::LOG_SEGMENT_BYTES)],
        Honoured("Size in bytes at which a segment is closed and a new one begins."),
    );
    pub const SEGMENT_INDEX_BYTES: Key<i32> = KeyDef::overriding(
        "segment.index.bytes", Topic, &[same(broker::LOG_INDEX_SIZE_MAX_BYTES)],
        Honoured("Size in bytes of an index at which its segment is closed and a new one begins."),
    );
    pub const SEGMENT_JITTER_MS: Key<i64> = KeyDef::new(
        "segment.jitter.ms", Long, Some("0"), Topic, AtLeast(0),
        Honoured("Up to this much is subtracted from segment.ms, at random, so that partitions do not all begin new segments simultaneously."),
    ).synonyms(&[same(broker::LOG_ROLL_JITTER_MS), hours(broker::LOG_ROLL_JITTER_HOURS)]);
    pub const SEGMENT_MS: Key<i64> = KeyDef::new(
        "segment.ms", Long, Some("604800000"), Topic, AtLeast(1),
        Honoured("Age at which a segment is closed and a new one begins."),
    ).synonyms(&[same(broker::LOG_ROLL_MS), hours(broker::LOG_ROLL_HOURS)]);
    pub const UNCLEAN_LEADER_ELECTION_ENABLE: Key<bool> = KeyDef::overriding(
        "unclean.leader.election.enable", Topic, &[same(broker::UNCLEAN_LEADER_ELECTION_ENABLE)],
        Honoured("Whether a replica that is not in sync may become the leader if no other can. Records may be lost then."),
    );
}
