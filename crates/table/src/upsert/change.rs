//! A record as a change of its key's row.

use ottla_admin::changes::{self, Effect, RowChange};
use ottla_admin::schemas::View;
use ottla_schema::typed::Value;

use crate::data::{Body, Key, Record};
use crate::decoding::Resolved;
use crate::position::KeyKind;

pub(crate) struct Change<'a> {
    pub effect: Effect,
    pub record: Record<'a>,
    /// The row, without Debezium's envelope.
    pub body: Body<'a>,
    /// When Debezium has processed the event.
    pub time_ns: Option<i64>,
    /// The decoded key, if it has a schema.
    pub key: Option<&'a Value<'a>>,
    /// `None` if the key is text, which suits tables of either kind.
    pub key_kind: Option<KeyKind>,
    /// Whether the row lacks a value for which Debezium has sent its placeholder.
    pub is_partial: bool,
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
        let RowChange { effect, row: mut body, time_ns } = match resolved.plain_effect {
            // The resolver has taken the row out of its event. The row itself may have columns named like an event's.
            Some(effect) => RowChange { effect, row: record.decode(), time_ns: resolved.plain_time_ns },
            None => unwrap(record.decode()),
        };
        let is_partial = remove_placeholders(&mut body);
        take(Change { effect, record, body, time_ns, key: decoded_key.as_ref(), key_kind, is_partial })
    }
}

fn unwrap(body: Body<'_>) -> RowChange<Body<'_>> {
    let without_event = |effect, row| RowChange { effect, row, time_ns: None };
    match body {
        Body::Tombstone => without_event(Effect::Delete, body),
        Body::Plain(_) | Body::Untyped | Body::Undecodable(_) => without_event(Effect::Write, body),
        Body::Typed { reader, root, value, has_unknown_fields, flaw } => match changes::of_value(root, value)
        {
            Ok(RowChange { effect, row: value, time_ns }) => {
                let root = changes::row_type(root).unwrap_or(root);
                RowChange {
                    effect,
                    row: Body::Typed { reader, root, value, has_unknown_fields, flaw },
                    time_ns,
                }
            }
            Err(reason) => without_event(Effect::Write, Body::Undecodable(reason)),
        },
    }
}

/// Without a schema, the placeholder of a binary value stays in Base64.
pub(crate) fn is_placeholder(value: &Value<'_>) -> bool {
    changes::is_unavailable(value) || value.as_str() == Some("X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==")
}

/// Returns whether the row has a placeholder. In a typed column, a query would take it for the value.
fn remove_placeholders(body: &mut Body<'_>) -> bool {
    match body {
        Body::Typed { value: Value::Record(row), flaw, .. } => {
            let mut names = Vec::new();
            let declared = row.kind.fields.iter().map(|field| field.name.as_str()).zip(&mut row.values);
            for (name, value) in
                declared.chain(row.undeclared.iter_mut().map(|(name, value)| (&**name, value)))
            {
                if is_placeholder(value) {
                    *value = Value::Null;
                    names.push(name);
                }
            }
            if !names.is_empty() {
                *flaw = Some(format!("Debezium has not sent the unchanged value of {}", names.join(", ")));
            }
            !names.is_empty()
        }
        Body::Plain(value) => {
            str::from_utf8(value).is_ok_and(|text| text.contains(changes::UNAVAILABLE_VALUE))
        }
        Body::Typed { .. } | Body::Tombstone | Body::Untyped | Body::Undecodable(_) => false,
    }
}
