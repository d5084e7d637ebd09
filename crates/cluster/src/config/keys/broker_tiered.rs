//! Keys of a broker about tiered storage.

use std::time::Duration;

use super::super::Check::{Any, AtLeast, Between};
use super::super::Scope::{ClusterWide, ReadOnly};
use super::super::Status::{Honoured, NotUsed};
use super::super::Type::{Boolean, Int, Long, Text};
use super::reasons::{NO_THREADS, NO_TIER_PLUGIN, NO_TIER_TOPIC, NO_WINDOWS};
use crate::config::{ByteRate, Key, KeyDef};

keys! {
    pub const FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE: Key<bool> = KeyDef::new(
        "follower.fetch.last.tiered.offset.enable", Boolean, Some("false"), ClusterWide, Any,
        NotUsed("a new replica copies all that its leader has on disk"),
    );
    pub const LOG_LOCAL_RETENTION_BYTES: Key<i64> =
        KeyDef::new("log.local.retention.bytes", Long, Some("-2"), ClusterWide, AtLeast(-2), Honoured("Default of local.retention.bytes."));
    pub const LOG_LOCAL_RETENTION_MS: Key<i64> =
        KeyDef::new("log.local.retention.ms", Long, Some("-2"), ClusterWide, AtLeast(-2), Honoured("Default of local.retention.ms."));
    pub const LOG_REMOTE_COPY_LAG_BYTES: Key<i64> =
        KeyDef::new("log.remote.copy.lag.bytes", Long, Some("-1"), ClusterWide, AtLeast(-1), Honoured("Default of remote.copy.lag.bytes."));
    pub const LOG_REMOTE_COPY_LAG_MS: Key<i64> =
        KeyDef::new("log.remote.copy.lag.ms", Long, Some("0"), ClusterWide, AtLeast(-1), Honoured("Default of remote.copy.lag.ms."));
    pub const OTTLA_LOCAL_RETENTION_DISK_PERCENT: Key<u32> = KeyDef::new(
        "ottla.local.retention.disk.percent", Int, Some("85"), ClusterWide, Between(0, 100),
        Honoured("When a disk is fuller than this, uploaded segments of tiered topics are removed from it before their local retention ends, oldest first. 100: never."),
    );
    pub const OTTLA_REMOTE_STORAGE: Key<Option<String>> = KeyDef::new(
        "ottla.remote.storage", Text, None, ReadOnly, Any,
        Honoured("Where tiered topics are kept: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, or `file:///DIRECTORY` that all brokers share. Needs remote.log.storage.system.enable."),
    );
    pub const REMOTE_FETCH_MAX_WAIT_MS: Key<Duration> = KeyDef::new(
        "remote.fetch.max.wait.ms", Int, Some("500"), ClusterWide, AtLeast(1),
        Honoured("How long a fetch waits for records from the bucket. The read goes on, and a later fetch gets its result."),
    );
    pub const REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: Key<Duration> = KeyDef::new(
        "remote.list.offsets.request.timeout.ms", Long, Some("30000"), ClusterWide, AtLeast(1),
        Honoured("How long a lookup by time waits for the bucket, unless the request has a timeout of its own."),
    );
    pub const REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES: Key<i64> = KeyDef::new(
        "remote.log.index.file.cache.total.size.bytes", Long, Some("1073741824"), ClusterWide, Any,
        NotUsed("nothing from the bucket is cached on disk"),
    );
    pub const REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE: Key<i32> =
        KeyDef::new("remote.log.manager.copier.thread.pool.size", Int, Some("10"), ClusterWide, Any, NO_THREADS);
    pub const REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: Key<i64> = KeyDef::new(
        "remote.log.manager.copy.max.bytes.per.second", Long, Some("9223372036854775807"), ClusterWide, AtLeast(1),
        Honoured("Limits the rate at which this broker uploads to the bucket."),
    );
    pub const REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM: Key<i32> =
        KeyDef::new("remote.log.manager.copy.quota.window.num", Int, Some("11"), ReadOnly, Any, NO_WINDOWS);
    pub const REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS: Key<i32> =
        KeyDef::new("remote.log.manager.copy.quota.window.size.seconds", Int, Some("1"), ReadOnly, Any, NO_WINDOWS);
    pub const REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE: Key<i32> =
        KeyDef::new("remote.log.manager.expiration.thread.pool.size", Int, Some("10"), ClusterWide, Any, NO_THREADS);
    pub const REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: Key<ByteRate> = KeyDef::new(
        "remote.log.manager.fetch.max.bytes.per.second", Long, Some("9223372036854775807"), ClusterWide, AtLeast(1),
        Honoured("Limits the rate at which this broker reads records from the bucket."),
    );
    pub const REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM: Key<i32> =
        KeyDef::new("remote.log.manager.fetch.quota.window.num", Int, Some("11"), ReadOnly, Any, NO_WINDOWS);
    pub const REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS: Key<i32> =
        KeyDef::new("remote.log.manager.fetch.quota.window.size.seconds", Int, Some("1"), ReadOnly, Any, NO_WINDOWS);
    pub const REMOTE_LOG_MANAGER_FOLLOWER_THREAD_POOL_SIZE: Key<i32> =
        KeyDef::new("remote.log.manager.follower.thread.pool.size", Int, Some("2"), ClusterWide, Any, NO_THREADS);
    pub const REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: Key<Duration> = KeyDef::new(
        "remote.log.manager.task.interval.ms", Long, Some("30000"), ReadOnly, AtLeast(1),
        Honoured("How often tiered partitions are checked for segments to upload and objects to expire."),
    );
    pub const REMOTE_LOG_MANAGER_THREAD_POOL_SIZE: Key<i32> =
        KeyDef::new("remote.log.manager.thread.pool.size", Int, Some("2"), ReadOnly, Any, NO_THREADS);
    pub const REMOTE_LOG_METADATA_CUSTOM_METADATA_MAX_BYTES: Key<i32> =
        KeyDef::new("remote.log.metadata.custom.metadata.max.bytes", Int, Some("128"), ReadOnly, Any, NO_TIER_TOPIC);
    pub const REMOTE_LOG_METADATA_MANAGER_CLASS_NAME: Key<String> = KeyDef::new(
        "remote.log.metadata.manager.class.name", Text, Some("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"), ReadOnly, Any,
        NO_TIER_TOPIC,
    );
    pub const REMOTE_LOG_METADATA_MANAGER_CLASS_PATH: Key<Option<String>> =
        KeyDef::new("remote.log.metadata.manager.class.path", Text, None, ReadOnly, Any, NO_TIER_TOPIC);
    pub const REMOTE_LOG_METADATA_MANAGER_IMPL_PREFIX: Key<String> =
        KeyDef::new("remote.log.metadata.manager.impl.prefix", Text, Some("rlmm.config."), ReadOnly, Any, NO_TIER_TOPIC);
    pub const REMOTE_LOG_METADATA_MANAGER_LISTENER_NAME: Key<Option<String>> =
        KeyDef::new("remote.log.metadata.manager.listener.name", Text, None, ReadOnly, Any, NO_TIER_TOPIC);
    pub const REMOTE_LOG_READER_MAX_PENDING_TASKS: Key<i32> = KeyDef::new(
        "remote.log.reader.max.pending.tasks", Int, Some("100"), ReadOnly, Any,
        NotUsed("reads from the bucket are limited by their memory, not by a queue"),
    );
    pub const REMOTE_LOG_READER_THREADS: Key<i32> =
        KeyDef::new("remote.log.reader.threads", Int, Some("10"), ClusterWide, Any, NO_THREADS);
    pub const REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME: Key<Option<String>> =
        KeyDef::new("remote.log.storage.manager.class.name", Text, None, ReadOnly, Any, NO_TIER_PLUGIN);
    pub const REMOTE_LOG_STORAGE_MANAGER_CLASS_PATH: Key<Option<String>> =
        KeyDef::new("remote.log.storage.manager.class.path", Text, None, ReadOnly, Any, NO_TIER_PLUGIN);
    pub const REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX: Key<String> =
        KeyDef::new("remote.log.storage.manager.impl.prefix", Text, Some("rsm.config."), ReadOnly, Any, NO_TIER_PLUGIN);
    pub const REMOTE_LOG_STORAGE_SYSTEM_ENABLE: Key<bool> = KeyDef::new(
        "remote.log.storage.system.enable", Boolean, Some("false"), ReadOnly, Any,
        Honoured("Whether this broker uses the bucket in ottla.remote.storage. Tiering can only be switched on for a topic if all brokers do."),
    );
}
