//! Stores a value in a column of another type, without changing it.
//!
//! A cell depends only on the value, and not on the types that it has passed through: 5, 5.0 and 5.00 all become
//! the text `5`. So rows that were rewritten equal those that were written later, which `verify` relies on.

use std::borrow::Cow;

use ottla_schema::typed::{Decimal, Timestamp, Unit, Value};

use super::batch::Column;
use crate::columns::{PRECISION_MAX, Primitive};

/// The scale of a decimal that replaces a double. It leaves 20 digits for any 64-bit integer.
const SPARE_SCALE: u32 = 18;
/// Below this magnitude, a whole double stands for its exact digits rather than for the shortest ones.
const INTEGER_END: f64 = u64::MAX as f64;

/// If the column cannot hold the value, returns the next type to try. `string` is the last one.
pub(super) fn push_cast(column: &mut Column, kind: Primitive, value: &Value<'_>) -> Result<(), Primitive> {
    match (kind, value) {
        (Primitive::Binary, Value::Bytes(bytes)) => column.push_bytes(bytes),
        (Primitive::String | Primitive::Binary, _) => column.push_bytes(text(value).as_bytes()),
        (Primitive::Boolean, Value::Bool(value)) => column.numbers.push((*value).into()),
        (Primitive::Date, Value::Date(days)) => column.numbers.push((*days).into()),
        (Primitive::Timestamp | Primitive::Timestamptz, Value::Timestamp(timestamp)) => {
            column.numbers.push(timestamp.micros().ok_or(Primitive::String)?);
        }
        (Primitive::Float | Primitive::Double, Value::Float(value)) => column.push_double((*value).into()),
        (Primitive::Float | Primitive::Double, Value::Double(value)) => column.push_double(*value),
        _ => {
            let exact = number(value).ok_or(Primitive::String)?;
            return push_number(column, kind, exact).ok_or_else(|| next_type(kind, exact));
        }
    }
    Ok(())
}

/// The value at an index of a column.
pub(super) fn cell(column: &Column, kind: Primitive, index: usize) -> Value<'_> {
    let integer = column.numbers[index];
    match kind {
        Primitive::Boolean => Value::Bool(integer != 0),
        Primitive::Int | Primitive::Long => Value::Int(integer),
        Primitive::Float | Primitive::Double => Value::Double(column.double(index)),
        Primitive::Decimal { scale, .. } => {
            Value::Decimal(Decimal { unscaled: column.integer(kind, index), scale })
        }
        Primitive::Date => Value::Date(integer as i32),
        Primitive::Time => Value::Time(integer, Unit::Micros),
        Primitive::Timestamp | Primitive::Timestamptz => {
            Value::Timestamp(Timestamp::new(integer, Unit::Micros, kind == Primitive::Timestamptz))
        }
        Primitive::String => Value::String(String::from_utf8_lossy(column.byte_value(index))),
        Primitive::Binary | Primitive::Uuid | Primitive::Fixed(_) => {
            Value::Bytes(column.byte_value(index).into())
        }
    }
}

fn push_number(column: &mut Column, kind: Primitive, exact: Decimal) -> Option<()> {
    match kind {
        Primitive::Int => column.numbers.push(i32::try_from(exact.rescale(0)?.unscaled).ok()?.into()),
        Primitive::Long => column.numbers.push(exact.rescale(0)?.unscaled.try_into().ok()?),
        Primitive::Decimal { precision, scale } => column.push_decimal(unscaled(exact, precision, scale)?),
        Primitive::Double => {
            let double = exact.to_string().parse().ok();
            column.push_double(double.filter(|double| number(&Value::Double(*double)) == Some(exact))?);
        }
        _ => return None,
    }
    Some(())
}

fn next_type(kind: Primitive, exact: Decimal) -> Primitive {
    let digits = exact.unscaled.unsigned_abs().checked_ilog10().map_or(0, |log| log + 1);
    let scale = exact.scale.max(match kind {
        Primitive::Decimal { scale, .. } => scale,
        Primitive::Double => {
            SPARE_SCALE.min(PRECISION_MAX.saturating_sub(digits.saturating_sub(exact.scale)))
        }
        Primitive::Int | Primitive::Long => 0,
        _ => return Primitive::String,
    });
    match unscaled(exact, PRECISION_MAX, scale) {
        Some(_) if scale <= PRECISION_MAX => Primitive::Decimal { precision: PRECISION_MAX, scale },
        _ => Primitive::String,
    }
}

fn unscaled(exact: Decimal, precision: u32, scale: u32) -> Option<i128> {
    Some(exact.rescale(scale)?.unscaled).filter(|number| number.unsigned_abs() < 10_u128.pow(precision))
}

/// A number with its smallest scale.
fn number(value: &Value<'_>) -> Option<Decimal> {
    match value {
        Value::Int(number) => Some(Decimal { unscaled: (*number).into(), scale: 0 }),
        Value::Decimal(_) | Value::Number(_) => Decimal::parse(&value.to_text()),
        Value::Float(_) | Value::Double(_) => match value.as_f64().filter(|number| number.is_finite())? {
            whole if whole.fract() == 0.0 && whole.abs() <= INTEGER_END => {
                Some(Decimal { unscaled: whole as i128, scale: 0 })
            }
            number => Decimal::parse(&format!("{number:e}")),
        },
        _ => None,
    }
}

/// Gives all numbers within a value the spelling that they have in a `string` column.
pub(super) fn shorten_numbers(value: &mut Value<'_>) {
    match value {
        Value::List(elements) => elements.iter_mut().for_each(shorten_numbers),
        Value::Map(entries) => entries.iter_mut().for_each(|(_, value)| shorten_numbers(value)),
        Value::Double(_) | Value::Decimal(_) => {
            if let Some(number) = number(value) {
                *value = Value::Number(number.to_string().into());
            }
        }
        _ => {}
    }
}

fn text<'a>(value: &'a Value<'_>) -> Cow<'a, str> {
    number(value).map_or_else(|| value.to_text(), |number| number.to_string().into())
}
