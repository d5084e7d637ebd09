//! Why a copy ends early. Nothing is lost then: the next run goes on where this one was.

use ottla_client_sdk::ErrorCode;

/// The texts name what is wrong, and say what to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster that is read does not answer, or refuses.
    #[error("cannot read the source")]
    Source(#[source] ottla_client_sdk::Error),
    /// The cluster that is written does not answer, or refuses.
    #[error("cannot write to the target")]
    Target(#[source] ottla_client_sdk::Error),
    /// The bucket does not answer, or is not understood.
    #[error("cannot use {place}")]
    Store {
        place: String,
        #[source]
        source: ottla_bucket::BucketError,
    },
    /// A file of a backup is in an archive such as Glacier, and cannot be read now.
    #[error(
        "{0} is archived, as in Glacier: retrieve the objects at this location from the archive (`aws s3api restore-object`, \
         `az storage blob set-tier`), and run the command again"
    )]
    Archived(String),
    /// There is no such topic or backup.
    #[error("{0}")]
    NotFound(String),
    /// What was asked for cannot be done, or not with the present state of both sides.
    #[error("{0}")]
    Refused(String),
    /// The copy would do harm. The text names the option that accepts it.
    #[error("{0}")]
    Harmful(String),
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
    /// The same of tiered topics.
    #[error("the tiered storage is damaged:\n{}", .0.join("\n"))]
    DamagedTiers(Vec<String>),
    /// A cluster returns a damaged batch.
    #[error("{0}")]
    Corrupt(String),
    /// A file of a tiered topic cannot be read now.
    #[error("{0}")]
    Unreachable(String),
}

impl Error {
    pub(crate) fn one_cluster() -> Self {
        Error::Refused("source and target are the same cluster: check both addresses".to_owned())
    }

    /// Its text, followed by what a cluster has answered.
    pub(crate) fn with_cause(&self) -> String {
        match self {
            Error::Source(cause) | Error::Target(cause) => format!("{self}: {cause}"),
            _ => self.to_string(),
        }
    }

    /// For what was asked of the source in the ways of a target.
    pub(crate) fn of_source(self) -> Self {
        if let Error::Target(error) = self { Error::Source(error) } else { self }
    }

    /// For what was read from the target as if it were a source.
    pub(crate) fn of_target(self) -> Self {
        if let Error::Source(error) = self { Error::Target(error) } else { self }
    }

    /// Whether the cluster that is read answers, but cannot give some records.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Error::Corrupt(_)) || matches!(self, Error::Source(error) if is_storage_error(error))
    }
}

pub(crate) fn is_storage_error(error: &ottla_client_sdk::Error) -> bool {
    matches!(error.code(), Some(ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage))
}
