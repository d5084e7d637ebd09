//! What a table's position stores besides offsets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::commit::Position;

const KEY: &str = "sync";

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Notes {
    /// The number of rows that were written with `kafka_error`.
    pub bad_rows: u64,
    /// The number of partitions at the first commit. Partitions that were added later must be read from 0.
    pub initial_partitions: i32,
    /// The end of the records that are older than the table, for each partition that has no row yet. If they
    /// expire, the table simply begins later.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub initial_ends: BTreeMap<i32, i64>,
    /// The checksum of the source of schemas that has last worked for this table.
    pub schema_source: Option<u32>,
    /// The number of offsets that were deleted unread, and skipped with the user's consent.
    pub skipped_offsets: i64,
    /// Partition, first and last offset of rows from before the topic was recreated or truncated.
    pub replaced: Vec<(i32, i64, i64)>,
}

impl Notes {
    pub fn of(position: &Position) -> Notes {
        position.notes.get(KEY).and_then(|notes| Notes::deserialize(notes).ok()).unwrap_or_default()
    }

    pub fn store(&self, position: &mut Position) {
        position.notes.insert(KEY.to_owned(), json!(self));
    }

    pub fn is_replaced(&self, partition: i32, offset: i64) -> bool {
        self.replaced
            .iter()
            .any(|&(index, first, last)| index == partition && (first..=last).contains(&offset))
    }
}
