//! The rules of change streams: when two keys are the same, and what a record does to the row of its key.
//!
//! A value is one of Debezium's change events, or else the row itself. Debezium's `ExtractNewRecordState`
//! writes rows, and marks a deleted one with the field `__deleted` or with a null payload.

mod foreign;
mod placeholder;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

pub use self::foreign::{foreign_marker, may_be_foreign};
pub use self::placeholder::{is_placeholder, may_have_placeholder};
use crate::schemas::typed::{Decimal, Type, Value};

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
    /// `None` unless Debezium has evidently written the value.
    pub event: Option<Event>,
}

/// What Debezium says about a change, besides its row.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Event {
    /// When Debezium has processed it, if it says so more exactly than in milliseconds.
    pub time_ns: Option<i64>,
    /// A checksum of the names of the source table, its database and its server. Tables store it.
    pub source_table: Option<u32>,
    /// Whether it has the first row of a snapshot.
    pub begins_snapshot: bool,
    /// Whether it has the last row of its source table in a snapshot.
    pub ends_snapshot: bool,
    /// Whether the row is a document of MongoDB.
    pub is_document: bool,
}

/// Why one of Debezium's events cannot be applied.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum EventError {
    #[error("the change event has no {0}")]
    Incomplete(&'static str),
    #[error("the change event has only the changed fields of its document")]
    PartialDocument,
    #[error("the change event has the unknown operation \"{}\"", .0.escape_default())]
    UnknownOperation(String),
}

impl<R> RowChange<R> {
    pub fn without_event(effect: Effect, row: R) -> RowChange<R> {
        RowChange { effect, row, event: None }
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
pub fn of_value<'a>(root: &Type, value: Value<'a>) -> Result<RowChange<Value<'a>>, EventError> {
    if value.is_null() || value.get("__deleted").is_some_and(|flag| flag.to_text() == "true") {
        return Ok(RowChange::without_event(Effect::Delete, Value::Null));
    }
    if row_type(root).is_none() {
        return Ok(RowChange::without_event(Effect::Write, value));
    }
    let effect = of_event(&value, value.get("after").is_some_and(|row| !row.is_null()))?;
    let event = Some(Event::of(&value));
    let Value::Record(mut record) = value else { unreachable!("only a record has declared members") };
    let index = record.kind.fields.iter().position(|field| field.name == "after");
    Ok(RowChange { effect, row: index.map_or(Value::Null, |index| record.values.swap_remove(index)), event })
}

/// The same as [`of_value`] for a value without a schema, as Connect's `JsonConverter` writes it with
/// `schemas.enable=false`. A value that is not JSON is a row.
///
/// # Errors
/// As for [`of_value`].
pub fn of_plain(value: &[u8]) -> Result<RowChange<Cow<'_, [u8]>>, EventError> {
    let text = str::from_utf8(value).unwrap_or_default().trim_start_matches('\u{feff}');
    // Most values are not parsed at all.
    let may_be_event = ["\"op\"", "\"__deleted\"", "\"payload\""].iter().any(|name| text.contains(name));
    let row = RowChange::without_event(Effect::Write, value.into());
    let Some(mut members) = may_be_event.then(|| raw_members(text)).flatten() else { return Ok(row) };
    let schema = members.get("schema").map(|raw| raw.get()).filter(|it| *it == "null" || it.starts_with('{'));
    if let Some(payload) = members.get("payload").copied().map(RawValue::get)
        && members.len() == 1 + usize::from(schema.is_some())
    {
        if schema.is_some() && payload == "null" {
            return Ok(RowChange::without_event(Effect::Delete, Cow::default()));
        }
        members = raw_members(payload).unwrap_or_default();
    }
    let member = |name: &str| members.get(name).copied().map(RawValue::get);
    match member("__deleted") {
        Some("true" | "\"true\"") => return Ok(RowChange::without_event(Effect::Delete, Cow::default())),
        Some(_) => return Ok(RowChange { event: Some(Event::default()), ..row }),
        None if member("op").is_none() => return Ok(row),
        None => {}
    }
    let parsed = ["op", "source", "ts_ns", "updateDescription", "patch"]
        .into_iter()
        .filter_map(|name| Some((Cow::Borrowed(name), Value::parse_json(member(name)?.as_bytes()).ok()?)));
    let event = Value::Map(parsed.collect());
    // Some converters omit members that are null.
    let has_rows = ["before", "after", "source"].iter().filter(|name| member(name).is_some()).count() >= 2
        || event.get("source").is_some_and(|source| source.get("connector").and(source.get("db")).is_some());
    let has_source = member("source").is_some_and(|source| source.starts_with('{'));
    let is_row = |row: &str| row == "null" || row.starts_with('{') || (has_source && row.starts_with('"'));
    let is_event = (has_source || members.keys().all(|name| is_event_member(name)))
        && ["before", "after"].into_iter().filter_map(member).all(is_row);
    if !has_rows || !is_event {
        return Ok(row);
    }
    let after = member("after").filter(|row| *row != "null").unwrap_or_default();
    let effect = of_event(&event, !after.is_empty())?;
    let document = after.starts_with('"').then(|| Value::parse_json(after.as_bytes()).ok()).flatten();
    let event = Some(Event { is_document: document.is_some(), ..Event::of(&event) });
    let row = document.map_or(after.as_bytes().into(), |text| text.to_text().as_bytes().to_vec().into());
    Ok(RowChange { effect, row, event })
}

fn raw_members(text: &str) -> Option<BTreeMap<Cow<'_, str>, &RawValue>> {
    serde_json::from_str(text).ok()
}

impl Event {
    fn of(value: &Value<'_>) -> Event {
        let mut event = Event::default();
        if let Some(Value::Int(time_ns)) = value.get("ts_ns").map(Value::inner) {
            event.time_ns = Some(*time_ns);
        }
        let (mut names, mut has_table) = (0_u32, false);
        for (name, member) in value.get("source").into_iter().flat_map(Value::members) {
            match (name, member.as_str()) {
                ("snapshot", Some("first")) => event.begins_snapshot = true,
                ("snapshot", Some("last" | "last_in_data_collection")) => event.ends_snapshot = true,
                ("name" | "db" | "keyspace" | "shard" | "schema" | "table" | "collection", Some(text))
                    if !text.is_empty() =>
                {
                    names = names.wrapping_add(fnv(name.bytes().chain(text.bytes())));
                    has_table |= matches!(name, "table" | "collection");
                }
                _ => {}
            }
        }
        Event { source_table: has_table.then_some(names), ..event }
    }
}

/// FNV-1a, with the halves of its 64 bits mixed, so that the sums of similar names differ.
fn fnv(bytes: impl Iterator<Item = u8>) -> u32 {
    let hash = bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    ((hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}

fn of_event(event: &Value<'_>, has_row: bool) -> Result<Effect, EventError> {
    let is_incremental = || event.get("source")?.get("snapshot")?.as_str().filter(|it| *it == "incremental");
    let has = |name: &str| event.get(name).is_some_and(|member| !member.is_null());
    match event.get("op").and_then(Value::as_str).unwrap_or_default() {
        "d" => Ok(Effect::Delete),
        "t" => Ok(Effect::Truncate),
        "u" if !has_row && (has("updateDescription") || has("patch")) => Err(EventError::PartialDocument),
        "c" | "u" | "r" if !has_row => Err(EventError::Incomplete("row in `after`")),
        "r" if is_incremental().is_none() => Ok(Effect::Snapshot),
        "c" | "u" | "r" => Ok(Effect::Write),
        "" => Err(EventError::Incomplete("operation")),
        other => Err(EventError::UnknownOperation(other.to_owned())),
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

/// The text by which a key without a schema is compared: that of its value if it is a JSON object, array or string.
/// Any other key is left as it is, since `1.1` and `1.10` may be different texts.
pub fn plain_key_text(key: &[u8]) -> Cow<'_, [u8]> {
    if !matches!(key.trim_ascii_start().first(), Some(b'{' | b'[' | b'"')) || is_key_text(key) {
        return key.into();
    }
    let Ok(value) = Value::parse_json(key) else { return key.into() };
    let mut text = String::with_capacity(key.len());
    write_key(&value, &mut text);
    text.into_bytes().into()
}

/// Recognizes the usual keys that need no parsing: a compact object with one integer or simple string.
fn is_key_text(key: &[u8]) -> bool {
    let is_simple = |text: &[u8]| text.iter().all(|byte| !matches!(byte, b'"' | b'\\'));
    let Some(member) = key.strip_prefix(b"{\"").and_then(|rest| rest.strip_suffix(b"}")) else {
        return false;
    };
    let (name, rest) = member.split_at(member.iter().position(|byte| *byte == b'"').unwrap_or(0));
    is_simple(name)
        && match rest {
            [b'"', b':', b'"', text @ .., b'"'] => is_simple(text),
            [b'"', b':', digits @ ..] => digits.iter().all(u8::is_ascii_digit),
            _ => false,
        }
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
                expected.map(|effect| (effect, row.as_bytes().into()))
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
            Ok(RowChange::without_event(Effect::Write, b"\xff \"op\""[..].into()))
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
    fn json_keys_without_a_schema_are_compared_by_value() {
        let text = |key: &str| plain_key_text(key.as_bytes()).into_owned();
        for (one, other) in [
            (r#"{"id":10}"#, r#" { "id": 1.0e1 }"#),
            (r#"{"id":"é/"}"#, r#"{"\u0069d":"\u00e9\/"}"#),
            (r#"{"a":"x","b":"y"}"#, r#"{"b":"y","a":"x"}"#),
            ("[1,2]", "[1, 2.0]"),
            (r#""a""#, r#""\u0061""#),
        ] {
            assert_eq!(text(other), one.as_bytes());
            assert_eq!(text(one), one.as_bytes());
        }
        for (one, other) in [("1.1", "1.10"), ("a", r#""a""#), ("[1,2]", "[2,1]"), ("{a}", "{ a}")] {
            assert_ne!(text(one), text(other));
        }
    }

    #[test]
    fn an_event_may_be_in_a_payload_and_have_a_document() {
        let event = r#"{"after":"{\"a\": 1}","source":{"collection":"c"},"op":"c"}"#;
        for value in [
            event.to_owned(),
            format!(r#"{{"payload":{event}}}"#),
            format!(r#"{{"schema":null,"payload":{event}}}"#),
        ] {
            assert_eq!(*of_plain(value.as_bytes()).unwrap().row, *br#"{"a": 1}"#);
        }
        for value in [r#"{"payload":{"a":1}}"#.to_owned(), format!(r#"{{"id":1,"payload":{event}}}"#)] {
            assert_eq!(
                of_plain(value.as_bytes()),
                Ok(RowChange::without_event(Effect::Write, value.as_bytes().into()))
            );
        }
    }

    #[test]
    fn a_source_table_is_identified_by_all_of_its_names() {
        let table = |source: &str| Event::of(&json(&format!(r#"{{"source":{source}}}"#))).source_table;
        let first = table(r#"{"db":"s1","table":"t2","lsn":1}"#);
        assert_eq!(first, table(r#"{"table":"t2","schema":null,"db":"s1","lsn":2}"#));
        assert_ne!(first, table(r#"{"db":"s2","table":"t1"}"#));
        assert_ne!(first, table(r#"{"db":"s2","table":"t2"}"#));
        assert_eq!(table(r#"{"db":"s1"}"#), None);
    }
}
