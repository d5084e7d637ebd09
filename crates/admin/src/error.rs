//! Why a plan cannot be made, and what errors of the client mean.

use ottla_client_sdk::Error;

/// Why offsets cannot be reset, or partitions cannot be moved. The texts say what to do instead.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// Something that was named does not exist.
    #[error("{0}")]
    NotFound(String),
    /// What was asked for cannot be done, or can hardly be meant.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has accepted a part of a change, which `done` describes, and then failed.
    #[error("{done}: {error}")]
    PartlyDone { done: String, error: Error },
    #[error(transparent)]
    Client(#[from] Error),
}

/// Whether the error means that no broker could be reached.
pub fn is_unreachable(error: &Error) -> bool {
    match error {
        Error::Bootstrap { .. } | Error::Connection { .. } => true,
        Error::TimedOut { last, .. } => is_unreachable(last),
        _ => false,
    }
}

/// The text of a connection's error without the client's general advice, for callers that have better.
pub fn without_advice(error: &Error) -> String {
    match error {
        Error::Connection { source, .. } => source.to_string(),
        Error::TimedOut { last, .. } | Error::Bootstrap { last, .. } => without_advice(last),
        other => other.to_string(),
    }
}
