//! Defects that tests switch on, to show that the simulation detects them. Other builds do not contain them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    IgnoredPosition,
    TrustedProperty,
    OldFilesCommitted,
    RolledBackFilesReused,
    UnconfirmedVersion,
    DeletedRowsMerged,
    RemovedFilesMerged,
    OnlyCurrentFilesKept,
    PendingFilesDeleted,
    IgnoredTruncation,
    IgnoredSnapshot,
    StaleIndex,
    UnorderedPartitions,
    IgnoredTombstoneExpiry,
    IgnoredRollback,
    DeletedRowsRetyped,
}

#[cfg(test)]
thread_local! {
    pub static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    #[cfg(test)]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    #[cfg(not(test))]
    pub const fn is_planted(self) -> bool {
        false
    }
}
