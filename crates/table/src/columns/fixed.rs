//! The `kafka_*` columns that every table starts with.

use super::{ColumnError, Field, Primitive, Schema, Type};

/// The id of `kafka_timestamp` in [`Schema::initial`].
pub const INITIAL_TIMESTAMP_ID: i32 = Fixed::Timestamp as i32 + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fixed {
    Partition,
    Offset,
    Timestamp,
    /// The key if it is text, or its JSON if it has a schema.
    Key,
    /// The key's bytes, unless `Key` has exactly these.
    KeyRaw,
    Headers,
    Tombstone,
    /// The name of the Avro record or Protobuf message, since several record types share columns.
    RecordType,
    Error,
    /// The value's bytes, if the other columns do not hold all of the value.
    Raw,
}

impl Schema {
    /// The schema to create a table with. It has no columns for record fields, because a catalog assigns new
    /// field ids when it creates a table, and the mapping refers to ids.
    pub fn initial() -> Schema {
        Schema::new(Fixed::ALL.into_iter().map(Fixed::field).collect())
    }
}

impl Fixed {
    pub(crate) const ALL: [Fixed; 10] = [
        Fixed::Partition,
        Fixed::Offset,
        Fixed::Timestamp,
        Fixed::Key,
        Fixed::KeyRaw,
        Fixed::Headers,
        Fixed::Tombstone,
        Fixed::RecordType,
        Fixed::Error,
        Fixed::Raw,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Fixed::Partition => "kafka_partition",
            Fixed::Offset => "kafka_offset",
            Fixed::Timestamp => "kafka_timestamp",
            Fixed::Key => "kafka_key",
            Fixed::KeyRaw => "kafka_key_raw",
            Fixed::Headers => "kafka_headers",
            Fixed::Tombstone => "kafka_tombstone",
            Fixed::RecordType => "kafka_record_type",
            Fixed::Error => "kafka_error",
            Fixed::Raw => "kafka_raw",
        }
    }

    /// Finds the column by its id, or else by its name. Returns `None` for a dropped column that is not needed.
    pub(super) fn position(self, fields: &[Field], id: Option<i32>) -> Result<Option<usize>, ColumnError> {
        let Field { name, kind, .. } = self.field();
        let by_id = fields.iter().position(|field| Some(field.id) == id);
        let is_needed =
            matches!(self, Fixed::Partition | Fixed::Offset | Fixed::Timestamp | Fixed::Error | Fixed::Raw);
        match by_id.or_else(|| fields.iter().position(|field| field.name == name)) {
            Some(position) if can_hold(&fields[position].kind, &kind) => Ok(Some(position)),
            Some(position) => Err(ColumnError(format!(
                "column {} has the type {}, but must have the type {kind}. Restore its type, or sync to a new table",
                fields[position].name, fields[position].kind
            ))),
            None if is_needed => Err(ColumnError(format!(
                "the table has no column {name}. Sync to a new table, or add it again with the type {kind}, \
                 which leaves it null in the existing rows"
            ))),
            None => Ok(None),
        }
    }

    fn field(self) -> Field {
        let (id, name) = (self as i32 + 1, self.name());
        let (string, binary) = (Type::Primitive(Primitive::String), Type::Primitive(Primitive::Binary));
        match self {
            Fixed::Partition => Field::required(id, name, Type::Primitive(Primitive::Int)),
            Fixed::Offset => Field::required(id, name, Type::Primitive(Primitive::Long)),
            Fixed::Timestamp => Field::optional(id, name, Type::Primitive(Primitive::Timestamptz)),
            Fixed::Tombstone => Field::required(id, name, Type::Primitive(Primitive::Boolean)),
            Fixed::Key | Fixed::RecordType | Fixed::Error => Field::optional(id, name, string),
            Fixed::KeyRaw | Fixed::Raw => Field::optional(id, name, binary),
            Fixed::Headers => {
                let last = Fixed::ALL.len() as i32;
                let header = vec![
                    Field::optional(last + 2, "key", string),
                    Field::optional(last + 3, "value", binary),
                ];
                let element = Field::required(last + 1, "element", Type::Struct(header));
                Field::optional(id, name, Type::List(Box::new(element)))
            }
        }
    }
}

fn can_hold(actual: &Type, expected: &Type) -> bool {
    match (actual, expected) {
        (Type::Primitive(actual), Type::Primitive(expected)) => {
            actual == expected || *actual == expected.widest()
        }
        (Type::List(actual), Type::List(expected)) => can_hold(&actual.kind, &expected.kind),
        (Type::Struct(actual), Type::Struct(expected)) => {
            actual.len() == expected.len()
                && actual
                    .iter()
                    .zip(expected)
                    .all(|(actual, expected)| can_hold(&actual.kind, &expected.kind))
        }
        _ => false,
    }
}
