//! Finds the rows that unread records already have.
//!
//! A table keeps its rows when its topic is recreated or truncated. Their records can return at any time, for
//! example with a restored backup or disk, and must then not be added again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::Shared;
use crate::catalog::TableError;
use crate::commit::{LiveFile, Table};
use crate::data::{DataError, Identity, Record, Row, Verifier};
use crate::position::Position;
use crate::source::{SourceRecord, SourceTopic, checksum};
use crate::verify::window::Window;

const WINDOW_ROWS: usize = 128 << 10;

/// A row, and the distance of its offset from the next unread one. Partitions are read in rotation, so the rows
/// with the lowest distances are needed first.
type DistantRow = (i64, Row);

pub(super) struct ReplacedRows<'a> {
    table: &'a Table,
    /// By partition, the offsets that remain to be read and may have rows.
    unread: BTreeMap<i32, Range<i64>>,
    loaded: Option<Loaded>,
}

struct Loaded {
    verifier: Verifier,
    /// Sorted by partition and offset.
    rows: Vec<DistantRow>,
    /// By partition, the last offset up to which all rows are loaded.
    last_offsets: BTreeMap<i32, i64>,
}

impl<'a> ReplacedRows<'a> {
    pub const BYTES_MAX: usize = WINDOW_ROWS * size_of::<DistantRow>();

    /// `remaining` has the partitions to read, each with the offset at which to stop.
    pub fn new(table: &'a Table, position: &Position, remaining: &VecDeque<(i32, i64)>) -> ReplacedRows<'a> {
        let unread = remaining.iter().map(|&(index, end)| {
            (index, position.partitions()[&index].next_offset..end.min(position.notes().replaced_end(index)))
        });
        ReplacedRows {
            table,
            unread: unread.filter(|(_, offsets)| !offsets.is_empty()).collect(),
            loaded: None,
        }
    }

    pub fn is_loaded(&self) -> bool {
        self.loaded.is_some()
    }

    pub fn covers(&self, record: &SourceRecord<'_>) -> bool {
        self.loaded.as_ref().is_some_and(|loaded| record.offset <= loaded.last_offsets[&record.partition])
    }

    /// Loads the rows at the record's offset, and as many of the following ones of all partitions as fit.
    pub async fn load(&mut self, record: &SourceRecord<'_>) -> Result<(), TableError> {
        self.loaded = None;
        self.unread.entry(record.partition).and_modify(|offsets| offsets.start = record.offset);
        let files = self.table.scan().await?.into_iter();
        let mut files = Vec::from_iter(files.filter_map(|file| Some((self.distance_of(&file)?, file))));
        files.sort_unstable_by_key(|(distance, _)| *distance);
        let verifier = Verifier::new(self.table.state().columns.clone());
        let mut window = Window::new(0, WINDOW_ROWS, |(distance, _): &DistantRow| *distance);
        for (distance, file) in &files {
            if !window.offsets.contains(distance) {
                break;
            }
            let mut add = |row: Row| {
                if let Some(offsets) = self.unread.get(&row.partition).filter(|it| it.contains(&row.offset)) {
                    window.add((row.offset - offsets.start, row));
                }
            };
            self.table.read_rows(file, &verifier, &mut add).await?;
        }
        window.rows.sort_unstable_by_key(|(_, row)| (row.partition, row.offset));
        let reach = *window.offsets.end();
        let last_offsets =
            self.unread.iter().map(|(index, offsets)| (*index, offsets.start.saturating_add(reach)));
        self.loaded = Some(Loaded { verifier, rows: window.rows, last_offsets: last_offsets.collect() });
        Ok(())
    }

    /// The lowest distance that a row of the file can have; `None` if its bounds exclude all unread offsets.
    fn distance_of(&self, file: &LiveFile) -> Option<i64> {
        let (first, last) = file.offsets.clone().map_or((0, i64::MAX), |offsets| offsets.into_inner());
        let overlapping = self.unread.iter().filter(|(index, offsets)| {
            file.partitions.as_ref().is_none_or(|partitions| partitions.contains(&i64::from(**index)))
                && first.max(offsets.start) <= last.min(offsets.end - 1)
        });
        overlapping.map(|(_, offsets)| first.max(offsets.start) - offsets.start).min()
    }

    /// Whether any row was made from the record. The loaded rows must cover it.
    pub fn identify(&mut self, record: &Record<'_>) -> Result<Identity, DataError> {
        self.unread.entry(record.partition).and_modify(|offsets| offsets.start = record.offset + 1);
        let Loaded { verifier, rows, .. } = self.loaded.as_mut().expect("the caller has loaded the rows");
        let place = (record.partition, record.offset);
        let first = rows.partition_point(|(_, row)| (row.partition, row.offset) < place);
        let mut identity = Identity::Different;
        for (_, row) in rows[first..].iter().take_while(|(_, row)| (row.partition, row.offset) == place) {
            identity = identity.max(verifier.identify(row, record)?);
        }
        Ok(identity)
    }

    /// Whether a record whose identity is unknown counts as having a row, until this table's next break.
    pub fn user_decision(
        &self,
        shared: &Shared,
        topic: &SourceTopic,
        position: &Position,
        record: &SourceRecord<'_>,
    ) -> Result<bool, TableError> {
        let incident =
            format!("{} {} {:?}", self.table.state().uuid, position.topic_id(), position.notes().replaced);
        let id = checksum(incident.as_bytes());
        let [same, new] = ["same", "new"].map(|answer| format!("{id:08x}-{answer}"));
        let is_same = shared.options.accepted.contains(&same);
        if is_same != shared.options.accepted.contains(&new) {
            return Ok(is_same);
        }
        let (log, offset) = (topic.log(record.partition), record.offset);
        Err(TableError::paused(
            format!(
                "the record at offset {offset} of {log} has the key, timestamp and headers of an older row, but \
                 its value or its schema is different"
            ),
            &format!(
                "if only the schema has changed, restore it, or skip all such records with --accept {same}; if \
                 the values have changed, add them with --accept {new}; if both have changed, start a new \
                 table with --table NAME"
            ),
        ))
    }
}
