//! Checks the position of a table whose snapshots no longer record it.
//!
//! After another engine has compacted a table and expired our snapshots, only the table property remains. It is
//! wrong if the table was rolled back before that, and only the rows can tell.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::planted::Bug;
use super::state::ANOTHER_TABLE;
use super::{Draft, LiveFile, State, Table, row_fingerprint};
use crate::catalog::TableError;
use crate::data::{KeyedRow, read_keys};
use crate::position::{Position, UpsertNotes};

/// What the user trusts if the rows and the table property disagree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// The table was rolled back: continue after the last row of each partition.
    Rows,
    /// The rows were deleted on purpose.
    Property,
}

impl Table {
    /// Returns the reason to pause, if the state's position cannot be trusted.
    pub(super) async fn doubt_about_position(&self, state: &State) -> Result<Option<TableError>, TableError> {
        let unchecked =
            state.position.as_ref().filter(|_| !state.has_summary && !Bug::TrustedProperty.is_planted());
        let Some(position) = unchecked else { return Ok(None) };
        if let Some(notes) = &position.notes().upsert {
            let is_same = self.fingerprints(state).await? == (notes.rows, notes.fingerprints);
            return Ok((!is_same).then(changed_upsert_rows));
        }
        if position.reuses_offsets() {
            return Ok(Some(ambiguous_rows()));
        }
        let expected = BTreeMap::from_iter(
            position.partitions().iter().filter_map(|(id, it)| Some((*id, it.last_row?))),
        );
        // If a rollback is undone, the rows can be ahead of the property. Finding that requires a full search.
        let found = self.last_rows(state, position, !state.was_rolled_back).await?;
        let differing = expected.keys().chain(found.keys()).find(|id| expected.get(id) != found.get(id));
        Ok(differing.map(|id| {
            let [expected, found] = [&expected, &found].map(|rows| rows.get(id).map_or("none".to_owned(), |offset| format!("offset {offset}")));
            TableError::paused(
                format!(
                    "another engine has changed the table's history, and the rows do not match the stored position \
                     (last row of partition {id}: expected {expected}, found {found})"
                ),
                "run sync once with --recover-position rows if the table was rolled back, or with \
                 --recover-position property if rows were deleted or inserted on purpose",
            )
        }))
    }

    /// Commits a snapshot with the chosen position.
    pub(super) async fn recover(&mut self, recovery: Recovery) -> Result<(), TableError> {
        let mut position = self.state.position.clone().expect("only a position can be in doubt");
        if let Some(notes) = position.notes().upsert.clone() {
            if recovery == Recovery::Rows {
                return Err(changed_upsert_rows());
            }
            let (rows, fingerprints) = self.fingerprints(&self.state).await?;
            position.set_upsert_notes(UpsertNotes { rows, fingerprints, ..notes });
        } else if recovery == Recovery::Rows {
            if position.reuses_offsets() {
                return Err(ambiguous_rows());
            }
            position.recover_from_rows(&self.last_rows(&self.state, &position, false).await?);
            Arc::make_mut(&mut self.state).was_rolled_back = true;
        }
        let update = Draft::new(self, None).await?.finish("append", &position).await?;
        if self.send(&update).await? { Ok(()) } else { Err(TableError::contended()) }
    }

    /// The number of an upsert table's rows that have a key and are not deleted, and the sum of their fingerprints.
    async fn fingerprints(&self, state: &State) -> Result<(u64, u64), TableError> {
        let _permit = self.warehouse.position_checks.acquire().await;
        let (mut rows, mut sum) = (0, 0);
        for file in self.live_files(state).await? {
            let contents = self.read_columns(&file, &state.columns.key_ids()?).await?;
            let (mut deleted, mut position) = (self.deleted_rows(&file).await?.into_iter().peekable(), 0);
            let read =
                read_keys(contents, &state.columns, &mut |KeyedRow { partition, offset, key, .. }| {
                    if deleted.next_if_eq(&position).is_none() && key.is_some() {
                        rows += 1;
                        sum += u64::from(row_fingerprint(partition, offset));
                    }
                    position += 1;
                });
            read.map_err(|error| TableError::unreadable(&file.path, error))?;
        }
        Ok((rows, sum))
    }

    /// The highest offset of each partition, including rows that delete files hide. With `stops_early`, the
    /// search in a partition ends at the position's last row.
    async fn last_rows(
        &self,
        state: &State,
        position: &Position,
        stops_early: bool,
    ) -> Result<BTreeMap<i32, i64>, TableError> {
        let _permit = self.warehouse.position_checks.acquire().await;
        let highest = |file: &LiveFile| file.offsets.as_ref().map_or(i64::MAX, |offsets| *offsets.end());
        let mut files = self.live_files(state).await?;
        files.sort_by_key(|file| Reverse(highest(file)));
        let mut found = BTreeMap::new();
        for file in &files {
            let is_settled = |id: i64| {
                let Ok(id) = i32::try_from(id) else { return false };
                let last_row = found.get(&id).copied();
                last_row >= Some(highest(file))
                    || stops_early && position.partitions().get(&id).is_some_and(|it| it.last_row == last_row)
            };
            if file.partitions.clone().is_some_and(|mut ids| ids.all(is_settled)) {
                continue;
            }
            for (id, offset) in self.last_rows_of(file, &state.columns).await? {
                let last_row = found.entry(id).or_insert(offset);
                *last_row = offset.max(*last_row);
            }
        }
        Ok(found)
    }
}

fn changed_upsert_rows() -> TableError {
    TableError::paused(
        "another engine has changed the table's history, and the rows do not match the stored position",
        &format!(
            "run sync once with --recover-position property if rows were deleted or inserted on purpose; if the \
             table was rolled back, {ANOTHER_TABLE}"
        ),
    )
}

fn ambiguous_rows() -> TableError {
    TableError::paused(
        "another engine has changed the table's history, and the rows cannot confirm the stored position because \
         the topic has reused offsets",
        &format!(
            "run sync once with --recover-position property if the table was not rolled back, or {ANOTHER_TABLE}"
        ),
    )
}
