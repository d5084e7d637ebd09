//! One interface for the three formats.

use std::fmt;

use crate::limits::{self, Steps};
use crate::{DecimalForm, Flaw, avro, json_schema, protobuf};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaType {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// As the REST API spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// In plain words. The caller says which schema or record they are about.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The schema is none, or the record does not fit it.
    #[error("{0}")]
    Invalid(String),
    /// It is beyond one of the [`limits`].
    #[error("{0}")]
    Limit(String),
}

/// A schema that another refers to by `name`: a type's full name in Avro, a file's in Protobuf, a URL in JSON Schema.
#[derive(Clone, Copy, Debug)]
pub struct Import<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

/// Why a reader cannot read all that a writer may write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The field, as people would name it: `Order.items.price`. Empty for the whole schema.
    pub path: String,
    /// It calls the two "the reader" and "the writer", since either may be the new one.
    pub reason: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(&self.reason)
        } else {
            write!(f, "{}: {}", self.path, self.reason)
        }
    }
}

/// The registry's `compatibilityPolicy`, which matters to JSON Schema alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    /// An open object may gain and lose properties.
    Lenient,
}

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema(pub(crate) Format);

#[derive(Debug)]
pub(crate) enum Format {
    Avro(Box<avro::Schema>),
    Json(Box<json_schema::Schema>),
    Protobuf(Box<protobuf::Schema>),
}

impl Schema {
    /// `imports` are all that it refers to, directly or not, each once and after those that it refers to itself.
    pub fn parse(kind: SchemaType, text: &str, imports: &[Import<'_>]) -> Result<Self, Error> {
        let total = text.len() + imports.iter().map(|import| import.text.len()).sum::<usize>();
        for (size, limit, what) in [
            (text.len(), limits::SCHEMA_BYTES, "bytes"),
            (total, limits::TOTAL_BYTES, "bytes with its references"),
            (imports.len(), limits::REFERENCES, "references"),
        ] {
            if size > limit {
                return Err(Error::Limit(format!("it has {size} {what}, and may have {limit}")));
            }
        }
        Ok(Self(match kind {
            SchemaType::Avro => Format::Avro(avro::Schema::parse(text, imports)?.into()),
            SchemaType::Json => Format::Json(json_schema::Schema::parse(text, imports)?.into()),
            SchemaType::Protobuf => Format::Protobuf(protobuf::Schema::parse(text, imports)?.into()),
        }))
    }

    pub fn kind(&self) -> SchemaType {
        match self.0 {
            Format::Avro(_) => SchemaType::Avro,
            Format::Json(_) => SchemaType::Json,
            Format::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// What a schema must satisfy to be registered, beyond being parsed. One that is stored already need not.
    pub fn check_new(&self) -> Result<(), Error> {
        match &self.0 {
            Format::Avro(schema) => schema.check_new(),
            Format::Json(schema) => schema.check_new(),
            Format::Protobuf(schema) => schema.check_new(),
        }
    }

    /// All that [`Self::check_new`] has against the names and defaults of an Avro schema, or the patterns of a JSON Schema that cannot
    /// be evaluated. Whatever else it has against a JSON Schema is the error.
    pub fn flaws(&self) -> Result<Vec<Flaw>, Error> {
        match &self.0 {
            Format::Avro(schema) => schema.flaws(),
            Format::Json(schema) => schema.flaws(),
            Format::Protobuf(_) => Ok(Vec::new()),
        }
    }

    /// The files that its own text imports or names in a `$ref`, except for built-in ones.
    pub fn imported_files(&self) -> Vec<String> {
        match &self.0 {
            Format::Avro(_) => Vec::new(),
            Format::Json(schema) => schema.imported_files(),
            Format::Protobuf(schema) => schema.imported_files(),
        }
    }

    /// Checks that the types of all fields are defined, also within imports. Avro's parser does so itself.
    pub fn check_references(&self) -> Result<(), Error> {
        match &self.0 {
            Format::Avro(_) => Ok(()),
            Format::Json(schema) => schema.check_references(),
            Format::Protobuf(schema) => schema.check_references(),
        }
    }

    /// The full names of the top-level Protobuf messages that no other uses, or of all if each is used.
    pub fn root_messages(&self) -> Vec<String> {
        self.protobuf().map(protobuf::Schema::root_messages).unwrap_or_default()
    }

    /// A text that is the same for two Protobuf schemas only if each message has the same indexes in both.
    pub fn message_layout(&self) -> String {
        match &self.0 {
            Format::Protobuf(schema) => schema.message_layout(),
            Format::Avro(_) | Format::Json(_) => String::new(),
        }
    }

    /// What protoc demands of numbers, names and types. Registries do not, and for the other formats there is nothing to add.
    pub fn check_compiles(&self) -> Result<(), Error> {
        match &self.0 {
            Format::Avro(_) | Format::Json(_) => Ok(()),
            Format::Protobuf(schema) => schema.check_compiles(),
        }
    }

    /// The text that the registry stores.
    pub fn canonical_text(&self) -> String {
        match &self.0 {
            Format::Avro(schema) => schema.canonical_text(),
            Format::Json(schema) => schema.canonical_text(),
            Format::Protobuf(schema) => schema.canonical_text(),
        }
    }

    /// The text that the registry stores with `normalize`.
    pub fn normalized_text(&self) -> String {
        match &self.0 {
            Format::Avro(schema) => schema.normalized_text(),
            Format::Json(schema) => schema.normalized_text(),
            Format::Protobuf(schema) => schema.normalized_text(),
        }
    }

    /// The text for the REST API's `format`, if that means something for this type of schema.
    pub fn formatted_text(&self, format: &str) -> Result<Option<String>, Error> {
        match &self.0 {
            Format::Avro(schema) => schema.formatted_text(format),
            Format::Json(_) => Ok(None),
            Format::Protobuf(schema) => schema.formatted_text(format),
        }
    }

    /// What keeps a reader with this schema from reading records of `writer`. A new schema is backward compatible if it is such a reader
    /// for the old one, and forward compatible if it is such a writer.
    pub fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, Error> {
        match (&self.0, &writer.0) {
            (Format::Avro(reader), Format::Avro(writer)) => reader.incompatibilities(writer, steps),
            (Format::Json(reader), Format::Json(writer)) => reader.incompatibilities(writer, policy, steps),
            (Format::Protobuf(reader), Format::Protobuf(writer)) => reader.incompatibilities(writer, steps),
            _ => {
                let reason =
                    format!("the reader is {} and the writer {}", self.kind().name(), writer.kind().name());
                Ok(vec![Incompatibility { path: String::new(), reason }])
            }
        }
    }

    /// The full name by which the record name strategies know the record with this `body`: what follows the schema's id, so in Protobuf the
    /// message indexes first.
    pub fn record_name(&self, body: &[u8]) -> Result<Option<String>, Error> {
        match &self.0 {
            Format::Avro(schema) => Ok(schema.record_name()),
            Format::Json(schema) => Ok(schema.record_name()),
            Format::Protobuf(schema) => schema.record_name(body).map(Some),
        }
    }

    /// What a body begins with if it is the Protobuf message of this name.
    pub fn message_indexes(&self, message: &str) -> Result<Vec<u8>, Error> {
        self.protobuf()?.message_indexes(message)
    }

    /// The full name of a body's Protobuf message, and what follows its indexes.
    pub fn split_message<'a>(&self, body: &'a [u8]) -> Result<(String, &'a [u8]), Error> {
        self.protobuf()?.split_message(body)
    }

    fn protobuf(&self) -> Result<&protobuf::Schema, Error> {
        match &self.0 {
            Format::Protobuf(schema) => Ok(schema),
            Format::Avro(_) | Format::Json(_) => Err(Error::Invalid("only Protobuf has messages".to_owned())),
        }
    }

    /// Whether the whole schema is Avro's `bytes`, whose body lacks the length that Avro itself writes.
    pub fn is_bare_bytes(&self) -> bool {
        matches!(&self.0, Format::Avro(schema) if schema.is_bare_bytes())
    }

    /// Validates an Avro record of `writer`, and rewrites it as one of this schema. Of the logical types, only decimals are converted: to
    /// another scale or precision, if that holds the value exactly.
    pub fn resolve(&self, writer: &Self, body: &[u8]) -> Result<Vec<u8>, Error> {
        match (&self.0, &writer.0) {
            (Format::Avro(reader), Format::Avro(writer)) => reader.resolve(writer, body),
            _ => Err(Error::Invalid("only Avro has schema resolution".to_owned())),
        }
    }

    /// Rewrites a valid Avro record with another form of each decimal.
    pub fn with_decimals_as(&self, body: &[u8], form: DecimalForm) -> Result<Vec<u8>, Error> {
        match &self.0 {
            Format::Avro(schema) => schema.with_decimals_as(body, form),
            Format::Json(_) | Format::Protobuf(_) => Err(Error::Invalid("only Avro has decimals".to_owned())),
        }
    }

    /// Whether all of `body` is one record of this schema.
    pub fn validate(&self, body: &[u8]) -> Result<(), Error> {
        match &self.0 {
            Format::Avro(schema) => schema.validate(body),
            Format::Json(schema) => schema.validate(body),
            Format::Protobuf(schema) => schema.validate(body),
        }
    }

    /// The record as compact JSON, which [`Self::encode`] takes back. Records of JSON Schema need only be JSON.
    pub fn decode(&self, body: &[u8]) -> Result<String, Error> {
        match &self.0 {
            Format::Avro(schema) => schema.decode(body),
            Format::Json(_) => json_schema::decode(body),
            Format::Protobuf(schema) => schema.decode(body),
        }
    }

    /// The body of a record, from JSON. `message` names one of a Protobuf file's messages; without it, that is the first.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Error> {
        match &self.0 {
            Format::Protobuf(schema) => schema.encode(json, message),
            _ if message.is_some() => {
                Err(Error::Invalid("only Protobuf has messages to choose from".to_owned()))
            }
            Format::Avro(schema) => schema.encode(json),
            Format::Json(schema) => schema.encode(json),
        }
    }
}
