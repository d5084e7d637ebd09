//! The actions of an AlterCopies request.

/// `Action` of AlterCopies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyAction {
    /// Changes nothing.
    Describe = 0,
    /// Closes a topic, or takes a closed one over from an earlier run.
    Claim = 1,
    /// Stores a note.
    Note = 2,
    /// Ends the copy.
    Open = 3,
    /// Undoes the closing or the sealing.
    Release = 4,
    /// Stores a complete round, and shared notes.
    Round = 5,
    /// Closes a topic that has records of its own, or takes a sealed one over from an earlier run.
    Seal = 6,
    /// Makes a sealed topic a closed copy that keeps its records.
    Reclaim = 7,
    /// Replaces a sealed or claimed topic by an empty closed copy.
    Replace = 8,
    /// Replaces the problems of a copy.
    Report = 9,
    /// Shows that the run is alive.
    Heartbeat = 10,
    /// Changes settings and adds partitions, also where clients may not.
    Configure = 11,
    /// Deletes a copy.
    Discard = 12,
}

impl CopyAction {
    /// `None` for an unknown code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [
            Self::Describe,
            Self::Claim,
            Self::Note,
            Self::Open,
            Self::Release,
            Self::Round,
            Self::Seal,
            Self::Reclaim,
            Self::Replace,
            Self::Report,
            Self::Heartbeat,
            Self::Configure,
            Self::Discard,
        ];
        all.into_iter().find(|action| *action as i8 == code)
    }
}
