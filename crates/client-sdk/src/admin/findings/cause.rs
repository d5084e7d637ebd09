//! The causes of all findings.

use std::fmt;

/// What is wrong with a group or a topic. [`Admin::diagnose_group`](crate::Admin::diagnose_group) reports the causes up to
/// [`Cause::DeadLettersBlocked`], of which the most pressing come first. The commands `ottla group why` and `ottla topic why` report all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// A client may not use the group.
    GroupDenied,
    /// The coordinator rejects a consumer's attempts to join or to commit.
    MemberRefused,
    /// A topic does not exist.
    TopicMissing,
    /// A client may not read a topic.
    TopicDenied,
    /// A partition has no leader: one that the group reads, or the one that stores it.
    NoLeader,
    /// Too few replicas are in sync to store records, or the state of groups or transactions.
    TooFewReplicas,
    /// A client makes the group rebalance again and again.
    EndlessRebalances,
    /// An offset is before the start of the log, or beyond its end.
    OffsetOutOfRange,
    /// Readers wait behind a transaction.
    OpenTransaction,
    /// A member has closed its connections or sends no heartbeats, and keeps its partitions until its session expires.
    MemberDisconnected,
    /// A member stays in the group, but does not ask for the records that wait for it.
    NotFetching,
    /// The group began at the end of a topic, and nothing was written since.
    StartedAtEnd,
    /// A member reads, but does not commit.
    NotCommitting,
    /// A quota slows a member down.
    Throttled,
    /// No partition is left for some members.
    MoreMembersThanPartitions,
    /// Records wait, but the group has no members and has not committed for a minute.
    NobodyReads,
    /// A client has looked for the group and does not join it, or its members subscribe to no topic.
    NoSubscription,
    /// The group was unused for `offsets.retention.minutes`, and was deleted with its committed offsets.
    OffsetsExpired,
    /// The group waits for the committed offsets that a restore or a migration stores when it ends.
    OffsetsPending,
    /// Records of a share group cannot be finished, because their dead letters cannot be written.
    DeadLettersBlocked,
    /// The metadata quorum is lost.
    NoController,
    /// A committed offset does not advance, although there are unread records.
    StandsStill,
    /// Members keep restarting, and the group has never committed.
    RestartsWithoutCommit,
    /// A share group gets the same records repeatedly.
    Redelivered,
    /// A share group has dead letters that have not been replayed.
    DeadLetters,
    /// A group reads more slowly than its topic is written.
    FallsBehind,
    /// Retention is about to delete unread records.
    RetentionNears,
    /// Retention has deleted unread records.
    OvertakenByRetention,
    /// A committed offset has jumped over unread records.
    RecordsSkipped,
    /// A committed offset has jumped back.
    OffsetRewound,
    /// A committed offset keeps jumping back.
    OffsetGoesBack,
    /// Added partitions have no member and no committed offset.
    NewPartitionsUnassigned,
    /// A group has started at the end of added partitions.
    NewPartitionsSkipped,
    /// An internal topic of Kafka Streams has the wrong number of partitions.
    InternalTopicMismatch,
    /// A topic is read-only because of a migration, a mirror or a restore.
    ClosedByCopy,
    /// Writes to a topic are waiting to be committed.
    WritesStalled,
    /// Brokers have rejected writes to a topic.
    ProducerRefused,
    /// The newest records of a topic are aborted.
    OnlyAborted,
    /// All records of a topic have been deleted.
    RecordsDeleted,
    /// A topic has replicas on a slow broker.
    SlowBroker,
    /// A topic has replicas on a broker with a broken link.
    BrokenLink,
    /// A topic has replicas on a saturated disk.
    DiskSaturated,
    /// A size limit deletes nothing, because segments are larger.
    SegmentTooLarge,
    /// Records go to a topic with a similar name.
    SimilarTopic,
    /// A topic has had no record for a minute.
    NobodyWrites,
    /// An application creates a producer for every few records.
    ShortLivedProducers,
    /// A quota slows a producer down.
    ProducerThrottled,
    /// One partition gets most of a topic's records.
    HotPartition,
    /// The write rate of a topic has dropped.
    WritesDropped,
    /// The write rate of a topic has surged.
    WritesSurged,
    /// The same records of a topic are read repeatedly.
    ReadRepeatedly,
    /// Brokers have returned errors to the application of a group that does not advance.
    ClientErrors,
    /// A producer cannot write because its transactional id has expired.
    TransactionalIdExpired,
    /// Producers of a relayed topic are limited by their five requests in flight.
    InFlightLimit,
}

impl Cause {
    /// A name for programs, such as `topic-missing`, which does not change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Cause::GroupDenied => "group-denied",
            Cause::MemberRefused => "member-refused",
            Cause::TopicMissing => "topic-missing",
            Cause::TopicDenied => "topic-denied",
            Cause::NoLeader => "no-leader",
            Cause::TooFewReplicas => "too-few-replicas",
            Cause::EndlessRebalances => "endless-rebalances",
            Cause::OffsetOutOfRange => "offset-out-of-range",
            Cause::OpenTransaction => "open-transaction",
            Cause::MemberDisconnected => "member-disconnected",
            Cause::NotFetching => "not-fetching",
            Cause::StartedAtEnd => "started-at-end",
            Cause::NotCommitting => "not-committing",
            Cause::Throttled => "throttled",
            Cause::MoreMembersThanPartitions => "more-members-than-partitions",
            Cause::NobodyReads => "nobody-reads",
            Cause::NoSubscription => "no-subscription",
            Cause::OffsetsExpired => "offsets-expired",
            Cause::OffsetsPending => "offsets-pending",
            Cause::DeadLettersBlocked => "dead-letters-blocked",
            Cause::NoController => "no-controller",
            Cause::StandsStill => "stands-still",
            Cause::RestartsWithoutCommit => "restarts-without-commit",
            Cause::Redelivered => "redelivered",
            Cause::DeadLetters => "dead-letters",
            Cause::FallsBehind => "falls-behind",
            Cause::RetentionNears => "retention-nears",
            Cause::OvertakenByRetention => "overtaken-by-retention",
            Cause::RecordsSkipped => "records-skipped",
            Cause::OffsetRewound => "offset-rewound",
            Cause::OffsetGoesBack => "offset-goes-back",
            Cause::NewPartitionsUnassigned => "new-partitions-unassigned",
            Cause::NewPartitionsSkipped => "new-partitions-skipped",
            Cause::InternalTopicMismatch => "internal-topic-mismatch",
            Cause::ClosedByCopy => "closed-by-copy",
            Cause::WritesStalled => "writes-stalled",
            Cause::ProducerRefused => "producer-refused",
            Cause::OnlyAborted => "only-aborted",
            Cause::RecordsDeleted => "records-deleted",
            Cause::SlowBroker => "slow-broker",
            Cause::BrokenLink => "broken-link",
            Cause::DiskSaturated => "disk-saturated",
            Cause::InFlightLimit => "in-flight-limit",
            Cause::SegmentTooLarge => "segment-too-large",
            Cause::SimilarTopic => "similar-topic",
            Cause::NobodyWrites => "nobody-writes",
            Cause::ShortLivedProducers => "short-lived-producers",
            Cause::ProducerThrottled => "producer-throttled",
            Cause::HotPartition => "hot-partition",
            Cause::WritesDropped => "writes-dropped",
            Cause::WritesSurged => "writes-surged",
            Cause::ReadRepeatedly => "read-repeatedly",
            Cause::ClientErrors => "client-errors",
            Cause::TransactionalIdExpired => "transactional-id-expired",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
