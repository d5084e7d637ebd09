//! What tiered storage asks of a bucket, and how that can fail.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::text::printable;
use thiserror::Error;

/// Why a request to a [`Store`] failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StoreError {
    #[error("the file does not exist")]
    NotFound,
    /// Names the cause, without secrets.
    #[error("{0}")]
    Failed(String),
}

/// Why a file of a tiered topic cannot be used.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TierError {
    #[error("{} is missing", printable(.0))]
    Missing(String),
    #[error("{} is damaged: {why}", printable(.name))]
    Damaged { name: String, why: String },
    #[error("{0}")]
    Store(String),
}

impl TierError {
    /// The failure of a request about `name`.
    pub fn of_store(name: &str, error: StoreError) -> Self {
        match error {
            StoreError::NotFound => Self::Missing(name.to_owned()),
            StoreError::Failed(cause) => Self::Store(cause),
        }
    }

    /// The file that is missing or damaged; `None` if the request has failed.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        match self {
            Self::Missing(name) | Self::Damaged { name, .. } => Some(name),
            Self::Store(_) => None,
        }
    }

    pub(crate) fn damaged(name: &str, why: String) -> Self {
        Self::Damaged { name: name.to_owned(), why }
    }
}

/// Passes the failure of a request on. A file that is missing or damaged is the inner error.
pub fn unless_failed<T>(outcome: Result<T, TierError>) -> Result<Result<T, TierError>, TierError> {
    match outcome {
        Err(error @ TierError::Store(_)) => Err(error),
        other => Ok(other),
    }
}

/// Files in a place. Names are relative to it, with `/` between their parts.
pub trait Store: Send + Sync {
    /// A whole file. Fails if it has more than `bytes_max`.
    fn read(&self, name: &str, bytes_max: u64) -> impl Future<Output = Result<Bytes, StoreError>> + Send;

    /// Shorter than the range if the file ends.
    fn read_range(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Bytes, StoreError>> + Send;

    /// Durable, and whole or not at all. Replaces a file of that name.
    fn write(&self, name: &str, contents: Bytes) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// The bare names of the files directly in it, also of half-written ones. Empty if it is absent.
    fn files(&self, directory: &str) -> impl Future<Output = Result<Vec<String>, StoreError>> + Send;

    /// The bare names of the directories directly in it. `""` is the root.
    fn directories(&self, directory: &str) -> impl Future<Output = Result<Vec<String>, StoreError>> + Send;

    /// Takes full names. Absent files are no error, and emptied directories go.
    fn delete(&self, names: &[String]) -> impl Future<Output = Result<(), StoreError>> + Send;
}
