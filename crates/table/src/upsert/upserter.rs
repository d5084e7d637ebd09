//! Applies changes to the index, and collects the rows to delete.

use std::collections::HashMap;
use std::ops::AddAssign;

use ottla_admin::changes::Effect;
use serde::Serialize;

use super::index::{Entry, Index};
use super::{Change, IndexMemory, NEW_TABLE, Order, Ties, key_fields, loading};
use crate::catalog::TableError;
use crate::commit::Table;
use crate::data::{Body, DataError, DataFile, write_position_deletes};
use crate::position::{KeyKind, Position, UpsertNotes};

/// The field names are those of the command's JSON output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct RowChanges {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

impl AddAssign for RowChanges {
    fn add_assign(&mut self, other: RowChanges) {
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
    }
}

/// A writer calls `load` before each round. For each data file, it then calls `begin_file`, `apply` for the
/// records, and `end_file`. The index is ahead of the table from then on. If the commit fails, the next `load`
/// finds the difference.
pub(crate) struct Upserter {
    index: Index,
    /// The rows that were deleted since `begin_file`.
    deleted: Vec<Entry>,
    ties: Ties,
    pub notes: UpsertNotes,
    changes: RowChanges,
    /// Loading the index again would only exceed the limit again.
    out_of_memory: Option<TableError>,
}

/// What must be committed together with a data file.
pub(crate) struct Deletions {
    pub file: Option<DataFile>,
    pub notes: UpsertNotes,
    pub changes: RowChanges,
}

impl Upserter {
    pub fn new(memory: IndexMemory) -> Upserter {
        Upserter {
            index: Index::new(memory),
            deleted: Vec::new(),
            ties: Ties::new(HashMap::new(), None),
            notes: UpsertNotes::default(),
            changes: RowChanges::default(),
            out_of_memory: None,
        }
    }

    pub async fn load(&mut self, table: &Table, position: &Position) -> Result<(), TableError> {
        let newest_ms = position.notes().newest.iter().map(|(index, (_, newest_ms))| (*index, *newest_ms));
        self.ties =
            Ties::new(newest_ms.collect(), position.notes().upsert.as_ref().and_then(|it| it.truncation));
        self.out_of_memory.clone().map_or(Ok(()), Err)?;
        let loaded = loading::load(&mut self.index, table).await;
        if self.index.is_over_limit() {
            self.out_of_memory = loaded.clone().err();
            self.index.clear();
        }
        loaded
    }

    pub fn begin_file(&mut self, notes: UpsertNotes) {
        self.index.begin_file();
        (self.deleted, self.notes, self.changes) = (Vec::new(), notes, RowChanges::default());
    }

    /// The bytes that the deleted rows occupy until `end_file`.
    pub fn memory(&self) -> usize {
        self.deleted.capacity() * size_of::<Entry>()
    }

    /// Fails if the index has outgrown its limit. The changes since `begin_file` must then be discarded.
    pub fn check_memory(&mut self) -> Result<(), TableError> {
        self.index.charge_memory().inspect_err(|error| {
            self.out_of_memory = Some(error.clone());
            self.index.clear();
        })
    }

    /// If the change has a row, `append` must add that to the file, and return whether it has a `kafka_error`.
    /// After an error, no row has changed.
    ///
    /// `is_tied` tells whether another partition's next record has the same timestamp.
    pub fn apply(
        &mut self,
        change: &Change<'_>,
        is_tied: impl FnOnce() -> bool,
        append: impl FnOnce() -> bool,
    ) -> Result<(), TableError> {
        let (record, notes) = (&change.record, &mut self.notes);
        match self.ties.since_truncation(change) {
            Order::Later => {}
            Order::Earlier => return Ok(()),
            Order::Unknown => return Err(unordered_truncation(change, "that")),
        }
        if change.effect == Effect::Truncate {
            let is_ordered = change.time_ns.is_some() || !is_tied();
            let later = is_ordered.then(|| self.ties.truncate(change)).flatten();
            let later =
                later.ok_or_else(|| unordered_truncation(change, "the records in other partitions"))?;
            let before = self.deleted.len();
            self.deleted.extend(self.index.remove_all_except(&later));
            self.changes.deleted += (self.deleted.len() - before) as u64;
            notes.truncation = self.ties.truncation;
            return Ok(());
        }
        let Some(key) = record.stored_key().map(|key| self.index.hash(key)) else {
            notes.keyless_records += 1;
            return Ok(());
        };
        if (notes.keys, change.key_kind) == (Some(KeyKind::Decoded), Some(KeyKind::Bytes)) {
            return Err(TableError::paused(
                format!("the key of {} cannot be decoded, unlike the earlier keys", place(change)),
                &format!("restore its schema or correct --registry; if the keys have changed, {NEW_TABLE}"),
            ));
        }
        let has_row = change.effect != Effect::Delete;
        // Only a value shows that the registry is the right one.
        (notes.keys, notes.has_keys) = (notes.keys.or(change.key_kind.filter(|_| has_row)), true);
        notes.has_plain_keys |= change.key.is_none();
        key_fields::observe(change, notes);
        match self.ties.add(key, change) {
            Order::Later => {}
            Order::Earlier => return Ok(()),
            Order::Unknown => notes.has_tied_keys = true,
        }
        let previous = match has_row {
            true => self.index.add_row(key, record.partition, record.offset, append()),
            false => self.index.remove(key),
        };
        match (has_row, previous) {
            (true, None) => self.changes.inserted += 1,
            (true, Some(_)) => self.changes.updated += 1,
            (false, Some(_)) => self.changes.deleted += 1,
            (false, None) => {}
        }
        match change.body {
            _ if !has_row || !change.is_partial => {}
            Body::Plain(_) => notes.partial_texts += 1,
            _ => notes.has_partial_rows = true,
        }
        if let Some(row) = previous.filter(|row| !row.is_from(record.partition)) {
            notes.has_moved_keys = true;
            // The record has come late, for example from behind an open transaction.
            notes.has_tied_keys |= self.ties.is_overtaken(change, |index| row.is_from(index));
        }
        notes.has_second_snapshot |= previous.is_some() && change.effect == Effect::Snapshot;
        self.deleted.extend(previous);
        Ok(())
    }

    /// `written` has the path and the number of rows of the data file, unless it would be empty.
    pub fn end_file(&mut self, written: Option<(&str, u64)>) -> Result<Deletions, DataError> {
        let ((path, rows), file) = (written.unwrap_or_default(), self.index.last_file());
        assert_eq!(u64::from(file.rows), rows, "the index has counted each row of the file");
        path.clone_into(&mut file.path);
        let positions = self.index.locate(std::mem::take(&mut self.deleted));
        let file = (!positions.is_empty()).then(|| write_position_deletes(&positions)).transpose()?;
        (self.notes.rows, self.notes.fingerprints) = (self.index.keys() as u64, self.index.fingerprints());
        self.notes.error_rows = self.index.errors();
        self.notes.has_partial_rows &= self.notes.error_rows > 0;
        Ok(Deletions { file, notes: self.notes.clone(), changes: self.changes })
    }
}

fn place(Change { record, .. }: &Change<'_>) -> String {
    format!("the record at offset {} of partition {}", record.offset, record.partition)
}

fn unordered_truncation(change: &Change<'_>, other: &str) -> TableError {
    TableError::paused(
        format!(
            "the source table was truncated, and the timestamps do not show whether {} came before or after {other}",
            place(change)
        ),
        &format!("take a snapshot of the source into an empty topic with one partition, and {NEW_TABLE}"),
    )
}
