//! What a table's position stores besides offsets.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Notes {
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
    /// By partition, an upper bound of the timestamps of those rows.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced_ms: BTreeMap<i32, i64>,
    /// By partition, the offset from which the log was read without a break, and the highest timestamp of all
    /// records that became rows.
    pub newest: BTreeMap<i32, (i64, i64)>,
    /// Only an upsert table has these. Ottla 0.1.3 pauses at them, because it refuses unknown notes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upsert: Option<UpsertNotes>,
    /// Whether a schema was inferred for the table. Ottla 0.1.3 pauses at this too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UpsertNotes {
    /// The number of rows that are not deleted, and the sum of their fingerprints. They show whether the rows
    /// still belong to the position after another engine has changed the table's history.
    pub rows: u64,
    pub fingerprints: u64,
    /// Every unread tombstone that deletes one of the rows was written after this time.
    pub complete_ms: i64,
    /// Whether any record had a key.
    pub has_keys: bool,
    /// The first key that is not text decides.
    pub keys: Option<KeyKind>,
    pub keyless_records: u64,
    /// The fields that the keys have.
    pub key_fields: Option<KeyFields>,
    /// The number of current rows that have a `kafka_error`.
    pub error_rows: u64,
    /// Whether a record has replaced or deleted a row from another partition.
    pub has_moved_keys: bool,
    /// Until the table first catches up, the timestamp of its first record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loading_since_ms: Option<i64>,
    /// Whether compaction had removed records before the table first caught up.
    pub began_compacted: bool,
    /// Ottla 0.1.4 pauses at this, because it refuses unknown notes.
    pub source_tables: SourceTables,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SourceSnapshot>,
    /// Checksums of the names of the fields that have had text which is no decimal in Base64.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub text_fields: BTreeSet<u32>,
    /// The last truncation of each of the source tables that were truncated last.
    #[serde(alias = "truncation", deserialize_with = "truncations", skip_serializing_if = "Vec::is_empty")]
    pub truncations: Vec<Truncation>,
    /// Why a tombstone may be lost. It is stored, so that raising `delete.retention.ms` does not end the pause.
    pub missed_tombstone: Option<String>,
    /// The incidents that the user has accepted, each with the timestamp of the last record to which that applies.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted: BTreeMap<String, i64>,

    /// Ottla 0.1.4 has continued after these incidents: keys with other fields, placeholders in the column `value`,
    /// records of a key in an unknown order, and a second snapshot. The last is also set if it is unknown whether one was complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_key_fields: Option<KeyFields>,
    pub partial_texts: u64,
    pub has_tied_keys: bool,
    pub has_second_snapshot: bool,
    /// Whether it has compared any key by its bytes.
    pub has_plain_keys: bool,
    /// It has also stored this, which is no longer needed.
    #[serde(skip_serializing, deserialize_with = "ignore")]
    pub has_partial_rows: (),
}

impl SourceTables {
    pub fn with(self, table: Option<u32>) -> SourceTables {
        match (self, table) {
            (SourceTables::Unnamed, Some(table)) => SourceTables::One(table),
            (SourceTables::One(known), Some(table)) if known != table => SourceTables::Several,
            (known, _) => known,
        }
    }
}

/// The source tables that the events of the rows name.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceTables {
    /// Ottla 0.1.4 has written some of the rows.
    #[default]
    Unknown,
    Unnamed,
    One(u32),
    Several,
}

/// The snapshot of Debezium's that is being read.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SourceSnapshot {
    /// The number of rows that it has neither added nor replaced.
    pub older_rows: u64,
    pub has_updates: bool,
    /// Whether Debezium has marked one of its events as the first.
    pub is_marked: bool,
    /// The source tables that its rows name.
    pub source_tables: SourceTables,
    /// Whether compaction may have removed some of its records.
    pub is_compacted: bool,
    /// The highest timestamp of its records.
    pub last_ms: i64,
    /// Whether the event that Debezium has marked as its last has been read.
    pub is_finished: bool,
}

/// By name, whether the field's value is text; `None` if it is null.
pub type KeyFields = BTreeMap<String, Option<bool>>;

/// The record that has truncated a source table.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Truncation {
    pub partition: i32,
    pub timestamp_ms: i64,
    /// When Debezium has processed it.
    pub time_ns: Option<i64>,
    /// `None` stands for all source tables.
    pub source_table: Option<u32>,
}

impl Truncation {
    pub fn applies_to(&self, source_table: Option<u32>) -> bool {
        self.source_table.zip(source_table).is_none_or(|(own, other)| own == other)
    }
}

/// Ottla 0.1.4 has stored at most one.
fn truncations<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Truncation>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        All(Vec<Truncation>),
        Last(Option<Truncation>),
    }
    Ok(match Stored::deserialize(deserializer)? {
        Stored::All(all) => all,
        Stored::Last(last) => Vec::from_iter(last),
    })
}

fn ignore<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    IgnoredAny::deserialize(deserializer).map(drop)
}

/// How an upsert table compares the keys that are not text.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// By their values, which are decoded with a registered schema.
    Decoded,
    Bytes,
}

impl Notes {
    /// Records that the offsets `first..=last` will be read again, although they may have rows.
    pub(super) fn replace(&mut self, partition: i32, first: i64, last: i64) {
        self.replaced.push((partition, first, last));
        let newest_ms = self.newest.get(&partition).map_or(i64::MAX, |(_, newest_ms)| *newest_ms);
        let bound_ms = self.replaced_ms.entry(partition).or_insert(newest_ms);
        *bound_ms = newest_ms.max(*bound_ms);
    }

    /// Whether an unread record may have a row from before the topic was recreated or truncated.
    pub fn may_have_row(&self, partition: i32, offset: i64, timestamp_ms: i64) -> bool {
        self.replaced_ms.get(&partition).is_some_and(|bound_ms| timestamp_ms <= *bound_ms)
            && offset < self.replaced_end(partition)
    }

    /// The offset after a partition's last replaced row, or 0.
    pub fn replaced_end(&self, partition: i32) -> i64 {
        let ranges = self.replaced.iter().filter(|(index, ..)| *index == partition);
        ranges.map(|(.., last)| last + 1).max().unwrap_or(0)
    }

    /// Records that rows were made from `first_offset` on, with timestamps up to `newest_ms`.
    pub(super) fn add_rows(&mut self, partition: i32, first_offset: i64, newest_ms: i64) {
        let (_, known_ms) = self.newest.entry(partition).or_insert((first_offset, newest_ms));
        *known_ms = newest_ms.max(*known_ms);
    }

    /// Records that the log below `offset` may have records that this table's writers have not seen.
    pub(super) fn resume_at(&mut self, partition: i32, offset: i64) {
        self.newest.entry(partition).and_modify(|(first, _)| *first = offset);
    }

    pub fn is_replaced(&self, partition: i32, offset: i64) -> bool {
        self.replaced
            .iter()
            .any(|&(index, first, last)| index == partition && (first..=last).contains(&offset))
    }
}
