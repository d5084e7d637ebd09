//! The key of a record or of a row, as an upsert table compares it.

use bytes::Bytes;

use super::batch::{Column, Span};
use super::decode::Decoder;
use super::layout::Layout;
use super::{DataError, Record};
use crate::columns::{Columns, Field, Primitive, Type};

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub enum Key<'a> {
    /// The value of `kafka_key`: a key that is text, or its decoded form.
    Text(&'a [u8]),
    /// The value of `kafka_key_raw`, if `kafka_key` is null.
    Binary(&'a [u8]),
}

impl<'a> Record<'a> {
    /// The key that [`read_keys`] returns for the record's row.
    pub(crate) fn stored_key(&self) -> Option<Key<'a>> {
        match self.key_json {
            Some(text) => Some(Key::Text(text.as_bytes())),
            None if self.has_text_key() => self.key.map(Key::Text),
            None => self.key.map(Key::Binary),
        }
    }
}

/// What an upsert table's writer reads of a row.
pub struct KeyedRow<'a> {
    pub partition: i32,
    pub offset: i64,
    pub key: Option<Key<'a>>,
    pub has_error: bool,
}

/// Calls `each` with every row, in the order of the file.
pub fn read_keys(
    file: Bytes,
    columns: &Columns,
    each: &mut dyn FnMut(KeyedRow<'_>),
) -> Result<(), DataError> {
    let [partition, offset, key, raw_key, error] = columns.key_ids()?;
    let layout = Layout::new(&[
        Field::optional(partition, "kafka_partition", Type::Primitive(Primitive::Long)),
        Field::optional(offset, "kafka_offset", Type::Primitive(Primitive::Long)),
        Field::optional(key, "kafka_key", Type::Primitive(Primitive::String)),
        Field::optional(raw_key, "kafka_key_raw", Type::Primitive(Primitive::Binary)),
        Field::optional(error, "kafka_error", Type::Primitive(Primitive::String)),
    ])?;
    Decoder::new(file, &layout)?.for_each(&mut |batch| {
        let columns = &batch.columns;
        let [partitions, offsets, keys, raw_keys, errors] =
            [0, 1, 2, 3, 4].map(|leaf| columns[leaf].spans(&layout.leaves[leaf], 1));
        for ((partition, offset), ((key, raw_key), error)) in
            partitions.zip(offsets).zip(keys.zip(raw_keys).zip(errors))
        {
            each(KeyedRow {
                partition: columns[0].number(partition).unwrap_or(-1) as i32,
                offset: columns[1].number(offset).unwrap_or(-1),
                key: bytes(&columns[2], key).map(Key::Text).or(bytes(&columns[3], raw_key).map(Key::Binary)),
                has_error: !error.values.is_empty(),
            });
        }
    })
}

fn bytes(column: &Column, mut row: Span) -> Option<&[u8]> {
    row.values.next().map(|index| column.byte_value(index))
}
