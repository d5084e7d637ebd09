//! A record as filters and columns see it.

use ottla_client_sdk::ConsumerRecord;
use ottla_schema::typed::{Reader, Timestamp, Unit, Value};

use super::path::{Path, Root, Visitor, walk};
use super::projection::Projection;
use crate::schemas::{Part, RegistryError, SchemaType, View};

#[derive(Default)]
pub(super) struct Row<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    pub key: Payload<'a>,
    pub value: Payload<'a>,
}

/// A key or value.
#[derive(Default)]
pub(super) struct Payload<'a> {
    pub bytes: &'a [u8],
    pub content: Content<'a>,
    pub reader: Option<&'a Reader>,
    /// The data has Protobuf fields that its schema lacks.
    pub has_unknown_fields: bool,
    /// The bytes that the reader decodes.
    body: &'a [u8],
}

#[derive(Default)]
pub(super) enum Content<'a> {
    /// Not decoded yet, because the other conditions may be enough to decide.
    #[default]
    Pending,
    Null,
    Decoded(Value<'a>),
    /// Text or bytes without fields.
    Raw,
    /// The data has a schema, but could not be decoded for this reason.
    Failed(String),
}

/// A path leads into a key or value that has not been decoded.
pub(super) struct Undecoded;

impl<'a> Row<'a> {
    /// The key and value are [pending](Content::Pending).
    pub fn of(record: &'a ConsumerRecord, needs_headers: bool) -> Row<'a> {
        Row {
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            timestamp_ms: record.timestamp_ms(),
            headers: if needs_headers { record.headers().collect() } else { Vec::new() },
            key: Payload::default(),
            value: Payload::default(),
        }
    }

    pub fn payload(&self, root: Root) -> &Payload<'a> {
        if root == Root::Key { &self.key } else { &self.value }
    }

    pub fn visit(&self, path: &Path, visit: &mut Visitor<'_>) -> Result<(), Undecoded> {
        match (path.root, path.steps.first()) {
            (Root::Key | Root::Value, _) => return self.payload(path.root).visit(path, visit),
            (Root::Headers, Some(wanted)) => {
                for (_, value) in self.headers.iter().filter(|(name, _)| *name == wanted.as_bytes()) {
                    visit(&value.map_or(Value::Null, untyped), false);
                }
            }
            (Root::Headers, None) if self.headers.is_empty() => {}
            (Root::Headers, None) => {
                let headers = self.headers.iter();
                let members = headers
                    .map(|(name, value)| (String::from_utf8_lossy(name), value.map_or(Value::Null, untyped)));
                visit(&Value::Map(members.collect()), false);
            }
            (Root::Timestamp, _) if self.timestamp_ms == -1 => {}
            (Root::Timestamp, _) => {
                visit(&Value::Timestamp(Timestamp::new(self.timestamp_ms, Unit::Millis, true)), false)
            }
            (Root::Partition, _) => visit(&Value::Int(self.partition.into()), false),
            (Root::Offset, _) => visit(&Value::Int(self.offset), false),
            (Root::Topic, _) => visit(&Value::String(self.topic.into()), false),
        }
        Ok(())
    }

    pub fn has(&self, path: &Path) -> bool {
        let mut is_found = false;
        self.visit(path, &mut |_, _| is_found = true).is_ok() && is_found
    }
}

impl<'a> Payload<'a> {
    pub fn of(record: &'a ConsumerRecord, part: Part, view: &'a View<'_>) -> Payload<'a> {
        let mut payload = Payload::new(part.of(record).unwrap_or_default(), view);
        if matches!(payload.content, Content::Failed(_)) {
            // Binary data, and especially a binary key, may start like a schema id by chance.
            let has_schema = match (part, view) {
                (Part::Value, View::Typed(_)) => true,
                (Part::Key, View::Unavailable(RegistryError::Absent(_))) => false,
                (Part::Value, _) | (Part::Key, View::Unavailable(_)) => part.seems_encoded(record),
                (Part::Key, _) => false,
            };
            if !has_schema {
                (payload.content, payload.reader) = (Content::Raw, None);
            }
        }
        payload
    }

    pub fn new(bytes: &'a [u8], view: &'a View<'_>) -> Payload<'a> {
        let mut has_unknown_fields = false;
        let content = match view {
            View::Null => Content::Null,
            View::Plain(_) if starts_like_json(bytes) => {
                Value::parse_json(bytes).map_or(Content::Raw, Content::Decoded)
            }
            View::Plain(_) => Content::Raw,
            View::Typed(typed) => match typed.reader.read_noting_skips(typed.body) {
                Ok((value, has_skipped)) => {
                    has_unknown_fields = has_skipped;
                    Content::Decoded(value)
                }
                Err(error) => Content::Failed(format!("it does not match its schema: {error}")),
            },
            View::Undecodable(_) | View::Unavailable(_) => {
                view.value().map_or_else(Content::Failed, Content::Decoded)
            }
        };
        let (reader, body) =
            if let View::Typed(typed) = view { (Some(&*typed.reader), typed.body) } else { (None, bytes) };
        Payload { bytes, content, reader, has_unknown_fields, body }
    }

    /// Plain JSON with only the projected members. `None` if the data needs [`Payload::of`].
    pub fn projected(view: &View<'a>, projection: &Projection) -> Option<Payload<'a>> {
        let View::Plain(bytes) = *view else { return None };
        Some(Payload {
            bytes,
            content: Content::Decoded(projection.parse(bytes)?),
            reader: None,
            has_unknown_fields: false,
            body: bytes,
        })
    }

    pub fn is_protobuf(&self) -> bool {
        self.reader.is_some_and(|reader| reader.format() == SchemaType::Protobuf)
    }

    /// Whether dates and times may be stored as numbers.
    pub fn stores_counts(&self) -> bool {
        self.is_connect() || self.reader.is_some_and(|reader| reader.format() == SchemaType::Avro)
    }

    fn is_connect(&self) -> bool {
        self.reader.is_some_and(Reader::is_connect)
    }

    /// Why its fields cannot be read.
    pub fn problem(&self) -> String {
        match (&self.content, Value::parse_json(self.bytes)) {
            (Content::Failed(reason), _) => reason.clone(),
            (_, Err(error)) if starts_like_json(self.bytes) => error.to_string(),
            _ if untyped(self.bytes).as_str().is_some() => "it is text, not a JSON object".to_owned(),
            _ => "it is binary data without a known schema id".to_owned(),
        }
    }

    fn visit(&self, path: &Path, visit: &mut Visitor<'_>) -> Result<(), Undecoded> {
        match &self.content {
            Content::Null => {}
            Content::Decoded(value) if path.keeps_time_text && self.has_converted_time(value, path) => {
                self.visit_decoded(&Value::parse_json(self.body).map_err(|_| Undecoded)?, path, visit);
            }
            Content::Decoded(value) => self.visit_decoded(value, path, visit),
            Content::Raw if path.steps.is_empty() => visit(&untyped(self.bytes), false),
            // Some producers write these instead of a tombstone.
            Content::Raw if matches!(self.bytes, b"" | b"null") => {}
            Content::Pending | Content::Raw | Content::Failed(_) => return Err(Undecoded),
        }
        Ok(())
    }

    fn has_converted_time(&self, value: &Value<'_>, path: &Path) -> bool {
        let mut is_time = false;
        if self.reader.is_some_and(|reader| reader.format() == SchemaType::Json) {
            self.visit_decoded(value, path, &mut |value, _| is_time |= matches!(value, Value::Timestamp(_)));
        }
        is_time
    }

    /// Connect's JSON is decoded to its payload, but a path may also start at the envelope around that.
    /// If the payload has a field called `payload` or `schema`, only `--where` prefers the envelope.
    fn visit_decoded(&self, payload: &Value<'_>, path: &Path, visit: &mut Visitor<'_>) {
        let first = path
            .steps
            .first()
            .filter(|first| self.is_connect() && (path.is_simple || payload.get(first).is_none()));
        match first.map(String::as_str) {
            Some("payload") => walk(payload, &path.steps[1..], false, visit),
            Some("schema") => {
                walk(&Value::parse_json(self.bytes).unwrap_or(Value::Null), &path.steps, false, visit)
            }
            _ => walk(schemaless_payload(payload, path).unwrap_or(payload), &path.steps, false, visit),
        }
    }
}

/// The payload of a Connect envelope whose schema is null, unless the path starts at the envelope.
fn schemaless_payload<'v, 'a>(value: &'v Value<'a>, path: &Path) -> Option<&'v Value<'a>> {
    let is_envelope =
        matches!(value, Value::Map(members) if members.len() == 2) && value.get("schema")?.is_null();
    if is_envelope && value.get(path.steps.first()?).is_none() { value.get("payload") } else { None }
}

/// Other JSON, such as `17`, has no fields and is treated as text.
fn starts_like_json(bytes: &[u8]) -> bool {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
}

/// Binary numbers and Protobuf are often valid UTF-8, but then they contain control characters.
fn untyped(bytes: &[u8]) -> Value<'_> {
    const ESCAPE: u8 = 0x1b;
    let is_binary = |byte: &u8| *byte < b' ' && !matches!(*byte, b'\t' | b'\n' | b'\r' | ESCAPE);
    match str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().any(is_binary) => Value::String(text.into()),
        _ => Value::Bytes(bytes.into()),
    }
}
