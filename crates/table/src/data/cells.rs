//! Single cells of top-level columns, which an upsert table copies from one row to another.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_admin::changes::{is_placeholder, may_have_placeholder};
use ottla_schema::typed::Value;
use serde_json::value::RawValue;

use super::batch::{Batch, Column, Span};
use super::decode::Decoder;
use super::encode::OpenFile;
use super::layout::Layout;
use super::{DataError, DataFile};
use crate::columns::{Field, Schema};

/// The size of the uncompressed buffers at which a row group ends.
const ROW_GROUP_BYTES: usize = 8 << 20;

/// Where a row has the value of a field: in a column, or in a member of the JSON in that column.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Part {
    pub column: i32,
    pub member: Option<String>,
}

/// One row of each of a column's leaves.
#[derive(Clone)]
pub(crate) struct Cell(Vec<Column>);

/// By the position of the row, and the id of the column.
pub(crate) type Edits = BTreeMap<u32, BTreeMap<i32, Cell>>;

impl Cell {
    /// For an optional column.
    pub fn of_text(text: &str) -> Cell {
        Cell::of_bytes(1, text.as_bytes())
    }

    fn of_bytes(definition: i16, bytes: &[u8]) -> Cell {
        let mut column = Column::default();
        column.push_levels(definition, 0);
        column.push_bytes(bytes);
        Cell(vec![column])
    }

    pub fn number(&self) -> Option<i64> {
        self.0[0].numbers.first().copied()
    }

    /// The JSON of a member that has a value, if the cell is a JSON object.
    pub fn member(&self, name: &str) -> Option<&str> {
        json_members(self.json()?).get(name).map(|raw| raw.get()).filter(|json| has_value(json))
    }

    /// Leaves the rest of the text as it is.
    pub fn with_member(&self, name: &str, value: &str) -> Option<Cell> {
        let json = self.json()?;
        let old = json_members(json).get(name)?.get();
        let start = old.as_ptr().addr() - json.as_ptr().addr();
        let merged = [&json[..start], value.as_bytes(), &json[start + old.len()..]].concat();
        Some(Cell::of_bytes(self.0[0].definitions[0], &merged))
    }

    fn json(&self) -> Option<&[u8]> {
        if let [column] = &self.0[..] { Some(&column.bytes) } else { None }
    }
}

/// It is empty unless the text is an object.
pub(super) fn json_members(json: &[u8]) -> BTreeMap<Cow<'_, str>, &RawValue> {
    serde_json::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)).unwrap_or_default()
}

/// Ottla 0.1.4 has stored placeholders in the column `value`.
pub(super) fn has_value(json: &str) -> bool {
    let is_placeholder = || Value::parse_json(json.as_bytes()).is_ok_and(|value| is_placeholder(&value));
    json != "null" && !(may_have_placeholder(json) && is_placeholder())
}

/// Calls `each` with an index into the sorted `positions` and the cell of that row, unless it is null.
pub(crate) fn read_cells(
    file: Bytes,
    field: &Field,
    positions: &[u32],
    each: &mut dyn FnMut(usize, Cell),
) -> Result<(), DataError> {
    let layout = Layout::new(std::slice::from_ref(field))?;
    let (mut wanted, mut position) = (positions.iter().enumerate().peekable(), 0);
    Decoder::new(file, &layout)?.for_each(&mut |batch| {
        for_each_row(&layout, batch, |spans| {
            if let Some((index, _)) = wanted.next_if(|(_, wanted)| **wanted == position)
                && batch.columns[0].definitions[spans[0].levels.start] >= layout.nodes[0].levels.definition
            {
                let columns =
                    batch.columns.iter().zip(spans).zip(&layout.leaves).map(|((source, span), leaf)| {
                        let mut column = Column::default();
                        column.append(leaf, source, span);
                        column
                    });
                each(index, Cell(columns.collect()));
            }
            position += 1;
        });
    })
}

/// Writes a file of an upsert table again, with other cells. They must have been read with the same schema.
pub(crate) fn replace_cells(file: Bytes, schema: &Schema, edits: &Edits) -> Result<DataFile, DataError> {
    let layout = Arc::new(Layout::new(&schema.fields)?);
    let (mut output, mut position, mut result) = (OpenFile::new(layout.clone()), 0, Ok(()));
    Decoder::new(file, &layout)?.for_each(&mut |batch| {
        for_each_row(&layout, batch, |spans| {
            let cells = edits.get(&position);
            for node in &layout.nodes {
                let cell = cells.and_then(|cells| cells.get(&node.id));
                for (index, leaf) in node.leaves.clone().enumerate() {
                    let (column, kind) = (&mut output.batch.columns[leaf], &layout.leaves[leaf]);
                    match cell.map(|cell| &cell.0[index]) {
                        Some(source) => {
                            let all =
                                Span { levels: 0..source.definitions.len(), values: 0..source.numbers.len() };
                            column.append(kind, source, &all);
                        }
                        None => column.append(kind, &batch.columns[leaf], &spans[leaf]),
                    }
                }
            }
            output.batch.end_rows(1);
            position += 1;
            if output.batch.memory >= ROW_GROUP_BYTES && result.is_ok() {
                result = output.end_row_group();
            }
        });
    })?;
    result?;
    output.finish(None)
}

/// Calls `each` with the span of every leaf.
pub(super) fn for_each_row(layout: &Layout, batch: &Batch, mut each: impl FnMut(&[Span])) {
    let mut leaves =
        Vec::from_iter(batch.columns.iter().zip(&layout.leaves).map(|(it, leaf)| it.spans(leaf, 1)));
    let mut spans = Vec::new();
    for _ in 0..batch.rows {
        spans.clear();
        spans.extend(leaves.iter_mut().filter_map(Iterator::next));
        each(&spans);
    }
}
