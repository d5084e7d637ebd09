//! Summarizes a Debezium change event, whose envelope would otherwise fill the row of a list.

use maud::{Html, html};
use ottla_admin::schemas::typed::Value;

use super::payload;
use super::view::View;
use crate::page::{self, Tone};

const FIELDS_MAX: usize = 12;

/// The operation and the fields of the row, with changed fields first. `None` for any other value.
pub(super) fn summary(event: &Value<'_>) -> Option<Html> {
    event.get("source")?;
    event.get("after").or(event.get("before"))?;
    let [before, after] = ["before", "after"].map(|name| event.get(name).filter(|row| !row.is_null()));
    let (tone, operation) = match event.get("op")?.as_str()? {
        "c" => (Tone::Ok, "insert"),
        "u" => (Tone::Info, "update"),
        "d" => (Tone::Bad, "delete"),
        "t" => (Tone::Bad, "truncate"),
        "r" => (Tone::Neutral, "snapshot"),
        _ => return None,
    };
    let row = after.or(before).unwrap_or(&Value::Null);
    // Both versions of a row list their fields in the same order.
    let mut old_fields = before.into_iter().flat_map(|row| row.members());
    let mut fields = Vec::new();
    for (name, value) in row.members() {
        let old = old_fields.next().filter(|old| old.0 == name && old.1.to_json() != value.to_json());
        fields.push((name, old.map(|(_, value)| value), value));
    }
    fields.sort_by_key(|(_, old, _)| old.is_none());
    let text = |text: &str| payload::preview(Some(text.as_bytes()), View::Text, None);
    let shown =
        |value: &Value<'_>| if value.is_null() { payload::absent(None) } else { text(&value.to_text()) };
    Some(html! {
        (page::badge(tone, operation))
        // The connector for MongoDB writes a document as a string.
        @if fields.is_empty() && !row.is_null() { " " (shown(row)) }
        @for (name, old, value) in fields.iter().take(FIELDS_MAX) {
            " "
            span.change-field {
                span.muted { (text(name)) ": " }
                @if let Some(old) = old { span { (shown(old)) } " → " strong { (shown(value)) } } @else { span { (shown(value)) } }
            }
        }
        @if fields.len() > FIELDS_MAX { " …" }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::payload::tests::seen;

    fn text(json: &str) -> Option<String> {
        summary(&Value::parse_json(json.as_bytes()).unwrap()).map(|markup| seen(&markup))
    }

    #[test]
    fn an_event_shows_its_operation_and_changes_first() {
        let (old, new) = (r#"{"id":1,"<b>":"a"}"#, r#"{"id":1,"<b>":"<i>"}"#);
        for (op, before, after, expected) in [
            ("c", "null", old, "insert id: 1 <b>: a"),
            ("u", old, new, "update <b>: a → <i> id: 1"),
            ("u", "null", old, "update id: 1 <b>: a"),
            ("d", old, "null", "delete id: 1 <b>: a"),
            ("r", "null", r#""{}""#, "snapshot {}"),
            ("t", "null", "null", "truncate"),
        ] {
            let event = format!(r#"{{"before":{before},"after":{after},"source":{{}},"op":"{op}"}}"#);
            assert_eq!(text(&event).as_deref(), Some(expected));
        }
        assert_eq!(text(r#"{"op":"c","source":"web"}"#), None);
    }
}
