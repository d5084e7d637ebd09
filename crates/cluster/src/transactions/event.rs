//! What a shard tells its host: markers to write, and what to count or to log.

use std::fmt;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::text::counted;
use ottla_protocol::wire::Str;

use super::{MarkerAttempt, MemoryPart};
use crate::limits::SHOWN_BYTES_MAX;

/// Its text is lowercase, has no trailing dot, and quotes and shortens transactional ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    WriteMarkers(MarkerAttempt),
    /// The decision about an open transaction is stored, whether its producer, a successor or its timeout ended it.
    Ended {
        transactional_id: Str,
        is_commit: bool,
        /// How long it was open, at most its timeout.
        duration_ms: i32,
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
    /// A request was answered COORDINATOR_NOT_AVAILABLE, because the id's owner may have no more of this part of the memory.
    NoRoom {
        transactional_id: Str,
        owner: Str,
        part: MemoryPart,
    },
    /// An idle id is removed before `transactional.id.expiration.ms`, to make room.
    ExpiredEarly {
        transactional_id: Str,
        owner: Str,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteMarkers(MarkerAttempt { transactional_id, marker, partitions, .. }) => write!(
                f,
                "writing the {} marker of transactional id {:?} to {}",
                if marker.is_commit { "commit" } else { "abort" },
                shown(transactional_id),
                counted(partitions.values().map(|indexes| indexes.len()).sum::<usize>(), "partition")
            ),
            Self::Ended { is_commit: true, .. } => f.write_str("a transaction is committed"),
            Self::Ended { is_commit: false, .. } => f.write_str("a transaction is aborted"),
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
            Self::NoRoom { transactional_id, owner, part: MemoryPart::Ids } => write!(
                f,
                "the new transactional id {:?} is refused: client {:?} has its share of ottla.transactions.bytes.max, \
                 and only ids that were not used for an hour can expire early",
                shown(transactional_id),
                owner.as_str()
            ),
            Self::NoRoom { transactional_id, owner, part: MemoryPart::OpenTransactions } => write!(
                f,
                "further partitions in the transaction of {:?} are refused: the open transactions of client {:?} have \
                 their share of ottla.transactions.bytes.max",
                shown(transactional_id),
                owner.as_str()
            ),
            Self::ExpiredEarly { transactional_id, owner } => write!(
                f,
                "the idle transactional id {:?} has expired early, because client {:?} has most ids and memory is short: \
                 raise ottla.transactions.bytes.max, or lower transactional.id.expiration.ms",
                shown(transactional_id),
                owner.as_str()
            ),
        }
    }
}

fn shown(transactional_id: &str) -> &str {
    &transactional_id[..transactional_id.floor_char_boundary(SHOWN_BYTES_MAX)]
}
