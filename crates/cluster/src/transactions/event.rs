//! What a shard tells its host: markers to write, and what to count or to log.

use std::fmt;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::MarkerAttempt;
use crate::groups::limits::SHOWN_BYTES_MAX;

/// Its text is lowercase, has no trailing dot, and quotes and shortens transactional ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    WriteMarkers(MarkerAttempt),
    /// The decision about an open transaction is stored, whether its producer, a successor or its timeout ended it.
    Ended {
        is_commit: bool,
    },
    /// The coordinator has aborted a transaction that was open for too long. [`Event::Ended`] is told, too.
    TimedOut {
        transactional_id: Str,
        timeout_ms: i32,
    },
    /// A transaction cannot be completed, and holds back `read_committed` consumers. The shard keeps trying.
    MarkersOverdue {
        transactional_id: Str,
        waited_ms: i64,
        /// One of the partitions without a marker.
        topic: Str,
        partition: i32,
        /// REQUEST_TIMED_OUT if there was no answer.
        error: ErrorCode,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteMarkers(MarkerAttempt { transactional_id, marker, partitions, .. }) => write!(
                f,
                "writing the {} marker of transactional id {:?} to {} partitions",
                if marker.is_commit { "commit" } else { "abort" },
                shown(transactional_id),
                partitions.values().map(|indexes| indexes.len()).sum::<usize>()
            ),
            Self::Ended { is_commit: true } => f.write_str("a transaction is committed"),
            Self::Ended { is_commit: false } => f.write_str("a transaction is aborted"),
            Self::TimedOut { transactional_id, timeout_ms } => write!(
                f,
                "the transaction of {:?} is aborted, because it was open for more than its timeout of {timeout_ms} ms",
                shown(transactional_id)
            ),
            Self::MarkersOverdue { transactional_id, waited_ms, topic, partition, error } => write!(
                f,
                "the transaction of {:?} has waited {} s for its marker in {topic}-{partition}: {}",
                shown(transactional_id),
                waited_ms / 1000,
                error.name()
            ),
        }
    }
}

fn shown(transactional_id: &str) -> &str {
    &transactional_id[..transactional_id.floor_char_boundary(SHOWN_BYTES_MAX)]
}
