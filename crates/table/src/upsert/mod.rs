//! Tables with one row for each key.
//!
//! A record becomes a `change`. Its row is appended like any other, and the key's previous row gets a position
//! delete in the same commit. The `index` knows where that row is. The [`Upserter`] decides what each change
//! does, and does no I/O. Records must reach it in the order of `source::Interleaver`, because a key can be in
//! several partitions, for example after partitions were added. `ties` orders those with equal timestamps.

mod change;
mod index;
mod key_fields;
mod loading;
mod ties;
mod upserter;

pub(crate) use self::change::{Change, is_placeholder};
pub use self::index::IndexMemory;
pub(crate) use self::index::{KeyHash, KeyHasher};
pub(crate) use self::ties::{Order, Ties};
pub use self::upserter::RowChanges;
pub(crate) use self::upserter::Upserter;
use crate::catalog::TableError;
use crate::position::UpsertNotes;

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
