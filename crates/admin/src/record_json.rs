//! A record as a line of JSON: what `consume --output json` and the console write, and what `produce --json` reads.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_client_sdk::ConsumerRecord;
use serde::de::{self, IgnoredAny, MapAccess, SeqAccess, Visitor};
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
        if matches!(decoded, Decoded::File { .. }) {
            // Without a schema id, `produce --json` could not encode the JSON again.
            return self.beside_decoded(part, decoded);
        }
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
        let json = decoded.json().and_then(|json| serde_json::from_str(json).ok());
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
        let json = Box::<RawValue>::deserialize(deserializer)?;
        given_bytes(&json).map(GivenBytes).map_err(de::Error::custom)
    }
}

/// A string stands for its content, `{"base64": "..."}` for any bytes, and another object or an array for its JSON text.
fn given_bytes(json: &RawValue) -> Result<Vec<u8>, String> {
    let text =
        |json: &RawValue| serde_json::from_str::<String>(json.get()).map_err(|error| error.to_string());
    match (base64_in(json), json.get().as_bytes()) {
        (Some(encoded), _) => BASE64.decode(text(encoded)?).map_err(|error| error.to_string()),
        (None, [b'"', ..]) => text(json).map(String::into_bytes),
        (None, bytes @ [b'{' | b'[', ..]) => Ok(bytes.to_vec()),
        // A number could mean its digits or a binary encoding.
        (None, _) => Err("expected an object, an array, quoted text, or {\"base64\": \"...\"}".to_owned()),
    }
}

/// The field `base64` of an object that has no other field.
fn base64_in(json: &RawValue) -> Option<&RawValue> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wrapper<'a> {
        #[serde(borrow)]
        base64: &'a RawValue,
    }
    let object = Some(json.get()).filter(|text| text.starts_with('{'))?;
    serde_json::from_str::<Wrapper<'_>>(object).ok().map(|wrapper| wrapper.base64)
}

/// A header to send.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenHeader {
    key: GivenBytes,
    #[serde(default)]
    value: Option<GivenBytes>,
}

/// A list of [`GivenHeader`]s, kcat's list of alternating names and values, or a map. Order and repeated names are kept.
#[derive(Default)]
struct GivenHeaders(Vec<Header>);

impl<'de> Deserialize<'de> for GivenHeaders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GivenHeaders, D::Error> {
        deserializer.deserialize_any(GivenHeaders::default())
    }
}

impl<'de> Visitor<'de> for GivenHeaders {
    type Value = GivenHeaders;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a map of headers")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<GivenHeaders, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, Option<GivenBytes>>()? {
            self.0.push((name.into_bytes(), value.map(|value| value.0)));
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<GivenHeaders, A::Error> {
        while let Some(first) = list.next_element::<&RawValue>()? {
            let header = if first.get().starts_with('"') {
                let value =
                    list.next_element()?.ok_or_else(|| de::Error::custom("the last header has no value"))?;
                serde_json::from_str(first.get()).map(|key| GivenHeader { key, value })
            } else {
                serde_json::from_str(first.get())
            };
            let GivenHeader { key, value } = header.map_err(de::Error::custom)?;
            self.0.push((key.0, value.map(|value| value.0)));
        }
        Ok(self)
    }
}

/// A record to send, as Ottla, `kcat -J` or rpk print it. Fields that describe where it was read are ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenRecord {
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default, alias = "ts", alias = "timestamp")]
    timestamp_ms: Option<i64>,
    #[serde(default)]
    key: Option<Box<RawValue>>,
    #[serde(default, alias = "payload", deserialize_with = "even_null")]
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
    headers: Option<GivenHeaders>,
    #[serde(rename = "tstype")]
    timestamp_type: Option<String>,
    #[serde(rename = "broker")]
    _broker: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: Option<String>,
    offset: Option<i64>,
    #[serde(default, rename = "transaction")]
    _transaction: Option<String>,
}

/// The content of a JSON string that need not be UTF-8.
struct BinaryString(Vec<u8>);

impl<'de> Deserialize<'de> for BinaryString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<BinaryString, D::Error> {
        deserializer.deserialize_bytes(BinaryString(Vec::new()))
    }
}

impl Visitor<'_> for BinaryString {
    type Value = BinaryString;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<BinaryString, E> {
        Ok(BinaryString(bytes.to_vec()))
    }
}

/// kcat copies binary data into its strings, which is invalid JSON. In other input, such bytes indicate a wrong encoding and stay an error.
fn binary_kcat_record(mut line: &[u8]) -> Option<GivenRecord> {
    let mut json = Vec::new();
    while let Some(quote) = line.iter().position(|byte| *byte == b'"') {
        json.extend_from_slice(&line[..quote]);
        let mut strings = serde_json::Deserializer::from_slice(&line[quote..]).into_iter::<BinaryString>();
        serde_json::to_writer(&mut json, &JsonBytes(&strings.next()?.ok()?.0)).ok()?;
        line = &line[quote + strings.byte_offset()..];
    }
    json.extend_from_slice(line);
    serde_json::from_slice::<GivenRecord>(&json).ok().filter(|given| given.timestamp_type.is_some())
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

const NO_RECORD: &str = "not a record: expected JSON such as {\"key\": \"k\", \"value\": \"v\", \"headers\": [{\"key\": \"h\", \"value\": \"x\"}]}";

/// Parses a line.
///
/// # Errors
/// A text that says what is wrong.
pub fn parse(line: &[u8]) -> Result<ParsedRecord, String> {
    parse_with(line, &[]).map(|(record, _)| record)
}

/// Parses a line whose `decoded` parts are any JSON. Their text is returned, for an encoder. Also returns whether the line has a value,
/// which may be null.
///
/// # Errors
/// A text that says what is wrong.
pub fn parse_with(line: &[u8], decoded: &[Part]) -> Result<(ParsedRecord, bool), String> {
    // Serde would accept a list of the fields in order.
    if line.trim_ascii_start().starts_with(b"[") {
        return Err(NO_RECORD.to_owned());
    }
    let given: GivenRecord = serde_json::from_slice(line).or_else(|error| {
        binary_kcat_record(line)
            .ok_or_else(|| omission_in(line).unwrap_or_else(|| format!("{NO_RECORD}: {error}")))
    })?;
    let bytes = |part: Part, content: Option<Box<RawValue>>, beside: Option<Box<RawValue>>, has_id: bool| {
        if decoded.contains(&part) {
            // A schema for strings or for any object would take the spelling of bytes for their content.
            let error = if part == Part::Key { &given.key_error } else { &given.value_error };
            let was_read_as_bytes = given.offset.is_some() && !has_id && beside.is_none();
            if error.is_some() || (was_read_as_bytes && content.as_deref().and_then(base64_in).is_some()) {
                return Err(format!(
                    "the {} consists of bytes that were not decoded: remove the line, or send it without a schema",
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
                "the {} was decoded with a schema: use {option} SUBJECT to encode it, or consume without --decode",
                part.name()
            ));
        }
        let bytes = content.as_deref().map(given_bytes).transpose();
        bytes.map_err(|error| format!("invalid {}: {error}", part.name()))
    };
    let has_value = given.value.is_some() || given.value_decoded.is_some() && decoded.contains(&Part::Value);
    let value = given.value.filter(|json| json.get() != "null");
    let record = ParsedRecord {
        partition: given.partition,
        timestamp_ms: given.timestamp_ms.filter(|ms| *ms >= 0),
        key: bytes(Part::Key, given.key, given.key_decoded, given.key_schema_id.is_some())?,
        value: bytes(Part::Value, value, given.value_decoded, given.value_schema_id.is_some())?,
        headers: given.headers.unwrap_or_default().0,
    };
    Ok((record, has_value))
}

/// Explains the line with which an incomplete export ends.
fn omission_in(line: &[u8]) -> Option<String> {
    let line: Value = serde_json::from_slice(line).ok()?;
    let text = line["text"].as_str().filter(|_| line["kind"] == "incomplete")?;
    Some(format!(
        "the export is incomplete ({text}): repeat it, or remove this line to load the records that it has"
    ))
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
    let given: GivenHeaders = serde_json::from_str(text).map_err(|error| {
        format!(
            "not a list of headers: expected JSON such as [{{\"key\": \"h\", \"value\": \"x\"}}]: {error}"
        )
    })?;
    Ok(given.0)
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
            (
                br#"{"kind":"incomplete","text":"t-0 is offline"}"#,
                "the export is incomplete (t-0 is offline)",
            ),
            (b"v", "not a record: expected"),
            (b"[]", "not a record: expected"),
            (b" [0]", "not a record: expected"),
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
                .0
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
            assert_eq!(parsed(json).unwrap().0.value.unwrap(), br#"{"base64":"/w=="}"#);
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_base64() {
        assert_eq!(serde_json::to_string(&JsonBytes(b"\xff")).unwrap(), "{\"base64\":\"/w==\"}");
        assert_eq!(serde_json::to_string(&JsonBytes("ä".as_bytes())).unwrap(), "\"ä\"");
    }

    #[test]
    fn lines_of_kcat_and_rpk_and_maps_of_headers_give_the_same_record() {
        let expected = ParsedRecord {
            partition: Some(1),
            timestamp_ms: Some(5),
            key: Some("k".into()),
            value: Some("v".into()),
            headers: vec![("z".into(), Some("1".into())), ("a".into(), None), ("z".into(), Some("".into()))],
        };
        for line in [
            r#"{"topic":"t","partition":1,"offset":0,"tstype":"create","ts":5,"broker":1,"headers":["z","1","a",null,"z",""],"key":"k","payload":"v"}"#,
            r#"{"topic":"t","key":"k","value":"v","headers":[{"key":"z","value":"1"},{"key":"a"},{"key":"z","value":""}],"timestamp":5,"partition":1,"offset":0}"#,
            r#"{"key":"k","value":"v","headers":{"z":"1","a":null,"z":""},"timestamp_ms":5,"partition":1}"#,
        ] {
            assert_eq!(parse(line.as_bytes()).unwrap(), expected, "{line}");
        }
        assert!(parse(br#"{"headers":["a"]}"#).is_err() && parse(br#"{"value":"a","payload":"b"}"#).is_err());
    }

    #[test]
    fn objects_and_arrays_are_sent_as_written() {
        for json in
            [r#"{"z": 1.50,"a":12345678901234567890123}"#, r#"["/w=="]"#, r#"{"base64":"/w==","name":"a"}"#]
        {
            assert_eq!(
                parse(format!(r#"{{"value": {json} }}"#).as_bytes()).unwrap().value,
                Some(json.into())
            );
        }
    }

    #[test]
    fn binary_strings_are_accepted_only_from_kcat() {
        let line = b"{\"tstype\":\"create\",\"headers\":[\"h\",\"\xfe\"],\"key\":\"k\",\"payload\":\"\xff\\u0000\\\"\"}";
        let parsed = parse(line).unwrap();
        assert_eq!((parsed.key, parsed.value), (Some(b"k".to_vec()), Some(b"\xff\0\"".to_vec())));
        assert_eq!(parsed.headers, [(b"h".to_vec(), Some(vec![0xfe]))]);
        assert!(parse(b"{\"value\":\"Troms\xf8\"}").is_err());
    }
}
