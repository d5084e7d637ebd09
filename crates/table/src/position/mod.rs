//! How far a table has read its topic. This module does no I/O, and only it changes a [`Position`].
//!
//! A position begins as [`Position::initial`]. In each step of a writer, it goes through these transitions:
//!
//! 1. `continuity` calls [`Position::observe`] with the bounds of each partition, and [`Position::reread_from`] if
//!    offsets without rows may have been reused.
//! 2. `sync` calls [`Position::advance`] for what it has read, and then [`Position::end_round`].
//!
//! The transitions in `breaks` follow a decision of the user instead.

mod breaks;
mod notes;
mod stored;

use std::collections::BTreeMap;

pub use self::breaks::{Matches, Successor};
pub use self::notes::{KeyFields, KeyKind, Notes, SourceSnapshot, SourceTables, Truncation, UpsertNotes};
pub use self::stored::POSITION;
use crate::source::Bounds;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    cluster_id: String,
    topic_id: String,
    partitions: BTreeMap<i32, PartitionPosition>,
    /// Whether the table has continued with a recreated or truncated topic, so that rows may share an offset.
    reuses_offsets: bool,
    /// Small values that the writer commits together with the offsets.
    notes: Notes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionPosition {
    /// No rows are expected below this offset.
    pub first_offset: i64,
    pub next_offset: i64,
    pub leader_epoch: Option<i32>,
    /// The offset of the last record that was written to the table.
    pub last_row: Option<i64>,
    /// The checksum of that record.
    pub checksum: Option<u32>,
}

/// What a writer has read from one partition since the position.
#[derive(Clone, Copy, Debug, Default)]
pub struct Advance {
    pub next_offset: i64,
    /// The leader epoch of the batch that contains the offset before `next_offset`.
    pub leader_epoch: Option<i32>,
    /// `None` if these offsets have no committed record.
    pub records: Option<ReadRecords>,
}

#[derive(Clone, Copy, Debug)]
pub struct ReadRecords {
    pub last_offset: i64,
    pub last_checksum: u32,
    /// The highest of their timestamps.
    pub newest_ms: i64,
}

impl Position {
    pub fn initial(cluster_id: String, topic_id: String, partitions: i32) -> Position {
        let notes = Notes { initial_partitions: partitions, ..Notes::default() };
        Position { cluster_id, topic_id, notes, ..Position::default() }
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub fn topic_id(&self) -> &str {
        &self.topic_id
    }

    pub fn partitions(&self) -> &BTreeMap<i32, PartitionPosition> {
        &self.partitions
    }

    pub fn reuses_offsets(&self) -> bool {
        self.reuses_offsets
    }

    pub fn notes(&self) -> &Notes {
        &self.notes
    }

    /// Adds a partition if it is new, and passes the records that have expired before its first row.
    pub fn observe(&mut self, index: i32, bounds: Bounds) -> PartitionPosition {
        let notes = &mut self.notes;
        let at = self.partitions.entry(index).or_insert_with(|| {
            notes.initial_ends.extend((index < notes.initial_partitions).then_some((index, bounds.stable)));
            PartitionPosition::default()
        });
        if let Some(&end) = notes.initial_ends.get(&index)
            && at.last_row.is_none()
            && at.next_offset < bounds.start.min(end)
        {
            let first = bounds.start.min(end);
            *at = PartitionPosition { first_offset: first, next_offset: first, ..Default::default() };
        }
        if let (Some(row), None) = (at.last_row, at.checksum) {
            // The position was recovered from the rows, whose timestamps are unknown.
            notes.resume_at(index, row + 1);
            notes.replaced_ms.insert(index, i64::MAX);
        }
        *at
    }

    /// Continues at another offset after the last row, because the log was truncated and may have grown again.
    pub fn reread_from(&mut self, index: i32, offset: i64) {
        let at = self.partition(index);
        assert!(at.last_row < Some(offset), "records that have rows are not read again");
        (at.first_offset, at.next_offset, at.leader_epoch) = (at.first_offset.min(offset), offset, None);
    }

    /// Returns the number of offsets that were passed.
    pub fn advance(&mut self, index: i32, Advance { next_offset, leader_epoch, records }: Advance) -> u64 {
        let at = self.partition(index);
        let from = at.next_offset;
        assert!(from <= next_offset, "reading does not go backwards");
        if next_offset > from {
            (at.next_offset, at.leader_epoch) = (next_offset, leader_epoch);
        }
        if let Some(ReadRecords { last_offset, last_checksum, newest_ms }) = records {
            assert!((from..next_offset).contains(&last_offset), "a row is among the offsets that were read");
            (at.last_row, at.checksum) = (Some(last_offset), Some(last_checksum));
            self.notes.add_rows(index, from, newest_ms);
        }
        next_offset.abs_diff(from)
    }

    /// Records that a source of schemas has worked for this table.
    pub fn confirm_schema_source(&mut self, checksum: u32) {
        self.notes.schema_source = Some(checksum);
    }

    /// Records that the schema of the values was replaced, so the source has to work again.
    pub fn forget_schema_source(&mut self) {
        self.notes.schema_source = None;
    }

    pub fn mark_inferred(&mut self) {
        self.notes.is_inferred = true;
    }

    /// Records the state of an upsert table at this position.
    pub fn set_upsert_notes(&mut self, notes: UpsertNotes) {
        self.notes.upsert = Some(notes);
    }

    pub fn end_round(&mut self, bad_rows: u64) {
        self.notes.bad_rows += bad_rows;
        self.notes.initial_ends.retain(|index, end| {
            self.partitions.get(index).is_some_and(|at| at.last_row.is_none() && at.next_offset < *end)
        });
    }

    fn partition(&mut self, index: i32) -> &mut PartitionPosition {
        self.partitions.get_mut(&index).expect("the partition has been observed")
    }
}
