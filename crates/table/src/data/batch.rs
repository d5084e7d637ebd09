//! Uncompressed rows, as Parquet's levels and values for each primitive column.

use std::ops::Range;

use super::layout::{Layout, Leaf};
use crate::columns::Primitive;

pub(super) struct Batch {
    /// One for each leaf of the layout.
    pub columns: Vec<Column>,
    pub rows: usize,
    /// The allocated bytes, as of the last call of `end_rows`.
    pub memory: usize,
}

/// Values are held in their widest type, so that files from before and after a type promotion look the same.
#[derive(Clone, Default)]
pub(super) struct Column {
    pub definitions: Vec<i16>,
    /// Empty unless the column is inside a list or a map.
    pub repetitions: Vec<i16>,
    /// One for each value that is not null: an integer, the bits of a double, or the value's end in `bytes`.
    pub numbers: Vec<i64>,
    /// Strings, binary values, and decimals as 16 big-endian bytes.
    pub bytes: Vec<u8>,
    pub is_repeated: bool,
    /// The lengths of `definitions`, `numbers` and `bytes` after the last complete row.
    complete: (usize, usize, usize),
}

/// The part of a column that belongs to one or more consecutive rows.
#[derive(Clone)]
pub(super) struct Span {
    pub levels: Range<usize>,
    pub values: Range<usize>,
}

impl Batch {
    pub fn new(layout: &Layout) -> Batch {
        let column = |leaf: &Leaf| Column { is_repeated: leaf.levels.repetition > 0, ..Column::default() };
        let memory = layout.leaves.len() * size_of::<Column>();
        Batch { columns: layout.leaves.iter().map(column).collect(), rows: 0, memory }
    }

    /// Completes rows that have been appended to all columns.
    pub fn end_rows(&mut self, count: usize) {
        /// An estimate of the allocator's overhead for the buffers of a column.
        const OVERHEAD_BYTES: usize = 64;
        self.rows += count;
        self.memory = self.columns.len() * (size_of::<Column>() + OVERHEAD_BYTES);
        for column in &mut self.columns {
            column.complete = (column.definitions.len(), column.numbers.len(), column.bytes.len());
            self.memory += size_of::<i16>() * (column.definitions.capacity() + column.repetitions.capacity())
                + size_of::<i64>() * column.numbers.capacity()
                + column.bytes.capacity();
        }
    }

    /// Appends the rows of a batch with the same layout for which `keep` is true.
    pub fn append_selected(&mut self, layout: &Layout, source: &Batch, keep: &[bool]) {
        for ((column, source), leaf) in self.columns.iter_mut().zip(&source.columns).zip(&layout.leaves) {
            for (row, _) in source.spans(leaf, 1).zip(keep).filter(|(_, is_kept)| **is_kept) {
                column.append(leaf, source, &row);
            }
        }
        self.end_rows(keep.iter().filter(|is_kept| **is_kept).count());
    }

    /// Removes what was appended after the last complete row.
    pub fn roll_back(&mut self) {
        for column in &mut self.columns {
            let (levels, numbers, bytes) = column.complete;
            column.definitions.truncate(levels);
            column.repetitions.truncate(levels);
            column.numbers.truncate(numbers);
            column.bytes.truncate(bytes);
        }
    }

    /// Removes all rows, and keeps the buffers.
    pub fn clear(&mut self) {
        self.rows = 0;
        self.columns.iter_mut().for_each(|column| column.complete = (0, 0, 0));
        self.roll_back();
    }
}

impl Column {
    /// Appends rows of another column of the same leaf.
    pub fn append(&mut self, leaf: &Leaf, source: &Column, rows: &Span) {
        self.definitions.extend_from_slice(&source.definitions[rows.levels.clone()]);
        self.repetitions.extend_from_slice(source.repetitions.get(rows.levels.clone()).unwrap_or_default());
        match leaf.kind {
            Primitive::String
            | Primitive::Binary
            | Primitive::Decimal { .. }
            | Primitive::Uuid
            | Primitive::Fixed(_) => {
                rows.values.clone().for_each(|index| self.push_bytes(source.byte_value(index)));
            }
            _ => self.numbers.extend_from_slice(&source.numbers[rows.values.clone()]),
        }
    }

    pub fn push_levels(&mut self, definition: i16, repetition: i16) {
        self.definitions.push(definition);
        if self.is_repeated {
            self.repetitions.push(repetition);
        }
    }

    /// All NaNs are stored alike, as Java does when it rewrites a file.
    pub fn push_double(&mut self, value: f64) {
        self.numbers.push(if value.is_nan() { f64::NAN } else { value }.to_bits() as i64);
    }

    pub fn push_bytes(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
        self.numbers.push(self.bytes.len() as i64);
    }

    pub fn push_decimal(&mut self, unscaled: i128) {
        self.push_bytes(&unscaled.to_be_bytes());
    }

    /// The integer of a row, or `None` for null.
    pub fn number(&self, row: Span) -> Option<i64> {
        self.numbers[row.values].first().copied()
    }

    pub fn double(&self, index: usize) -> f64 {
        f64::from_bits(self.numbers[index] as u64)
    }

    pub fn byte_range(&self, index: usize) -> Range<usize> {
        index.checked_sub(1).map_or(0, |previous| self.numbers[previous] as usize)
            ..self.numbers[index] as usize
    }

    pub fn byte_value(&self, index: usize) -> &[u8] {
        &self.bytes[self.byte_range(index)]
    }

    /// An integer, or the unscaled value of a decimal.
    pub fn integer(&self, kind: Primitive, index: usize) -> i128 {
        match kind {
            Primitive::Decimal { .. } => {
                i128::from_be_bytes(self.byte_value(index).try_into().expect("a decimal has 16 bytes"))
            }
            _ => self.numbers[index].into(),
        }
    }

    /// Splits the column at the first row boundary after every `levels` levels. With 1, each span is a row.
    pub fn spans(&self, leaf: &Leaf, levels: usize) -> impl Iterator<Item = Span> {
        let (mut level, mut value) = (0, 0);
        std::iter::from_fn(move || {
            let mut end = self.definitions.len().min(level + levels);
            while self.repetitions.get(end).is_some_and(|repetition| *repetition > 0) {
                end += 1;
            }
            let values =
                self.definitions[level..end].iter().filter(|found| **found == leaf.levels.definition).count();
            let span = Span { levels: level..end, values: value..value + values };
            (level, value) = (end, value + values);
            (!span.levels.is_empty()).then_some(span)
        })
    }
}
