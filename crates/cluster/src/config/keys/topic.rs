//! Keys of a topic.

use super::super::Check::{Any, AtLeast, Between, Fraction, GzipLevel, Lists, OneOf, ThrottledReplicas};
use super::super::Scope::Topic;
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Double, Int, List, Long, Text};
use super::reasons::NO_PREALLOCATION;
use super::{CODECS, hours, minutes, same};
use crate::config::schema_validation::{NAME_STRATEGIES, TOPIC_NAME_STRATEGY};
use crate::config::{DELETION_PROTECTION, Key, REMOTE_STORAGE_ENABLE};
use crate::features::{SCHEMAS_LEVEL, TIERING_LEVEL};

/// The keys, sorted by name.
pub(super) const TOPIC: &[Key] = &[
    Key::new(
        "cleanup.policy",
        List,
        Some("delete"),
        Topic,
        Lists(&["compact", "delete"]),
        Honoured("delete: old segments are deleted. compact: only the last record of each key is kept, and records without a key are refused. A topic can have both."),
    )
    .synonyms(&[same("log.cleanup.policy")]),
    Key::new(
        "compression.gzip.level",
        Int,
        Some("-1"),
        Topic,
        GzipLevel,
        Honoured("Compression level when the broker recompresses batches with gzip (compression.type)."),
    )
    .synonyms(&[same("compression.gzip.level")]),
    Key::new(
        "compression.lz4.level",
        Int,
        Some("9"),
        Topic,
        Between(1, 17),
        NotUsed("Ottla's LZ4 compressor has only one level"),
    )
    .synonyms(&[same("compression.lz4.level")]),
    Key::new(
        "compression.type",
        Text,
        Some("producer"),
        Topic,
        OneOf(CODECS),
        Honoured("Compression of stored batches. producer: batches are stored as the producer has compressed them."),
    )
    .synonyms(&[same("compression.type")]),
    Key::new(
        "compression.zstd.level",
        Int,
        Some("3"),
        Topic,
        Between(-131_072, 22),
        Honoured("Compression level when the broker recompresses batches with zstd (compression.type)."),
    )
    .synonyms(&[same("compression.zstd.level")]),
    Key::new(
        "confluent.key.schema.validation",
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Whether the key of each record must name a schema that is registered under its subject. Other records are refused, unless the key is null."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "confluent.key.subject.name.strategy",
        Text,
        Some(TOPIC_NAME_STRATEGY),
        Topic,
        OneOf(NAME_STRATEGIES),
        Honoured("The subject under which the schemas of keys must be registered, by one of three classes in that package. TopicNameStrategy: TOPIC-key. RecordNameStrategy: the full name of the record. TopicRecordNameStrategy: TOPIC-NAME."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "confluent.schema.validation.context.name",
        Text,
        Some("default"),
        Topic,
        Any,
        Honoured("The context of the schema registry in which the subjects of validated keys and values are."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "confluent.value.schema.validation",
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Whether the value of each record must name a schema that is registered under its subject. Other records are refused, unless the value is null."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "confluent.value.subject.name.strategy",
        Text,
        Some(TOPIC_NAME_STRATEGY),
        Topic,
        OneOf(NAME_STRATEGIES),
        Honoured("The subject under which the schemas of values must be registered, by one of three classes in that package. TopicNameStrategy: TOPIC-value. RecordNameStrategy: the full name of the record. TopicRecordNameStrategy: TOPIC-NAME."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "delete.retention.ms",
        Long,
        Some("86400000"),
        Topic,
        AtLeast(0),
        Honoured("How long a tombstone is kept after the first compaction that has processed it."),
    )
        .synonyms(&[same("log.cleaner.delete.retention.ms")]),
    Key::new(
        "errors.deadletterqueue.group.enable",
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Whether share groups may write dead letters to this topic."),
    ),
    Key::new(
        "file.delete.delay.ms",
        Long,
        Some("60000"),
        Topic,
        AtLeast(0),
        Honoured("How long the files of a deleted segment stay on disk, under another name."),
    )
    .synonyms(&[same("log.segment.delete.delay.ms")]),
    Key::new(
        "flush.messages",
        Long,
        Some("9223372036854775807"),
        Topic,
        AtLeast(1),
        Honoured("A partition is synced to disk (fdatasync) when this many records have not been synced yet."),
    )
    .synonyms(&[same("log.flush.interval.messages")]),
    Key::new(
        "flush.ms",
        Long,
        Some("9223372036854775807"),
        Topic,
        AtLeast(0),
        Honoured("Maximum time until a record is synced to disk (fdatasync)."),
    )
    .synonyms(&[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")]),
    Key::new(
        "follower.replication.throttled.replicas",
        List,
        Some(""),
        Topic,
        ThrottledReplicas,
        Honoured("The replicas to which their broker's follower.replication.throttled.rate applies: pairs partition:broker, or * for all."),
    ),
    Key::new(
        "index.interval.bytes",
        Int,
        Some("4096"),
        Topic,
        AtLeast(0),
        Honoured("Number of bytes in a log between two entries of its index. Values above 1 MiB count as 1 MiB."),
    )
    .synonyms(&[same("log.index.interval.bytes")]),
    Key::new(
        "leader.replication.throttled.replicas",
        List,
        Some(""),
        Topic,
        ThrottledReplicas,
        Honoured("The replicas to which their broker's leader.replication.throttled.rate applies: pairs partition:broker, or * for all."),
    ),
    Key::new(
        "local.retention.bytes",
        Long,
        Some("-2"),
        Topic,
        AtLeast(-2),
        Honoured("Size above which a tiered partition removes its oldest uploaded segments from the disk; -2 for retention.bytes, -1 for no limit."),
    )
    .synonyms(&[same("log.local.retention.bytes")]),
    Key::new(
        "local.retention.ms",
        Long,
        Some("-2"),
        Topic,
        AtLeast(-2),
        Honoured("Age at which a tiered partition removes an uploaded segment from the disk; -2 for retention.ms, -1 for no limit."),
    )
    .synonyms(&[same("log.local.retention.ms")]),
    Key::new(
        "max.compaction.lag.ms",
        Long,
        Some("9223372036854775807"),
        Topic,
        AtLeast(1),
        Honoured("Maximum time that a record stays uncompacted. Then its log is compacted regardless of min.cleanable.dirty.ratio."),
    )
        .synonyms(&[same("log.cleaner.max.compaction.lag.ms")]),
    Key::new(
        "max.decompressed.message.bytes",
        Int,
        Some("2147483639"),
        Topic,
        Between(1, 2_147_483_639),
        Honoured("Maximum size in bytes of each record in a compressed batch, after decompression. Larger ones are refused."),
    )
    .synonyms(&[same("max.decompressed.message.bytes")]),
    Key::new(
        "max.message.bytes",
        Int,
        Some("1048588"),
        Topic,
        AtLeast(0),
        Honoured("Maximum size of a record batch in bytes, after compression."),
    )
    .synonyms(&[same("message.max.bytes")]),
    Key::new(
        "message.timestamp.after.max.ms",
        Long,
        Some("3600000"),
        Topic,
        AtLeast(0),
        Honoured("How far the timestamp of a record may be ahead of the broker's clock. Other records are refused."),
    )
    .synonyms(&[same("log.message.timestamp.after.max.ms")]),
    Key::new(
        "message.timestamp.before.max.ms",
        Long,
        Some("9223372036854775807"),
        Topic,
        AtLeast(0),
        Honoured("How far the timestamp of a record may be behind the broker's clock. Other records are refused."),
    )
    .synonyms(&[same("log.message.timestamp.before.max.ms")]),
    Key::new(
        "message.timestamp.type",
        Text,
        Some("CreateTime"),
        Topic,
        OneOf(&["CreateTime", "LogAppendTime"]),
        Honoured("CreateTime: records keep the timestamps that their producer has set. LogAppendTime: they get the time at which the broker appends them."),
    )
    .synonyms(&[same("log.message.timestamp.type")]),
    Key::new(
        "min.cleanable.dirty.ratio",
        Double,
        Some("0.5"),
        Topic,
        Fraction,
        Honoured("A log is compacted when the share of its bytes that has not been compacted yet exceeds this (0 to 1)."),
    )
        .synonyms(&[same("log.cleaner.min.cleanable.ratio")]),
    Key::new(
        "min.compaction.lag.ms",
        Long,
        Some("0"),
        Topic,
        AtLeast(0),
        Honoured("Minimum age of a record before it is compacted."),
    )
        .synonyms(&[same("log.cleaner.min.compaction.lag.ms")]),
    Key::new(
        "min.insync.replicas",
        Int,
        Some("1"),
        Topic,
        AtLeast(1),
        Honoured("Minimum number of replicas in sync. With fewer, writes with acks=all are refused, and no new records are committed."),
    )
    .synonyms(&[same("min.insync.replicas")]),
    Key::new(
        DELETION_PROTECTION,
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Whether the topic is kept from being deleted or purged: DeleteTopics and DeleteRecords are refused, and cleanup.policy can neither gain delete nor lose compact. Retention and compaction go on."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new(
        "ottla.durability",
        Text,
        Some("durable"),
        Topic,
        OneOf(&["durable", "replicated"]),
        Honoured("When writes with acks=all are acknowledged. durable: when the records are on disk on all replicas in sync. replicated: when they are in the memory of all replicas in sync, as in Kafka. Then set min.insync.replicas to 2 or more, so that a power failure of one broker loses nothing."),
    )
    .synonyms(&[same("ottla.durability")]),
    Key::new(
        "ottla.schema.validation",
        Text,
        Some("none"),
        Topic,
        OneOf(&["none", "records"]),
        Honoured("records: values are validated as with confluent.value.schema.validation, and must also be decodable with their schemas; so must keys, with confluent.key.schema.validation. none: nothing is decoded."),
    )
    .since(SCHEMAS_LEVEL),
    Key::new("preallocate", Boolean, Some("false"), Topic, Any, NO_PREALLOCATION)
        .synonyms(&[same("log.preallocate")]),
    Key::new(
        "remote.copy.lag.bytes",
        Long,
        Some("-1"),
        Topic,
        AtLeast(-1),
        Honoured("A closed segment of a tiered topic is uploaded when this many newer bytes follow it, or earlier by remote.copy.lag.ms; -1 for the local retention."),
    )
    .synonyms(&[same("log.remote.copy.lag.bytes")])
    .since(TIERING_LEVEL),
    Key::new(
        "remote.copy.lag.ms",
        Long,
        Some("0"),
        Topic,
        AtLeast(-1),
        Honoured("A closed segment of a tiered topic is uploaded when its newest record is this old, or earlier by remote.copy.lag.bytes; -1 for the local retention."),
    )
    .synonyms(&[same("log.remote.copy.lag.ms")])
    .since(TIERING_LEVEL),
    Key::new(
        "remote.log.copy.disable",
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Stops the uploads of a tiered topic. What is in the bucket can still be read, and expires; the local retention has to equal the total one."),
    ),
    Key::new(
        "remote.log.delete.on.disable",
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Allows remote.storage.enable to be switched off, which deletes the records that are only in the bucket."),
    ),
    Key::new(
        REMOTE_STORAGE_ENABLE,
        Boolean,
        Some("false"),
        Topic,
        Any,
        Honoured("Uploads closed segments to the bucket in ottla.remote.storage, so that the disks only need the local retention. Not for compacted topics."),
    )
    .since(TIERING_LEVEL),
    Key::new(
        "retention.bytes",
        Long,
        Some("-1"),
        Topic,
        Any,
        Honoured("Size in bytes above which the oldest segments of a partition are deleted. At least this much is kept. -1: no limit."),
    )
    .synonyms(&[same("log.retention.bytes")]),
    Key::new(
        "retention.ms",
        Long,
        Some("604800000"),
        Topic,
        AtLeast(-1),
        Honoured("Segments are deleted when all their records are older than this. -1: no limit."),
    )
    .synonyms(&[
        same("log.retention.ms"),
        minutes("log.retention.minutes"),
        hours("log.retention.hours"),
    ]),
    Key::new(
        "segment.bytes",
        Int,
        Some("1073741824"),
        Topic,
        AtLeast(1_048_576),
        Honoured("Size in bytes at which a segment is closed and a new one begins."),
    )
    .synonyms(&[same("log.segment.bytes")]),
    Key::new(
        "segment.index.bytes",
        Int,
        Some("10485760"),
        Topic,
        AtLeast(4),
        Honoured("Size in bytes of an index at which its segment is closed and a new one begins."),
    )
    .synonyms(&[same("log.index.size.max.bytes")]),
    Key::new(
        "segment.jitter.ms",
        Long,
        Some("0"),
        Topic,
        AtLeast(0),
        Honoured("Up to this much is subtracted from segment.ms, at random, so that partitions do not all begin new segments simultaneously."),
    )
    .synonyms(&[same("log.roll.jitter.ms"), hours("log.roll.jitter.hours")]),
    Key::new(
        "segment.ms",
        Long,
        Some("604800000"),
        Topic,
        AtLeast(1),
        Honoured("Age at which a segment is closed and a new one begins."),
    )
    .synonyms(&[same("log.roll.ms"), hours("log.roll.hours")]),
    Key::new("unclean.leader.election.enable", Boolean, Some("false"), Topic, Any, Honoured("Whether a replica that is not in sync may become the leader if no other can. Records may be lost then."))
        .synonyms(&[same("unclean.leader.election.enable")]),
];
