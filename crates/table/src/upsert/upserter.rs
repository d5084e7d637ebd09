//! Applies changes to the index, and collects the rows to delete.

use std::collections::HashMap;
use std::ops::AddAssign;

use ottla_admin::changes::{Effect, EventError};
use serde::Serialize;

use super::consent::{Consent, Incident, Pause, START_AGAIN};
use super::decimals::DecimalWatch;
use super::disorder::Doubts;
use super::earlier::EarlierRows;
use super::index::{Entry, Index};
use super::unchanged::PartialRows;
use super::{Change, IndexMemory, KeyHash, NEW_TABLE, Order, Origins, Ties, key_fields, loading, snapshots};
use crate::catalog::TableError;
use crate::columns::Columns;
use crate::commit::Table;
use crate::data::{DataError, DataFile, Part, replace_cells, write_position_deletes};
use crate::position::{KeyKind, Position, SourceTables, UpsertNotes};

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
/// records, `complete_file` and `end_file`. The index is ahead of the table from then on. If the commit fails, the next `load`
/// finds the difference.
pub(crate) struct Upserter {
    index: Index,
    /// The rows that were deleted since `begin_file`.
    deleted: Vec<Entry>,
    ties: Ties,
    partial_rows: PartialRows,
    doubts: Doubts,
    decimals: DecimalWatch,
    /// Whether compaction has removed unread records since the table last caught up.
    pub has_gap: bool,
    pub consent: Consent,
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
            ties: Ties::new(HashMap::new(), Vec::new()),
            partial_rows: PartialRows::default(),
            doubts: Doubts::default(),
            decimals: DecimalWatch::default(),
            has_gap: false,
            consent: Consent::default(),
            notes: UpsertNotes::default(),
            changes: RowChanges::default(),
            out_of_memory: None,
        }
    }

    pub async fn load(&mut self, table: &Table, position: &Position) -> Result<(), TableError> {
        let newest_ms = position.notes().newest.iter().map(|(index, (_, newest_ms))| (*index, *newest_ms));
        let truncations = position.notes().upsert.as_ref().map(|notes| notes.truncations.clone());
        self.ties = Ties::new(newest_ms.collect(), truncations.unwrap_or_default());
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
        (self.partial_rows, self.doubts) = Default::default();
        self.forget_source_if_empty();
    }

    /// The bytes that the deleted rows and the unchanged values occupy until `end_file`.
    pub fn memory(&self) -> usize {
        self.deleted.capacity() * size_of::<Entry>() + self.partial_rows.memory()
    }

    /// Fails if the index has outgrown its limit. The changes since `begin_file` must then be discarded.
    pub fn check_memory(&mut self) -> Result<(), TableError> {
        self.index.charge_memory().inspect_err(|error| {
            self.out_of_memory = Some(error.clone());
            self.index.clear();
        })
    }

    /// Whether the change is a truncation that requires the [`Origins`] of the rows.
    pub fn needs_origins(&self, change: &Change<'_>) -> bool {
        change.effect == Effect::Truncate
            && match self.notes.source_tables {
                SourceTables::Unnamed | SourceTables::One(_) => false,
                SourceTables::Unknown => change.source_table().is_some(),
                SourceTables::Several => true,
            }
    }

    pub fn add_origin(&self, change: &Change<'_>, origins: &mut Origins) {
        origins.add(change, &self.index);
    }

    /// If the change has a row, `append` must add that to the file. It returns whether the row has a `kafka_error`,
    /// and the parts of its unchanged fields. After an error, no row has changed.
    ///
    /// `is_tied` tells whether another partition's next record has the same timestamp.
    pub fn apply(
        &mut self,
        change: &Change<'_>,
        origins: Option<&Origins>,
        is_tied: impl FnOnce() -> bool,
        append: impl FnOnce() -> (bool, Vec<Option<Part>>),
    ) -> Result<(), TableError> {
        self.check_format(change)?;
        if self.notes.snapshot.is_some_and(|snapshot| snapshots::is_after(change, &snapshot))
            && change.effect != Effect::Truncate
        {
            snapshots::check(&mut self.notes, self.has_gap, &self.consent)?;
            self.notes.snapshot = None;
        }
        match self.ties.since_truncation(change) {
            Order::Later => {}
            Order::Earlier => return Ok(()),
            Order::Unknown => return Err(unordered_truncation(change, "that")),
        }
        if change.effect == Effect::Truncate {
            return self.truncate(change, origins, is_tied);
        }
        let Some(key) = change.record.stored_key().map(|key| self.index.hash(key)) else {
            self.notes.keyless_records += 1;
            return Ok(());
        };
        self.check_key(change)?;
        let order = self.ties.add(key, change);
        if order == Order::Earlier {
            return Ok(());
        }
        let (record, partial) = (&change.record, self.partial_rows.remove(key));
        let previous = if change.effect == Effect::Delete {
            let previous = self.index.remove(key);
            self.changes.deleted += u64::from(previous.is_some());
            previous
        } else {
            let (has_error, parts) = append();
            let previous = self.index.add_row(key, record.partition, record.offset, has_error);
            self.changes.inserted += u64::from(previous.is_none());
            self.changes.updated += u64::from(previous.is_some());
            if !parts.is_empty() || change.error == Some(EventError::PartialDocument) {
                let row = self.index.get(key).expect("the row has just been added");
                self.partial_rows.add((key, row), change, parts, previous, partial);
            }
            self.decimals.observe(change);
            previous
        };
        if change.effect == Effect::Snapshot {
            snapshots::count(
                change,
                previous.is_some(),
                self.index.keys() as u64,
                self.has_gap,
                &mut self.notes,
            );
        }
        self.note_order(key, change, order, previous);
        self.deleted.extend(previous);
        Ok(())
    }

    /// Fails for a change event that cannot be read, since a deletion might become a row.
    fn check_format(&mut self, change: &Change<'_>) -> Result<(), TableError> {
        if let Some(EventError::UnknownOperation(operation)) = &change.error {
            return self.consent.require(
                &mut self.notes,
                Pause {
                    incident: Incident::UnknownOperation,
                    subjects: &[""],
                    timestamp_ms: Some(change.record.timestamp_ms),
                    problem: format!(
                        "{} is a change event with the unknown operation {operation:?}",
                        change.place()
                    ),
                    remedy: "have the source write Debezium's events, or use a table without --upsert",
                    effect: "give the keys of such events a row with only a kafka_error",
                },
            );
        }
        let marker = change.foreign_marker();
        let Some(marker) = marker.filter(|it| !Incident::ForeignEvent.is_accepted(it, None, &self.notes))
        else {
            return Ok(());
        };
        self.consent.require(&mut self.notes, Pause {
            incident: Incident::ForeignEvent,
            subjects: &[&marker],
            timestamp_ms: None,
            problem: format!(
                "{} looks like a change event (see its field `{marker}`), but is not in Debezium's format, so deletions \
                 would become rows",
                change.place()
            ),
            remedy: "have the source write Debezium's events, or rows and tombstones, or use a table without --upsert",
            effect: "store such records as ordinary rows",
        })
    }

    fn check_key(&mut self, change: &Change<'_>) -> Result<(), TableError> {
        let notes = &mut self.notes;
        if (notes.keys, change.key_kind) == (Some(KeyKind::Decoded), Some(KeyKind::Bytes)) {
            return Err(TableError::paused(
                format!("the key of {} cannot be decoded, unlike the earlier keys", change.place()),
                &format!("restore its schema or correct --registry; if the keys have changed, {NEW_TABLE}"),
            ));
        }
        if change.effect != Effect::Delete {
            notes.source_tables = notes.source_tables.with(change.source_table());
            key_fields::check(change, notes, &self.consent)?;
            // Only a value shows that the registry is the right one.
            notes.keys = notes.keys.or(change.key_kind);
        }
        if !std::mem::replace(&mut notes.has_keys, true) {
            notes.loading_since_ms = Some(change.record.timestamp_ms);
        }
        Ok(())
    }

    fn note_order(&mut self, key: KeyHash, change: &Change<'_>, order: Order, previous: Option<Entry>) {
        let (partition, doubts) = (change.record.partition, &mut self.doubts.0);
        let moved = previous.filter(|row| !row.is_from(partition));
        self.notes.has_moved_keys |= moved.is_some();
        if order == Order::Unknown {
            doubts.insert(key, (change.place(), None));
        } else if moved.is_some_and(|row| self.ties.is_overtaken(change, |index| row.is_from(index))) {
            // The record may have come late, for example from behind an open transaction.
            doubts.entry(key).or_insert((change.place(), moved));
        } else if !doubts.is_empty()
            && doubts.get(&key).is_some_and(|(place, _)| place.timestamp_ms < change.record.timestamp_ms)
            && !self.ties.is_overtaken(change, |index| index != partition)
        {
            doubts.remove(&key);
        }
    }

    fn truncate(
        &mut self,
        change: &Change<'_>,
        origins: Option<&Origins>,
        is_tied: impl FnOnce() -> bool,
    ) -> Result<(), TableError> {
        let (table, rows) = (change.source_table(), self.index.keys());
        let selection =
            origins.map(|it| it.select((table, change.place()), rows, &mut self.notes, &self.consent));
        let selection = selection.transpose()?;
        if matches!((self.notes.source_tables, table), (SourceTables::One(known), Some(table)) if known != table)
        {
            // The table has no rows to delete, but another partition may still have an earlier record.
            self.ties.truncate(change);
        } else {
            let is_ordered = change.time_ns().is_some() || !is_tied();
            let later = is_ordered.then(|| self.ties.truncate(change)).flatten();
            let later =
                later.ok_or_else(|| unordered_truncation(change, "the records in other partitions"))?;
            let is_deleted =
                |key: &KeyHash| !later.contains(key) && selection.as_ref().is_none_or(|has| has(key));
            self.deleted.extend(self.index.remove_all(&is_deleted));
            self.changes.deleted += (rows - self.index.keys()) as u64;
        }
        self.notes.truncations.clone_from(&self.ties.truncations);
        self.forget_source_if_empty();
        Ok(())
    }

    fn forget_source_if_empty(&mut self) {
        if self.index.keys() == 0 {
            let notes = &mut self.notes;
            (notes.source_tables, notes.key_fields, notes.snapshot) = (SourceTables::Unnamed, None, None);
        }
    }

    /// The table has read all records. `is_final` tells whether the command does not wait for further ones.
    pub fn check_end(&mut self, is_final: bool) -> Result<(), TableError> {
        self.notes.loading_since_ms = None;
        let has_gap = std::mem::take(&mut self.has_gap);
        match self.notes.snapshot {
            Some(snapshot) if is_final || snapshot.is_finished => {
                snapshots::check(&mut self.notes, has_gap, &self.consent)
            }
            _ => Ok(()),
        }
    }

    /// Fills in the unchanged values of the file's rows, and fails if any row may be wrong.
    pub async fn complete_file(
        &mut self,
        table: &Table,
        columns: &Columns,
        file: Option<DataFile>,
    ) -> Result<Option<DataFile>, TableError> {
        self.check_decimals()?;
        let open_file = file.as_ref().map(|file| file.bytes.clone()).unwrap_or_default();
        let earlier = EarlierRows { table, index: &self.index, columns, open_file };
        let (doubts, partial_rows) =
            (std::mem::take(&mut self.doubts), std::mem::take(&mut self.partial_rows));
        doubts.check(&earlier, &mut self.notes, &self.consent).await?;
        let (edits, failed) = partial_rows.complete(&earlier, &mut self.notes, &self.consent).await?;
        failed.into_iter().for_each(|key| self.index.add_error(key));
        Ok(match file {
            Some(file) if !edits.is_empty() => Some(replace_cells(file.bytes, columns.schema(), &edits)?),
            file => file,
        })
    }

    fn check_decimals(&mut self) -> Result<(), TableError> {
        let mut suspects = self.decimals.take_suspects(&mut self.notes.text_fields);
        suspects.retain(|(name, _)| !Incident::Base64.is_accepted(name, None, &self.notes));
        let Some((_, example)) = suspects.first() else { return Ok(()) };
        let names = Vec::from_iter(suspects.iter().map(|(name, _)| name.as_str()));
        self.consent.require(&mut self.notes, Pause {
            incident: Incident::Base64,
            subjects: &names,
            timestamp_ms: None,
            problem: format!(
                "the values of {} look like decimals that Debezium has written in Base64, such as {example:?}, which \
                 cannot be read without a schema",
                names.join(", ")
            ),
            remedy: &format!(
                "set the connector's decimal.handling.mode to string or double, or enable schemas in its converter; \
                 then {START_AGAIN}"
            ),
            effect: "store the values as they are, because they are text or binary data",
        })
    }

    /// `written` has the path, the number of rows and the size of the data file, unless it would be empty.
    pub fn end_file(&mut self, written: Option<(&str, u64, u64)>) -> Result<Deletions, DataError> {
        let ((path, rows, bytes), file) = (written.unwrap_or_default(), self.index.last_file());
        assert_eq!(u64::from(file.rows), rows, "the index has counted each row of the file");
        (file.path, file.bytes) = (path.to_owned(), bytes);
        let positions = self.index.locate(std::mem::take(&mut self.deleted));
        let file = (!positions.is_empty()).then(|| write_position_deletes(&positions)).transpose()?;
        (self.notes.rows, self.notes.fingerprints) = (self.index.keys() as u64, self.index.fingerprints());
        self.notes.error_rows = self.index.errors();
        Ok(Deletions { file, notes: self.notes.clone(), changes: self.changes })
    }
}

fn unordered_truncation(change: &Change<'_>, other: &str) -> TableError {
    TableError::paused(
        format!(
            "the source table was truncated, and the timestamps do not show whether {} came before or after {other}",
            change.place()
        ),
        &format!("take a snapshot of the source into an empty topic with one partition, and {NEW_TABLE}"),
    )
}
