//! Decides whether an append is sent to the catalog, is finished, or has to be given up.

use std::sync::Arc;

use super::planted::Bug;
use super::{DAY_MS, State};
use crate::columns::Change;
use crate::iceberg::manifest::ContentFile;
use crate::position::Position;

/// Older files are never committed. The deletion of unreferenced files relies on that.
pub const FILE_AGE_MS_MAX: i64 = DAY_MS;

/// A data file that is stored, but not committed.
#[derive(Clone)]
pub struct StagedFile {
    pub(crate) file: ContentFile,
    /// When the write began.
    pub(super) written_ms: i64,
}

impl StagedFile {
    pub(crate) fn is_too_old(&self, now_ms: i64) -> bool {
        now_ms - self.written_ms > FILE_AGE_MS_MAX && !Bug::OldFilesCommitted.is_planted()
    }
}

/// The rows of all records between the position of `base` and `position`.
pub struct Append {
    pub base: Arc<State>,
    pub files: Vec<StagedFile>,
    pub position: Position,
    pub columns: Option<Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The table is at the append's position.
    Committed,
    /// The writer must discard its rows, and continue from the table's position with the table's columns.
    Superseded,
}

impl Append {
    /// Returns `None` if the append has to be sent on top of `table`. `uncertain_since` is the sequence number
    /// of its first attempt with an unknown outcome.
    pub(super) fn decide(&self, table: &State, uncertain_since: Option<i64>, now_ms: i64) -> Option<Outcome> {
        assert!(
            self.files.is_empty() || self.base.position.as_ref() != Some(&self.position),
            "rows advance the position"
        );
        if !table.continues(&self.base) && !Bug::IgnoredPosition.is_planted() {
            return Some(self.outcome(table));
        }
        // If that attempt succeeded and was rolled back, expiring its snapshot deletes the files.
        let may_be_rolled_back = uncertain_since.is_some_and(|number| number < table.linear_since)
            && !Bug::RolledBackFilesReused.is_planted();
        (may_be_rolled_back || self.files.iter().any(|file| file.is_too_old(now_ms)))
            .then_some(Outcome::Superseded)
    }

    pub(super) fn outcome(&self, table: &State) -> Outcome {
        if table.position.as_ref() == Some(&self.position) { Outcome::Committed } else { Outcome::Superseded }
    }
}
