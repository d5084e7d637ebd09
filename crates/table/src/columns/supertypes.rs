//! The type of a column that has to hold the values of two types.
//!
//! For some numbers, only the values can tell: a `double` holds most values of a `long`. The type is then a
//! first choice, and `data` asks for the next one when it finds a value that would be changed.

use ottla_schema::typed;

use super::schema::PRECISION_MAX;
use super::shape::{Shape, needs_column};
use super::{Field, Primitive, Type};

const STRING: Type = Type::Primitive(Primitive::String);

/// Returns `None` for binary data and anything but text. The ids in the result have no meaning.
pub(super) fn common_type(column: &Type, other: &Type) -> Option<Type> {
    use Primitive::{Binary, String};
    Some(match (column, other) {
        (Type::Primitive(Binary), Type::Primitive(Binary | String))
        | (Type::Primitive(String), Type::Primitive(Binary)) => Type::Primitive(Binary),
        (Type::Primitive(Binary), _) | (_, Type::Primitive(Binary)) => return None,
        (Type::Primitive(column), Type::Primitive(other)) => {
            Type::Primitive(common_primitive(*column, *other))
        }
        (Type::Struct(_), Type::Struct(_)) => column.clone(),
        (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) => {
            let mut common = column.clone();
            for (child, other) in common.children_mut().iter_mut().zip(other.children()) {
                child.kind = common_type(&child.kind, &other.kind)?;
            }
            common
        }
        _ => STRING,
    })
}

fn common_primitive(column: Primitive, other: Primitive) -> Primitive {
    let is_binary_fraction = |kind: Primitive| kind.widest() == Primitive::Double;
    match (digits(column), digits(other)) {
        _ if column.widest() == other.widest() => column.wider(other),
        // An integer type holds all numbers that have fewer digits than its largest one.
        (Some((whole, _)), Some((other, 0))) if column.widest() == Primitive::Long && other < whole => column,
        (Some((whole, scale)), Some((other_whole, other_scale))) => {
            let scale = scale.max(other_scale);
            Primitive::Decimal { precision: (whole.max(other_whole) + scale).min(PRECISION_MAX), scale }
        }
        (Some(_), None) if is_binary_fraction(other) => Primitive::Double,
        (None, Some(_)) if is_binary_fraction(column) => Primitive::Double,
        _ => Primitive::String,
    }
}

/// The digits before and after the decimal point.
fn digits(kind: Primitive) -> Option<(u32, u32)> {
    match kind {
        Primitive::Int => Some((10, 0)),
        Primitive::Long => Some((19, 0)),
        Primitive::Decimal { precision, scale } => Some((precision.saturating_sub(scale), scale)),
        _ => None,
    }
}

/// The type that a field needs, with empty structs. A union needs no struct if its column is not one already.
pub(super) fn needed_type(kind: &typed::Type, column: &Type) -> Type {
    let inner = |name: &str, kind: &typed::Type| {
        Field::optional(0, name, needed_type(kind, column.children().last().map_or(column, |it| &it.kind)))
    };
    match Shape::of(kind) {
        Shape::Primitive(primitive) => Type::Primitive(primitive),
        Shape::NumberText | Shape::Json => STRING,
        Shape::Struct(branches) => match (kind, column) {
            (typed::Type::Union(_), Type::Primitive(_)) => {
                let types =
                    branches.iter().filter(|it| needs_column(it)).map(|it| needed_type(&it.kind, column));
                types.reduce(|one, other| common_type(&one, &other).unwrap_or(STRING)).unwrap_or(STRING)
            }
            _ => Type::Struct(Vec::new()),
        },
        Shape::List(element) => Type::List(Box::new(inner("element", element))),
        Shape::Map(value) => Type::Map(Box::new([Field::required(0, "key", STRING), inner("value", value)])),
    }
}

/// Whether two types have the same lists, maps and structs, and primitive types for which `is_alike` is true.
pub(super) fn is_nested_alike(one: &Type, other: &Type, is_alike: fn(Primitive, Primitive) -> bool) -> bool {
    match (one, other) {
        (Type::Primitive(one), Type::Primitive(other)) => is_alike(*one, *other),
        (Type::Struct(_), Type::Struct(_)) => true,
        (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) => {
            let mut pairs = one.children().iter().zip(other.children());
            pairs.all(|(one, other)| is_nested_alike(&one.kind, &other.kind, is_alike))
        }
        _ => false,
    }
}

/// The type within all lists and maps.
pub(super) fn innermost(kind: &Type) -> &Type {
    match kind {
        Type::List(element) => innermost(&element.kind),
        Type::Map(entry) => innermost(&entry[1].kind),
        Type::Primitive(_) | Type::Struct(_) => kind,
    }
}
