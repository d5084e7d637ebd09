//! The row of a record: its value, its `kafka_*` columns, and the error if the value cannot be stored.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_schema::SchemaType;
use ottla_schema::typed::{self, Reader, Value};

use super::batch::Batch;
use super::layout::{Kind, Layout, Node, required_error};
use super::shred::{Fields, ROW_VALUES_MAX, Rejection, Shredded, Shredder};
use super::{Content, DataError, Part, Record};
use crate::columns::{Answers, Columns, Fixed, PlainColumn, Primitive, StructPlan};

const NO_TIMESTAMP: i64 = -1;
/// The years 1 to 9999, which SQL supports. Other timestamps are usually microseconds or nanoseconds.
const TIMESTAMPS_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;
const DAY_MS: i64 = 86_400_000;
const PLANS_MAX: usize = 256;

/// A record's value after decoding.
pub(crate) enum Body<'a> {
    Tombstone,
    Plain(&'a [u8]),
    /// JSON that has only nulls, and empty lists and objects.
    Untyped,
    Typed {
        reader: &'a Reader,
        /// The type of `value`: that of the reader, or of the row in a change event. A table always uses the same
        /// one for a reader.
        root: &'a typed::Type,
        value: Value<'a>,
        has_unknown_fields: bool,
    },
    Undecodable(String),
}

/// What a writer's rows have shown besides their errors.
#[derive(Default)]
pub(crate) struct Observed {
    pub rounded_columns: BTreeSet<String>,
    pub merged_branches: BTreeSet<Arc<str>>,
    /// The id of a column that has not held a valid value, and the type that the value needs.
    pub outgrown: Option<(i32, Primitive)>,
    /// Whether the last row has got anything from its schema. `None` if it has no value, or needs no schema.
    pub last_fits: Option<bool>,
    /// Whether a value in the last row does not fit its JSON Schema. The other formats cannot express a value of
    /// another type, only one that is out of range.
    pub last_violates_json_schema: bool,
}

/// What a row means in its table.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    Appended,
    /// It replaces its key's row, so it needs an error if the schema has left all of its columns null.
    Upserted,
}

/// Whether it is what Connect's `JsonConverter` writes for a null without a schema.
pub fn is_null_envelope(value: &[u8]) -> bool {
    const BYTES_MAX: usize = 64;
    let is = |text: &str| value.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).eq(text.bytes());
    value.len() <= BYTES_MAX
        && (is(r#"{"schema":null,"payload":null}"#) || is(r#"{"payload":null,"schema":null}"#))
}

impl Body<'_> {
    fn is_tombstone(&self) -> bool {
        match self {
            Body::Tombstone => true,
            Body::Typed { reader, value, .. } => reader.is_connect() && value.is_null(),
            Body::Plain(_) | Body::Untyped | Body::Undecodable(_) => false,
        }
    }

    fn has_json_schema(&self) -> bool {
        matches!(self, Body::Typed { reader, .. } if reader.format() == SchemaType::Json && !reader.is_connect())
    }

    /// A value does not fit if it has fields, and its schema declares none of them. An empty object shows nothing.
    fn fits(&self) -> Option<bool> {
        match self {
            Body::Tombstone | Body::Plain(_) | Body::Untyped => None,
            Body::Undecodable(_) => Some(false),
            Body::Typed { value: Value::Record(record), has_unknown_fields: true, .. } => {
                // Protobuf gives a missing field its default value.
                let is_default = |value: &Value<'_>| {
                    matches!(&*value.to_text(), "null" | "" | "0" | "0.0" | "false" | "[]" | "{}")
                };
                Some(!record.values.iter().all(is_default))
            }
            Body::Typed { value: Value::Record(record), .. } => {
                let has_declared = record.values.iter().any(|value| !matches!(value, Value::Absent));
                let has_undeclared = || record.undeclared.iter().any(|(_, value)| !value.is_empty());
                (has_declared || has_undeclared()).then_some(has_declared)
            }
            Body::Typed { root, value, .. } => {
                (!value.is_null()).then_some(!matches!(root, typed::Type::Record(_)))
            }
        }
    }
}

impl<'a> Record<'a> {
    pub(crate) fn decode(&self) -> Body<'a> {
        match (self.value, self.content) {
            (None, _) => Body::Tombstone,
            (Some(value), Content::Plain) if is_null_envelope(value) => Body::Tombstone,
            (Some(value), Content::Plain) => Body::Plain(value),
            (Some(value), Content::Untyped) => match Value::parse_json(value) {
                Ok(value) if value.is_empty() => Body::Untyped,
                Ok(_) => Body::Undecodable("no schema has been inferred for the value".to_owned()),
                Err(error) => Body::Undecodable(format!("the value cannot be read: {error}")),
            },
            (_, Content::Undecodable(reason)) => Body::Undecodable(reason.to_owned()),
            (_, Content::Typed { reader, body }) => match reader.read_noting_skips(body) {
                Ok((value, has_unknown_fields)) => {
                    Body::Typed { reader, root: reader.root(), value, has_unknown_fields }
                }
                Err(error) => Body::Undecodable(format!("the value does not match its schema: {error}")),
            },
        }
    }

    pub(super) fn day(&self) -> Option<i32> {
        self.valid_timestamp_ms().map(|timestamp| timestamp.div_euclid(DAY_MS) as i32)
    }

    /// Binary integers are often valid UTF-8, but they have control characters.
    pub(super) fn has_text_key(&self) -> bool {
        let is_text = |key: &[u8]| {
            key.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace()) && str::from_utf8(key).is_ok()
        };
        self.key_json.is_none() && self.key.is_some_and(is_text)
    }

    fn valid_timestamp_ms(&self) -> Option<i64> {
        Some(self.timestamp_ms)
            .filter(|timestamp| *timestamp != NO_TIMESTAMP && TIMESTAMPS_MS.contains(timestamp))
    }
}

/// A table's columns, with the plans of the record types that were seen recently.
pub(super) struct RowBuilder {
    pub columns: Columns,
    /// By the id of the reader.
    plans: BTreeMap<u64, StructPlan>,
    /// By top-level position, whether a column is one of the `kafka_*` columns. Added columns are not.
    is_fixed: Vec<bool>,
    /// Whether it builds the rows that 0.1.3 wrote, for a comparison.
    pub is_legacy: bool,
    pub observed: Observed,
}

impl RowBuilder {
    pub fn new(columns: Columns) -> RowBuilder {
        let is_fixed =
            (0..columns.schema().fields.len()).map(|position| columns.fixed_at(position).is_some()).collect();
        RowBuilder {
            columns,
            plans: BTreeMap::new(),
            is_fixed,
            is_legacy: false,
            observed: Observed::default(),
        }
    }

    /// Evolves the columns for a record type. Returns whether the schema has changed.
    pub fn prepare(
        &mut self,
        reader: &Reader,
        root: &typed::Type,
        answers: Answers<'_>,
    ) -> Result<bool, DataError> {
        if self.plans.contains_key(&reader.id()) {
            return Ok(false);
        }
        if self.plans.len() >= PLANS_MAX {
            self.plans.clear();
        }
        let before = self.columns.clone();
        self.plans.insert(reader.id(), self.columns.plan(root, answers)?);
        Ok(before.schema() != self.columns.schema())
    }

    /// Where the row of a body has the value of a top-level field. A typed body must have been prepared.
    pub fn part(&self, body: &Body<'_>, field: &str) -> Option<Part> {
        let (position, is_member) = match (body, self.columns.plain_column()) {
            (Body::Typed { reader, root, .. }, _) => {
                let index = match root {
                    typed::Type::Record(record) => {
                        Some(record.fields.iter().position(|it| it.name == field)?)
                    }
                    _ => None,
                };
                let mut columns = self.plans.get(&reader.id())?.columns.iter();
                (
                    columns.position(|it| it.as_ref().is_some_and(|it| it.0 == index.unwrap_or(0)))?,
                    index.is_none(),
                )
            }
            (Body::Plain(_), PlainColumn::At(position)) => (position, true),
            _ => return None,
        };
        Some(Part {
            column: self.columns.schema().fields[position].id,
            member: is_member.then(|| field.to_owned()),
        })
    }

    /// Appends exactly one row, and returns its `kafka_error`. A typed body must have been prepared.
    pub fn append(
        &mut self,
        layout: &Layout,
        batch: &mut Batch,
        record: &Record<'_>,
        body: &Body<'_>,
        role: Role,
    ) -> Result<Option<String>, DataError> {
        let mut shredder = Shredder::new(&mut batch.columns, self.is_legacy);
        let rejection = match self.try_append(layout, &mut shredder, record, body, role) {
            Ok(error) => {
                self.observed.last_fits = body.fits();
                self.observed.last_violates_json_schema =
                    !shredder.misfits.is_empty() && body.has_json_schema();
                self.observed.rounded_columns.extend(shredder.rounded);
                self.observed.merged_branches.extend(shredder.merged_branches);
                self.observed.outgrown = shredder.outgrown;
                batch.end_rows(1);
                return Ok(error);
            }
            Err(rejection) => rejection,
        };
        batch.roll_back();
        let reason = match rejection {
            Rejection::Required(node) => return Err(required_error(&node.name)),
            Rejection::TooLarge => {
                format!("the lists and maps of the record have more than {ROW_VALUES_MAX} values")
            }
            Rejection::Unfit(node) => misfit_error(&node.name, node.kind),
        };
        self.append(layout, batch, record, &Body::Undecodable(reason), role)
    }

    fn try_append<'n>(
        &self,
        layout: &'n Layout,
        shredder: &mut Shredder<'_>,
        record: &Record<'_>,
        body: &Body<'_>,
        role: Role,
    ) -> Result<Option<String>, Rejection<'n>> {
        let mut error = self.append_value(layout, shredder, body)?.map(str::to_owned);
        if role == Role::Upserted && error.is_none() && body.fits() == Some(false) {
            error = Some("the schema declares none of the value's fields".to_owned());
        }
        if !shredder.misfits.is_empty() {
            let misfits = shredder.misfits.iter().map(|(name, kind)| misfit_error(name, *kind));
            error = Some(Vec::from_iter(error.into_iter().chain(misfits)).join("; "));
        }
        let timestamp_ms = record.valid_timestamp_ms();
        if timestamp_ms.is_none() && record.timestamp_ms != NO_TIMESTAMP {
            let other = error.map_or_else(String::new, |error| format!("; {error}"));
            error = Some(format!(
                "the timestamp {} ms is outside the years 1 to 9999{other}",
                record.timestamp_ms
            ));
        }
        let record_type = match body {
            Body::Typed { value, .. } => match value.inner() {
                Value::Record(record) if !record.kind.name.is_empty() => Some(record.kind.name.as_bytes()),
                _ => None,
            },
            Body::Tombstone | Body::Plain(_) | Body::Untyped | Body::Undecodable(_) => None,
        };
        let (key, raw_key) = if record.has_text_key() {
            (record.key, None)
        } else {
            (record.key_json.map(str::as_bytes), record.key)
        };
        let raw = record.value.filter(|_| shredder.is_lossy || error.is_some());
        for column in Fixed::ALL {
            let Some(position) = self.columns.position(column) else { continue };
            let node = &layout.nodes[position];
            match column {
                Fixed::Partition => shredder.number(node, Some(record.partition.into())),
                Fixed::Offset => shredder.number(node, Some(record.offset)),
                Fixed::Timestamp => shredder.number(node, timestamp_ms.map(|timestamp| timestamp * 1000)),
                Fixed::Key => shredder.bytes(node, key, 0),
                Fixed::KeyRaw => shredder.bytes(node, raw_key, 0),
                Fixed::Headers => append_headers(shredder, node, record),
                Fixed::Tombstone => shredder.number(node, Some(body.is_tombstone().into())),
                Fixed::RecordType => shredder.bytes(node, record_type, 0),
                Fixed::Error => shredder.bytes(node, error.as_deref().map(str::as_bytes), 0),
                Fixed::Raw => shredder.bytes(node, raw, 0),
            }?;
        }
        Ok(error)
    }

    /// Appends to all columns except the `kafka_*` ones. Returns the error if it has left them null.
    fn append_value<'n, 'b>(
        &self,
        layout: &'n Layout,
        shredder: &mut Shredder<'_>,
        body: &'b Body<'_>,
    ) -> Result<Option<&'b str>, Rejection<'n>> {
        let mut nodes = layout
            .nodes
            .iter()
            .enumerate()
            .filter(|(position, _)| self.is_fixed.get(*position) != Some(&true));
        let mut filled = None;
        let error = match body {
            Body::Typed { reader, root, value, has_unknown_fields } => {
                shredder.is_lossy = *has_unknown_fields;
                let plan = &self.plans[&reader.id()];
                let fields = if matches!(root, typed::Type::Record(_) | typed::Type::Union(_)) {
                    shredder.fields(plan, value)
                } else {
                    shredder.is_lossy |= !plan.unstored.is_empty();
                    Some(Fields { first: 0, values: std::slice::from_ref(value) })
                };
                if let Some(fields) = fields {
                    nodes.try_for_each(|(position, node)| shredder.field(node, position, plan, fields, 0))?;
                    return Ok(None);
                }
                shredder.is_lossy = true;
                (!value.is_null()).then_some("the value is not an object, which its schema requires")
            }
            Body::Plain(value) => match self.columns.plain_column() {
                PlainColumn::At(position) => {
                    let node = &layout.nodes[position];
                    shredder.is_lossy = match node.kind {
                        Kind::Primitive(Primitive::Binary) => false,
                        Kind::Primitive(Primitive::String) => str::from_utf8(value).is_err(),
                        _ => return Err(Rejection::Unfit(node)),
                    };
                    filled = Some(position);
                    shredder.bytes(node, (!shredder.is_lossy).then_some(*value), 0)?;
                    shredder.is_lossy.then_some("the value is not UTF-8 text")
                }
                PlainColumn::Dropped => None,
                PlainColumn::Absent => Some("the value has no schema, unlike other records of the topic"),
            },
            Body::Undecodable(reason) => Some(reason.as_str()),
            Body::Tombstone | Body::Untyped => None,
        };
        nodes
            .filter(|(position, _)| Some(*position) != filled)
            .try_for_each(|(_, node)| shredder.null(node, 0))?;
        Ok(error)
    }
}

fn misfit_error(column: &str, kind: Kind) -> String {
    format!("the value for column {column} does not fit the type {kind}")
}

fn append_headers<'n>(shredder: &mut Shredder<'_>, list: &'n Node, record: &Record<'_>) -> Shredded<'n> {
    if record.headers.is_empty() {
        shredder.levels(list, list.levels.definition, 0);
    }
    let header = &list.children[0].children;
    for (index, (key, value)) in record.headers.iter().enumerate() {
        // Kafka's protocol requires UTF-8 here, but brokers do not check it.
        let key =
            str::from_utf8(key).map_or_else(|_| Cow::Owned(key.escape_ascii().to_string()), Cow::Borrowed);
        shredder.bytes(&header[0], Some(key.as_bytes()), (index > 0).into())?;
        shredder.bytes(&header[1], *value, (index > 0).into())?;
    }
    Ok(())
}
