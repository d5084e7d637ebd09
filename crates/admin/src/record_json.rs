//! A record as a line of JSON: what `consume --output json` and the console write, and what `produce --json` reads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_client_sdk::ConsumerRecord;
use serde::de::IgnoredAny;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::schemas::{Decoded, Part, SchemaId};

/// Bytes: text if they are valid UTF-8, otherwise `{"base64": "..."}`.
struct JsonBytes<'a>(&'a [u8]);

impl Serialize for JsonBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => {
                let mut map = serializer.serialize_map(Some(1))?;
                map.serialize_entry("base64", &BASE64.encode(self.0))?;
                map.end()
            }
        }
    }
}

/// A header.
#[derive(Serialize)]
struct JsonHeader<'a> {
    key: JsonBytes<'a>,
    value: Option<JsonBytes<'a>>,
}

/// A key or a value.
#[derive(Serialize)]
#[serde(untagged)]
enum JsonPart<'a> {
    Bytes(JsonBytes<'a>),
    Decoded(&'a RawValue),
}

/// A record that was read.
#[derive(Serialize)]
pub struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<JsonPart<'a>>,
    value: Option<JsonPart<'a>>,
    headers: Vec<JsonHeader<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema_id: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema_id: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_decoded: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_decoded: Option<&'a RawValue>,
}

impl<'a> JsonRecord<'a> {
    pub fn new(
        (topic, partition, offset): (&'a str, i32, i64),
        timestamp_ms: i64,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> JsonRecord<'a> {
        let headers =
            headers.map(|(key, value)| JsonHeader { key: JsonBytes(key), value: value.map(JsonBytes) });
        JsonRecord {
            topic,
            partition,
            offset,
            timestamp_ms,
            key: key.map(JsonBytes).map(JsonPart::Bytes),
            value: value.map(JsonBytes).map(JsonPart::Bytes),
            headers: headers.collect(),
            transaction: None,
            key_schema_id: None,
            value_schema_id: None,
            key_error: None,
            value_error: None,
            key_decoded: None,
            value_decoded: None,
        }
    }

    /// Adds a word for a record whose transaction is not known to be committed.
    pub fn with_transaction(self, transaction: Option<&'a str>) -> JsonRecord<'a> {
        JsonRecord { transaction, ..self }
    }

    /// Has the JSON in place of the bytes, and the schema's id; or the bytes, and why they are not decoded.
    pub fn with_decoded(mut self, part: Part, decoded: &'a Decoded) -> JsonRecord<'a> {
        let (content, schema_id, error) = match part {
            Part::Key => (&mut self.key, &mut self.key_schema_id, &mut self.key_error),
            Part::Value => (&mut self.value, &mut self.value_schema_id, &mut self.value_error),
        };
        *error = decoded.problem();
        if let Some((id, json)) = raw_json(decoded) {
            *content = Some(JsonPart::Decoded(json));
            *schema_id = Some(match id {
                SchemaId::Id(id) => id.into(),
                SchemaId::Guid(guid) => guid.to_string().into(),
            });
        }
        self
    }

    /// Keeps the bytes, so that the line can be sent again without a registry, and adds the JSON.
    pub fn beside_decoded(mut self, part: Part, decoded: &'a Decoded) -> JsonRecord<'a> {
        let json = raw_json(decoded).map(|(_, json)| json);
        match part {
            Part::Key => self.key_decoded = json,
            Part::Value => self.value_decoded = json,
        }
        self
    }
}

fn raw_json(decoded: &Decoded) -> Option<(SchemaId, &RawValue)> {
    let Decoded::Json { id, json, .. } = decoded else { return None };
    Some((*id, serde_json::from_str(json).ok()?))
}

/// Bytes as one line of JSON.
pub fn bytes_text(bytes: &[u8]) -> String {
    format!("{{\"base64\":\"{}\"}}", BASE64.encode(bytes))
}

impl<'a> From<&'a ConsumerRecord> for JsonRecord<'a> {
    fn from(record: &'a ConsumerRecord) -> JsonRecord<'a> {
        let place = (record.topic(), record.partition(), record.offset());
        JsonRecord::new(place, record.timestamp_ms(), record.key(), record.value(), record.headers())
    }
}

/// Bytes to send.
#[derive(Clone, Debug, PartialEq, Eq)]
struct GivenBytes(Vec<u8>);

impl<'de> Deserialize<'de> for GivenBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GivenBytes, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "text, or {\"base64\": \"...\"}")]
        enum Either {
            Text(String),
            Bytes { base64: String },
        }
        match Either::deserialize(deserializer)? {
            Either::Text(text) => Ok(GivenBytes(text.into_bytes())),
            Either::Bytes { base64 } => {
                BASE64.decode(base64).map(GivenBytes).map_err(serde::de::Error::custom)
            }
        }
    }
}

/// A header to send.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenHeader {
    key: GivenBytes,
    #[serde(default)]
    value: Option<GivenBytes>,
}

impl GivenHeader {
    fn into_header(self) -> Header {
        (self.key.0, self.value.map(|value| value.0))
    }
}

/// A record to send. Other fields that are written are accepted and ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenRecord {
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default)]
    timestamp_ms: Option<i64>,
    #[serde(default)]
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "even_null")]
    key_decoded: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "even_null")]
    value_decoded: Option<Box<RawValue>>,
    key_schema_id: Option<IgnoredAny>,
    value_schema_id: Option<IgnoredAny>,
    key_error: Option<String>,
    value_error: Option<String>,
    #[serde(default)]
    headers: Vec<GivenHeader>,
    #[serde(default, rename = "topic")]
    _topic: Option<String>,
    offset: Option<i64>,
    #[serde(default, rename = "transaction")]
    _transaction: Option<String>,
}

fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// A record to send.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ParsedRecord {
    /// The partition, if given.
    pub partition: Option<i32>,
    /// The timestamp, if given.
    pub timestamp_ms: Option<i64>,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
}

/// A name and a value.
pub type Header = (Vec<u8>, Option<Vec<u8>>);

const NO_RECORD: &str = "not a record: say for example {\"key\": \"k\", \"value\": \"v\", \"headers\": [{\"key\": \"h\", \"value\": \"x\"}]}";

/// Parses a line.
///
/// # Errors
/// A text that says what is wrong.
pub fn parse(line: &[u8]) -> Result<ParsedRecord, String> {
    parse_with(line, &[])
}

/// Parses a line whose `decoded` parts are any JSON. Their text is returned, for an encoder.
///
/// # Errors
/// A text that says what is wrong.
pub fn parse_with(line: &[u8], decoded: &[Part]) -> Result<ParsedRecord, String> {
    // Serde would accept a list of the fields in order.
    if line.trim_ascii_start().starts_with(b"[") {
        return Err(NO_RECORD.to_owned());
    }
    let given: GivenRecord = serde_json::from_slice(line).map_err(|error| format!("{NO_RECORD}: {error}"))?;
    let bytes = |part: Part, content: Option<Box<RawValue>>, beside: Option<Box<RawValue>>, has_id: bool| {
        if decoded.contains(&part) {
            // A schema for strings or for any object would take the spelling of bytes for their content.
            let error = if part == Part::Key { &given.key_error } else { &given.value_error };
            let is_base64 = |json: &RawValue| {
                json.get().starts_with('{') && serde_json::from_str::<GivenBytes>(json.get()).is_ok()
            };
            let was_read_as_bytes = given.offset.is_some() && !has_id && beside.is_none();
            if error.is_some() || (was_read_as_bytes && content.as_deref().is_some_and(is_base64)) {
                return Err(format!(
                    "its {} is bytes that were not decoded: leave the line out, or send it without a schema",
                    part.name()
                ));
            }
            // With an id, null is a record of the schema, and no tombstone.
            let json = beside.or(content).map(|json| json.get().into());
            return Ok(json.or_else(|| has_id.then(|| b"null".to_vec())));
        }
        if has_id {
            let option = if part == Part::Key { "--key-schema" } else { "--schema" };
            return Err(format!(
                "its {} is decoded: say {option} SUBJECT, or consume without --decode",
                part.name()
            ));
        }
        let bytes = content.map(|json| serde_json::from_str::<GivenBytes>(json.get())).transpose();
        Ok(bytes.map_err(|error| format!("{NO_RECORD}: {}: {error}", part.name()))?.map(|bytes| bytes.0))
    };
    Ok(ParsedRecord {
        partition: given.partition,
        timestamp_ms: given.timestamp_ms.filter(|ms| *ms >= 0),
        key: bytes(Part::Key, given.key, given.key_decoded, given.key_schema_id.is_some())?,
        value: bytes(Part::Value, given.value, given.value_decoded, given.value_schema_id.is_some())?,
        headers: given.headers.into_iter().map(GivenHeader::into_header).collect(),
    })
}

/// The list of headers alone, with one on each line.
pub fn headers_text(headers: &[Header]) -> String {
    let line = |(key, value): &Header| {
        let header = JsonHeader { key: JsonBytes(key), value: value.as_deref().map(JsonBytes) };
        serde_json::to_string(&header).expect("its keys are text")
    };
    format!("[{}]", headers.iter().map(line).collect::<Vec<_>>().join(",\n "))
}

/// Reads a [`headers_text`].
///
/// # Errors
/// A text that says what is wrong.
pub fn parse_headers(text: &str) -> Result<Vec<Header>, String> {
    let given: Vec<GivenHeader> = serde_json::from_str(text).map_err(|error| {
        format!("not a list of headers: say for example [{{\"key\": \"h\", \"value\": \"x\"}}]: {error}")
    })?;
    Ok(given.into_iter().map(GivenHeader::into_header).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_may_say_all_or_nothing() {
        let all = br#"{"topic":"t","partition":3,"offset":7,"transaction":"open","timestamp_ms":5,"key":"k","value":{"base64":"/w=="},"headers":[{"key":"h","value":null},{"key":{"base64":"/w=="},"value":""}]}"#;
        let parsed = parse(all).unwrap();
        assert_eq!((parsed.partition, parsed.timestamp_ms), (Some(3), Some(5)));
        assert_eq!((parsed.key, parsed.value), (Some(b"k".to_vec()), Some(vec![0xff])));
        assert_eq!(parsed.headers, [(b"h".to_vec(), None), (vec![0xff], Some(Vec::new()))]);
        assert_eq!(parse(b"{}").unwrap(), ParsedRecord::default());
    }

    #[test]
    fn a_wrong_line_says_what_is_wrong() {
        for (line, what) in [
            (&b"{\"vlaue\":\"v\"}"[..], "unknown field `vlaue`"),
            (b"{\"key\":5}", "text, or {\"base64\""),
            (b"{\"key\":{\"base64\":\"?\"}}", "Invalid symbol"),
            (b"v", "not a record: say"),
            (b"[]", "not a record: say"),
            (b" [0]", "not a record: say"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(what), "{error}");
        }
    }

    #[test]
    fn a_decoded_part_is_any_json_and_is_never_taken_for_bytes() {
        let value = |line: &str| {
            parse_with(line.as_bytes(), &[Part::Value])
                .unwrap()
                .value
                .map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(value(r#"{"key":"k","value":{"n":1.50}}"#).unwrap(), r#"{"n":1.50}"#);
        assert_eq!(value(r#"{"value":"bytes","value_decoded":[1]}"#).unwrap(), "[1]");
        assert_eq!(value(r#"{"value":"bytes","value_decoded":null}"#).unwrap(), "null");
        assert_eq!(
            (value(r#"{"value":null}"#), value(r#"{"value":null,"value_schema_id":1}"#)),
            (None, Some("null".to_owned()))
        );
        assert!(parse(br#"{"value":"text","value_schema_id":1}"#).unwrap_err().contains("--schema"));
    }

    #[test]
    fn bytes_that_were_not_decoded_are_never_taken_for_json() {
        let parsed = |line: &str| parse_with(line.as_bytes(), &[Part::Value]);
        for bytes in
            [r#"{"value":"\u0000","value_error":"why"}"#, r#"{"offset":0,"value":{"base64":"/w=="}}"#]
        {
            assert!(parsed(bytes).unwrap_err().contains("not decoded"), "{bytes}");
            assert!(parse(bytes.as_bytes()).is_ok(), "{bytes}");
        }
        for json in [
            r#"{"value":{"base64":"/w=="}}"#,
            r#"{"offset":0,"value":{"base64":"/w=="},"value_schema_id":1}"#,
        ] {
            assert_eq!(parsed(json).unwrap().value.unwrap(), br#"{"base64":"/w=="}"#);
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_base64() {
        assert_eq!(serde_json::to_string(&JsonBytes(b"\xff")).unwrap(), "{\"base64\":\"/w==\"}");
        assert_eq!(serde_json::to_string(&JsonBytes("ä".as_bytes())).unwrap(), "\"ä\"");
    }
}
