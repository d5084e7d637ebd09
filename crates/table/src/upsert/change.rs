//! A record as a change of its key's row.

use std::fmt;

use ottla_admin::changes::{self, Effect, Event, EventError, RowChange};
use ottla_admin::schemas::View;
use ottla_schema::typed::{Type, Value};

use crate::data::{Body, Key, Record};
use crate::decoding::Resolved;
use crate::position::KeyKind;

pub(crate) struct Change<'a> {
    pub effect: Effect,
    pub record: Record<'a>,
    /// The row, without Debezium's envelope.
    pub body: Body<'a>,
    /// The text of a row that has come without a schema.
    pub json_row: Option<&'a str>,
    pub event: Option<Event>,
    /// Why the record's event cannot be applied. The body is then undecodable.
    pub error: Option<EventError>,
    /// The decoded key, if it has a schema.
    pub key: Option<&'a Value<'a>>,
    /// `None` if the key is text, which suits tables of either kind.
    pub key_kind: Option<KeyKind>,
    /// The fields for which Debezium has sent its placeholder. A typed body has null in them.
    pub unchanged: Vec<String>,
    is_inferred: bool,
}

/// A record, for messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub timestamp_ms: i64,
    pub partition: i32,
    pub offset: i64,
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the record at offset {} of partition {}", self.offset, self.partition)
    }
}

impl Change<'_> {
    /// `keys` is the kind of the table's keys.
    pub fn with<T>(resolved: &Resolved<'_>, keys: Option<KeyKind>, take: impl FnOnce(Change<'_>) -> T) -> T {
        let is_envelope = resolved.key.is_connect();
        let decoded_key = match &resolved.key {
            // A binary number can look like a key with a schema id, and even match that schema.
            View::Typed(typed) if is_envelope || keys != Some(KeyKind::Bytes) => typed.value().ok(),
            _ => None,
        };
        let key_text = decoded_key.as_ref().map(changes::key_text);
        let mut record = resolved.record(key_text.as_deref());
        if decoded_key.as_ref().is_some_and(Value::is_null) {
            (record.key, record.key_json) = (None, None);
        }
        let key_kind = match (record.stored_key(), &resolved.key) {
            (Some(Key::Binary(_)), _) | (Some(_), View::Undecodable(_)) => Some(KeyKind::Bytes),
            _ => (record.key_json.is_some() && !is_envelope).then_some(KeyKind::Decoded),
        };
        let change = match &resolved.plain_change {
            // The resolver has taken the row out of its event. The row itself may have columns named like an event's.
            Some(Ok(RowChange { effect, event, .. })) => {
                Ok(RowChange { effect: *effect, row: record.decode(), event: *event })
            }
            Some(Err(error)) => Err(error.clone()),
            None => unwrap(record.decode()),
        };
        let error = change.as_ref().err().cloned();
        let RowChange { effect, row: mut body, event } = change.unwrap_or_else(|error| {
            RowChange::without_event(Effect::Write, Body::Undecodable(error.to_string()))
        });
        let json_row = record.value.filter(|_| matches!(resolved.plain_change, Some(Ok(_))));
        let json_row = json_row.and_then(|row| str::from_utf8(row).ok());
        let unchanged = remove_placeholders(&mut body, json_row);
        take(Change {
            effect,
            record,
            body,
            json_row,
            event,
            error,
            key: decoded_key.as_ref(),
            key_kind,
            unchanged,
            is_inferred: resolved.is_inferred,
        })
    }

    pub fn place(&self) -> Place {
        let Record { timestamp_ms, partition, offset, .. } = self.record;
        Place { timestamp_ms, partition, offset }
    }

    /// Whether the row's schema is inferred, and lacks this field.
    pub fn is_uninferred(&self, field: &str) -> bool {
        self.is_inferred
            && !matches!(&self.body, Body::Typed { root: Type::Record(record), .. } if record.fields.iter().any(|it| it.name == field))
    }

    pub fn time_ns(&self) -> Option<i64> {
        self.event?.time_ns
    }

    pub fn source_table(&self) -> Option<u32> {
        self.event?.source_table
    }

    /// The field by which the value looks like a change event of another system than Debezium.
    pub fn foreign_marker(&self) -> Option<String> {
        if self.event.is_some() {
            return None;
        }
        match &self.body {
            Body::Typed { value, .. } => changes::foreign_marker(value).map(str::to_owned),
            _ => {
                let json = self.json_row.filter(|json| changes::may_be_foreign(json))?;
                changes::foreign_marker(&Value::parse_json(json.as_bytes()).ok()?).map(str::to_owned)
            }
        }
    }
}

fn unwrap(body: Body<'_>) -> Result<RowChange<Body<'_>>, EventError> {
    Ok(match body {
        Body::Tombstone => RowChange::without_event(Effect::Delete, body),
        Body::Plain(_) | Body::Untyped | Body::Undecodable(_) => {
            RowChange::without_event(Effect::Write, body)
        }
        Body::Typed { reader, root, value, has_unknown_fields } => {
            let RowChange { effect, row: value, event } = changes::of_value(root, value)?;
            let root = changes::row_type(root).unwrap_or(root);
            RowChange { effect, row: Body::Typed { reader, root, value, has_unknown_fields }, event }
        }
    })
}

/// Returns the names of the fields that have a placeholder.
fn remove_placeholders(body: &mut Body<'_>, json: Option<&str>) -> Vec<String> {
    let names = |row: &Value<'_>| {
        Vec::from_iter(
            row.members()
                .filter(|(_, value)| changes::is_placeholder(value))
                .map(|(name, _)| name.to_owned()),
        )
    };
    let Body::Typed { value: row, .. } = body else {
        let json = json.filter(|json| changes::may_have_placeholder(json));
        return json
            .and_then(|json| Value::parse_json(json.as_bytes()).ok())
            .as_ref()
            .map(names)
            .unwrap_or_default();
    };
    let names = names(row);
    if let (Value::Record(row), false) = (row, names.is_empty()) {
        row.values
            .iter_mut()
            .filter(|value| changes::is_placeholder(value))
            .for_each(|value| *value = Value::Null);
    }
    names
}
