//! The messages that stand for another kind of value, such as `google.protobuf.Timestamp`.

use prost_reflect::MessageDescriptor;

use super::scalar_type;
use crate::protobuf::model::camel_case;
use crate::protobuf::records::Form as JsonForm;
use crate::typed::time::{Date, Fraction, SECOND};
use crate::typed::{Decimal, Timestamp, Type, Unit, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Record,
    /// The value of the only field that is set.
    Wrapper,
    Any,
    Timestamp,
    Duration,
    FieldMask,
    Date,
    Time,
    DecimalText,
}

impl Form {
    /// The form of a message, and its type unless that is a record.
    pub(super) fn of(message: &MessageDescriptor) -> (Self, Option<Type>) {
        let (form, kind) = match message.full_name() {
            "google.protobuf.Any" => (Self::Any, Type::Json),
            "google.protobuf.Value" => (Self::Wrapper, Type::Json),
            "google.protobuf.Timestamp" => {
                (Self::Timestamp, Type::Timestamp { unit: Unit::Nanos, is_utc: true })
            }
            "google.protobuf.Duration" => (Self::Duration, Type::String),
            "google.protobuf.FieldMask" => (Self::FieldMask, Type::String),
            "google.type.Date" => (Self::Date, Type::Date),
            "google.type.TimeOfDay" => (Self::Time, Type::Time(Unit::Nanos)),
            "google.type.Decimal" => (Self::DecimalText, Type::Number),
            "confluent.type.Decimal" => (Self::Record, Type::Number),
            _ => match JsonForm::of(message) {
                JsonForm::Wrapper(only) => (Self::Wrapper, scalar_type(&only.kind())),
                _ => return (Self::Record, None),
            },
        };
        (form, Some(kind))
    }

    /// The scalar that a message stands for. `None` if there is none, as for a date without a year.
    pub(super) fn scalar(self, message: &Value<'_>) -> Option<Value<'static>> {
        let number = |name| message.integer(name).map(i128::from);
        let nanos = || Some(number("seconds")? * SECOND + number("nanos")?);
        Some(match self {
            Self::Record | Self::Wrapper | Self::Any => return None,
            Self::Timestamp => {
                Value::Timestamp(Timestamp { nanos: nanos()?, unit: Unit::Nanos, is_utc: true })
            }
            Self::Duration => {
                let nanos = nanos()?;
                let sign = if nanos < 0 { "-" } else { "" };
                Value::String(format!("{sign}{}{}s", nanos.abs() / SECOND, Fraction(nanos)).into())
            }
            Self::FieldMask => {
                let Value::List(paths) = message.get("paths")? else { return None };
                let paths: Vec<_> = paths.iter().map(|path| camel_case(&path.to_text())).collect();
                Value::String(paths.join(",").into())
            }
            Self::Date => match ["year", "month", "day"].map(|name| message.integer(name)) {
                [Some(0), Some(0), Some(0)] => Value::Null,
                [year, month, day] => Value::Date(Date::days(year.filter(|year| *year > 0)?, month?, day?)?),
            },
            Self::Time => {
                let nanos = (number("hours")? * 60 + number("minutes")?) * 60 * SECOND + nanos()?;
                Value::Time(nanos.try_into().ok()?, Unit::Nanos)
            }
            Self::DecimalText => {
                let text = message.get("value")?.as_str()?;
                Value::Decimal(Decimal::parse(if text.is_empty() { "0" } else { text })?)
            }
        })
    }
}
