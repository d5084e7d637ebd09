//! A record as a line of JSON: what `consume --output json` and the console write, and what `produce --json` reads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_client_sdk::ConsumerRecord;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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

/// A record that was read.
#[derive(Serialize)]
pub struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<JsonBytes<'a>>,
    value: Option<JsonBytes<'a>>,
    headers: Vec<JsonHeader<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<&'a str>,
}

impl<'a> JsonRecord<'a> {
    /// Adds a word for a record whose transaction is not known to be committed.
    pub fn with_transaction(self, transaction: Option<&'a str>) -> JsonRecord<'a> {
        JsonRecord { transaction, ..self }
    }
}

impl<'a> From<&'a ConsumerRecord> for JsonRecord<'a> {
    fn from(record: &'a ConsumerRecord) -> JsonRecord<'a> {
        let headers = record
            .headers()
            .map(|(key, value)| JsonHeader { key: JsonBytes(key), value: value.map(JsonBytes) });
        JsonRecord {
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            timestamp_ms: record.timestamp_ms(),
            key: record.key().map(JsonBytes),
            value: record.value().map(JsonBytes),
            headers: headers.collect(),
            transaction: None,
        }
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
    key: Option<GivenBytes>,
    #[serde(default)]
    value: Option<GivenBytes>,
    #[serde(default)]
    headers: Vec<GivenHeader>,
    #[serde(default, rename = "topic")]
    _topic: Option<String>,
    #[serde(default, rename = "offset")]
    _offset: Option<i64>,
    #[serde(default, rename = "transaction")]
    _transaction: Option<String>,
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
    // Serde would accept a list of the fields in order.
    if line.trim_ascii_start().starts_with(b"[") {
        return Err(NO_RECORD.to_owned());
    }
    let given: GivenRecord = serde_json::from_slice(line).map_err(|error| format!("{NO_RECORD}: {error}"))?;
    Ok(ParsedRecord {
        partition: given.partition,
        timestamp_ms: given.timestamp_ms.filter(|ms| *ms >= 0),
        key: given.key.map(|key| key.0),
        value: given.value.map(|value| value.0),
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
    fn bytes_that_are_no_text_are_base64() {
        assert_eq!(serde_json::to_string(&JsonBytes(b"\xff")).unwrap(), "{\"base64\":\"/w==\"}");
        assert_eq!(serde_json::to_string(&JsonBytes("ä".as_bytes())).unwrap(), "\"ä\"");
    }
}
