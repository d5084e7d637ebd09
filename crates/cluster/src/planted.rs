//! Bugs planted on purpose, one at a time, to check that the simulation catches them. Without the feature `planted-bugs`, which no
//! release has, none of this is compiled in.

/// The bugs that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// A follower truncates to its high watermark instead of to where the logs diverge.
    TruncateToHighWatermark,
    /// A partition that is on the ready list of a fetch session already does not wake the fetch.
    WakeUpLost,
    /// A new leader treats its whole log as committed.
    WatermarkOnLeaderChange,
    /// A follower is proposed for the ISR before it has caught up.
    JoinsBehind,
    /// A report of what is on disk counts before the logs have been compared.
    ReportBeforeMatch,
    /// The high watermark does not wait for proposed members of the ISR.
    CommittedIsrOnly,
    /// The controller accepts an ISR that is based on an older partition epoch.
    StaleIsrEpoch,
    /// A broker that registers with an empty disk stays in its ISRs.
    WipedReplicaElected,
    /// A replica stays eligible although its broker lost acknowledged records that were only in memory.
    ForgetfulReplicaEligible,
    /// A leader that has lost records accepts no objection from the followers that have them.
    ShortLeaderKept,
    /// A replica stays in sync or eligible although its log directory was restored from an old copy.
    StaleDirectoryTrusted,
    /// Any live replica is elected, in sync or not.
    UncleanElection,
    /// Records are acknowledged as soon as they are appended.
    AcknowledgedEarly,
    /// A controller answers before its decision is committed, and is then deposed.
    AnsweredUncommitted,
    /// A replica removes tombstones without waiting until the others have compacted that far.
    TombstonesRemovedAlone,
    /// A follower accepts batches with wrong checksums.
    ChecksumsIgnored,
    /// A leader that finds damage in its log continues to lead.
    DamageKept,
    /// A damaged follower discards its log at once, although the leader may be damaged, too.
    RepairDiscardsFirst,
    /// DeleteRecords is answered before the followers have deleted.
    DeletedHereOnly,
    /// A cancelled reassignment removes a new replica although too few others have everything that is committed.
    CancelDropsEligible,
    /// Markers are sent before the decision to commit or abort is stored.
    MarkersBeforePrepare,
    /// A coordinator that loads a decided transaction does not write its markers.
    PrepareNotResumed,
    /// A transaction is completed although one of its markers has failed.
    FailedMarkerIgnored,
    /// A transaction stays open beyond its timeout.
    TimeoutNeverAborts,
    /// A transaction of the new protocol ends without a new epoch.
    EpochNotRaised,
    /// Transactional batches and markers are committed from memory on topics with `ottla.durability=replicated`.
    TransactionsUnsynced,
    /// A batch opens a transaction although a marker of its producer has come since it was verified.
    GuardIgnoresMarker,
    /// A group keeps the offsets of an aborted transaction.
    AbortedOffsetsKept,
    /// A coordinator that loads its log skips the records of ongoing transactions.
    OngoingForgotten,
    /// A member of a consumer group gets a partition that another has yet to revoke.
    AssignedBeforeRevoked,
    /// A new leader of a share partition takes acknowledged records behind the start offset for available ones.
    AcknowledgementsForgotten,
    /// The share coordinator takes writes from a leader that a later one has replaced.
    ShareLeaderNotFenced,
    /// A copy that sends batches again is told that they are committed because the leader has them.
    RepeatedCopyAnsweredEarly,
    /// A closed partition takes the batches of a run that a later claim has fenced.
    FencedCopyAppends,
    /// Local retention of a tiered topic removes segments that are not uploaded.
    RemovedBeforeUpload,
    /// A replica removes uploaded segments without having read the manifest itself.
    RemovedUnconfirmed,
    /// An upload is committed although a write to the bucket has failed.
    FailedUploadCommitted,
    /// The controller takes an upload from a deposed leader, or one that builds on an earlier manifest.
    UploadNotFenced,
    /// A sweep also removes the files of an upload that may still be committed.
    SweepTakesPending,
    /// A leader serves although its log does not continue what is uploaded.
    BucketIgnored,
    /// An object does not list the aborted transactions whose markers lie behind it.
    CrossingAbortsForgotten,
    /// A cluster on restored disks takes a later owner mark for its own, since it knows the process that has written it.
    LaterMarkAccepted,
    /// A cluster that has just started renews the owner mark without waiting for a running original to do so.
    CloneDoesNotWait,
    /// After a claim, a sweep removes the files of the other history.
    SweepIgnoresClaim,
    /// A leader with `min.insync.replicas=1` commits alone although a replica has only left the ISR for being slow.
    CommitsAloneWhenDegraded,
    /// A slow replica leaves an ISR that has only one other member.
    DegradedBelowTwo,
    /// The controller ignores reports of brokers that cannot reach each other.
    BrokenLinksIgnored,
    /// A leader that knows that it was replaced keeps accepting writes, and naming itself as leader.
    ReplacedLeaderServes,
    /// A leader names its successor although that lacks records which were acknowledged with `acks=1`.
    HandoverIgnoresLogs,
    /// A leader that was stalled acknowledges `acks=1` before it has confirmed that it still leads.
    StalledLeaderAcknowledges,
    /// A broker follows a jump of its wall clock until the next comparison with the other brokers.
    ClockJumpTrusted,
    /// A leader accepts a batch of an unknown producer although an earlier one may still be on its way through an entry.
    ForwardedBatchOvertaken,
    /// A leader sends references to batches of its earlier leadership, which it may have truncated since.
    ReferencesOutliveLeadership,
    /// A leader sends references to relayed batches without the direct batches between them.
    ReferencesSkipBatches,
    /// An entry sends its unanswered batches again when its link to the leader breaks.
    ForwardedBatchSentAgain,
}

#[cfg(feature = "planted-bugs")]
mod chosen {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::Bug;

    const NONE: u8 = u8::MAX;
    static CHOSEN: AtomicU8 = AtomicU8::new(NONE);

    /// Plants `bug` in the whole process; `None` removes the planted one.
    pub fn plant(bug: Option<Bug>) {
        CHOSEN.store(bug.map_or(NONE, |bug| bug as u8), Ordering::Relaxed);
    }

    /// Whether `bug` is planted.
    #[must_use]
    pub fn planted(bug: Bug) -> bool {
        CHOSEN.load(Ordering::Relaxed) == bug as u8
    }
}

#[cfg(feature = "planted-bugs")]
pub use chosen::{plant, planted};

/// Always false without the feature.
#[cfg(not(feature = "planted-bugs"))]
#[must_use]
pub const fn planted(_: Bug) -> bool {
    false
}
