//! Why a table cannot be used, and whether a person has to act.

use std::fmt::Display;

use ottla_protocol::text::printable;

pub(super) const FILE_REMEDY: &str = "restore the file, start a new table with --table NAME, or, in a \
                                      catalog, roll the table back to a snapshot from before the file";

/// Why a catalog has rejected a commit as invalid.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Rejection {
    MetadataTooLarge,
    Other,
}

impl Rejection {
    pub(super) fn remedy(self) -> &'static str {
        match self {
            Self::MetadataTooLarge => {
                "the table must keep fewer snapshots: lower its properties history.expire.*, remove old tags \
                 and branches, and do not use --no-maintenance"
            }
            Self::Other => "check the catalog's log, and this machine's clock",
        }
    }
}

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

    pub(crate) fn rejection(&self) -> Option<Rejection> {
        let Self::Paused { remedy, .. } = self else { return None };
        [Rejection::MetadataTooLarge, Rejection::Other].into_iter().find(|it| it.remedy() == remedy)
    }

    pub(crate) fn contended() -> Self {
        Self::retry("commits keep conflicting; if the table has no other writer, check the catalog's log")
    }
}
