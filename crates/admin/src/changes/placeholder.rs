//! What Debezium writes instead of a large value that an update has not changed, unless it is configured otherwise.

use crate::schemas::typed::Value;

const TEXT: &str = "__debezium_unavailable_value";
/// Without a schema, or with another `binary.handling.mode`, a binary value is text.
const BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
const HEX: &str = "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565";
/// An `hstore` is a map, or by default the JSON of that map.
const HSTORE: &str = r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#;
/// In an array of UUIDs, it is the name-based UUID of its bytes.
const UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";

/// Whether the value of a column is the placeholder, in the form that it has for the column's type.
pub fn is_placeholder(value: &Value<'_>) -> bool {
    match value.inner() {
        Value::String(text) => [TEXT, BASE64, HEX, HSTORE].contains(&&**text),
        Value::Bytes(bytes) => **bytes == *TEXT.as_bytes(),
        Value::List(items) => match &items[..] {
            [item] => is_placeholder(item) || item.as_str() == Some(UUID),
            _ => {
                items.len() == TEXT.len()
                    && items.iter().zip(TEXT.bytes()).all(|(it, byte)| is_byte(it, byte))
            }
        },
        Value::Map(members) => matches!(&members[..], [(key, _)] if key == TEXT),
        // Inference may have taken the keys of that map for fields.
        Value::Record(record) => matches!(&record.undeclared[..], [(key, _)] if key == TEXT),
        _ => false,
    }
}

/// Whether a member of this JSON may be the placeholder. Most values need not be parsed.
pub fn may_have_placeholder(text: &str) -> bool {
    [TEXT, BASE64, HEX, UUID].iter().any(|form| text.contains(&form[..16]))
        || text.contains('[') && text.contains("122")
}

/// An array of numbers or times has one element for each byte.
fn is_byte(item: &Value<'_>, byte: u8) -> bool {
    match item.inner() {
        Value::Date(days) => *days == i32::from(byte),
        Value::Time(count, _) => *count == i64::from(byte),
        Value::Timestamp(time) => time.nanos == i128::from(byte) * i128::from(time.unit.nanos()),
        number => number.as_f64() == Some(byte.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_is_found_in_each_form() {
        let is_found = |text: &str| {
            may_have_placeholder(text) && is_placeholder(&Value::parse_json(text.as_bytes()).unwrap())
        };
        let hex = hex::encode(TEXT);
        for value in [
            format!("{TEXT:?}"),
            format!("{hex:?}"),
            format!("[{BASE64:?}]"),
            format!("[{UUID:?}]"),
            format!("{{{TEXT:?}:{TEXT:?}}}"),
            format!("{:?}", format!("{{{TEXT:?}:{TEXT:?}}}")),
            format!("{:?}", TEXT.as_bytes()),
            format!("{:?}", Vec::from_iter(TEXT.bytes().map(f64::from))),
        ] {
            assert!(is_found(&value), "{value}");
        }
        assert!(is_placeholder(&Value::Bytes(TEXT.as_bytes().into())));
        assert!(!is_found("[122]") && !is_found(&format!("\"see {TEXT}\"")));
    }
}
