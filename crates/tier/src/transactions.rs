//! What an object tells of transactions and producers, so that it can be used without the log that follows it.
//!
//! An ending is stored as the format version, the size (i32) and bytes of the producers, and the number of crossing transactions
//! (i32), each with the fields of [`Crossing`] in their order.

use bytes::{BufMut, Bytes};
use ottla_protocol::ids::{Offset, ProducerId};

use crate::entry::{ObjectEntry, count};
use crate::names::PartitionPath;
use crate::store::{Store, TierError};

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

impl Ending {
    /// `entry` is the last object of an upload, as the last of a manifest is.
    pub async fn read(
        store: &impl Store,
        path: &PartitionPath,
        entry: &ObjectEntry,
    ) -> Result<Self, TierError> {
        if !entry.has_ending() {
            return Err(TierError::damaged(&path.object(entry), "it does not end an upload".to_owned()));
        }
        entry.read(store, path, entry.ending_positions(), |section| Self::parse(entry, section)).await
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(count(self.producers.len()));
        out.put_slice(&self.producers);
        out.put_u32(count(self.crossing.len()));
        for crossing in &self.crossing {
            out.put_i64(crossing.producer_id.0);
            out.put_i16(crossing.producer_epoch);
            out.put_i32(crossing.coordinator_epoch);
            out.put_i64(crossing.first_offset.0);
            out.put_u8(crossing.is_aborted.into());
        }
    }

    pub(crate) fn parse(entry: &ObjectEntry, section: Bytes) -> Result<Self, String> {
        entry.ending.unwrap_or_default().decode("ending", section, |reader| Self {
            producers: reader.bytes(),
            crossing: reader.array(23, |reader| Crossing {
                producer_id: ProducerId(reader.i64()),
                producer_epoch: reader.i16(),
                coordinator_epoch: reader.i32(),
                first_offset: Offset(reader.i64()),
                is_aborted: reader.bool(),
            }),
        })
    }
}
