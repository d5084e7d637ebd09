//! Notices that a snapshot of Debezium's lacks rows of the table. They were deleted while it was not streaming, so no
//! event will delete them.
//!
//! A snapshot has each key once, so it is enough to count the rows that it replaces. If Debezium marks a snapshot's first
//! event, a record that is sent twice can hide a missing one, but never causes a pause.

use ottla_admin::changes::Effect;
use ottla_protocol::text::counted;

use super::Change;
use super::consent::{Consent, Incident, Pause, START_AGAIN};
use crate::catalog::TableError;
use crate::position::{SourceSnapshot, SourceTables, UpsertNotes};

/// Whether the change is later than all rows of the current snapshot.
pub(super) fn is_after(change: &Change<'_>, snapshot: &SourceSnapshot) -> bool {
    match change.effect {
        Effect::Snapshot if !snapshot.is_finished => false,
        _ => change.record.timestamp_ms > snapshot.last_ms,
    }
}

/// Counts a row of a snapshot. `rows` is the number of rows that the table has with it.
pub(super) fn count(change: &Change<'_>, is_update: bool, rows: u64, has_gap: bool, notes: &mut UpsertNotes) {
    // Debezium starts over after an interruption. Within a millisecond, other partitions may be read first.
    let is_first = change.event.is_some_and(|event| event.begins_snapshot);
    notes.snapshot.take_if(|earlier| match earlier.is_marked || is_first {
        true => is_first && change.record.timestamp_ms > earlier.last_ms,
        // Without marks, only a key that comes again shows a new start.
        false => is_update && earlier.older_rows == 0,
    });
    let snapshot = notes.snapshot.get_or_insert(SourceSnapshot {
        older_rows: rows - u64::from(!is_update),
        source_tables: SourceTables::Unnamed,
        ..SourceSnapshot::default()
    });
    snapshot.older_rows = snapshot.older_rows.saturating_sub(is_update.into());
    snapshot.has_updates |= is_update;
    snapshot.is_marked |= is_first;
    snapshot.is_compacted |= has_gap;
    snapshot.source_tables = snapshot.source_tables.with(change.source_table());
    snapshot.last_ms = snapshot.last_ms.max(change.record.timestamp_ms);
    snapshot.is_finished |=
        change.event.is_some_and(|event| event.ends_snapshot) && notes.source_tables != SourceTables::Several;
}

/// `has_gap` is whether compaction has removed any of the records that were to be read.
pub(super) fn check(notes: &mut UpsertNotes, has_gap: bool, consent: &Consent) -> Result<(), TableError> {
    // A snapshot that has replaced no row may be that of another source table.
    let is_repeated =
        |it: &SourceSnapshot| it.has_updates || matches!(notes.source_tables, SourceTables::One(_));
    let Some(snapshot) = notes.snapshot.filter(|it| it.older_rows > 0 && is_repeated(it)) else {
        return Ok(());
    };
    // The older rows may be those of the other source tables, or be replaced by the records that have superseded the snapshot's.
    let is_one_of_several =
        notes.source_tables == SourceTables::Several && snapshot.source_tables != SourceTables::Several;
    if is_one_of_several || snapshot.is_compacted || has_gap {
        notes.has_second_snapshot = true;
        return Ok(());
    }
    consent.require(notes, Pause {
        incident: Incident::Snapshot,
        subjects: &[""],
        timestamp_ms: Some(snapshot.last_ms),
        problem: format!(
            "Debezium has taken another snapshot, which lacks {} of the table, so it may have missed deletions",
            counted(snapshot.older_rows, "row")
        ),
        remedy: &format!("if the snapshot is still running, wait for its end; otherwise {START_AGAIN}"),
        effect: "keep these rows",
    })
}
