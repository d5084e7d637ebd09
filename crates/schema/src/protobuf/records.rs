//! Messages as bytes and in Protobuf's JSON mapping. prost-reflect's mapping would not do: it takes integers by way of doubles, loses -0.0
//! and a wrapped NaN, and names no field in its errors.

mod from_json;
mod to_json;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::pool::Pool;
use super::scan::scan;
use crate::json::Json;
use crate::{Error, limits};

/// What a record may take however small it is: enough for a type with all the fields that a schema has room for.
const STEPS_MIN: usize = 100_000;

pub(super) fn validate(pool: &Pool, name: &str, bytes: &[u8]) -> Result<(), Error> {
    scan(pool, &pool.message(name)?, bytes).map(drop)
}

pub(super) fn decode(pool: &Pool, name: &str, bytes: &[u8]) -> Result<String, Error> {
    let kind = pool.message(name)?;
    let (findings, steps) = (scan(pool, &kind, bytes)?, limits::record_steps(STEPS_MIN, bytes));
    if findings.has_false_any {
        return Err(Error::Invalid("its google.protobuf.Any is not Protobuf's".to_owned()));
    }
    if findings.steps > steps {
        return Err(Error::Limit(format!("showing it as JSON takes more than {steps} steps")));
    }
    Ok(to_json::print(&kind, bytes, steps)?)
}

pub(super) fn encode(pool: &Pool, name: &str, json: &str) -> Result<Vec<u8>, Error> {
    let kind = pool.message(name)?;
    let bytes = from_json::message(&kind, &Json::parse(json)?, 0)?;
    scan(pool, &kind, &bytes)?;
    Ok(bytes)
}

/// How JSON shows a message.
pub(super) enum Form {
    Object,
    /// An object too, but within an `Any` it is under `value`, like the forms below.
    Empty,
    /// As its only field.
    Wrapper(FieldDescriptor),
    /// As the field that is set.
    Value,
    /// As a string, which the library reads and writes.
    Text,
    Any,
}

impl Form {
    pub(super) fn of(kind: &MessageDescriptor) -> Self {
        match kind.full_name().strip_prefix("google.protobuf.") {
            Some("Any") => Self::Any,
            Some("Empty") => Self::Empty,
            Some("Value") => Self::Value,
            Some("Timestamp" | "Duration" | "FieldMask") => Self::Text,
            Some(
                "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value"
                | "Int32Value" | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue",
            ) => kind.get_field(1).map_or(Self::Object, Self::Wrapper),
            _ => Self::Object,
        }
    }
}

/// The pool has each enum inside a message of its name.
pub(super) fn is_null_value(kind: &Kind) -> bool {
    kind.as_enum().is_some_and(|kind| kind.full_name() == "google.protobuf.NullValue.#")
}
