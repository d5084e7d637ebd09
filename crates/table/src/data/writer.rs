//! Buffers the rows of a table, in one open file for each day.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::encode::OpenFile;
use super::layout::Layout;
use super::row::{Body, Observed, Role, RowBuilder};
use super::{DataError, DataFile, Merger, Part, PlainValues, Record};
use crate::columns::{Answers, Columns, Primitive};

/// The size of a file's uncompressed buffers at which a row group ends.
const ROW_GROUP_BYTES: usize = 8 << 20;

/// The caller limits its memory, by taking files when [`Writer::memory`] is too high. After an error, the
/// writer must be dropped.
pub struct Writer {
    rows: RowBuilder,
    plain: PlainValues,
    is_partitioned: bool,
    /// The values of `--accept`.
    accepted: Vec<String>,
    infers: bool,
    /// The layout of the current schema. It is built when a row needs it.
    layout: Option<Arc<Layout>>,
    days: BTreeMap<Option<i32>, Day>,
    memory: usize,
}

struct Day {
    /// Files with the rows from before a schema change. They are converted when the day's file is taken.
    earlier: Vec<Bytes>,
    file: OpenFile,
}

impl Writer {
    pub fn new(columns: Columns, plain: PlainValues) -> Writer {
        Writer {
            rows: RowBuilder::new(columns),
            plain,
            is_partitioned: true,
            accepted: Vec::new(),
            infers: false,
            layout: None,
            days: BTreeMap::new(),
            memory: 0,
        }
    }

    /// Unless the table is partitioned by day, all rows go to one file, in the order in which they are pushed.
    pub fn partitioned(self, is_partitioned: bool) -> Writer {
        Writer { is_partitioned, ..self }
    }

    /// Sets what decides the changes of a schema that are in doubt.
    pub fn answering(self, accepted: &[String], infers: bool) -> Writer {
        Writer { accepted: accepted.to_vec(), infers, ..self }
    }

    /// Adds exactly one row, and returns its `kafka_error`.
    pub fn push(&mut self, record: &Record<'_>) -> Result<Option<String>, DataError> {
        self.push_row(record, &record.decode(), Role::Appended)
    }

    /// Like [`Writer::push`], for the row of a change in an upsert table.
    pub(crate) fn push_decoded(
        &mut self,
        record: &Record<'_>,
        body: &Body<'_>,
    ) -> Result<Option<String>, DataError> {
        self.push_row(record, body, Role::Upserted)
    }

    fn push_row(
        &mut self,
        record: &Record<'_>,
        body: &Body<'_>,
        role: Role,
    ) -> Result<Option<String>, DataError> {
        let has_evolved = match body {
            Body::Typed { reader, root, value, .. } => {
                let inferred_from = self.infers.then_some(value);
                self.rows.prepare(reader, root, Answers { accepted: Some(&self.accepted), inferred_from })?
            }
            Body::Plain(_) => self.rows.columns.add_plain_column(match self.plain {
                PlainValues::Text => Primitive::String,
                PlainValues::Binary => Primitive::Binary,
            }),
            Body::Tombstone | Body::Untyped | Body::Undecodable(_) => false,
        };
        if has_evolved || self.layout.is_none() {
            self.layout = Some(Arc::new(Layout::new(&self.columns().schema().fields)?));
        }
        let layout = self.layout.as_ref().expect("the layout has just been built");
        let day = self
            .days
            .entry(record.day().filter(|_| self.is_partitioned))
            .and_modify(|day| self.memory -= day.memory());
        let day = day.or_insert_with(|| Day { earlier: Vec::new(), file: OpenFile::new(layout.clone()) });
        if !Arc::ptr_eq(&day.file.layout, layout) {
            let outdated = mem::replace(&mut day.file, OpenFile::new(layout.clone()));
            day.earlier.push(outdated.finish(None)?.bytes);
        }
        let error = self.rows.append(layout, &mut day.file.batch, record, body, role)?;
        if let Some((id, kind)) = self.rows.observed.outgrown.take() {
            self.rows.columns.outgrow(id, kind);
        }
        if day.file.batch.memory >= ROW_GROUP_BYTES {
            day.file.end_row_group()?;
        }
        self.memory += day.memory();
        Ok(error)
    }

    /// Where the row that was pushed for a body has the value of a field.
    pub(crate) fn part(&self, body: &Body<'_>, field: &str) -> Option<Part> {
        self.rows.part(body, field)
    }

    /// The bytes of memory that the rows occupy.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Closes the largest open file, which then has the current schema.
    pub fn take_file(&mut self) -> Result<Option<DataFile>, DataError> {
        let largest = self.days.iter().max_by_key(|(_, day)| day.memory()).map(|(number, _)| *number);
        let Some((number, day)) = largest.and_then(|number| self.days.remove_entry(&number)) else {
            return Ok(None);
        };
        self.memory -= day.memory();
        let is_current = self.layout.as_ref().is_some_and(|layout| Arc::ptr_eq(layout, &day.file.layout));
        let file = day.file.finish(number)?;
        if is_current && day.earlier.is_empty() {
            return Ok(Some(file));
        }
        let mut merger = Merger::new(self.columns().schema(), number)?;
        day.earlier.into_iter().chain([file.bytes]).try_for_each(|part| merger.add(part))?;
        merger.finish().map(Some)
    }

    /// Returns the columns to commit instead of the rows, if the rows have to be read again after that.
    pub fn reshaped_columns(&self) -> Option<Columns> {
        let mut columns = self.columns().clone();
        columns.merge_new_splits();
        columns.is_reshaped().then_some(columns)
    }

    pub(crate) fn observed(&self) -> &Observed {
        &self.rows.observed
    }

    pub fn columns(&self) -> &Columns {
        &self.rows.columns
    }
}

impl Day {
    fn memory(&self) -> usize {
        // The nodes of a B-tree may be half empty.
        2 * size_of::<Day>() + self.file.memory() + self.earlier.iter().map(Bytes::len).sum::<usize>()
    }
}
