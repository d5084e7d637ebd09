//! Messages between nodes, and timers of nodes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::image::MetadataRecord;
use ottla_cluster::replica::DurableReport;
use ottla_cluster::share::partition::Acknowledgement;
use ottla_cluster::share::{SharePartitionKey, state};
use ottla_cluster::transactions::{self, Marker, Producer, TransactionVersion};
use ottla_controller::DirectoryAssignment;
use ottla_groups::{Reply, Request};
use ottla_partition::copied::CopiedBounds;
use ottla_partition::repair::ReplicaBatches;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse};
use ottla_protocol::generated::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::alter_tiers::{AlterTiersRequest, AlterTiersResponse};
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::generated::create_topics::CreateTopicsRequest;
use ottla_protocol::generated::delete_topics::DeleteTopicsRequest;
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::generated::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, Uuid};

use crate::bucket::{BucketAnswer, Landing};

/// The address of a node: brokers start at 1, coordinators at 101, the bucket is 201, clients start at 1001.
pub(crate) type Address = u32;

/// The number of a request, which its answer repeats.
pub(crate) type Correlation = u64;

/// A partition.
pub(crate) type Tp = (Uuid, i32);

/// An entry of the metadata log.
pub(crate) type Entry = Arc<Vec<MetadataRecord>>;

/// A message between nodes.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// A request to the controller.
    Control(Correlation, Box<ControlRequest>),
    /// The controller's answer; `None` if the node is not the controller.
    Controlled(Correlation, Option<Box<ControlAnswer>>),
    /// A connection of a broker to the controller was reset.
    Closed { broker: BrokerId, connection: u64 },
    /// Requests metadata entries from an index on, from any coordinator. Waits until there are some.
    Feed(Correlation, i64),
    /// The entries from this index on.
    Fed(Correlation, i64, Vec<Entry>),
    /// A follower fetches.
    ReplicaFetch(MessageSequence, Arc<FetchRequest>),
    /// The answer to a fetch.
    ReplicaFetched(MessageSequence, Arc<FetchResponse>),
    /// A follower reports what it has on disk.
    Durable(MessageSequence, Vec<(Tp, DurableReport)>),
    /// A damaged replica requests another replica's batches from this offset on.
    RepairRequest(Correlation, Tp, Offset),
    /// The batches; `None` after an error.
    RepairResponse(Correlation, Tp, Option<Box<ReplicaBatches>>),
    /// Tests the link to another broker.
    Probe { correlation: Correlation, is_large: bool },
    /// The response to a probe, and whether the broker that sent the probe is fenced.
    Probed { correlation: Correlation, is_fenced: bool },
    /// The leader does not know this connection.
    Reset(u64),
    /// A client's request to a broker. In matters of transactions, brokers are clients of each other.
    Ask(Correlation, ClientRequest),
    /// The answer to a client.
    Answer(Correlation, ClientAnswer),
    /// An entry passes a client's batch on to the leader, which answers as to a client.
    Forward(MessageSequence, Correlation, Box<Forwarded>),
}

#[derive(Clone, Debug)]
pub(crate) struct Forwarded {
    /// With a reference, its batch has only the header.
    pub request: ClientRequest,
    pub follows_unconfirmed: bool,
    /// The object with the batch, the position there, and the brokers that have loaded it.
    pub reference: Option<(Uuid, i32, BTreeSet<BrokerId>)>,
}

/// A request to the controller.
#[derive(Clone, Debug)]
pub(crate) enum ControlRequest {
    Register(BrokerRegistrationRequest),
    Heartbeat(BrokerHeartbeatRequest, u64),
    Alter(AlterPartitionRequest),
    Create(CreateTopicsRequest),
    Delete(DeleteTopicsRequest),
    Configure(IncrementalAlterConfigsRequest),
    Elect(ElectLeadersRequest),
    Reassign(AlterPartitionReassignmentsRequest),
    Assign(BrokerId, i64, DirectoryAssignment),
    Copies(AlterCopiesRequest),
    Tiers(AlterTiersRequest),
}

/// An answer of the controller.
#[derive(Clone, Debug)]
pub(crate) enum ControlAnswer {
    Register(BrokerRegistrationResponse),
    /// With the index of the metadata that has the decision.
    Heartbeat(i64, BrokerHeartbeatResponse),
    Alter(AlterPartitionResponse),
    Copies(AlterCopiesResponse),
    /// With the index of the metadata that has the decision.
    Tiers(i64, AlterTiersResponse),
    Done,
}

/// The position of a message among those in the same direction of a connection between brokers. They arrive in order;
/// after a lost message, later ones are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageSequence {
    pub connection: u64,
    pub number: u64,
}

impl Message {
    /// Whether the receiver has opened the connection, rather than the sender.
    pub(crate) fn is_response(&self) -> bool {
        match self {
            Self::Controlled(..)
            | Self::Fed(..)
            | Self::ReplicaFetched(..)
            | Self::RepairResponse(..)
            | Self::Probed { .. }
            | Self::Reset(_)
            | Self::Answer(..) => true,
            Self::Control(..)
            | Self::Closed { .. }
            | Self::Feed(..)
            | Self::ReplicaFetch(..)
            | Self::Durable(..)
            | Self::RepairRequest(..)
            | Self::Probe { .. }
            | Self::Forward(..)
            | Self::Ask(..) => false,
        }
    }

    /// The connection between brokers that the message belongs to.
    pub(crate) fn connection(&self) -> Option<u64> {
        match self {
            Self::ReplicaFetch(sequence, _)
            | Self::ReplicaFetched(sequence, _)
            | Self::Forward(sequence, ..)
            | Self::Durable(sequence, _) => Some(sequence.connection),
            _ => None,
        }
    }

    /// Whether it is a request that may change a transaction or the state of a share partition, or the answer to one; or a request
    /// that changes a tier.
    pub(crate) fn may_straggle(&self) -> bool {
        use ClientRequest::{Marker, ShareState, Transaction, Write};
        matches!(self, Self::Ask(_, Transaction { .. } | Write(_) | Marker { .. } | ShareState(_)))
            || matches!(self, Self::Control(_, request) if matches!(**request, ControlRequest::Tiers(_)))
            || matches!(
                self,
                Self::Answer(
                    _,
                    ClientAnswer::Transaction(_) | ClientAnswer::Written(_) | ClientAnswer::ShareState(_)
                )
            )
    }
}

/// A client's request to a broker.
#[derive(Clone, Debug)]
pub(crate) enum ClientRequest {
    /// Requests the current leaders.
    Metadata,
    /// The same, with the client's entries for relayed partitions.
    Entries,
    /// Has a broker download an object of the sender.
    LoadObject(Uuid),
    /// Appends a batch.
    Produce { tp: Tp, acks_all: bool, batch: Bytes },
    /// Deletes the oldest records.
    Delete { tp: Tp },
    /// Requests committed batches from an offset on.
    Fetch { tp: Tp, offset: Offset, epoch: LeaderEpoch },
    /// A request about a group.
    Group(Box<Request>),
    /// Requests the stable offset of a group for the partition `of` of the topic under test.
    Offset { group: &'static str, of: i32 },
    /// Requests batches from an offset up to the last stable offset, without waiting for any.
    FetchCommitted { tp: Tp, offset: Offset, epoch: LeaderEpoch },
    /// A request to the transaction coordinator. Only the history looks at the time.
    Transaction { request: Box<transactions::Request>, sent_us: u64 },
    /// Produce in a transaction, or TxnOffsetCommit.
    Write(Box<TransactionalWrite>),
    /// WriteTxnMarkers. Only the history looks at the time.
    Marker { tp: Tp, marker: Marker, sent_us: u64 },
    /// Applies a member's acknowledgements, or without any locks records for it.
    Share { tp: Tp, member: &'static str, acknowledgements: Vec<Acknowledgement> },
    /// A request to the share coordinator.
    ShareState(Box<(SharePartitionKey, state::Operation)>),
    /// A request that the broker passes on to the controller.
    AlterCopies(Box<AlterCopiesRequest>),
    /// Appends all batches that another log has from an offset on.
    Copy { tp: Tp, copy_epoch: i32, from: Offset, batches: Bytes },
}

impl ClientRequest {
    /// The batch of a producer, and its partition.
    pub(crate) fn batch(&mut self) -> Option<(Tp, &mut Bytes)> {
        if let Self::Produce { tp, batch, .. } = self {
            Some((*tp, batch))
        } else if let Self::Write(write) = self
            && let TransactionalWrite { tp, content: Content::Batch(batch), .. } = &mut **write
        {
            Some((*tp, batch))
        } else {
            None
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TransactionalWrite {
    pub tp: Tp,
    pub transactional_id: &'static str,
    pub producer: Producer,
    pub version: TransactionVersion,
    pub content: Content,
}

/// What a transaction writes to a partition.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Batch(Bytes),
    /// A request for the group coordinator.
    Offset(Box<Request>),
}

/// What a consumer of committed records is sent.
#[derive(Clone, Debug)]
pub(crate) struct CommittedRead {
    pub batches: Bytes,
    /// The producers and first offsets of aborted transactions.
    pub aborted: Vec<(ProducerId, Offset)>,
    pub last_stable_offset: Offset,
}

/// An answer to a client.
#[derive(Clone, Debug)]
pub(crate) enum ClientAnswer {
    /// The leaders with their epochs.
    Metadata(Arc<Vec<(Tp, Address, LeaderEpoch)>>),
    /// Base offset of the batch with this checksum.
    Produced(u32, Result<Offset, Failure>),
    /// Start offset of the log.
    Deleted(Result<Offset, Failure>),
    /// Batches and the high watermark.
    Fetched(Result<(Bytes, Offset), Failure>),
    /// The answer of a group.
    Group(Box<Reply>),
    /// A committed offset, or -1.
    Offset(Result<i64, Failure>),
    FetchedCommitted(Result<CommittedRead, Failure>),
    /// The answer of the transaction coordinator.
    Transaction(transactions::Reply),
    /// Whether a transactional batch or a marker is committed.
    Written(Result<(), ErrorCode>),
    /// The records that are locked for a member; none after acknowledgements.
    Shared(Result<Vec<Range<i64>>, Failure>),
    ShareState(Box<state::Reply>),
    Copies(Box<AlterCopiesResponse>),
    /// What is committed of a copy.
    Copied(Result<CopiedBounds, Failure>),
    /// Whether the broker has an object of the relay in its cache.
    Loaded(bool),
    /// The broker does not have the shard, or has not loaded it.
    NotCoordinator,
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Try again, possibly at another broker.
    Retry,
    /// The high watermark did not get this far in time, or the leadership ended.
    Unknown,
    /// Another run has taken the copy over.
    CopyFenced,
    /// A gap in the sequence numbers.
    OutOfOrder,
    /// The offset is not in the log, which begins at this offset.
    OutOfRange(Offset),
}

/// A timer of a node.
#[derive(Clone, Debug)]
pub(crate) enum Timer {
    /// Start a broker's process.
    Start,
    /// Register again unless it is registered.
    Register,
    /// The next heartbeat, if none was sent since.
    Heartbeat(Correlation),
    /// Request metadata again, if this was the last request.
    Feed(Correlation),
    /// Give up the connection, if this request to a leader has not been answered.
    FetchLate(Address, u64),
    /// Connect to a leader again.
    Connect(Address),
    /// Probe the other brokers.
    Probe,
    /// Begin a job of the committer.
    Flush(SyncJob),
    /// Its sync completes.
    Flushed(u64),
    /// Copy the next part of the log that moves to another directory.
    Move,
    /// Continue with that copy.
    EndMove,
    /// Check partitions, parked requests and groups.
    Upkeep,
    /// Write checkpoints.
    Checkpoint,
    /// The answer to these proposals is late.
    Proposed(Correlation),
    /// The pause before this question to a transaction coordinator is over, or its answer is late.
    Verify(Correlation),
    /// A request reaches the bucket.
    Land(Box<Landing>),
    /// The bucket's answer to this call arrives, or its deadline.
    Stored(Correlation, Box<BucketAnswer>),
    /// The pause of a future is over.
    Resume(Correlation),
    /// The answer to this change of a tier is late.
    AlterLate(Correlation),
    /// The open object of the relay is due.
    Linger,
    /// The deadline of the object with this call to the bucket.
    UploadLate(Correlation),
    /// An entry's link to a leader breaks, or times out.
    BreakLink(u64),
    /// The controller's next tick.
    Tick(u64),
    /// The proposal of this term is committed.
    Commit(u64, u64),
    /// A new controller is elected.
    Elected(u64),
    /// A coordinator has applied all entries.
    Applied,
    /// Answer a parked feed request without entries.
    FeedDue(Correlation),
    /// A client's next action, or the time limit of its request.
    Client(u64),
}

/// What a broker is about to do for its syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SyncJob {
    /// Ask for a sync that was not urgent.
    Request(Tp),
    /// Ask the committer of the log directory with this index for a job.
    Next(usize),
}
