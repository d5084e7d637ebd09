//! Notices that a snapshot of Debezium's lacks rows of the table. They were deleted while it was not streaming, so no
//! event will delete them.
//!
//! A snapshot has each key once, so it is enough to count the rows that it replaces.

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

/// Counts a row of a snapshot. `rows` returns the number of rows that the table has with it.
pub(super) fn count(change: &Change<'_>, is_update: bool, rows: impl Fn() -> u64, notes: &mut UpsertNotes) {
    let begin = || SourceSnapshot { older_rows: rows() - u64::from(!is_update), ..SourceSnapshot::default() };
    let snapshot = notes.snapshot.get_or_insert_with(begin);
    if is_update && snapshot.older_rows == 0 {
        // A key has come again, so Debezium has started over.
        *snapshot = begin();
    }
    snapshot.older_rows -= u64::from(is_update);
    snapshot.has_updates |= is_update;
    snapshot.last_ms = snapshot.last_ms.max(change.record.timestamp_ms);
    snapshot.is_finished |=
        change.event.is_some_and(|event| event.ends_snapshot) && notes.source_tables != SourceTables::Several;
}

/// A snapshot that has replaced no row is that of another source table.
pub(super) fn check(notes: &mut UpsertNotes, consent: &Consent) -> Result<(), TableError> {
    let Some(snapshot) = notes.snapshot.filter(|it| it.has_updates && it.older_rows > 0) else {
        return Ok(());
    };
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
