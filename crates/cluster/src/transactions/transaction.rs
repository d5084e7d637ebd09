//! What is stored about a transactional id: its producer, and its present or last transaction.

use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::limits::{PARTITION_BYTES, TOPIC_BYTES, TRANSACTION_BYTES};
use super::{Partitions, Producer, TransactionVersion};

/// The numbers are those of Kafka's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum State {
    /// The producer has not begun a transaction yet.
    Empty = 0,
    Ongoing = 1,
    /// It is decided, and its markers are being written.
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
    /// No id is ever in this state or the next. Kafka has them in memory, so clients may filter by them.
    Dead = 6,
    PrepareEpochFence = 7,
}

impl State {
    pub(super) const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Its name in DescribeTransactions and ListTransactions.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether partitions may still wait for a marker.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing) || self.is_prepared()
    }

    pub(super) const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    pub(super) const fn prepared(is_commit: bool) -> Self {
        if is_commit { Self::PrepareCommit } else { Self::PrepareAbort }
    }

    pub(super) const fn complete(is_commit: bool) -> Self {
        if is_commit { Self::CompleteCommit } else { Self::CompleteAbort }
    }
}

/// A transactional id as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionView<'a> {
    pub transactional_id: Str,
    pub state: State,
    pub producer: Producer,
    pub timeout_ms: i32,
    /// When the present or last transaction began, by the wall clock; -1 in [`State::Empty`].
    pub start_ms: i64,
    pub partitions: &'a Partitions,
}

/// The content of an id's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    /// The client that has initialized the id last; empty if its record does not say.
    pub owner: Str,
    /// No client is given the epoch `i16::MAX`: it is kept for the markers that end or fence the epoch before it.
    pub producer: Producer,
    /// What the same client was before, as long as it may not know `producer`: it has lost an answer, or its transaction has timed out.
    /// `None` if that client was fenced by another one.
    pub last: Option<Producer>,
    /// Replaces a producer whose epochs are exhausted, once its markers are written.
    pub next_id: Option<ProducerId>,
    pub state: State,
    pub version: TransactionVersion,
    pub timeout_ms: i32,
    pub partitions: Partitions,
    /// Both by the wall clock.
    pub start_ms: i64,
    pub updated_ms: i64,
}

impl Transaction {
    /// What a prepared transaction becomes when its markers are written.
    pub fn completed(&self, wall_ms: i64) -> Self {
        Self {
            owner: self.owner.clone(),
            producer: self.next_producer(),
            next_id: None,
            state: State::complete(self.state == State::PrepareCommit),
            partitions: Partitions::new(),
            updated_ms: wall_ms,
            ..*self
        }
    }

    /// The producer of the transaction after this prepared one.
    pub fn next_producer(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Approximate memory beyond that of an idle id.
    pub fn open_bytes(&self) -> usize {
        let topics = self.partitions.iter();
        let topics =
            topics.map(|(topic, indexes)| TOPIC_BYTES + topic.len() + indexes.len() * PARTITION_BYTES);
        if self.state.is_open() { TRANSACTION_BYTES + topics.sum::<usize>() } else { 0 }
    }

    pub const fn view(&self, transactional_id: Str) -> TransactionView<'_> {
        let Self { state, producer, timeout_ms, start_ms, ref partitions, .. } = *self;
        TransactionView { transactional_id, state, producer, timeout_ms, start_ms, partitions }
    }
}
