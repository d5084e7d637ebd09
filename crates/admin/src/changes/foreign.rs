//! Recognizes the change events of other systems than Debezium. They are not read, but they must not be taken for rows.
//!
//! Many ordinary records have a field such as `type` or `op`. An event also names its table, and has an image of the
//! row. That covers Maxwell, Canal, GoldenGate, AWS DMS, wal2json, MongoDB's own connector and Datastream.

use crate::schemas::typed::Value;

const OPERATIONS: [&str; 19] = [
    "insert",
    "update",
    "delete",
    "create",
    "replace",
    "upsert",
    "truncate",
    "load",
    "refresh",
    "init",
    "bootstrap-insert",
    "update-insert",
    "update-delete",
    "i",
    "u",
    "d",
    "c",
    "r",
    "t",
];

/// What the members of a value, and those of its metadata, have shown.
#[derive(Default)]
struct Signs<'a> {
    /// The name of the member that has the operation.
    operation: Option<&'a str>,
    has_table: bool,
    has_image: bool,
}

/// If the value looks like a change event, the name of the member that tells a deletion from a row. It must not be one
/// of Debezium's events that can be read.
pub fn foreign_marker<'a>(value: &'a Value<'_>) -> Option<&'a str> {
    let mut signs = Signs::default();
    signs.add(value);
    if signs.has_table && signs.has_image && signs.operation.is_some() {
        return signs.operation;
    }
    // The first format of wal2json has all changes of a transaction in one record.
    if let Some(Value::List(changes)) = value.get("change")
        && changes
            .first()
            .is_some_and(|it| it.get("kind").and(it.get("schema")).and(it.get("table")).is_some())
    {
        return Some("change");
    }
    // CockroachDB has no operation, and deletes with a null.
    let is_envelope =
        |name| matches!(name, "after" | "before" | "key" | "topic" | "updated" | "mvcc_timestamp");
    if signs.has_image && value.members().all(|(name, _)| is_envelope(name)) {
        let after = value.get("after")?;
        return (after.is_null() || is_object(after) && value.get("before").is_none()).then_some("after");
    }
    let (name, wrapped) = value.members().find(|(name, _)| matches!(*name, "payload" | "message"))?;
    foreign_marker(wrapped)
        .filter(|_| value.members().all(|(other, _)| other == name || other == "schema" || other == "magic"))
}

/// Whether [`foreign_marker`] may find anything in this JSON. Most values need not be parsed.
pub fn may_be_foreign(text: &str) -> bool {
    ["\"table", "table\"", "\"op_type\"", "\"operation", "\"dynamodb\"", "\"after\""]
        .iter()
        .any(|name| text.contains(name))
}

impl<'a> Signs<'a> {
    fn add(&mut self, value: &'a Value<'_>) {
        for (name, member) in value.members() {
            match name {
                "op" | "op_type" | "type" | "operation" | "operationType" | "action" | "change_type"
                | "iodebeziumop" => {
                    let is_known = |text: &str| OPERATIONS.iter().any(|it| it.eq_ignore_ascii_case(text));
                    self.operation = self.operation.or(member.as_str().is_some_and(is_known).then_some(name));
                }
                "table" | "table_name" | "table-name" | "tableName" | "iodebeziumtable"
                | "changeSequence" => {
                    self.has_table |= member.as_str().is_some();
                }
                "ns" => self.has_table |= member.get("coll").is_some(),
                "before" | "after" => self.has_image |= member.is_null() || is_object(member),
                "data" | "old" | "record" | "old_record" | "columns" | "identity" | "documentKey"
                | "payload" => {
                    self.has_image |= is_object(member) || matches!(member.inner(), Value::List(_));
                }
                // GoldenGate's row formats have the columns beside these.
                "op_ts" | "current_ts" if value.get("op_type").is_some() => {
                    (self.has_table, self.has_image) = (true, true)
                }
                "dynamodb" if member.get("Keys").is_some() => {
                    *self = Signs { operation: Some("eventName"), has_table: true, has_image: true };
                }
                "source" => self.has_table |= member.get("table").is_some(),
                "metadata" | "source_metadata" | "headers" => self.add(member),
                _ => {}
            }
        }
    }
}

fn is_object(value: &Value<'_>) -> bool {
    matches!(value.inner(), Value::Map(_) | Value::Record(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(text: &str) -> Option<String> {
        let value = Value::parse_json(text.as_bytes()).unwrap();
        foreign_marker(&value).filter(|_| may_be_foreign(text)).map(str::to_owned)
    }

    #[test]
    fn the_events_of_other_systems_are_recognized() {
        for (expected, event) in [
            ("type", r#"{"database":"d","table":"t","type":"delete","ts":1,"data":{"id":1}}"#),
            ("type", r#"{"data":[{"id":"1"}],"database":"d","isDdl":false,"table":"t","type":"INSERT"}"#),
            ("type", r#"{"payload":{"database":"d","table":"t","type":"insert","data":{"id":1}}}"#),
            ("op_type", r#"{"table":"S.T","op_type":"D","pos":"1","before":{"ID":1}}"#),
            ("op_type", r#"{"table":"S.T","op_type":"I","op_ts":"2024-01-01 00:00:00","ID":1}"#),
            ("operation", r#"{"data":{"id":1},"metadata":{"operation":"load","table-name":"t"}}"#),
            ("operationType", r#"{"operationType":"delete","ns":{"coll":"c"},"documentKey":{"_id":1}}"#),
            ("action", r#"{"action":"D","schema":"public","table":"t","identity":[]}"#),
            ("change_type", r#"{"source_metadata":{"table":"t","change_type":"DELETE"},"payload":{"id":1}}"#),
            ("change", r#"{"change":[{"kind":"delete","schema":"public","table":"t","oldkeys":{}}]}"#),
            ("eventName", r#"{"eventName":"REMOVE","dynamodb":{"Keys":{}}}"#),
            ("after", r#"{"after":null,"updated":"1.0"}"#),
            ("after", r#"{"after":{"id":1}}"#),
        ] {
            assert_eq!(marker(event).as_deref(), Some(expected), "{event}");
        }
    }

    #[test]
    fn ordinary_records_are_not_events() {
        for record in [
            r#"{"type":"delete","data":{"id":1}}"#,
            r#"{"type":"update","table":"7","guests":2}"#,
            r#"{"type":"order","table":"7","data":{"dish":"soup"}}"#,
            r#"{"op":"d","before":{},"after":null,"user":"ann"}"#,
            r#"{"op_type":"D","amount":5}"#,
            r#"{"before":{"n":1},"after":{"n":2}}"#,
            r#"{"after":"lunch"}"#,
            r#"{"id":1,"payload":{"after":null}}"#,
        ] {
            assert_eq!(marker(record), None, "{record}");
        }
    }
}
