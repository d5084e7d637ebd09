//! Joins the rows of a snapshot with the records of its topic, one window of offsets at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_client_sdk::internals::Attempts;
use ottla_client_sdk::{ErrorCode, Position as LogPosition};
use serde::Serialize;

use super::window::Window;
use crate::catalog::TableError;
use crate::commit::{LiveFile, Table};
use crate::data::{Identity, Row, Verdict, Verifier};
use crate::decoding::{Decoding, Resolved, Resolver};
use crate::position::{Matches, Position};
use crate::source::{Bounds, Cursor, Flow, Log, Source, SourceRecord, SourceTopic, Visitor};

/// 96 MiB of row digests.
const WINDOW_ROWS: usize = 2 << 20;
const FETCH_BYTES: usize = 2 << 20;
pub(super) const EXAMPLES_MAX: usize = 10;

#[derive(Debug, Default, Serialize)]
pub struct Counts {
    pub matched: u64,
    /// The matching rows that are not tombstones.
    #[serde(skip)]
    pub matched_values: u64,
    /// Records without a row.
    pub missing: u64,
    /// Rows beyond the first for an offset.
    pub duplicate: u64,
    pub altered: u64,
    /// Rows for aborted records, markers, or offsets that were never read.
    pub unexpected: u64,
    /// Rows whose record was deleted, compacted or replaced.
    pub not_retained: u64,
    /// Rows whose value could not be compared.
    pub undecodable: u64,
    /// The matching rows of an upsert table that have a `kafka_error`, and so differ from the source's.
    pub incomplete: u64,
    /// The keys without a row in an upsert table whose tombstone may have expired, although an old record remains.
    pub uncertain: u64,
    /// The first differences.
    pub examples: Vec<String>,
}

impl Counts {
    pub(super) fn example(&mut self, topic: &SourceTopic, (partition, offset): (i32, i64), text: &str) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("offset {offset} of {}: {text}", topic.log(partition)));
        }
    }
}

pub(crate) struct Comparison<'a> {
    source: &'a Source,
    resolver: Resolver<'a>,
    topic: &'a SourceTopic,
    position: &'a Position,
    verifier: Verifier,
    /// The window's rows by partition and offset, and how many of them have been counted.
    rows: Vec<Row>,
    counted: usize,
    partition: i32,
    pub counts: Counts,
    pub last_shared: Matches,
    /// By partition, the number of records after `last_shared`, if there are any.
    pub diverged: BTreeMap<i32, u64>,
    /// The number of records before `last_shared` that have no matching row.
    pub unmatched_earlier: u64,
}

impl<'a> Comparison<'a> {
    pub fn new(
        source: &'a Source,
        decoding: &'a Decoding,
        topic: &'a SourceTopic,
        table: &Table,
        position: &'a Position,
    ) -> Comparison<'a> {
        Comparison {
            source,
            resolver: decoding.resolver(topic.name(), &table.state),
            topic,
            position,
            verifier: Verifier::new(table.state().columns.clone()),
            rows: Vec::new(),
            counted: 0,
            partition: 0,
            counts: Counts::default(),
            last_shared: BTreeMap::new(),
            diverged: BTreeMap::new(),
            unmatched_earlier: 0,
        }
    }

    /// Ignores the topic's partitions that are not in `bounds`.
    pub async fn run(&mut self, table: &Table, bounds: &BTreeMap<i32, Bounds>) -> Result<(), TableError> {
        let mut files = Vec::new();
        for file in table.scan().await? {
            if self.is_expired(&file, bounds) {
                let rows = table.count_rows(&file).await?;
                // An unavailable partition may still have its records.
                let is_available =
                    |index| i32::try_from(index).is_ok_and(|index| bounds.contains_key(&index));
                if file.partitions.into_iter().flatten().all(is_available) {
                    self.counts.not_retained += rows;
                }
            } else {
                files.push(file);
            }
        }
        files.sort_unstable_by_key(|file| file.offsets.as_ref().map(|offsets| *offsets.start()));
        let mut next = Some(i64::MIN);
        while let Some(first) = next {
            let mut window = Window::new(first, WINDOW_ROWS, |row: &Row| row.offset);
            for file in &files {
                if file.offsets.as_ref().is_some_and(|offsets| !window.overlaps(offsets)) {
                    continue;
                }
                let is_wanted =
                    |index| bounds.contains_key(&index) || self.topic.metadata.partition(index).is_none();
                let mut add = |row: Row| {
                    if is_wanted(row.partition) {
                        window.add(row);
                    }
                };
                table.read_rows(file, &self.verifier, &mut add).await?;
            }
            next = window.offsets.end().checked_add(1);
            (self.rows, self.counted) = (window.rows, 0);
            self.rows.sort_unstable_by_key(|row| (row.partition, row.offset));
            for (&partition, bounds) in bounds {
                let at = self.position.partitions()[&partition];
                let end = at.next_offset.min(bounds.stable).min(next.unwrap_or(i64::MAX));
                self.partition = partition;
                self.read_records(first.max(bounds.start).max(at.first_offset)..end).await?;
            }
            self.count_rows_without_record(None, false);
            self.rows = Vec::new();
        }
        Ok(())
    }

    /// Whether the file's bounds show that its rows precede all records to compare.
    fn is_expired(&self, file: &LiveFile, bounds: &BTreeMap<i32, Bounds>) -> bool {
        let (Some(partitions), Some(offsets)) = (&file.partitions, &file.offsets) else { return false };
        *partitions.end() < i64::from(self.topic.metadata.partitions_count())
            && bounds.iter().all(|(index, bounds)| {
                let at = self.position.partitions()[index];
                !partitions.contains(&i64::from(*index)) || *offsets.end() < bounds.start.min(at.next_offset)
            })
    }

    async fn read_records(&mut self, offsets: Range<i64>) -> Result<(), TableError> {
        let mut cursor = Cursor::new(offsets);
        while !cursor.is_at_end() {
            fetch_patiently(self.source, self.topic, self.partition, &mut cursor, FETCH_BYTES, self).await?;
        }
        Ok(())
    }

    /// The indexes of the next rows, if they have this partition and offset.
    fn take_rows(&mut self, place: (i32, i64)) -> Range<usize> {
        let first = self.counted;
        self.counted +=
            self.rows[first..].iter().take_while(|row| (row.partition, row.offset) == place).count();
        first..self.counted
    }

    /// Counts the rows below offset `end` of the current partition, or all remaining rows.
    fn count_rows_without_record(&mut self, end: Option<i64>, is_hidden: bool) {
        while let Some(&Row { partition, offset, .. }) = self.rows.get(self.counted) {
            if end.is_some_and(|end| (partition, offset) >= (self.partition, end)) {
                break;
            }
            let count = self.take_rows((partition, offset)).len() as u64;
            let at = self.position.partitions().get(&partition);
            if self.position.notes().is_replaced(partition, offset) {
                self.counts.not_retained += count;
            } else if is_hidden || at.is_none_or(|at| !(at.first_offset..at.next_offset).contains(&offset)) {
                self.counts.unexpected += count;
                self.counts.example(
                    self.topic,
                    (partition, offset),
                    "the row belongs to no committed record that was read",
                );
            } else {
                self.counts.not_retained += 1;
                self.count_duplicates((partition, offset), count);
            }
        }
    }

    fn count_duplicates(&mut self, place: (i32, i64), rows: u64) {
        if rows > 1 {
            self.counts.duplicate += rows - 1;
            self.counts.example(self.topic, place, &format!("the record has {rows} rows"));
        }
    }
}

impl Visitor for Comparison<'_> {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        let resolved = self.resolver.resolve(record).await?;
        let place = (record.partition, record.offset);
        self.count_rows_without_record(Some(record.offset), false);
        let (mut same, mut undecodable, mut others, mut difference) = (0, 0, 0, "");
        let rows = self.take_rows(place);
        for index in rows.clone() {
            let mut compare =
                |it: &Resolved<'_>| it.decode(|it| self.verifier.compare(&self.rows[index], it));
            let mut verdict = compare(&resolved)?;
            if verdict != Verdict::Same
                && self.resolver.matches_earlier(record, |it| Ok(compare(it)? == Verdict::Same)).await?
            {
                verdict = Verdict::Same;
            }
            match verdict {
                Verdict::Same => same += 1,
                Verdict::Unverifiable(_) => undecodable += 1,
                Verdict::Differs(part) => (others, difference) = (others + 1, part),
            }
        }
        let mut has_row = same > 0;
        for row in &self.rows[rows] {
            has_row =
                has_row || resolved.decode(|decoded| self.verifier.identify(row, decoded))? == Identity::Same;
        }
        if has_row {
            self.last_shared.insert(record.partition, (record.offset, record.checksum()));
            self.unmatched_earlier += self.diverged.remove(&record.partition).unwrap_or(0);
        } else {
            *self.diverged.entry(record.partition).or_default() += 1;
        }
        if self.position.notes().is_replaced(record.partition, record.offset) {
            self.counts.not_retained += std::mem::take(&mut others);
            if same > 0 {
                self.counts.not_retained += std::mem::take(&mut undecodable);
            }
        }
        if same > 0 {
            self.counts.matched += 1;
            self.counts.matched_values += u64::from(record.value.is_some());
        } else if undecodable > 0 {
            self.counts.undecodable += 1;
        } else if others > 0 {
            self.counts.altered += 1;
            self.counts.example(self.topic, place, &format!("the row differs in {difference}"));
        } else {
            self.counts.missing += 1;
            self.counts.example(self.topic, place, "the record has no row");
        }
        self.count_duplicates(place, same + undecodable + others);
        Ok(Flow::Continue)
    }

    fn hidden(&mut self, offsets: Range<i64>) {
        self.count_rows_without_record(Some(offsets.start), false);
        self.count_rows_without_record(Some(offsets.end), true);
    }
}

/// Advances the cursor by one fetch. It follows leader changes and retention, because a comparison may take hours.
pub(super) async fn fetch_patiently(
    source: &Source,
    topic: &SourceTopic,
    partition: i32,
    cursor: &mut Cursor,
    bytes: usize,
    visitor: &mut impl Visitor,
) -> Result<(), TableError> {
    let mut attempts = None;
    loop {
        let current = source.cached_topic(topic.name());
        let current = current.filter(|current| current.id == topic.metadata.id);
        let log = Log { topic: current.as_deref().unwrap_or(&topic.metadata), partition };
        match source.fetch(log, cursor.next, bytes).await {
            Ok(fetched) => return fetched.visit(log, cursor, visitor).await,
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = source.offset(log, LogPosition::Beginning).await?;
                cursor.next = Some(start).filter(|start| *start > cursor.next).ok_or(error)?;
                return Ok(());
            }
            Err(error) => {
                let limit = source.call_max();
                attempts
                    .get_or_insert_with(|| Attempts::new(format!("reading {log}"), limit))
                    .pause(error)
                    .await?;
                source.refresh_topic(&topic.metadata).await?;
            }
        }
    }
}
