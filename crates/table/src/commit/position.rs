//! How far a table has read its topic, and the stored form of that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::catalog::TableError;
use crate::notes::Notes;

/// The key in a snapshot's summary and in the table's properties. Both copies are needed: another engine's
/// compaction and expiry erase the summaries, and a rollback leaves the property ahead of the rows.
pub const POSITION: &str = "ottla.position";
const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub cluster_id: String,
    pub topic_id: String,
    pub partitions: BTreeMap<i32, PartitionPosition>,
    /// Whether the table has continued with a recreated or truncated topic, so that rows may share an offset.
    pub reuses_offsets: bool,
    /// Small values that the writer commits together with the offsets.
    pub notes: Notes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionPosition {
    /// No rows are expected below this offset.
    pub first_offset: i64,
    pub next_offset: i64,
    pub leader_epoch: Option<i32>,
    /// The offset of the last record that became a row.
    pub last_row: Option<i64>,
    /// The checksum of that record.
    pub checksum: Option<u32>,
}

/// Every snapshot repeats every partition, so its fields are stored without their names.
type StoredPartition = (i64, i64, Option<i32>, Option<i64>, Option<u32>);

#[derive(Deserialize, Serialize)]
struct Stored {
    version: u32,
    cluster_id: String,
    topic_id: String,
    partitions: BTreeMap<i32, StoredPartition>,
    reuses_offsets: bool,
    notes: Notes,
}

impl Position {
    pub(super) fn encode(&self) -> String {
        let Position { cluster_id, topic_id, partitions, reuses_offsets, notes } = self.clone();
        let partitions = BTreeMap::from_iter(partitions.into_iter().map(|(id, it)| {
            (id, (it.first_offset, it.next_offset, it.leader_epoch, it.last_row, it.checksum))
        }));
        let stored = Stored { version: VERSION, cluster_id, topic_id, partitions, reuses_offsets, notes };
        serde_json::to_string(&stored).expect("the keys are strings and numbers")
    }

    pub(super) fn decode(text: &str) -> Result<Position, TableError> {
        let Ok(Stored { version: VERSION, cluster_id, topic_id, partitions, reuses_offsets, notes }) =
            serde_json::from_slice(text.as_bytes())
        else {
            let remedy = "upgrade Ottla if a newer version wrote it, and otherwise restore the property";
            return Err(TableError::paused(format!("the table's {POSITION} cannot be read"), remedy));
        };
        let partitions = BTreeMap::from_iter(partitions.into_iter().map(|(id, stored)| {
            let (first_offset, next_offset, leader_epoch, last_row, checksum) = stored;
            (id, PartitionPosition { first_offset, next_offset, leader_epoch, last_row, checksum })
        }));
        Ok(Position { cluster_id, topic_id, partitions, reuses_offsets, notes })
    }
}
