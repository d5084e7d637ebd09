//! The rules of change streams: when two keys are the same, and what a record does to the row of its key.
//!
//! A value is one of Debezium's change events, or else the row itself. Debezium's `ExtractNewRecordState`
//! writes rows, and marks a deleted one with the field `__deleted` or with a null payload.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::schemas::typed::{Decimal, Type, Value};

/// What Debezium writes instead of a large value that an update has not changed, unless it is configured otherwise.
pub const UNAVAILABLE_VALUE: &str = "__debezium_unavailable_value";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The record has the current row of its key.
    Write,
    /// The same, but the row is from a snapshot of the source table. Debezium does not report the rows that
    /// were deleted before such a snapshot. An incremental snapshot counts as [`Effect::Write`].
    Snapshot,
    Delete,
    /// All rows of the source table were deleted.
    Truncate,
}

/// What a record's value says about the row of its key.
#[derive(Debug, PartialEq)]
pub struct RowChange<R> {
    pub effect: Effect,
    pub row: R,
    /// When Debezium has processed the event, if it says so more exactly than in milliseconds.
    pub time_ns: Option<i64>,
}

impl<R> RowChange<R> {
    fn without_event(effect: Effect, row: R) -> RowChange<R> {
        RowChange { effect, row, time_ns: None }
    }
}

/// The type of the rows, if `root` is the type of Debezium's change events.
pub fn row_type(root: &Type) -> Option<&Type> {
    let Type::Record(record) = root else { return None };
    let field = |name: &str| record.fields.iter().find(|field| field.name == name).map(|field| &field.kind);
    let is_event =
        field("source").is_some() || record.fields.iter().all(|field| is_event_member(&field.name));
    field("op").and(field("before")).and(field("after")).filter(|row| is_event && may_be_row(row))
}

/// Other values can have members named `op`, `before` and `after`, too. Debezium's also have a `source`, or at least
/// nothing else.
fn is_event_member(name: &str) -> bool {
    matches!(name, "op" | "before" | "after" | "transaction" | "ts_ms" | "ts_us" | "ts_ns")
}

/// The connector for MongoDB writes a document as a string.
fn may_be_row(kind: &Type) -> bool {
    matches!(kind, Type::Record(_) | Type::Map(_) | Type::Mixed | Type::Json | Type::String)
}

/// The change that a decoded value of the type `root` makes.
///
/// # Errors
/// The value is a change event that has an unknown operation or lacks its row.
pub fn of_value<'a>(root: &Type, value: Value<'a>) -> Result<RowChange<Value<'a>>, String> {
    if value.is_null() || value.get("__deleted").is_some_and(|flag| flag.to_text() == "true") {
        return Ok(RowChange::without_event(Effect::Delete, Value::Null));
    }
    if row_type(root).is_none() {
        return Ok(RowChange::without_event(Effect::Write, value));
    }
    let effect = of_event(&value, value.get("after").is_some_and(|row| !row.is_null()))?;
    let time_ns = time_ns(&value);
    let Value::Record(mut event) = value else { unreachable!("only a record has declared members") };
    let index = event.kind.fields.iter().position(|field| field.name == "after");
    Ok(RowChange { effect, row: index.map_or(Value::Null, |index| event.values.swap_remove(index)), time_ns })
}

/// The same as [`of_value`] for a value without a schema, as Connect's `JsonConverter` writes it with
/// `schemas.enable=false`. A value that is not JSON is a row.
///
/// # Errors
/// As for [`of_value`].
pub fn of_plain(value: &[u8]) -> Result<RowChange<&[u8]>, String> {
    let text = str::from_utf8(value).unwrap_or_default().trim_start_matches('\u{feff}');
    // Most values are not parsed at all.
    let may_be_event = ["\"op\"", "\"__deleted\"", "\"payload\""].iter().any(|name| text.contains(name));
    let members = may_be_event.then(|| serde_json::from_str::<BTreeMap<Cow<'_, str>, &RawValue>>(text).ok());
    let Some(members) = members.flatten() else { return Ok(RowChange::without_event(Effect::Write, value)) };
    let member = |name: &str| members.get(name).map(|raw| raw.get());
    if matches!(member("__deleted"), Some("true" | "\"true\""))
        || members.len() == 2
            && member("schema").is_some_and(|it| it == "null" || it.starts_with('{'))
            && member("payload") == Some("null")
    {
        return Ok(RowChange::without_event(Effect::Delete, &[]));
    }
    // Some converters omit members that are null.
    let has_rows = ["before", "after", "source"].iter().filter(|name| member(name).is_some()).count() >= 2;
    let has_source = member("source").is_some_and(|source| source.starts_with('{'));
    let is_row = |row: &str| row == "null" || row.starts_with('{') || (has_source && row.starts_with('"'));
    let is_event = (has_source || members.keys().all(|name| is_event_member(name)))
        && ["before", "after"].into_iter().filter_map(member).all(is_row);
    if member("op").is_none() || !has_rows || !is_event {
        return Ok(RowChange::without_event(Effect::Write, value));
    }
    let parsed = ["op", "source", "ts_ns"]
        .into_iter()
        .filter_map(|name| Some((Cow::Borrowed(name), Value::parse_json(member(name)?.as_bytes()).ok()?)));
    let row = member("after").filter(|row| *row != "null");
    let event = Value::Map(parsed.collect());
    let effect = of_event(&event, row.is_some())?;
    Ok(RowChange { effect, row: row.unwrap_or_default().as_bytes(), time_ns: time_ns(&event) })
}

fn time_ns(event: &Value<'_>) -> Option<i64> {
    if let Value::Int(time_ns) = event.get("ts_ns")?.inner() { Some(*time_ns) } else { None }
}

fn of_event(event: &Value<'_>, has_row: bool) -> Result<Effect, String> {
    let is_incremental = || event.get("source")?.get("snapshot")?.as_str().filter(|it| *it == "incremental");
    match event.get("op").and_then(Value::as_str).unwrap_or_default() {
        "d" => Ok(Effect::Delete),
        "t" => Ok(Effect::Truncate),
        "c" | "u" | "r" if !has_row => Err("the change event has no row in `after`".to_owned()),
        "r" if is_incremental().is_none() => Ok(Effect::Snapshot),
        "c" | "u" | "r" => Ok(Effect::Write),
        other => Err(format!("the change event has the unknown operation \"{}\"", other.escape_default())),
    }
}

/// Whether a string or binary value is Debezium's [`UNAVAILABLE_VALUE`], or a collection with only that.
pub fn is_unavailable(value: &Value<'_>) -> bool {
    /// In an array of UUIDs, the placeholder is the name-based UUID of its bytes.
    const AS_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
    let bytes = UNAVAILABLE_VALUE.as_bytes();
    match value.inner() {
        Value::String(text) => text == UNAVAILABLE_VALUE,
        Value::Bytes(found) => **found == *bytes,
        Value::List(items) => match &items[..] {
            [item] => is_unavailable(item) || item.as_str() == Some(AS_UUID),
            // In an array of integers, it is one number for each byte.
            _ => {
                items.len() == bytes.len()
                    && items.iter().zip(bytes).all(|(item, byte)| *item == Value::Int((*byte).into()))
            }
        },
        Value::Map(members) => matches!(&members[..], [(key, _)] if key == UNAVAILABLE_VALUE),
        _ => false,
    }
}

/// The text by which decoded keys are compared. It does not depend on the schema id, on the width or scale of
/// a number, on the order of fields, or on fields that are null. Tables store it, so it must not change.
pub fn key_text(key: &Value<'_>) -> String {
    let mut text = String::new();
    match key.inner() {
        Value::Record(_) | Value::Map(_) | Value::List(_) | Value::Decimal(_) | Value::Number(_) => {
            write_key(key, &mut text);
        }
        scalar => text.push_str(&scalar.to_text()),
    }
    text
}

fn write_key(value: &Value<'_>, out: &mut String) {
    match value.inner() {
        Value::Record(_) | Value::Map(_) => {
            let mut members = Vec::from_iter(value.members().filter(|(_, value)| !value.is_null()));
            members.sort_unstable_by_key(|(name, _)| *name);
            out.push('{');
            for (index, (name, value)) in members.into_iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                Value::String(name.into()).write_json(out);
                out.push(':');
                write_key(value, out);
            }
            out.push('}');
        }
        Value::List(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_key(item, out);
            }
            out.push(']');
        }
        Value::Decimal(number) => write_decimal(*number, out),
        Value::Number(text) => match Decimal::parse(text) {
            Some(number) => write_decimal(number, out),
            None => out.push_str(text),
        },
        scalar => scalar.write_json(out),
    }
}

fn write_decimal(mut number: Decimal, out: &mut String) {
    while number.scale > 0 && number.unscaled % 10 == 0 {
        number = Decimal { unscaled: number.unscaled / 10, scale: number.scale - 1 };
    }
    Value::Decimal(number).write_json(out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schemas::typed::Envelopes;

    fn json(text: &str) -> Value<'_> {
        Value::parse_json(text.as_bytes()).unwrap()
    }

    #[test]
    fn events_have_the_same_effect_with_and_without_a_schema() {
        let row = r#"{"type":"struct","fields":[{"type":"int32","field":"id"}],"field":"#;
        let source = r#"{"type":"struct","fields":[{"type":"string","field":"snapshot"}],"field":"source"}"#;
        let op = r#"{"type":"string","field":"op"}"#;
        let schema =
            format!(r#"{{"type":"struct","fields":[{row}"before"}},{row}"after"}},{source},{op}]}}"#);
        for (op, after, snapshot, expected) in [
            ("c", r#"{"id":1}"#, "false", Some(Effect::Write)),
            ("u", r#"{"id":1}"#, "false", Some(Effect::Write)),
            ("r", r#"{"id":1}"#, "true", Some(Effect::Snapshot)),
            ("r", r#"{"id":1}"#, "incremental", Some(Effect::Write)),
            ("d", "null", "false", Some(Effect::Delete)),
            ("t", "null", "false", Some(Effect::Truncate)),
            ("u", "null", "false", None),
            ("x", r#"{"id":1}"#, "false", None),
        ] {
            let event = format!(
                r#"{{"before":null,"after":{after},"source":{{"snapshot":"{snapshot}"}},"op":"{op}"}}"#
            );
            let envelope = format!(r#"{{"schema":{schema},"payload":{event}}}"#);
            let (reader, body) = Envelopes::default().open(envelope.as_bytes()).unwrap();
            let typed = of_value(reader.root(), reader.read(body).unwrap());
            assert_eq!(
                typed.ok().map(|it| (it.effect, it.row.to_json())),
                expected.map(|effect| (effect, after.to_owned()))
            );
            let row = after.replace("null", "");
            assert_eq!(
                of_plain(event.as_bytes()).ok().map(|it| (it.effect, it.row)),
                expected.map(|effect| (effect, row.as_bytes()))
            );
        }
    }

    #[test]
    fn only_marked_rows_are_deletions() {
        for (value, expected) in [
            (r#"{"id":1,"__deleted":"true"}"#, Effect::Delete),
            (r#"{"id":1,"__deleted":true}"#, Effect::Delete),
            (r#"{"id":1,"__deleted":"false"}"#, Effect::Write),
            (r#"{"id":1,"op":"d"}"#, Effect::Write),
            (r#"{"id":1,"op":"d","source":"web"}"#, Effect::Write),
            (r#"{"id":1,"payload":null}"#, Effect::Write),
            (r#"{"schema":"v1","payload":null}"#, Effect::Write),
            (r#"{"op":"t","before":50,"after":20}"#, Effect::Write),
            (r#"{"op":"d","before":{},"after":null,"user":"ann"}"#, Effect::Write),
            ("\u{feff}{\"__deleted\":true}", Effect::Delete),
        ] {
            assert_eq!(of_plain(value.as_bytes()).unwrap().effect, expected, "{value}");
            assert_eq!(of_value(&Type::Json, json(value)).unwrap().effect, expected, "{value}");
        }
        assert_eq!(of_plain(br#"{"schema":null,"payload":null}"#).unwrap().effect, Effect::Delete);
        assert_eq!(
            of_plain(b"\xff \"op\""),
            Ok(RowChange::without_event(Effect::Write, &b"\xff \"op\""[..]))
        );
    }

    #[test]
    fn equal_keys_have_one_text() {
        for key in [r#"{"a":1.50,"b":"x"}"#, r#"{"b":"x","c":null,"a":15e-1}"#] {
            assert_eq!(key_text(&json(key)), r#"{"a":1.5,"b":"x"}"#);
        }
        assert_eq!(key_text(&Value::Decimal(Decimal { unscaled: 10_000, scale: 2 })), "100");
        assert_eq!(key_text(&json(r#""text""#)), "text");
        assert_ne!(key_text(&json(r#"{"a":"1"}"#)), key_text(&json(r#"{"a":1}"#)));
    }

    #[test]
    fn the_placeholder_is_found_in_each_form() {
        let (text, numbers) =
            (format!("\"{UNAVAILABLE_VALUE}\""), format!("{:?}", UNAVAILABLE_VALUE.as_bytes()));
        for value in [text.clone(), format!("[{text}]"), format!("{{{text}:{text}}}"), numbers] {
            assert!(is_unavailable(&json(&value)), "{value}");
        }
        assert!(is_unavailable(&Value::Bytes(UNAVAILABLE_VALUE.as_bytes().into())));
        assert!(!is_unavailable(&json("[]")) && !is_unavailable(&json("\"text\"")));
    }
}
