//! The column type for each type of a record's schema.

use ottla_schema::typed;

use super::schema::PRECISION_MAX;
use super::{Primitive, Type};

#[derive(Clone, Copy)]
pub(super) enum Shape<'a> {
    Primitive(Primitive),
    /// A string with a number that no Iceberg decimal can hold exactly.
    NumberText,
    /// A string with any value as JSON.
    Json,
    /// A record, or a union with a field for each branch.
    Struct(&'a [typed::Field]),
    List(&'a typed::Type),
    Map(&'a typed::Type),
}

impl Shape<'_> {
    pub(super) fn of(kind: &typed::Type) -> Shape<'_> {
        use typed::Type as T;
        Shape::Primitive(match kind {
            T::Bool => Primitive::Boolean,
            T::Int => Primitive::Int,
            T::Long => Primitive::Long,
            T::UnsignedLong => Primitive::Decimal { precision: 20, scale: 0 },
            T::Float => Primitive::Float,
            T::Double => Primitive::Double,
            T::Decimal { precision, scale } => match precision.unwrap_or(PRECISION_MAX).max(*scale) {
                precision @ 1..=PRECISION_MAX => Primitive::Decimal { precision, scale: *scale },
                _ => return Shape::NumberText,
            },
            T::Number => return Shape::NumberText,
            T::String | T::Enum | T::Uuid => Primitive::String,
            T::Bytes => Primitive::Binary,
            T::Date => Primitive::Date,
            // Spark cannot read a table that has a column of Iceberg's type `time`.
            T::Time(_) => Primitive::String,
            T::Timestamp { is_utc: true, .. } => Primitive::Timestamptz,
            T::Timestamp { is_utc: false, .. } => Primitive::Timestamp,
            T::List(element) => return Shape::List(element),
            T::Map(value) => return Shape::Map(value),
            T::Record(record) if record.fields.iter().any(needs_column) => {
                return Shape::Struct(&record.fields);
            }
            T::Union(branches) if branches.iter().any(needs_column) => return Shape::Struct(branches),
            // Parquet cannot store a struct without fields.
            T::Record(_) | T::Union(_) | T::Null | T::Mixed | T::Json => return Shape::Json,
        })
    }

    /// Fields of the same class can share a column. Classes are stored in the mapping, and must not change.
    pub(super) fn class(self) -> String {
        match self {
            Shape::Primitive(primitive) => primitive.widest().to_string(),
            Shape::NumberText => "number".to_owned(),
            Shape::Json => "json".to_owned(),
            Shape::Struct(_) => "struct".to_owned(),
            Shape::List(element) => format!("list<{}>", Shape::of(element).class()),
            Shape::Map(value) => format!("map<{}>", Shape::of(value).class()),
        }
    }

    /// Whether a column can hold such values, if necessary after it is widened or gets more fields.
    pub(super) fn fits(self, column: &Type) -> bool {
        let string = Type::Primitive(Primitive::String);
        match (self, column) {
            (Shape::Primitive(wanted), Type::Primitive(actual)) => wanted.widest() == actual.widest(),
            (Shape::NumberText | Shape::Json, _) => *column == string,
            (Shape::Struct(_), Type::Struct(_)) => true,
            (Shape::List(wanted), Type::List(element)) => Shape::of(wanted).fits(&element.kind),
            (Shape::Map(wanted), Type::Map(entry)) => {
                entry[0].kind == string && Shape::of(wanted).fits(&entry[1].kind)
            }
            _ => false,
        }
    }
}

/// A field that is always null gets no column, so that its name is free when a later schema gives it a type.
pub(super) fn needs_column(field: &typed::Field) -> bool {
    !matches!(field.kind, typed::Type::Null)
}
