//! Tables with one row for each key.
//!
//! A record becomes a `change`. Its row is appended like any other, and the key's previous row gets a position
//! delete in the same commit. The `index` knows where that row is. The [`Upserter`] decides what each change
//! does, and does no I/O. Records must reach it in the order of `source::Interleaver`, because a key can be in
//! several partitions, for example after partitions were added. `ties` orders those with equal timestamps.
//!
//! Where a row might differ from the source's, the table pauses until the user gives `consent`. Some checks wait until a
//! file is closed, because they read `earlier` rows, or because a later record may make them needless.

mod change;
mod consent;
mod decimals;
mod disorder;
mod earlier;
mod index;
mod key_fields;
mod loading;
mod snapshots;
mod ties;
mod truncation;
mod unchanged;
mod upserter;

pub(crate) use self::change::{Change, Place};
pub(crate) use self::consent::{Consent, Incident};
use self::consent::{Pause, START_AGAIN};
pub use self::index::IndexMemory;
pub(crate) use self::index::{KeyHash, KeyHasher};
pub(crate) use self::ties::{Order, Ties};
pub(crate) use self::truncation::Origins;
pub use self::upserter::RowChanges;
pub(crate) use self::upserter::Upserter;
use crate::catalog::TableError;
use crate::commit::State;
use crate::position::{Position, UpsertNotes};

pub(crate) const NEW_TABLE: &str = "start a new table with --table NAME";

/// Fails for a table that has read records, but none with a key. Debezium writes those for a source table without
/// a primary key, and the table would simply stay empty.
pub(crate) fn check_keys(notes: &UpsertNotes) -> Result<(), TableError> {
    if notes.has_keys || notes.keyless_records == 0 {
        return Ok(());
    }
    let remedy = "the table resumes when records have keys; or choose another --table, without --upsert";
    Err(TableError::paused("none of the records has a key", remedy))
}

/// Fails if a writer has found that the table may have missed a tombstone.
pub(crate) fn check_tombstones(notes: &UpsertNotes) -> Result<(), TableError> {
    notes.missed_tombstone.as_ref().map_or(Ok(()), |problem| {
        Err(TableError::paused(problem, &format!("the table may have rows of deleted keys, so {NEW_TABLE}")))
    })
}

/// Fails if the table would begin after records that retention or a purge has deleted. Compaction never moves the start
/// of a log. `position` is the one from which the table continues.
pub(crate) fn check_start(
    table: &State,
    position: &Position,
    notes: &mut UpsertNotes,
    consent: &Consent,
) -> Result<(), TableError> {
    let stored = |index| {
        table.position.as_ref().and_then(|it| it.partitions().get(index)).map_or(0, |at| at.first_offset)
    };
    let late = position.partitions().iter().find(|(index, at)| at.first_offset > stored(index));
    let Some((index, at)) = late else { return Ok(()) };
    consent.require(notes, Pause {
        incident: Incident::LateStart,
        subjects: &[""],
        timestamp_ms: None,
        problem: format!(
            "the topic's first records were deleted before they were read (partition {index} begins at offset {}), so \
             the table would lack the keys that have not changed since",
            at.first_offset
        ),
        remedy: "have the source write all rows again, for example with an incremental snapshot",
        effect: "begin with the records that the topic has",
    })
}

/// Fails if a new table has found that its compacted topic has equal keys with different bytes or partitions. Compaction
/// keeps the old record of such a key, and removes its tombstone after `retention_ms`.
pub(crate) fn check_rewritten_keys(
    notes: &mut UpsertNotes,
    retention_ms: i64,
    consent: &Consent,
) -> Result<(), TableError> {
    if notes.loading_since_ms.is_none_or(|first_ms| consent.now_ms.saturating_sub(first_ms) < retention_ms) {
        return Ok(());
    }
    consent.require(notes, Pause {
        incident: Incident::RewrittenKeys,
        subjects: &[""],
        timestamp_ms: None,
        problem: "the topic is compacted and its keys have changed their encoding or partition, so it may still have \
                  records of keys whose tombstones have expired"
            .to_owned(),
        remedy: &format!("if keys were deleted after that change, {START_AGAIN}"),
        effect: "give all of its keys a row",
    })
}

/// The checks of `status` and `verify` for an upsert table.
pub(crate) fn check_state(table: &State, position: &Position) -> Result<(), TableError> {
    if !table.is_upsert {
        return Ok(());
    }
    let mut notes = position.notes().upsert.clone().unwrap_or_default();
    let consent = Consent { table_uuid: table.uuid.clone(), ..Consent::default() };
    check_tombstones(&notes).and(check_keys(&notes))?;
    check_start(table, position, &mut notes, &consent)
}
