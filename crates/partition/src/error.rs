//! The errors of a partition, and the Kafka error code of each.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::text::counted;
use ottla_storage::log::LogError;
use thiserror::Error;

/// Why a request to a partition failed.
#[derive(Debug, Error)]
pub enum PartitionError {
    /// This broker does not lead the partition.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The caller has an older leader epoch.
    #[error("leader epoch {asked} is older than {current}")]
    FencedEpoch {
        /// The caller's epoch.
        asked: LeaderEpoch,
        /// The partition's.
        current: LeaderEpoch,
    },
    /// The caller has a newer leader epoch than this broker.
    #[error("leader epoch {asked} is newer than {current}")]
    UnknownEpoch {
        /// The caller's epoch.
        asked: LeaderEpoch,
        /// The partition's.
        current: LeaderEpoch,
    },
    /// The offset is not in the log, or not visible yet.
    #[error("offset {asked} is out of range: the partition has {start} to {end}")]
    OffsetOutOfRange {
        /// The requested offset.
        asked: Offset,
        /// First offset of the log.
        start: Offset,
        /// The bound for this reader.
        end: Offset,
    },
    /// The offset is in the log, but not on this disk: it has to be read from the bucket.
    #[error("offset {asked} is in the bucket: this replica has the records from {local_start} on")]
    Tiered {
        /// The requested offset.
        asked: Offset,
        /// First offset of the log.
        log_start: Offset,
        /// First offset on this disk.
        local_start: Offset,
        /// First offset that consumers may not see.
        high_watermark: Offset,
        /// First offset that consumers of committed records may not see.
        last_stable_offset: Offset,
    },
    /// A follower does not know the offset to be committed. Its leader may.
    #[error("offset {asked} is not available on this follower yet")]
    OffsetNotAvailable {
        /// The requested offset.
        asked: Offset,
    },
    /// A write that needs replicas, while the ISR is smaller than `min.insync.replicas`.
    #[error("the ISR has {}, but min.insync.replicas requires {needed}", counted(.isr, "member"))]
    NotEnoughReplicas {
        /// Members of the ISR.
        isr: usize,
        /// The value of `min.insync.replicas`.
        needed: usize,
    },
    /// The ISR became too small after the append: the records may be committed later, or never.
    #[error(
        "the ISR shrank to {} before the records were committed, but min.insync.replicas requires {needed}",
        counted(.isr, "member")
    )]
    NotEnoughReplicasAfterAppend {
        /// Members of the ISR.
        isr: usize,
        /// The value of `min.insync.replicas`.
        needed: usize,
    },
    /// A follower's request comes from an earlier registration of its broker.
    #[error("the request belongs to an earlier registration of the broker")]
    StaleBrokerEpoch,
    /// The leader has sent invalid data: damaged on the way, or on its disk.
    #[error("{0}")]
    Corrupt(String),
    /// A follower keeps committed records from this offset on, which its leader lacks.
    #[error(
        "the leader lacks committed records from offset {0} on, so its disk may be damaged or outdated; this replica keeps them, and has \
         asked the leader to hand the partition over"
    )]
    LeaderLacksRecords(Offset),
    /// A gap in an idempotent producer's sequence numbers.
    #[error("{0}")]
    OutOfOrderSequence(String),
    /// A transactional batch with a sequence number of an earlier transaction.
    #[error("{0}")]
    ReusedSequence(String),
    /// An idempotent producer that a newer incarnation has replaced.
    #[error("{0}")]
    InvalidProducerEpoch(String),
    /// A batch that is not part of its producer's open transaction.
    #[error("{0}")]
    InvalidTxnState(String),
    /// A transaction cannot begin here now. The producer tries again.
    #[error("the transaction cannot begin in this partition now: {0}")]
    TransactionDeferred(String),
    /// A marker of a transaction coordinator that is deposed.
    #[error("coordinator epoch {asked} is older than {current}")]
    CoordinatorFenced {
        /// The marker's.
        asked: i32,
        /// That of the producer's last marker.
        current: i32,
    },
    /// DeleteRecords on an internal topic, whose records are what groups have committed.
    #[error("records of an internal topic cannot be deleted")]
    Internal,
    /// DeleteRecords on a topic that is compacted only, which promises the last value of every key (KIP-107).
    #[error("cleanup.policy does not allow deleting records")]
    CompactedOnly,
    /// A client's write to a topic into which another one is being copied.
    #[error(
        "the topic is read-only while it is being copied: `ottla migrate --finish` or `--promote` opens it, as does the end of `ottla migrate` or `ottla restore`"
    )]
    Closed,
    /// A write to a topic that a failback has sealed.
    #[error(
        "the topic is read-only, since a failback has closed it: write to the other cluster, and repeat `ottla migrate --failback` if it has stopped"
    )]
    Sealed,
    /// Copied batches of a run that a later one has replaced, or for a topic that is open.
    #[error("{0}")]
    CopyFenced(String),
    /// Copied batches that this log cannot hold.
    #[error("{0}")]
    InvalidCopy(String),
    /// The file system is full. Reads continue; writes resume when there is room.
    #[error("no space left on the log directory's device")]
    NoSpace,
    /// A batch that no segment can hold.
    #[error("{0}")]
    TooLarge(String),
    /// A read or a file operation failed. The log can still be used.
    #[error("{0}")]
    Storage(String),
    /// The log can no longer be used: a write or sync failed, or recovery found damage.
    #[error("{0}")]
    Failed(String),
}

impl PartitionError {
    /// The error code for a client. Whether clients retry is API, so this is the only place that decides it.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::FencedEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::OffsetNotAvailable { .. } => ErrorCode::OffsetNotAvailable,
            Self::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
            Self::NotEnoughReplicasAfterAppend { .. } => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
            Self::Corrupt(_) | Self::LeaderLacksRecords(_) => ErrorCode::CorruptMessage,
            Self::OutOfOrderSequence(_) => ErrorCode::OutOfOrderSequenceNumber,
            // Producers abort after this one, and go on in a new epoch (KIP-360).
            Self::ReusedSequence(_) => ErrorCode::UnknownProducerId,
            Self::InvalidProducerEpoch(_) => ErrorCode::InvalidProducerEpoch,
            Self::InvalidTxnState(_) => ErrorCode::InvalidTxnState,
            // As in Kafka: all producers retry after this one.
            Self::TransactionDeferred(_) => ErrorCode::NotEnoughReplicas,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::Internal => ErrorCode::InvalidTopicException,
            Self::CompactedOnly | Self::Closed | Self::Sealed => ErrorCode::PolicyViolation,
            Self::CopyFenced(_) => ErrorCode::ProducerFenced,
            Self::InvalidCopy(_) => ErrorCode::InvalidRecord,
            Self::TooLarge(_) => ErrorCode::RecordListTooLarge,
            Self::NoSpace | Self::Storage(_) | Self::Failed(_) | Self::Tiered { .. } => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}

/// Why a partition went offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The log cannot be opened: it is damaged, or its files cannot be read. Other logs in the directory are not affected.
    Open,
    /// A write or sync failed, and not because the disk is full: what is on disk is unknown, and the whole log directory is suspect.
    Write,
}

impl From<LogError> for PartitionError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::NoSpace => Self::NoSpace,
            LogError::OffsetOutOfRange { asked, start, end } => Self::OffsetOutOfRange { asked, start, end },
            LogError::InvalidAppend(reason) => Self::TooLarge(reason),
            LogError::Failed(_) | LogError::Damaged(_) => Self::Failed(error.to_string()),
            LogError::Io { .. } => Self::Storage(error.to_string()),
        }
    }
}
