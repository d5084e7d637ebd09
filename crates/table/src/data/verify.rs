//! Compares the rows of data files with the rows that their records give today.
//!
//! Both are converted to the current schema and hashed, so neither the file's schema nor its writer matters.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;

use super::batch::{Batch, Column, Span};
use super::cells::{for_each_row, has_value, json_members};
use super::decode::Decoder;
use super::layout::{Kind, Layout, Leaf, Node, make_optional};
use super::row::{Body, Role, RowBuilder};
use super::{Content, DataError, Part, Record};
use crate::columns::{Answers, ColumnError, Columns, Fixed, Primitive};

/// A row's identity, and hashes of its parts. The hash of a part is 0 if all of its columns are null.
#[derive(Clone, Copy, Debug, Default)]
pub struct Row {
    pub partition: i32,
    pub offset: i64,
    pub has_error: bool,
    is_tombstone: bool,
    metadata: u64,
    key: u64,
    value: u64,
    raw: u64,
}

/// The hashes of some parts of a row's value, each 0 if the part is null, and the hash of all other parts.
pub(crate) struct PartialDigest {
    pub parts: Vec<u64>,
    pub rest: u64,
}

#[derive(Debug, PartialEq)]
pub enum Verdict {
    Same,
    /// Names the part that differs.
    Differs(&'static str),
    /// The row has values, but the record's schema is no longer available, for the given reason.
    Unverifiable(String),
}

impl Verdict {
    pub(crate) const OTHER_VALUE: Verdict = Verdict::Differs("the value");
}

/// Whether a row was made from a record, possibly with another schema than the current one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Identity {
    Different,
    /// Everything except the value is equal, and the values cannot be compared.
    Unknown,
    Same,
}

/// Ignores columns that users have added, or have dropped and added again.
pub struct Verifier {
    columns: Columns,
    rows: RowBuilder,
    /// The error is returned by each call.
    comparison: Result<Comparison, String>,
    /// The buffers for a record's row.
    expected: Option<Batch>,
}

struct Comparison {
    layout: Layout,
    /// The indexes of the leaves to compare, each with its `kafka_*` column if it belongs to one.
    leaves: Vec<(usize, Option<Fixed>)>,
}

impl Verifier {
    pub fn new(columns: Columns) -> Verifier {
        let comparison = Comparison::new(&columns).map_err(|error| error.to_string());
        Verifier { rows: RowBuilder::new(columns.clone()), columns, comparison, expected: None }
    }

    /// Calls `each` with every row of a file, and the row's position in it.
    pub fn read(&self, file: Bytes, each: &mut dyn FnMut(i64, Row)) -> Result<(), DataError> {
        let comparison = self.comparison.as_ref().map_err(|error| ColumnError(error.clone()))?;
        let mut position = 0;
        Decoder::new(file, &comparison.layout)?.for_each(&mut |batch| {
            for row in comparison.rows(batch) {
                each(position, row);
                position += 1;
            }
        })
    }

    pub fn compare(&mut self, row: &Row, record: &Record<'_>) -> Result<Verdict, DataError> {
        self.compare_decoded(row, record, record.decode())
    }

    pub(crate) fn compare_decoded<'a>(
        &mut self,
        row: &Row,
        record: &Record<'a>,
        mut body: Body<'a>,
    ) -> Result<Verdict, DataError> {
        if !self.prepare(&body)? {
            body = Body::Undecodable("the table has no columns for the record's schema".to_owned());
        }
        let (expected, error) = self.row_of(record, &body)?;
        // The schema of a key may have been registered or deleted since. Its bytes are compared in any case.
        let is_key_decoded_once =
            record.key.is_some() && !record.has_text_key() && (row.key == 0 || expected.key == 0);
        // In 0.1.3, an envelope with a null payload was not a tombstone.
        let is_old_envelope = record.value.is_some() && !row.is_tombstone;
        if row.metadata != expected.metadata
            || (row.is_tombstone != expected.is_tombstone && !is_old_envelope)
            || (row.key != expected.key && !is_key_decoded_once)
        {
            return Ok(Verdict::Differs("the key, timestamp or headers"));
        }
        if (row.value, row.raw) == (expected.value, expected.raw) {
            return Ok(Verdict::Same);
        }
        // A row may keep the original bytes for a reason that no longer applies, such as a missing schema.
        let has_original = row.raw == self.row_of(record, &Body::Undecodable(String::new()))?.0.raw;
        if has_original && (row.value == expected.value || (row.has_error && row.value == 0)) {
            return Ok(Verdict::Same);
        }
        if let (Body::Tombstone, Some(envelope)) = (&body, record.value) {
            body = Body::Plain(envelope);
        }
        self.rows.is_legacy = true;
        let legacy = self.row_of(record, &body);
        self.rows.is_legacy = false;
        if row.value == legacy?.0.value && (row.raw == expected.raw || has_original) {
            return Ok(Verdict::Same);
        }
        Ok(match error {
            Some(reason)
                if self.lacks_schema(record) && (row.raw == 0 || (has_original && row.value != 0)) =>
            {
                Verdict::Unverifiable(reason)
            }
            _ => Verdict::OTHER_VALUE,
        })
    }

    /// Where the row of a body has the value of a field.
    pub(crate) fn part(&mut self, body: &Body<'_>, field: &str) -> Result<Option<Part>, DataError> {
        Ok(self.prepare(body)?.then(|| self.rows.part(body, field)).flatten())
    }

    /// The digest of the row that a record gives by itself. `None` if the table has no columns for it.
    pub(crate) fn digest(
        &mut self,
        record: &Record<'_>,
        body: &Body<'_>,
        parts: &[Part],
    ) -> Result<Option<PartialDigest>, DataError> {
        if !self.prepare(body)? {
            return Ok(None);
        }
        self.row_of(record, body)?;
        let mut digest = None;
        if let (Ok(comparison), Some(batch)) = (&self.comparison, &self.expected) {
            for_each_row(&comparison.layout, batch, |spans| {
                digest = Some(comparison.digest(batch, spans, parts))
            });
        }
        Ok(digest)
    }

    /// The digests of those rows of a file for whose positions `parts` returns any.
    pub(crate) fn read_digests<'p>(
        &self,
        file: Bytes,
        parts: impl Fn(usize) -> Option<&'p [Part]>,
    ) -> Result<Vec<(usize, PartialDigest)>, DataError> {
        let comparison = self.comparison.as_ref().map_err(|error| ColumnError(error.clone()))?;
        let (mut digests, mut position) = (Vec::new(), 0);
        Decoder::new(file, &comparison.layout)?.for_each(&mut |batch| {
            for_each_row(&comparison.layout, batch, |spans| {
                digests
                    .extend(parts(position).map(|parts| (position, comparison.digest(batch, spans, parts))));
                position += 1;
            });
        })?;
        Ok(digests)
    }

    /// Returns whether the table has the columns for a body.
    fn prepare(&mut self, body: &Body<'_>) -> Result<bool, DataError> {
        let lacks_columns = match body {
            Body::Typed { reader, root, .. } => self.rows.prepare(reader, root, Answers::default())?,
            Body::Tombstone | Body::Plain(_) | Body::Untyped | Body::Undecodable(_) => false,
        };
        if lacks_columns {
            self.rows = RowBuilder::new(self.columns.clone());
        }
        Ok(!lacks_columns)
    }

    /// Typed values that differ prove nothing, because the schema may have changed since the row was written.
    pub fn identify(&mut self, row: &Row, record: &Record<'_>) -> Result<Identity, DataError> {
        if self.compare(row, record)? == Verdict::Same {
            return Ok(Identity::Same);
        }
        let Some(value) = record.value else { return Ok(Identity::Different) };
        let original = self.row_of(record, &Body::Undecodable(String::new()))?.0;
        // The bytes of any other key are part of the metadata.
        let has_plain_key = record.key.is_none() || record.has_text_key();
        if row.is_tombstone || row.metadata != original.metadata || (has_plain_key && row.key != original.key)
        {
            return Ok(Identity::Different);
        }
        Ok(if row.raw != 0 {
            if row.raw == original.raw { Identity::Same } else { Identity::Different }
        } else if row.value != 0 && row.value == self.row_of(record, &Body::Plain(value))?.0.value {
            Identity::Same
        } else if self.columns.has_typed_fields() {
            Identity::Unknown
        } else {
            Identity::Different
        })
    }

    fn lacks_schema(&self, record: &Record<'_>) -> bool {
        match record.content {
            Content::Undecodable(_) => true,
            Content::Plain => self.columns.has_typed_fields(),
            Content::Untyped | Content::Typed { .. } => false,
        }
    }

    fn row_of(&mut self, record: &Record<'_>, body: &Body<'_>) -> Result<(Row, Option<String>), DataError> {
        let comparison = self.comparison.as_ref().map_err(|error| ColumnError(error.clone()))?;
        let batch = self.expected.get_or_insert_with(|| Batch::new(&comparison.layout));
        batch.clear();
        // The role affects only `kafka_error`, which is not compared.
        let error = self.rows.append(&comparison.layout, batch, record, body, Role::Appended)?;
        Ok((comparison.rows(batch)[0], error))
    }
}

impl Comparison {
    fn new(columns: &Columns) -> Result<Comparison, DataError> {
        let mut fields = columns.schema().fields.clone();
        make_optional(&mut fields);
        let layout = Layout::new(&fields)?;
        let mut leaves = Vec::new();
        for (position, node) in layout.nodes.iter().enumerate() {
            let fixed = columns.fixed_at(position);
            if !columns.is_complete(node.id)
                && !matches!(fixed, Some(Fixed::Partition | Fixed::Offset | Fixed::Error))
            {
                continue;
            }
            match fixed {
                Some(_) => leaves.extend(node.leaves.clone().map(|leaf| (leaf, fixed))),
                None => collect_complete(columns, node, &mut leaves),
            }
        }
        Ok(Comparison { layout, leaves })
    }

    fn digest(&self, batch: &Batch, spans: &[Span], parts: &[Part]) -> PartialDigest {
        let mut digest = PartialDigest { parts: vec![0; parts.len()], rest: 0 };
        let mut add = |column: i32, member: Option<&str>, hash: u64| match parts
            .iter()
            .position(|part| part.column == column && part.member.as_deref() == member)
        {
            Some(index) => digest.parts[index] ^= hash,
            None => digest.rest ^= hash,
        };
        for &(index, _) in self.leaves.iter().filter(|(_, fixed)| fixed.is_none()) {
            let (leaf, column, span) = (&self.layout.leaves[index], &batch.columns[index], &spans[index]);
            let node = &self.layout.nodes[self.layout.nodes.partition_point(|node| node.leaves.end <= index)];
            let is_json = matches!(node.kind, Kind::Primitive(Primitive::String | Primitive::Binary))
                && parts.iter().any(|part| part.column == node.id && part.member.is_some());
            let Some(value) = span.values.clone().next().filter(|_| is_json) else {
                add(node.id, None, hash(leaf, column, span.clone()));
                continue;
            };
            for (name, json) in
                json_members(column.byte_value(value)).iter().filter(|it| has_value(it.1.get()))
            {
                let mut hasher = DefaultHasher::new();
                (name, json.get()).hash(&mut hasher);
                add(node.id, Some(name), hasher.finish());
            }
        }
        digest
    }

    fn rows(&self, batch: &Batch) -> Vec<Row> {
        let mut rows = vec![Row::default(); batch.rows];
        for &(index, fixed) in &self.leaves {
            let (leaf, column) = (&self.layout.leaves[index], &batch.columns[index]);
            for (row, span) in rows.iter_mut().zip(column.spans(leaf, 1)) {
                match fixed {
                    Some(Fixed::Partition) => row.partition = column.number(span).unwrap_or(-1) as i32,
                    Some(Fixed::Offset) => row.offset = column.number(span).unwrap_or(-1),
                    Some(Fixed::Error) => row.has_error = !span.values.is_empty(),
                    Some(Fixed::Tombstone) => row.is_tombstone = column.number(span) == Some(1),
                    Some(Fixed::Key) => row.key = hash(leaf, column, span),
                    Some(Fixed::Raw) => row.raw = hash(leaf, column, span),
                    Some(Fixed::Timestamp | Fixed::KeyRaw | Fixed::Headers) => {
                        row.metadata ^= hash(leaf, column, span);
                    }
                    Some(Fixed::RecordType) | None => row.value ^= hash(leaf, column, span),
                }
            }
        }
        rows
    }
}

fn collect_complete(columns: &Columns, node: &Node, leaves: &mut Vec<(usize, Option<Fixed>)>) {
    if node.children.is_empty() {
        leaves.push((node.leaves.start, None));
    }
    for child in
        node.children.iter().filter(|child| node.kind != Kind::Struct || columns.is_complete(child.id))
    {
        collect_complete(columns, child, leaves);
    }
}

fn hash(leaf: &Leaf, column: &Column, row: Span) -> u64 {
    let definitions = &column.definitions[row.levels.clone()];
    if definitions == [0] {
        return 0;
    }
    let mut hasher = DefaultHasher::new();
    (leaf.id, definitions, column.repetitions.get(row.levels)).hash(&mut hasher);
    if matches!(leaf.kind, Primitive::String | Primitive::Binary | Primitive::Decimal { .. }) {
        row.values.for_each(|index| column.byte_value(index).hash(&mut hasher));
    } else {
        column.numbers[row.values].hash(&mut hasher);
    }
    hasher.finish()
}
