//! Gives a row the values of its key's previous row where Debezium has sent its placeholder.
//!
//! The previous row may be in any file, and reading a file for each record would be too slow. So the row is first
//! written without these values. They are filled in when its file is closed, unless it has been replaced by then.

use std::collections::{BTreeMap, HashMap};

use super::consent::{Consent, Incident, Pause};
use super::earlier::EarlierRows;
use super::index::Entry;
use super::{Change, KeyHash, Place};
use crate::catalog::TableError;
use crate::data::{Cell, Edits, Part};
use crate::position::UpsertNotes;

/// What a value is assumed to need when it is filled in. PostgreSQL leaves out values of more than about 2 KB.
const VALUE_BYTES: usize = 8 << 10;

/// The rows of the open file that lack values, by key.
#[derive(Default)]
pub(super) struct PartialRows {
    rows: HashMap<KeyHash, PartialRow>,
    values: usize,
}

pub(super) struct PartialRow {
    row: Entry,
    place: Place,
    /// Empty if the row lacks its whole document.
    values: Vec<Unchanged>,
}

struct Unchanged {
    name: String,
    /// `None` if the table has no column for the field.
    part: Option<Part>,
    /// The last row that had a value of its own.
    origin: Option<Entry>,
}

impl PartialRows {
    pub fn memory(&self) -> usize {
        self.values * VALUE_BYTES
    }

    /// Forgets a row that is replaced or deleted.
    pub fn remove(&mut self, key: KeyHash) -> Option<PartialRow> {
        let row = if self.rows.is_empty() { None } else { self.rows.remove(&key) }?;
        self.values -= row.values.len();
        Some(row)
    }

    /// `previous` is the row that `row` replaces, and `partial` is what [`PartialRows::remove`] has returned for it.
    pub fn add(
        &mut self,
        (key, row): (KeyHash, Entry),
        change: &Change<'_>,
        parts: Vec<Option<Part>>,
        previous: Option<Entry>,
        partial: Option<PartialRow>,
    ) {
        let earlier = partial.map(|row| row.values).unwrap_or_default();
        let values = Vec::from_iter(change.unchanged.iter().cloned().zip(parts).map(|(name, part)| {
            let origin = earlier.iter().find(|it| it.part == part).map_or(previous, |it| it.origin);
            // An inferred field without a column has had no value in any row, whereas a declared one is left out on purpose.
            let origin = origin.filter(|_| part.is_some() || !change.is_uninferred(&name));
            Unchanged { name, part, origin }
        }));
        self.values += values.len();
        self.rows.insert(key, PartialRow { row, place: change.place(), values });
    }

    /// Returns the cells to replace, and the keys whose rows get a `kafka_error` with them.
    pub async fn complete(
        mut self,
        earlier: &EarlierRows<'_>,
        notes: &mut UpsertNotes,
        consent: &Consent,
    ) -> Result<(Edits, Vec<KeyHash>), TableError> {
        self.rows.retain(|key, partial| earlier.index.get(*key) == Some(partial.row));
        let mut rows = Vec::from_iter(self.rows);
        rows.sort_unstable_by_key(|(_, partial)| earlier.index.position(partial.row));
        let mut wanted = BTreeMap::<i32, Vec<Entry>>::new();
        for (_, partial) in &rows {
            for (part, origin) in partial.values.iter().filter_map(|it| Some((it.part.as_ref()?, it.origin)))
            {
                let own = part.member.as_ref().map(|_| partial.row);
                wanted.entry(part.column).or_default().extend(origin.into_iter().chain(own));
            }
        }
        let mut cells = BTreeMap::new();
        for (column, entries) in wanted {
            cells.insert(column, earlier.read(column, entries).await?);
        }
        let (mut edits, mut failed) = (Edits::new(), Vec::new());
        for (key, partial) in rows {
            let edit = edits.entry(earlier.index.position(partial.row)).or_default();
            let mut missing = Vec::new();
            for Unchanged { name, part, origin } in &partial.values {
                let is_found = match part {
                    Some(part) => keep(part, *origin, partial.row, &cells[&part.column], edit),
                    None => origin.is_some(),
                };
                missing.extend((!is_found).then_some(name.as_str()));
            }
            if partial.values.is_empty() || !missing.is_empty() {
                require_consent(partial.place, &missing, notes, consent)?;
            }
            if !missing.is_empty() && !partial.row.has_error() {
                let error = format!("Debezium has not sent the unchanged value of {}", missing.join(", "));
                edit.insert(earlier.columns.error_id(), Cell::of_text(&error));
                failed.push(key);
            }
        }
        Ok((edits, failed))
    }
}

/// Returns whether there is a value to keep. A placeholder never stands for null.
fn keep(
    part: &Part,
    origin: Option<Entry>,
    row: Entry,
    cells: &HashMap<Entry, Cell>,
    edit: &mut BTreeMap<i32, Cell>,
) -> bool {
    let origin = origin.and_then(|origin| cells.get(&origin));
    let Some(name) = &part.member else {
        edit.extend(origin.map(|cell| (part.column, cell.clone())));
        return origin.is_some();
    };
    let value = origin.and_then(|cell| cell.member(name));
    let own = edit.get(&part.column).or(cells.get(&row));
    let merged = own.and_then(|cell| cell.with_member(name, value.unwrap_or("null")));
    merged.map(|cell| edit.insert(part.column, cell)).is_some() && value.is_some()
}

fn require_consent(
    place: Place,
    fields: &[&str],
    notes: &mut UpsertNotes,
    consent: &Consent,
) -> Result<(), TableError> {
    let (problem, remedy) = match fields {
        [] => (
            format!("{place} has only the changed fields of its document"),
            "set Debezium's capture.mode to change_streams_update_full, and take an incremental snapshot",
        ),
        _ => (
            format!(
                "{place} has Debezium's placeholder for the unchanged value of {}, and the table has no earlier value",
                fields.join(", ")
            ),
            "set REPLICA IDENTITY FULL on the source table, and take an incremental snapshot",
        ),
    };
    consent.require(
        notes,
        Pause {
            incident: Incident::MissingValue,
            subjects: &[""],
            timestamp_ms: Some(place.timestamp_ms),
            problem,
            remedy,
            effect: "continue with null and a kafka_error in such rows until their keys are written again",
        },
    )
}
