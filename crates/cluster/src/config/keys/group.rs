//! Keys of a consumer, share or streams group.

use super::super::Check::{Any, AtLeast, DeadLetterTopic, OffsetReset, OneOf};
use super::super::Scope::Group;
use super::super::Status::Honoured;
use super::super::Type::{Boolean, Int, List, Long, Text};
use super::reasons::{NO_OFFLOAD, NO_WARMUP, ONE_TASK_ASSIGNOR};
use super::same;
use crate::config::Key;
use crate::features::SHARE_BACKOFF_LEVEL;

/// The keys, sorted by name.
pub(super) const GROUP: &[Key] = &[
    Key::new(
        "consumer.assignment.interval.ms",
        Int,
        Some("1000"),
        Group,
        AtLeast(0),
        Honoured("Minimum time between two target assignments."),
    )
    .synonyms(&[same("group.consumer.assignment.interval.ms")]),
    Key::new("consumer.assignor.offload.enable", Boolean, Some("true"), Group, Any, NO_OFFLOAD)
        .synonyms(&[same("group.consumer.assignor.offload.enable")]),
    Key::new(
        "consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Group,
        AtLeast(1),
        Honoured("Interval between the heartbeats of a member."),
    )
    .synonyms(&[same("group.consumer.heartbeat.interval.ms")]),
    Key::new(
        "consumer.session.timeout.ms",
        Int,
        Some("45000"),
        Group,
        AtLeast(1),
        Honoured("A member is removed after this time without a heartbeat."),
    )
    .synonyms(&[same("group.consumer.session.timeout.ms")]),
    Key::new(
        "errors.deadletterqueue.copy.record.enable",
        Boolean,
        Some("false"),
        Group,
        Any,
        Honoured("Whether a dead letter has the key and value of its record, and not only headers that say where it is."),
    ),
    Key::new(
        "errors.deadletterqueue.topic.name",
        Text,
        Some(""),
        Group,
        DeadLetterTopic,
        Honoured("The topic that gets a dead letter for each record that a share group rejects or gives up. Empty for none."),
    ),
    Key::new(
        "ottla.share.retry.backoff.max.ms",
        Int,
        Some("60000"),
        Group,
        AtLeast(0),
        Honoured("The longest delay of a record that a share consumer has released. It must be at least ottla.share.retry.backoff.ms."),
    )
    .since(SHARE_BACKOFF_LEVEL),
    Key::new(
        "ottla.share.retry.backoff.ms",
        Int,
        Some("0"),
        Group,
        AtLeast(0),
        Honoured("How long a record that a share consumer has released waits for its second delivery. The delay doubles with each further delivery. 0 for none."),
    )
    .since(SHARE_BACKOFF_LEVEL),
    Key::new("share.assignment.interval.ms", Int, Some("1000"), Group, AtLeast(0), Honoured("Minimum time between two target assignments."))
        .synonyms(&[same("group.share.assignment.interval.ms")]),
    Key::new("share.assignor.offload.enable", Boolean, Some("true"), Group, Any, NO_OFFLOAD).synonyms(&[same("group.share.assignor.offload.enable")]),
Key::new("share.auto.offset.reset", Text, Some("latest"), Group, OffsetReset, Honoured("Where a share group begins in a partition: latest, earliest, or by_duration:PT1H for records of the last hour.")),
    Key::new("share.delivery.count.limit", Int, Some("5"), Group, AtLeast(2), Honoured("How often a record is delivered to a share group before it is given up."))
        .synonyms(&[same("group.share.delivery.count.limit")]),
    Key::new("share.heartbeat.interval.ms", Int, Some("5000"), Group, AtLeast(1), Honoured("Interval between the heartbeats of a member."))
        .synonyms(&[same("group.share.heartbeat.interval.ms")]),
    Key::new("share.isolation.level", Text, Some("read_uncommitted"), Group, OneOf(&["read_committed", "read_uncommitted"]), Honoured("With read_committed, a share group gets no records of open or aborted transactions.")),
    Key::new("share.partition.max.record.locks", Int, Some("2000"), Group, AtLeast(100), Honoured("How many records a share group may get beyond the first one that it has not finished, in each partition."))
        .synonyms(&[same("group.share.partition.max.record.locks")]),
    Key::new("share.record.lock.duration.ms", Int, Some("30000"), Group, AtLeast(1000), Honoured("How long a record stays locked for the share consumer that got it."))
        .synonyms(&[same("group.share.record.lock.duration.ms")]),
    Key::new("share.renew.acknowledge.enable", Boolean, Some("true"), Group, Any, Honoured("Whether share consumers may renew their locks.")),
    Key::new("share.session.timeout.ms", Int, Some("45000"), Group, AtLeast(1), Honoured("A member is removed after this time without a heartbeat."))
        .synonyms(&[same("group.share.session.timeout.ms")]),
    Key::new(
        "streams.acceptable.recovery.lag",
        Long,
        Some("10000"),
        Group,
        AtLeast(0),
        Honoured(
            "Told to members of streams groups: the lag up to which a task's state counts as caught up.",
        ),
    )
    .synonyms(&[same("group.streams.acceptable.recovery.lag")]),
    Key::new(
        "streams.assignment.interval.ms",
        Int,
        Some("1000"),
        Group,
        AtLeast(0),
        Honoured("Minimum time between two assignments of a streams group."),
    )
    .synonyms(&[same("group.streams.assignment.interval.ms")]),
    Key::new("streams.assignor.name", Text, None, Group, OneOf(&["sticky"]), ONE_TASK_ASSIGNOR),
    Key::new("streams.assignor.offload.enable", Boolean, Some("true"), Group, Any, NO_OFFLOAD)
        .synonyms(&[same("group.streams.assignor.offload.enable")]),
    Key::new(
        "streams.heartbeat.interval.ms",
        Int,
        Some("5000"),
        Group,
        AtLeast(1),
        Honoured("How often the members of a streams group send heartbeats."),
    )
    .synonyms(&[same("group.streams.heartbeat.interval.ms")]),
    Key::new(
        "streams.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        Group,
        AtLeast(0),
        Honoured("How long the first assignment of an empty streams group waits for further members."),
    )
    .synonyms(&[same("group.streams.initial.rebalance.delay.ms")]),
    Key::new(
        "streams.num.standby.replicas",
        Int,
        Some("0"),
        Group,
        AtLeast(0),
        Honoured("Standby replicas of each task that has state."),
    )
    .synonyms(&[same("group.streams.num.standby.replicas")]),
    Key::new("streams.num.warmup.replicas", Int, Some("2"), Group, AtLeast(0), NO_WARMUP)
        .synonyms(&[same("group.streams.num.warmup.replicas")]),
    Key::new(
        "streams.rack.aware.assignment.tags",
        List,
        Some(""),
        Group,
        Any,
        Honoured(
            "Client tags that members of a streams group are told to set. The assignor does not use them.",
        ),
    )
    .synonyms(&[same("group.streams.rack.aware.assignment.tags")]),
    Key::new(
        "streams.session.timeout.ms",
        Int,
        Some("45000"),
        Group,
        AtLeast(1),
        Honoured("A member of a streams group is removed after this long without a heartbeat."),
    )
    .synonyms(&[same("group.streams.session.timeout.ms")]),
    Key::new(
        "streams.task.offset.interval.ms",
        Int,
        Some("60000"),
        Group,
        AtLeast(1),
        Honoured("How often the members of a streams group report how far their state has got."),
    )
    .synonyms(&[same("group.streams.task.offset.interval.ms")]),
];
