//! Bugs that are planted on purpose, one at a time, to check that the simulation catches them. Only with the feature
//! `planted-bugs`, which no released build has; without it, none of this is compiled in.

/// The bugs that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// Data in memory counts as durable.
    AckBeforeSync,
    /// Recovery cuts the last whole batch.
    RecoveryCuts,
    /// Opening a log forgets its idempotent producers.
    ProducersForgotten,
    /// A producer snapshot holds only the last batch of each producer, as Kafka's does.
    EarlierBatchesForgotten,
    /// A sync that began before a truncation makes later data count as durable.
    SyncCoversCut,
    /// The cleaner removes the last value of a key, and keeps those before it.
    CleanerForgets,
    /// A replica that begins at its leader's start does not learn the producers of what was deleted.
    DeletedProducersUnknown,
    /// The last stable offset ignores open transactions.
    StableIgnoresOpen,
    /// The last stable offset passes a transaction whose marker is not committed.
    StablePassesMarker,
    /// Aborted transactions are missing from the index after a truncation or a recovery.
    AbortForgotten,
    /// An entry of the journal begins behind the end of what is durable.
    JournalLeavesGap,
    /// Replay writes entries that a void entry has cancelled.
    ReplayIgnoresVoid,
    /// A file of the journal is removed or recycled before its segments are synced.
    JournalDroppedEarly,
    /// A file of the journal is recycled while its batches are still in write buffers.
    JournalRecycledEarly,
    /// Replay takes frames of a file's earlier use for its own.
    StaleFrameReplayed,
    /// Offsets count as durable before the journal is synced.
    AckBeforeJournalSync,
    /// Recovery from a resume point knows only the producers that have written since.
    ResumeForgetsProducers,
    /// A move between log directories does not sync the segments that it copies.
    MovedUnsynced,
    /// A log keeps the producers of another cluster when its copy has ended.
    CopiedProducersKept,
    /// Segments leave a full disk without a snapshot of their producers.
    RemovedWithoutSnapshot,
    /// A frame of the journal counts as durable while an earlier one is still in flight.
    AckBeforeEarlierFrames,
}

#[cfg(feature = "planted-bugs")]
mod chosen {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::Bug;

    const NONE: u8 = u8::MAX;
    static CHOSEN: AtomicU8 = AtomicU8::new(NONE);

    /// Plants a bug in the whole process; `None` removes it.
    pub fn plant(bug: Option<Bug>) {
        CHOSEN.store(bug.map_or(NONE, |bug| bug as u8), Ordering::Relaxed);
    }

    /// Whether that bug is planted.
    #[must_use]
    pub fn planted(bug: Bug) -> bool {
        CHOSEN.load(Ordering::Relaxed) == bug as u8
    }
}

#[cfg(feature = "planted-bugs")]
pub use chosen::{plant, planted};

/// Always false.
#[cfg(not(feature = "planted-bugs"))]
#[must_use]
pub const fn planted(_: Bug) -> bool {
    false
}
