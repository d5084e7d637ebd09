//! What the transaction coordinator is asked, what it answers, and the markers that it has written.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use crate::config::Layers;
use crate::config::keys::broker;

/// Partitions by the name of their topic.
pub type Partitions = BTreeMap<Str, BTreeSet<i32>>;

/// One incarnation of a producer. A higher epoch fences a lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: i16,
}

/// The protocol that a client speaks. The version of its request shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionVersion {
    /// The client adds partitions itself, and keeps its epoch from one transaction to the next.
    V1,
    /// Leaders add partitions, and each transaction ends with a new epoch (KIP-890).
    V2,
}

/// Ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// With [`TransactionVersion::V2`], and for a producer that is fenced, the epoch is above that of the transaction's records.
    pub producer: Producer,
    pub is_commit: bool,
    /// The leader epoch in which the coordinator's shard began. Partitions refuse markers of earlier coordinators.
    pub coordinator_epoch: i32,
    /// With [`TransactionVersion::V2`] it does not end a transaction of its own epoch: that is the next one (KIP-1228).
    pub version: TransactionVersion,
}

/// Identifies a [`MarkerAttempt`], also among the machines that a process loads one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId {
    /// By the monotonic clock.
    pub began_ms: i64,
    pub number: u64,
}

/// One try to write a marker to the leaders of some partitions. The driver tries each partition once, and passes what became of all of them to
/// [`Request::MarkersWritten`]. The machine repeats what has failed, and an attempt of which it hears nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerAttempt {
    pub id: AttemptId,
    pub transactional_id: Str,
    pub marker: Marker,
    pub partitions: Partitions,
}

/// What became of a marker in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerResult {
    pub topic: Str,
    pub partition: i32,
    /// `Ok` if the marker is committed, or if the partition no longer exists in the coordinator's own metadata. A leader's
    /// UNKNOWN_TOPIC_OR_PARTITION does not mean that: its metadata may be older.
    pub outcome: Result<(), ErrorCode>,
}

/// `spare_id` is a producer id that was never used. The driver passes one only after [`Reply::NeedsProducerId`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// InitProducerId. `current` is set by a producer that wants to go on after an error (KIP-360). Answered by [`Reply::Producer`].
    Init {
        transactional_id: Str,
        /// Names the client for whose share of the memory the id and its transactions count from now on.
        owner: Str,
        timeout_ms: i32,
        current: Option<Producer>,
        spare_id: Option<ProducerId>,
    },
    /// An event of ManageFaults: [`Request::Init`] of a successor with the present owner and timeout, for an id that exists.
    Fence { transactional_id: Str, spare_id: Option<ProducerId> },
    /// AddPartitionsToTxn and AddOffsetsToTxn. The driver has checked in its own metadata that the partitions exist. Answered by
    /// [`Reply::Done`].
    AddPartitions {
        transactional_id: Str,
        producer: Producer,
        partitions: Partitions,
        version: TransactionVersion,
    },
    /// Whether the partitions are in the producer's open transaction. Answered by [`Reply::Done`] or [`Reply::NotAdded`].
    Verify { transactional_id: Str, producer: Producer, partitions: Partitions },
    /// EndTxn. Answered by [`Reply::Producer`], which is the producer of the next transaction.
    End {
        transactional_id: Str,
        producer: Producer,
        is_commit: bool,
        version: TransactionVersion,
        spare_id: Option<ProducerId>,
    },
    /// The outcome of a [`MarkerAttempt`]. Answered at once by [`Reply::Done`].
    MarkersWritten { transactional_id: Str, attempt: AttemptId, results: Vec<MarkerResult> },
}

impl Request {
    #[must_use]
    pub const fn transactional_id(&self) -> &Str {
        match self {
            Self::Init { transactional_id, .. }
            | Self::Fence { transactional_id, .. }
            | Self::AddPartitions { transactional_id, .. }
            | Self::Verify { transactional_id, .. }
            | Self::End { transactional_id, .. }
            | Self::MarkersWritten { transactional_id, .. } => transactional_id,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Producer(Producer),
    Done,
    /// These of the partitions to verify are not in the transaction.
    NotAdded(Partitions),
    /// Nothing was changed. The driver asks again, with a `spare_id`.
    NeedsProducerId,
    /// The code is that of the newest protocol, such as PRODUCER_FENCED or TRANSACTION_ABORTABLE. Handlers translate it for older versions.
    Refused(ErrorCode),
}

pub type Action = crate::machine::Action<Reply, super::Event>;

/// The settings of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
}

impl TransactionConfig {
    /// Reads the settings that the broker was started with.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        Self {
            timeout_ms_max: layers.get(broker::TRANSACTION_MAX_TIMEOUT_MS),
            id_expiration_ms: layers.get(broker::TRANSACTIONAL_ID_EXPIRATION_MS),
        }
    }
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self::resolve(&Layers::default())
    }
}
