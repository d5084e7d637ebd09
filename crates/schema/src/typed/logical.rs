//! The logical types of Avro, Kafka Connect and Debezium, and the conversion of stored values to them.

use super::Unit::{Micros, Millis, Nanos};
use super::graph::Shape;
use super::time::Date;
use super::{Decimal, Timestamp, Type, Value, decimal};
use crate::json::Json;
use crate::wire::Guid;

/// The type that an Avro `logicalType` or a Connect schema name gives to `shape`. A name that does not suit
/// the shape is ignored. `parameters` are those of the Connect schema.
pub(crate) fn named(name: &str, shape: &Shape, parameters: Option<&Json>) -> Option<Type> {
    let name = name.strip_prefix("org.apache.kafka.").or(name.strip_prefix("io.")).unwrap_or(name);
    let instant = |unit| Type::Timestamp { unit, is_utc: true };
    let local = |unit| Type::Timestamp { unit, is_utc: false };
    let parameter = |key| match parameters?.get(key)? {
        Json::String(text) | Json::Number(text) => text.parse().ok(),
        _ => None,
    };
    Some(match shape {
        Shape::Scalar(Type::Int | Type::Long) => match name {
            "date" | "connect.data.Date" | "debezium.time.Date" => Type::Date,
            "time-millis" | "connect.data.Time" | "debezium.time.Time" => Type::Time(Millis),
            "time-micros" | "debezium.time.MicroTime" => Type::Time(Micros),
            "debezium.time.NanoTime" => Type::Time(Nanos),
            "timestamp-millis" | "connect.data.Timestamp" => instant(Millis),
            "timestamp-micros" => instant(Micros),
            "timestamp-nanos" => instant(Nanos),
            "local-timestamp-millis" | "debezium.time.Timestamp" => local(Millis),
            "local-timestamp-micros" | "debezium.time.MicroTimestamp" => local(Micros),
            "local-timestamp-nanos" | "debezium.time.NanoTimestamp" => local(Nanos),
            _ => return None,
        },
        Shape::Scalar(Type::String) => match name {
            "uuid" | "debezium.data.Uuid" => Type::Uuid,
            "debezium.data.Enum" => Type::Enum,
            "debezium.time.ZonedTimestamp" => instant(Micros),
            "debezium.time.IsoTimestamp" => local(Micros),
            "debezium.time.IsoDate" => Type::Date,
            _ => return None,
        },
        Shape::Scalar(Type::Bytes) if name == "connect.data.Decimal" => {
            Type::Decimal { precision: parameter("connect.decimal.precision"), scale: parameter("scale")? }
        }
        Shape::Record(..) if name == "debezium.data.VariableScaleDecimal" => Type::Number,
        _ => return None,
    })
}

/// `None` if the value needs no conversion or does not fit.
pub(super) fn convert(value: &Value<'_>, stored: &Type, logical: &Type) -> Option<Value<'static>> {
    Some(match (value, stored, logical) {
        (Value::Int(count), Type::Int | Type::Long, _) => match *logical {
            Type::Date => Value::Date((*count).try_into().ok()?),
            Type::Time(unit) => Value::Time(*count, unit),
            Type::Timestamp { unit, is_utc } => Value::Timestamp(Timestamp::new(*count, unit, is_utc)),
            _ => return None,
        },
        (Value::String(text), Type::String, Type::Date) => Value::Date(Date::parse(text)?),
        (Value::String(text), Type::String, &Type::Timestamp { unit, is_utc }) => {
            Value::Timestamp(Timestamp { unit, is_utc, ..Timestamp::parse(text)? })
        }
        (Value::Bytes(bytes), _, Type::Uuid) => {
            Value::String(Guid((**bytes).try_into().ok()?).to_string().into())
        }
        (Value::Bytes(bytes), _, Type::Decimal { scale, .. }) => decimal::from_bytes(bytes, (*scale).into())?,
        (Value::Int(_) | Value::Number(_) | Value::Decimal(_), _, Type::Decimal { scale, .. }) => {
            let number = if let Value::Decimal(number) = value {
                Some(*number)
            } else {
                Decimal::parse(&value.to_text())
            };
            let rescaled = number.and_then(|number| number.rescale(*scale));
            rescaled.map_or_else(|| Value::Number(value.to_json().into()), Value::Decimal)
        }
        (Value::Record(_), _, Type::Number) => {
            let Value::Bytes(bytes) = value.get("value")? else { return None };
            decimal::from_bytes(bytes, value.integer("scale")?)?
        }
        // Connect writes NaN and infinity as strings.
        (Value::Int(_) | Value::Number(_) | Value::String(_), Type::Number, _) => match logical {
            Type::Float => Value::Float(value.to_text().parse().ok()?),
            _ => Value::Double(value.to_text().parse().ok()?),
        },
        _ => return None,
    })
}
