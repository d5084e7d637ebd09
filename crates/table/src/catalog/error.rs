//! Why a table cannot be used, and whether a person has to act.

use std::fmt::Display;

use ottla_protocol::text::printable;

pub(super) const FILE_REMEDY: &str = "restore the file, start a new table with --table NAME, or, in a \
                                      catalog, roll the table back to a snapshot from before the file";

/// No message contains a secret or a control character.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TableError {
    /// The same call may succeed later. If it was a commit, its outcome is unknown.
    #[error("{0}")]
    Retry(String),
    #[error("{problem}; {remedy}")]
    Paused { problem: String, remedy: String },
}

impl TableError {
    pub(crate) fn retry(problem: impl Display) -> Self {
        Self::Retry(printable(&problem.to_string()).into_owned())
    }

    pub(crate) fn paused(problem: impl Display, remedy: &str) -> Self {
        Self::Paused {
            problem: printable(&problem.to_string()).into_owned(),
            remedy: printable(remedy).into_owned(),
        }
    }

    pub(crate) fn unreadable(path: &str, why: impl Display) -> Self {
        Self::paused(format!("cannot read {path}: {why}"), FILE_REMEDY)
    }

    pub(crate) fn contended() -> Self {
        Self::retry("commits keep conflicting; if the table has no other writer, check the catalog's log")
    }
}
