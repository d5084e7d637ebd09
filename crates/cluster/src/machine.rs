//! What all state machines have in common that are kept in a partition of an internal topic: events in, actions out.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::wire::Str;

use crate::transactions::{Marker, Producer};

/// The state of one partition while this broker leads it. It has no clock, log or network.
pub trait Machine {
    type Request;
    type Reply;
    type Event;
    type ReplayError: std::fmt::Display;

    /// Applies one record of the log. `transaction` is the producer of a transactional batch, whose records take effect with
    /// [`Self::replay_marker`].
    ///
    /// # Errors
    /// When the record cannot be decoded; it changed nothing then.
    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerId>,
    ) -> Result<Replayed, Self::ReplayError>;
    /// Applies a control record of the log, which commits or aborts the transaction of `producer`.
    fn replay_marker(&mut self, _producer: ProducerId, _committed: bool) {}
    /// The log has been replayed. Not called for a new partition.
    fn loaded(&mut self, _now: Now) -> Actions<Self> {
        Vec::new()
    }
    /// Handles a request, which is answered exactly once, now or later.
    fn handle(&mut self, now: Now, id: RequestId, client: &Client, request: Self::Request) -> Actions<Self>;
    /// A write is committed or has failed. To be called in log order, but immediately for writes that the log refuses.
    fn handle_stored(&mut self, now: Now, id: StoreId, outcome: Result<(), StoreError>) -> Actions<Self>;
    /// When [`Self::tick_or_defer`] has to be called, by the monotonic clock.
    fn next_deadline_ms(&self) -> Option<i64> {
        None
    }
    /// Does what is due, or moves the deadline.
    fn tick_or_defer(&mut self, _now: Now) -> Actions<Self> {
        Vec::new()
    }
    /// Approximate number of bytes that it holds for clients. Unknown before [`Self::loaded`].
    fn held_bytes(&self) -> usize {
        0
    }
    /// This broker no longer leads the partition: returns the last replies. Other waiting requests get NOT_COORDINATOR from the driver.
    fn resign(&mut self) -> Actions<Self> {
        Vec::new()
    }
}

pub type Actions<M> = Vec<Action<<M as Machine>::Reply, <M as Machine>::Event>>;

/// Deleted topics, by name and id. A new topic may have the same name by now.
pub type DeletedTopics = BTreeSet<(Str, Uuid)>;

/// Two clocks: the monotonic one is for deadlines, the wall clock for timestamps that are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back.
    pub mono_ms: i64,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
}

/// Identifies a request, whose reply may come much later; chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Identifies a write; chosen by the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreId(pub u64);

/// The client that sends a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// `client.id`, may be empty.
    pub id: Str,
    /// Its address as Kafka writes it: `/1.2.3.4`.
    pub host: Str,
    /// Its principal, as `User:alice`; empty when it has not logged in, or did so at another coordinator.
    pub principal: Str,
    /// Number of its connection; 0 when there is none.
    pub connection: u64,
}

impl Client {
    /// A copy that does not keep the request's buffer in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        let Self { id, host, principal, connection } = self;
        let (id, host, principal) = (id.detached(), host.detached(), principal.detached());
        Self { id, host, principal, connection: *connection }
    }
}

/// What the driver has to do, in the order given.
#[derive(Clone, Debug, PartialEq)]
pub enum Action<Reply, Event> {
    /// Send a reply.
    Reply {
        /// The answered request. Each request is answered exactly once.
        request_id: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Write these records as one batch, and call [`Machine::handle_stored`] in log order once they are committed or have failed. If the
    /// log refuses the batch, it has no place in that order: then call it immediately.
    Store {
        /// To be passed to [`Machine::handle_stored`].
        id: StoreId,
        /// Never empty.
        records: Vec<StateRecord>,
    },
    /// [`Action::Store`] as a batch of the producer's transaction. Only [`Machine::handle`] returns it, for the request that it was given:
    /// the driver knows how that request was verified.
    StoreInTransaction { id: StoreId, producer: Producer, records: Vec<StateRecord> },
    /// [`Action::Store`] for the marker that ends a transaction.
    StoreMarker { id: StoreId, marker: Marker },
    /// Tell the host, which writes a line to the program's log, counts, or sends something.
    Tell(Event),
}

/// Key and value in Kafka's format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRecord {
    /// Version (16 bits) and key.
    pub key: Bytes,
    /// Version (16 bits) and value; `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// Why a write failed. The driver maps the partition's errors to these; they determine whether a client retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum StoreError {
    /// This broker no longer leads the partition.
    #[error("not the coordinator")]
    NotCoordinator,
    /// It could not be replicated in time, or there are not enough replicas.
    #[error("not available")]
    NotAvailable,
    /// The batch is larger than the topic allows.
    #[error("too large")]
    TooLarge,
    /// The log has a later epoch of the transaction's producer.
    #[error("the producer is fenced")]
    ProducerFenced,
    /// The log has a marker from a later coordinator of the transaction.
    #[error("the transaction's coordinator is fenced")]
    CoordinatorFenced,
    /// The transaction is not open in this partition, or has ended since it was verified.
    #[error("the transaction is not open")]
    InvalidTxnState,
    /// Anything else.
    #[error("failed")]
    Failed,
}

impl StoreError {
    /// The error code for the client, as in Kafka's coordinator.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::NotAvailable => ErrorCode::CoordinatorNotAvailable,
            Self::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            Self::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
            Self::InvalidTxnState => ErrorCode::InvalidTxnState,
            Self::TooLarge | Self::Failed => ErrorCode::UnknownServerError,
        }
    }
}

/// The result of replaying a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// The machine knows its kind.
    Applied,
    /// It is of another kind and was ignored.
    Skipped,
}
