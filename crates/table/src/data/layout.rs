//! The Parquet form of an Iceberg schema (appendix A of the specification), with the levels of its columns.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::ParquetError;
use parquet::schema::types::{Type as ParquetType, TypePtr};

use super::DataError;
use crate::columns::{ColumnError, Field, Primitive, Type};

pub(super) struct Layout {
    /// The top-level columns.
    pub nodes: Vec<Node>,
    /// The primitive columns, in the order of the file.
    pub leaves: Vec<Leaf>,
    pub parquet: TypePtr,
}

pub(super) struct Node {
    pub id: i32,
    /// The full name, such as `lines.element.sku`.
    pub name: String,
    pub required: bool,
    pub kind: Kind,
    /// The levels of a value that is not null. For a list or a map, those of an empty one.
    pub levels: Levels,
    pub children: Vec<Node>,
    /// The indexes of the leaves at or below this node.
    pub leaves: Range<usize>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Primitive(Primitive),
    Struct,
    List,
    Map,
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Primitive(kind) => write!(out, "{kind}"),
            Kind::Struct => out.write_str("struct"),
            Kind::List => out.write_str("list"),
            Kind::Map => out.write_str("map"),
        }
    }
}

pub(super) struct Leaf {
    pub id: i32,
    pub name: String,
    pub kind: Primitive,
    pub levels: Levels,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Levels {
    /// The number of optional and repeated fields on the path from the root.
    pub definition: i16,
    /// The number of repeated fields on that path.
    pub repetition: i16,
}

impl Levels {
    pub fn of_child(self, repetition: Repetition) -> Levels {
        Levels {
            definition: self.definition + i16::from(repetition != Repetition::REQUIRED),
            repetition: self.repetition + i16::from(repetition == Repetition::REPEATED),
        }
    }
}

impl Layout {
    pub fn new(fields: &[Field]) -> Result<Layout, DataError> {
        let mut leaves = Vec::new();
        let (nodes, types) = convert(fields, "", Levels::default(), &mut leaves)?;
        let parquet = Arc::new(ParquetType::group_type_builder("table").with_fields(types).build()?);
        Ok(Layout { nodes, leaves, parquet })
    }
}

/// Old rows may have nulls in a column that was made required later.
pub(super) fn make_optional(fields: &mut [Field]) {
    for field in fields {
        field.required = false;
        make_optional(field.kind.children_mut());
    }
}

/// The error for a null in a column that a user has made required.
pub(super) fn required_error(column: &str) -> DataError {
    DataError::Columns(ColumnError(format!(
        "column {column} is required, but a row has no value for it. \
         Make it optional: ALTER TABLE ... ALTER COLUMN {column} DROP NOT NULL"
    )))
}

fn convert(
    fields: &[Field],
    prefix: &str,
    parent: Levels,
    leaves: &mut Vec<Leaf>,
) -> Result<(Vec<Node>, Vec<TypePtr>), DataError> {
    let (mut nodes, mut types) = (Vec::with_capacity(fields.len()), Vec::with_capacity(fields.len()));
    for field in fields {
        let (id, name, first) = (field.id, format!("{prefix}{}", field.name), leaves.len());
        let repetition = if field.required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
        let levels = parent.of_child(repetition);
        let (kind, inner) = match field.kind {
            Type::Primitive(primitive) => (Kind::Primitive(primitive), levels),
            Type::Struct(_) => (Kind::Struct, levels),
            Type::List(_) => (Kind::List, levels.of_child(Repetition::REPEATED)),
            Type::Map(_) => (Kind::Map, levels.of_child(Repetition::REPEATED)),
        };
        let (children, members) = convert(field.kind.children(), &format!("{name}."), inner, leaves)?;
        let group =
            ParquetType::group_type_builder(&field.name).with_repetition(repetition).with_id(Some(id));
        types.push(Arc::new(match kind {
            Kind::Primitive(kind) => {
                leaves.push(Leaf { id, name: name.clone(), kind, levels });
                primitive_type(field, kind, repetition)?
            }
            Kind::Struct if members.is_empty() => {
                return Err(ColumnError(format!(
                    "column {name} is a struct without fields. Drop the column"
                ))
                .into());
            }
            Kind::Struct => group.with_fields(members).build()?,
            Kind::List | Kind::Map => {
                let (logical, entry) = if kind == Kind::List {
                    (LogicalType::List, "list")
                } else {
                    (LogicalType::Map, "key_value")
                };
                let entry = ParquetType::group_type_builder(entry).with_repetition(Repetition::REPEATED);
                let entry = Arc::new(entry.with_fields(members).build()?);
                group.with_logical_type(Some(logical)).with_fields(vec![entry]).build()?
            }
        }));
        nodes.push(Node {
            id,
            name,
            required: field.required,
            kind,
            levels,
            children,
            leaves: first..leaves.len(),
        });
    }
    Ok((nodes, types))
}

fn primitive_type(
    field: &Field,
    kind: Primitive,
    repetition: Repetition,
) -> Result<ParquetType, ParquetError> {
    let plain = |physical| ParquetType::primitive_type_builder(&field.name, physical);
    let annotated = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let builder = match kind {
        Primitive::Boolean => plain(Physical::BOOLEAN),
        Primitive::Int => plain(Physical::INT32),
        Primitive::Long => plain(Physical::INT64),
        Primitive::Float => plain(Physical::FLOAT),
        Primitive::Double => plain(Physical::DOUBLE),
        Primitive::Decimal { precision, scale } => {
            let builder = match precision {
                ..=9 => plain(Physical::INT32),
                10..=18 => plain(Physical::INT64),
                _ => plain(Physical::FIXED_LEN_BYTE_ARRAY)
                    .with_length(signed_size(10_i128.pow(precision) - 1) as i32),
            };
            let (precision, scale) = (precision as i32, scale as i32);
            builder
                .with_logical_type(Some(LogicalType::decimal(scale, precision)))
                .with_precision(precision)
                .with_scale(scale)
        }
        Primitive::Date => annotated(Physical::INT32, LogicalType::Date),
        Primitive::Time => annotated(Physical::INT64, LogicalType::time(false, TimeUnit::MICROS)),
        Primitive::Timestamp => annotated(Physical::INT64, LogicalType::timestamp(false, TimeUnit::MICROS)),
        Primitive::Timestamptz => annotated(Physical::INT64, LogicalType::timestamp(true, TimeUnit::MICROS)),
        Primitive::String => annotated(Physical::BYTE_ARRAY, LogicalType::String),
        Primitive::Uuid => annotated(Physical::FIXED_LEN_BYTE_ARRAY, LogicalType::Uuid).with_length(16),
        Primitive::Fixed(length) => plain(Physical::FIXED_LEN_BYTE_ARRAY).with_length(length),
        Primitive::Binary => plain(Physical::BYTE_ARRAY),
    };
    builder.with_repetition(repetition).with_id(Some(field.id)).build()
}

/// The minimum number of bytes of a number in two's complement.
pub(super) fn signed_size(number: i128) -> usize {
    let magnitude = if number < 0 { !number } else { number };
    (i128::BITS - magnitude.leading_zeros()) as usize / 8 + 1
}
