//! The type of a record, as a finite tree that is the same for all formats.

use std::sync::Arc;

use super::Unit;

/// Every type is nullable, so Avro's `["null", T]` is `T`.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Null,
    Bool,
    Int,
    Long,
    /// Its values are decimals with a scale of 0.
    UnsignedLong,
    Float,
    /// In JSON Schema, its values keep their digits: they are `Value::Int` or `Value::Number`.
    Double,
    /// The precision is not enforced. A value beyond 128 bits or with a larger scale is a `Value::Number`.
    Decimal {
        precision: Option<u32>,
        scale: u32,
    },
    /// A decimal whose scale differs from value to value.
    Number,
    String,
    /// Its values are strings.
    Enum,
    /// Its values are strings.
    Uuid,
    Bytes,
    Date,
    Time(Unit),
    Timestamp {
        unit: Unit,
        is_utc: bool,
    },
    List(Arc<Type>),
    /// The keys are always text.
    Map(Arc<Type>),
    Record(Arc<RecordType>),
    /// The branches other than null of an Avro union that has several.
    Union(Arc<[Field]>),
    /// In JSON Schema, text or a value of another type. Its values keep their own types.
    Mixed,
    /// A type that is recursive, open or too large. It may have any value.
    Json,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecordType {
    /// The full name, or empty.
    pub name: String,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: String,
    pub kind: Type,
    /// Former names in Avro.
    pub aliases: Vec<String>,
    /// The field number in Protobuf.
    pub number: Option<u32>,
    /// The name in Protobuf's JSON mapping, if it differs.
    pub json_name: Option<String>,
}

impl Field {
    pub fn new(name: &str, kind: Type) -> Self {
        Self { name: name.to_owned(), kind, aliases: Vec::new(), number: None, json_name: None }
    }

    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.json_name.as_deref() == Some(name)
    }
}
