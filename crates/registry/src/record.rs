//! The records of the topic: written as Confluent's registry writes them, read also as Karapace and Redpanda do.

use std::fmt::Write as _;
use std::sync::Arc;

use ottla_schema::SchemaType;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::{Config, Mode};
use crate::definition::{Definition, Metadata, Reference, Source, Version};
use crate::lenient;
use crate::response::json;
use crate::rules::RuleSet;
use crate::subject::{Place, Subject};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// Why a record was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("its key is none of a schema registry")]
    Key,
    #[error("its value does not fit its key")]
    Value,
    #[error("its schema is neither Avro, Protobuf nor JSON Schema")]
    SchemaType,
    #[error("its key has the `seq` {0}, which is not its offset")]
    OutOfSequence(i64),
    #[error("it gives the id {0} to a second schema")]
    IdTaken(i32),
}

/// What a record is about, however its key is spelled. Contexts are subjects without a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(Place),
    Config(Subject),
    Mode(Subject),
    Context(Subject),
    DeleteSubject(Subject),
    ClearSubject(Subject),
    /// Other registries skip every NOOP, so those with a subject can keep what they have no record for.
    Noop(Option<Subject>),
}

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Schema(Version),
    Config(Subject, Box<Config>),
    Mode(Subject, Mode),
    Context(Subject),
    /// Softly, up to that version.
    DeleteSubject(Subject, i32),
    /// Forgets the soft-deleted versions of a subject or context.
    ClearSubject(Subject),
    /// The highest id that a context has given, for when compaction has removed the version that had it.
    HighestId(Subject, i32),
    Remove(Key),
}

#[derive(Deserialize)]
struct StoredKey {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
    /// Redpanda's writers race, and the one wins whose record lands where it expected.
    seq: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredSchema {
    id: i32,
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "lenient::or_default")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
    schema: String,
    deleted: Option<bool>,
}

#[derive(Serialize)]
struct NewSchema<'a> {
    #[serde(flatten)]
    place: &'a Place,
    id: i32,
    #[serde(flatten)]
    source: &'a Source,
    deleted: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredMode {
    mode: Mode,
}

#[derive(Serialize, Deserialize)]
struct StoredDeletion {
    /// Redpanda has none, and means all.
    version: Option<i32>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredHighestId {
    highest_id: i32,
}

#[derive(Serialize)]
struct OfSubject<'a, T> {
    #[serde(skip_serializing_if = "str::is_empty")]
    subject: &'a str,
    #[serde(flatten)]
    fields: T,
}

impl Key {
    /// Compaction compares these bytes, so they are Confluent's to the last.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let of = |subject: &Subject| match subject.as_str() {
            "" => String::new(),
            text => format!(r#","subject":{}"#, quote(text)),
        };
        let (keytype, fields, magic) = match self {
            Self::Schema(place) => {
                ("SCHEMA", format!(r#"{},"version":{}"#, of(&place.subject), place.version), 1)
            }
            Self::Config(subject) => ("CONFIG", of(subject), 0),
            Self::Mode(subject) => ("MODE", of(subject), 0),
            Self::Context(context) => ("CONTEXT", format!(",{}", context_fields(context)), 0),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", of(subject), 0),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", of(subject), 0),
            Self::Noop(None) => ("NOOP", String::new(), 0),
            Self::Noop(Some(context)) => {
                ("NOOP", format!(r#","subject":{}"#, quote(&format!(":{}:", context.context()))), 0)
            }
        };
        format!(r#"{{"keytype":"{keytype}"{fields},"magic":{magic}}}"#).into_bytes()
    }
}

impl Change {
    pub(crate) fn decode(offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<Self, Unreadable> {
        let stored: StoredKey = serde_json::from_slice(key).map_err(|_| Unreadable::Key)?;
        let subject = stored.subject.as_deref().map(Subject::parse);
        let key = match (stored.keytype.as_str(), subject, stored.version, stored.context) {
            ("SCHEMA", Some(subject), Some(version @ 1..), _) => Key::Schema(Place { subject, version }),
            ("CONFIG", subject, ..) => Key::Config(subject.unwrap_or_default()),
            ("MODE", subject, ..) => Key::Mode(subject.unwrap_or_default()),
            ("CONTEXT", _, _, Some(context)) => Key::Context(Subject::of_context(&context)),
            ("DELETE_SUBJECT", Some(subject), ..) => Key::DeleteSubject(subject),
            ("CLEAR_SUBJECT", subject, ..) => Key::ClearSubject(subject.unwrap_or_default()),
            ("NOOP", subject, ..) => Key::Noop(subject),
            _ => return Err(Unreadable::Key),
        };
        // Karapace deletes with an empty value. Redpanda's tombstones repeat the `seq` of what they delete.
        let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(Self::Remove(key)) };
        if let Some(seq) = stored.seq.filter(|seq| *seq != offset) {
            return Err(Unreadable::OutOfSequence(seq));
        }
        Ok(match key {
            Key::Schema(place) => Self::of_schema(place, read(value)?)?,
            Key::Config(subject) => Self::Config(subject, read(value)?),
            Key::Mode(subject) => Self::Mode(subject, read::<StoredMode>(value)?.mode),
            Key::Context(context) => Self::Context(context),
            Key::DeleteSubject(subject) => {
                Self::DeleteSubject(subject, read::<StoredDeletion>(value)?.version.unwrap_or(i32::MAX))
            }
            Key::ClearSubject(subject) => Self::ClearSubject(subject),
            Key::Noop(Some(context)) => Self::HighestId(context, read::<StoredHighestId>(value)?.highest_id),
            Key::Noop(None) => Self::Remove(key),
        })
    }

    fn of_schema(place: Place, stored: StoredSchema) -> Result<Self, Unreadable> {
        let StoredSchema { id, schema_type, references, metadata, rule_set, schema: text, deleted } = stored;
        let kind = schema_type.as_deref().map_or(Some(SchemaType::Avro), SchemaType::from_name);
        let kind = kind.ok_or(Unreadable::SchemaType)?;
        let definition = Arc::new(Definition::new(Source { kind, references, metadata, rule_set, text }));
        Ok(Self::Schema(Version { place, id, is_deleted: deleted.unwrap_or(false), definition }))
    }

    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Schema(version) => Key::Schema(version.place.clone()),
            Self::Config(subject, _) => Key::Config(subject.clone()),
            Self::Mode(subject, _) => Key::Mode(subject.clone()),
            Self::Context(context) => Key::Context(context.clone()),
            Self::DeleteSubject(subject, _) => Key::DeleteSubject(subject.clone()),
            Self::ClearSubject(subject) => Key::ClearSubject(subject.clone()),
            Self::HighestId(context, _) => Key::Noop(Some(context.clone())),
            Self::Remove(key) => key.clone(),
        }
    }

    pub(crate) fn encode(&self) -> Record {
        fn of(subject: &Subject, fields: impl Serialize) -> Option<String> {
            Some(json(&OfSubject { subject: subject.as_str(), fields }))
        }
        let value = match self {
            Self::Schema(version @ Version { place, id, is_deleted, .. }) => {
                Some(json(&NewSchema { place, id: *id, source: version.source(), deleted: *is_deleted }))
            }
            Self::Config(subject, config) => of(subject, config),
            Self::Mode(subject, mode) => of(subject, StoredMode { mode: *mode }),
            Self::Context(context) => Some(format!("{{{}}}", context_fields(context))),
            Self::DeleteSubject(subject, version) => of(subject, StoredDeletion { version: Some(*version) }),
            Self::ClearSubject(subject) => of(subject, ()),
            Self::HighestId(_, id) => Some(json(&StoredHighestId { highest_id: *id })),
            Self::Remove(_) => None,
        };
        Record { key: self.key().encode(), value: value.map(String::into_bytes) }
    }
}

/// The subject and id of a version, however little else of its record is understood.
pub(crate) fn claimed_id(key: &[u8], value: Option<&[u8]>) -> Option<(Subject, i32)> {
    #[derive(Deserialize)]
    struct StoredId {
        id: i32,
    }
    let key = read::<StoredKey>(key).ok().filter(|key| key.keytype == "SCHEMA")?;
    Some((Subject::parse(&key.subject?), read::<StoredId>(value?).ok()?.id))
}

fn read<T: DeserializeOwned>(value: &[u8]) -> Result<T, Unreadable> {
    serde_json::from_slice(value).map_err(|_| Unreadable::Value)
}

fn context_fields(context: &Subject) -> String {
    format!(r#""tenant":"default","context":{}"#, quote(context.context()))
}

/// Java's Jackson escapes the characters that take two units of UTF-16.
fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    for character in json(&text).chars() {
        match character.encode_utf16(&mut [0; 2]) {
            [high, low] => write!(quoted, "\\u{high:04X}\\u{low:04X}").expect("a string takes any text"),
            _ => quoted.push(character),
        }
    }
    quoted
}
