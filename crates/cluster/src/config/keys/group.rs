//! Keys of a consumer, share or streams group.

use super::super::Check::{Any, AtLeast, DeadLetterTopic, OneOf};
use super::super::Scope::Group;
use super::super::Status::Honoured;
use super::super::Type::{Boolean, Int, Text};
use super::reasons::{NO_OFFLOAD, NO_WARMUP, ONE_TASK_ASSIGNOR};
use super::{broker, same};
use crate::config::{Check, Key, KeyDef, OffsetReset};

keys! {
    pub const CONSUMER_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "consumer.assignment.interval.ms", Group, &[same(broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS)],
        Honoured("Minimum time between two target assignments."),
    ).min(broker::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS).max(broker::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS);
    pub const CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::overriding("consumer.assignor.offload.enable", Group, &[same(broker::GROUP_CONSUMER_ASSIGNOR_OFFLOAD_ENABLE)], NO_OFFLOAD);
    pub const CONSUMER_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "consumer.heartbeat.interval.ms", Group, &[same(broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS)],
        Honoured("Interval between the heartbeats of a member."),
    ).min(broker::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS).max(broker::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS);
    pub const CONSUMER_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::overriding(
        "consumer.session.timeout.ms", Group, &[same(broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS)],
        Honoured("A member is removed after this time without a heartbeat."),
    ).min(broker::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS).max(broker::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS);
    pub const ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE: Key<bool> = KeyDef::new(
        "errors.deadletterqueue.copy.record.enable", Boolean, Some("false"), Group, Any,
        Honoured("Whether a dead letter has the key and value of its record, and not only headers that say where it is. Everybody who may read the dead-letter topic then sees them."),
    );
    pub const ERRORS_DEADLETTERQUEUE_TOPIC_NAME: Key<Option<String>> = KeyDef::new(
        "errors.deadletterqueue.topic.name", Text, None, Group, DeadLetterTopic,
        Honoured("The topic that gets a dead letter for each record that a share group rejects or gives up. If it is unset, that is dlq.GROUP. If it is empty, such records are dropped."),
    ).differs_from_kafka(Some(""));
    pub const OTTLA_SHARE_RETRY_BACKOFF_MAX_MS: Key<i32> = KeyDef::new(
        "ottla.share.retry.backoff.max.ms", Int, Some("5000"), Group, AtLeast(0),
        Honoured("The longest delay of a record that a share consumer has released. If the group sets ottla.share.retry.backoff.ms, the maximum must be at least that value, and its default is 60000."),
    );
    pub const OTTLA_SHARE_RETRY_BACKOFF_MS: Key<i32> = KeyDef::new(
        "ottla.share.retry.backoff.ms", Int, Some("1000"), Group, AtLeast(0),
        Honoured("How long a record that a share consumer has released waits for its second delivery. The delay doubles with each further delivery. 0 for none."),
    );
    pub const SHARE_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "share.assignment.interval.ms", Group, &[same(broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS)],
        Honoured("Minimum time between two target assignments."),
    ).min(broker::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS).max(broker::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS);
    pub const SHARE_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::overriding("share.assignor.offload.enable", Group, &[same(broker::GROUP_SHARE_ASSIGNOR_OFFLOAD_ENABLE)], NO_OFFLOAD);
    pub const SHARE_AUTO_OFFSET_RESET: Key<OffsetReset> = KeyDef::new(
        "share.auto.offset.reset", Text, Some("latest"), Group, Check::OffsetReset,
        Honoured("Where a share group begins in a partition: latest, earliest, or by_duration:PT1H for records of the last hour."),
    );
    pub const SHARE_DELIVERY_COUNT_LIMIT: Key<i32> = KeyDef::overriding(
        "share.delivery.count.limit", Group, &[same(broker::GROUP_SHARE_DELIVERY_COUNT_LIMIT)],
        Honoured("How often a record is delivered to a share group before it is given up."),
    ).check(AtLeast(2)).min(broker::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT).max(broker::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT);
    pub const SHARE_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "share.heartbeat.interval.ms", Group, &[same(broker::GROUP_SHARE_HEARTBEAT_INTERVAL_MS)],
        Honoured("Interval between the heartbeats of a member."),
    ).min(broker::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS).max(broker::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS);
    pub const SHARE_ISOLATION_LEVEL: Key<String> = KeyDef::new(
        "share.isolation.level", Text, Some("read_committed"), Group, OneOf(&["read_committed", "read_uncommitted"]),
        Honoured("With read_committed, a share group gets no records of open or aborted transactions."),
    ).differs_from_kafka(Some("read_uncommitted"));
    pub const SHARE_PARTITION_MAX_RECORD_LOCKS: Key<i32> = KeyDef::overriding(
        "share.partition.max.record.locks", Group, &[same(broker::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS)],
        Honoured("How many records a share group may get beyond the first one that it has not finished, in each partition."),
    )
    .check(AtLeast(100))
    .min(broker::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS)
    .max(broker::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS);
    pub const SHARE_RECORD_LOCK_DURATION_MS: Key<i32> = KeyDef::overriding(
        "share.record.lock.duration.ms", Group, &[same(broker::GROUP_SHARE_RECORD_LOCK_DURATION_MS)],
        Honoured("How long a record stays locked for the share consumer that got it."),
    ).check(AtLeast(1000)).min(broker::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS).max(broker::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS);
    pub const SHARE_RENEW_ACKNOWLEDGE_ENABLE: Key<bool> = KeyDef::new(
        "share.renew.acknowledge.enable", Boolean, Some("true"), Group, Any,
        Honoured("Whether share consumers may renew their locks."),
    );
    pub const SHARE_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::overriding(
        "share.session.timeout.ms", Group, &[same(broker::GROUP_SHARE_SESSION_TIMEOUT_MS)],
        Honoured("A member is removed after this time without a heartbeat."),
    ).min(broker::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS).max(broker::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS);
    pub const STREAMS_ACCEPTABLE_RECOVERY_LAG: Key<i64> = KeyDef::overriding(
        "streams.acceptable.recovery.lag", Group, &[same(broker::GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG)],
        Honoured("Told to members of streams groups: the lag up to which a task's state counts as caught up."),
    );
    pub const STREAMS_ASSIGNMENT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "streams.assignment.interval.ms", Group, &[same(broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS)],
        Honoured("Minimum time between two assignments of a streams group."),
    ).min(broker::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS).max(broker::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS);
    pub const STREAMS_ASSIGNOR_NAME: Key<Option<String>> =
        KeyDef::new("streams.assignor.name", Text, None, Group, OneOf(&["sticky"]), ONE_TASK_ASSIGNOR);
    pub const STREAMS_ASSIGNOR_OFFLOAD_ENABLE: Key<bool> =
        KeyDef::overriding("streams.assignor.offload.enable", Group, &[same(broker::GROUP_STREAMS_ASSIGNOR_OFFLOAD_ENABLE)], NO_OFFLOAD);
    pub const STREAMS_HEARTBEAT_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "streams.heartbeat.interval.ms", Group, &[same(broker::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS)],
        Honoured("How often the members of a streams group send heartbeats."),
    ).min(broker::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS).max(broker::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS);
    pub const STREAMS_INITIAL_REBALANCE_DELAY_MS: Key<i32> = KeyDef::overriding(
        "streams.initial.rebalance.delay.ms", Group, &[same(broker::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS)],
        Honoured("How long the first assignment of an empty streams group waits for further members."),
    );
    pub const STREAMS_NUM_STANDBY_REPLICAS: Key<i32> = KeyDef::overriding(
        "streams.num.standby.replicas", Group, &[same(broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS)],
        Honoured("Standby replicas of each task that has state."),
    ).max(broker::GROUP_STREAMS_MAX_STANDBY_REPLICAS);
    pub const STREAMS_NUM_WARMUP_REPLICAS: Key<i32> = KeyDef::overriding(
        "streams.num.warmup.replicas", Group, &[same(broker::GROUP_STREAMS_NUM_WARMUP_REPLICAS)],
        NO_WARMUP,
    ).max(broker::GROUP_STREAMS_MAX_WARMUP_REPLICAS);
    pub const STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Key<String> = KeyDef::overriding(
        "streams.rack.aware.assignment.tags", Group, &[same(broker::GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS)],
        Honoured("Client tags that members of a streams group are told to set. The assignor does not use them."),
    );
    pub const STREAMS_SESSION_TIMEOUT_MS: Key<i32> = KeyDef::overriding(
        "streams.session.timeout.ms", Group, &[same(broker::GROUP_STREAMS_SESSION_TIMEOUT_MS)],
        Honoured("A member of a streams group is removed after this long without a heartbeat."),
    ).min(broker::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS).max(broker::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS);
    pub const STREAMS_TASK_OFFSET_INTERVAL_MS: Key<i32> = KeyDef::overriding(
        "streams.task.offset.interval.ms", Group, &[same(broker::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS)],
        Honoured("How often the members of a streams group report how far their state has got."),
    ).min(broker::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS);
}
