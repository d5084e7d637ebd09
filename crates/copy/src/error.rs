//! Why a copy ends early. Nothing is lost then: the next run goes on where this one was.

/// The texts name what is wrong, and say what to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster that is read does not answer, or refuses.
    #[error("cannot read the source")]
    Source(#[source] ottla_client_sdk::Error),
    /// The cluster that is written does not answer, or refuses.
    #[error("cannot write to the target")]
    Target(#[source] ottla_client_sdk::Error),
    /// The directory or the bucket does not answer, or refuses.
    #[error("cannot use {place}")]
    Store {
        place: String,
        #[source]
        source: Box<object_store::Error>,
    },
    /// There is no such topic or backup.
    #[error("{0}")]
    NotFound(String),
    /// What was asked for cannot be done, or not with the present state of both sides.
    #[error("{0}")]
    Refused(String),
    /// A topic was deleted on the source while it was copied. Another one may have its name.
    #[error("topic {0} was deleted on the source while it was copied")]
    Replaced(String),
    /// A later run has taken a topic over, or has opened it.
    #[error("another run has taken over the copy of topic {0}")]
    TakenOver(String),
    /// Source and target have different records.
    #[error("{0}")]
    Differs(String),
    /// Each damaged or missing file of a backup, with what is wrong.
    #[error("the backup is damaged:\n{}", .0.join("\n"))]
    Damaged(Vec<String>),
}

impl Error {
    /// Whether the place of a backup refuses these credentials, as opposed to failing.
    #[must_use]
    pub fn is_denied_by_store(&self) -> bool {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        matches!(self, Error::Store { source, .. } if matches!(**source, PermissionDenied { .. } | Unauthenticated { .. }))
    }
}
