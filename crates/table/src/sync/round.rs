//! Reads the records of one commit, and writes their files, in one or more turns.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::Shared;
use super::remembered::Remembered;
use super::turn::Turn;
use super::upserting::Upserting;
use crate::catalog::TableError;
use crate::columns::Columns;
use crate::commit::{Append, Table};
use crate::data::Writer;
use crate::position::Position;
use crate::source::SourceTopic;
use crate::upsert::RowChanges;

pub(super) const FETCH_BYTES: usize = 1 << 20;
/// Limits of one commit. The turn that reaches them is completed.
pub(super) const COMMIT_BYTES: usize = 128 << 20;
const COMMIT_FILES: usize = 256;
const COMMIT_DELETES: u64 = 4 << 20;

/// A commit that is being prepared. Its position always covers exactly the rows of its files.
pub(super) struct PendingCommit {
    pub append: Append,
    /// It becomes part of `append` with the first turn that succeeds.
    pub remembered: Remembered,
    pub rows: u64,
    pub bad_rows: u64,
    /// The number of records that already had a row.
    pub skipped: u64,
    /// The size of the records before they were encoded.
    pub record_bytes: usize,
    /// The location and the error of the first bad row.
    pub first_bad_row: Option<String>,
    /// Why some records could not be read or written.
    pub error: Option<TableError>,
    /// The partitions that remain to be read, each with the offset at which to stop.
    pub remaining: VecDeque<(i32, i64)>,
    pub file_bytes: usize,
    /// What has happened to the rows of an upsert table.
    pub changes: RowChanges,
    /// The columns that the table must get before the remaining records can be written.
    pub reshaped: Option<Columns>,
}

impl PendingCommit {
    pub fn new(table: &Table, position: Position, remaining: VecDeque<(i32, i64)>) -> PendingCommit {
        PendingCommit {
            append: Append { base: table.state(), files: Vec::new(), position, columns: None },
            remembered: Remembered::of(&table.state),
            rows: 0,
            bad_rows: 0,
            skipped: 0,
            record_bytes: 0,
            first_bad_row: None,
            error: None,
            remaining,
            file_bytes: 0,
            changes: RowChanges::default(),
            reshaped: None,
        }
    }

    pub fn changes_decoding(&self) -> bool {
        self.append.columns.is_some() && self.remembered.decoding != self.append.base.decoding
    }

    /// Lets a round without records commit a change of how values are decoded.
    pub fn store_method(&mut self) {
        let Append { base, position, columns, .. } = &mut self.append;
        if self.remembered.decoding != base.decoding {
            self.remembered.mark(position);
            *columns = self.remembered.change(base, &base.columns);
        }
    }

    pub async fn read(
        &mut self,
        shared: &Shared,
        topic: &SourceTopic,
        table: &Table,
        mut upserting: Option<&mut Upserting>,
    ) {
        // All records of this round exist by now, so a schema that is missing from here on is not merely late.
        shared.decoding.refresh(topic.name());
        let (began, mut has_backlog) = (Instant::now(), false);
        let mut writer =
            Writer::new(self.append.base.columns.clone(), self.remembered.decoding.current.plain_values())
                .partitioned(self.append.base.is_partitioned())
                .answering(&shared.options.accepted, self.remembered.decoding.current.infers());
        while !self.remaining.is_empty() && !shared.is_out_of_time() {
            let mut turn = Turn::begin(shared, topic, table, &mut writer, self, has_backlog).await;
            match upserting.as_deref_mut() {
                Some(upserting) => turn.read_changes(upserting, &mut self.remaining, &mut self.error).await,
                None => turn.read(&mut self.remaining, &mut self.error).await,
            }
            let upserter = upserting.as_deref_mut().map(|upserting| &mut upserting.upserter);
            if let Err(error) = turn.finish(table, upserter, self).await {
                self.error = Some(error);
                self.remaining.clear();
            }
            if self.reshaped.is_some() {
                // The earlier turns are committed first, and the next round begins with these records.
                self.reshaped.take_if(|_| has_backlog);
                break;
            }
            has_backlog = true;
            if self.file_bytes >= COMMIT_BYTES
                || self.append.files.len() >= COMMIT_FILES
                || self.changes.updated + self.changes.deleted >= COMMIT_DELETES
                || began.elapsed() >= shared.options.commit_interval
            {
                break;
            }
        }
        self.append.position.end_round(self.bad_rows);
    }
}
