//! What an object tells of transactions and producers, so that it can be used without the log that follows it.

use bytes::Bytes;
use ottla_protocol::ids::{Offset, ProducerId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Of the marker, which may lie beyond the object.
    pub last_offset: Offset,
}

/// A transaction that begins before the end of an upload, and whose marker lies behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crossing {
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub first_offset: Offset,
    pub is_aborted: bool,
}

/// The state at the end of an upload, kept in its last object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// As `ProducerStates::encode` writes them.
    pub producers: Bytes,
    pub crossing: Vec<Crossing>,
}
