//! Finds the subject and the id for a program's schema, and puts the id before each key or value.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_schema::limits::Steps;
use ottla_schema::wire::SchemaId;
use ottla_schema::{Policy, SchemaType};

use super::cache::Cache;
use super::{Failure, Parsed, Schema, SchemaRegistry};
use crate::registry::{Part, Reference, Registry, Source, references};
use crate::typed::EncodeError;

/// The subject under which an [`Encoder`] registers or looks up its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubjectName {
    /// `TOPIC-key` or `TOPIC-value`: Confluent's `TopicNameStrategy`.
    #[default]
    Topic,
    /// The full name of the Avro record or Protobuf message, or the `title` of the JSON Schema: `RecordNameStrategy`.
    Record,
    /// `TOPIC-RECORD`: `TopicRecordNameStrategy`.
    TopicRecord,
    /// This subject, for all topics. It may begin with a context, as in `:.eu:orders-value`.
    Fixed(String),
}

/// Gives what follows the prefix.
pub(super) type Write<T> = Box<dyn Fn(&T) -> Result<Vec<u8>, Failure> + Send + Sync>;
/// What a format makes of the program's schema, and of the subject's latest one if that is to be written.
type Prepare<T> = fn(Parsed, Option<Parsed>) -> Result<Write<T>, Failure>;
/// By topic.
type Targets<T> = Cache<(String, Part), Arc<Target<T>>>;

/// Encodes keys and values of the type `T` in Confluent's wire format.
///
/// It asks the registry once for a topic's keys and once for its values, and remembers up to 1,000 answers. Clones are cheap and share
/// them. The rule sets of schemas, such as for the encryption of fields, are not run.
#[must_use]
pub struct Encoder<T> {
    options: Arc<Options>,
    prepare: Prepare<T>,
    targets: Arc<Targets<T>>,
}

#[derive(Clone)]
struct Options {
    registry: Registry,
    kind: SchemaType,
    schema: Schema,
    /// Of Protobuf.
    message: Option<String>,
    subject: SubjectName,
    registers: bool,
    uses_latest: bool,
    normalizes: bool,
}

struct Target<T> {
    /// The id, and Protobuf's message indexes.
    prefix: Vec<u8>,
    write: Write<T>,
}

impl<T> Encoder<T> {
    pub(super) fn new(
        registry: &SchemaRegistry,
        kind: SchemaType,
        schema: Schema,
        message: Option<String>,
        prepare: Prepare<T>,
    ) -> Self {
        let (registry, subject) = (registry.0.clone(), SubjectName::Topic);
        let options = Options {
            registry,
            kind,
            schema,
            message,
            subject,
            registers: true,
            uses_latest: false,
            normalizes: false,
        };
        Encoder { options: options.into(), prepare, targets: Cache::new() }
    }

    /// Sets the subject name strategy; [`SubjectName::Topic`] by default.
    pub fn subject(self, name: SubjectName) -> Self {
        self.with(|options| options.subject = name)
    }

    /// Whether the schema is registered if the subject lacks it (`auto.register.schemas`), as it is by default. Otherwise that is an error.
    pub fn auto_register(self, is_on: bool) -> Self {
        self.with(|options| options.registers = is_on)
    }

    /// Registers nothing, and writes the version that is the subject's latest at the first record (`use.latest.version`); off by default.
    ///
    /// In Avro and Protobuf that version must be able to read the encoder's schema. Avro records are converted to it, and lose the fields
    /// that it lacks. JSON is validated against it.
    pub fn use_latest_version(self, is_on: bool) -> Self {
        self.with(|options| options.uses_latest = is_on)
    }

    /// Whether the registry normalizes the schema before it stores or compares it (`normalize.schemas`); off by default.
    pub fn normalize(self, is_on: bool) -> Self {
        self.with(|options| options.normalizes = is_on)
    }

    /// The bytes for [`Record::key`](crate::Record::key).
    ///
    /// # Errors
    /// If the key does not fit the schema, the schema is invalid or refused, or the registry does not answer.
    pub async fn encode_key(&self, topic: &str, key: &T) -> Result<Vec<u8>, EncodeError> {
        self.encode(topic, Part::Key, key).await
    }

    /// The bytes for [`Record::value`](crate::Record::value).
    ///
    /// # Errors
    /// As for [`Encoder::encode_key`].
    pub async fn encode_value(&self, topic: &str, value: &T) -> Result<Vec<u8>, EncodeError> {
        self.encode(topic, Part::Value, value).await
    }

    /// What was found with other options does not hold any more.
    fn with(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(Arc::make_mut(&mut self.options));
        Encoder { targets: Cache::new(), ..self }
    }

    async fn encode(&self, topic: &str, part: Part, value: &T) -> Result<Vec<u8>, EncodeError> {
        let target = self.targets.get((topic.to_owned(), part), || self.target(topic, part)).await;
        let bytes = target.and_then(|target| Ok([&target.prefix[..], &(target.write)(value)?].concat()));
        bytes.map_err(|failure| EncodeError { what: format!("a {} for {topic}", part.name()), failure })
    }

    async fn target(&self, topic: &str, part: Part) -> Result<Arc<Target<T>>, Failure> {
        let options = &*self.options;
        let own = options.schema.parse(options.kind, &options.registry, options.context()).await?;
        let subject = options.subject(topic, part, &own)?;
        let about = |failure: Failure| failure.about(format_args!("subject {subject}"));
        let (id, latest) = match options.uses_latest {
            true => Some(options.latest(&subject, &own).await.map_err(about)?).unzip(),
            false => (None, None),
        };
        let indexes = options.indexes(latest.as_ref().unwrap_or(&own))?;
        // First, so that a schema which cannot be written is not registered.
        let write = (self.prepare)(own, latest)?;
        let id = match id {
            Some(id) => id,
            None => options.find(&subject, &options.schema).await.map_err(about)?.0,
        };
        Ok(Arc::new(Target { prefix: SchemaId::Id(id).frame(&indexes), write }))
    }
}

impl Options {
    fn context(&self) -> &str {
        if let SubjectName::Fixed(subject) = &self.subject { references::context(subject) } else { "" }
    }

    fn indexes(&self, schema: &Parsed) -> Result<Vec<u8>, Failure> {
        self.message
            .as_ref()
            .map_or(Ok(Vec::new()), |name| schema.message_indexes(name).map_err(Failure::unusable))
    }

    fn subject(&self, topic: &str, part: Part, own: &Parsed) -> Result<String, Failure> {
        let record = || {
            let name = own.record_name(&self.indexes(own)?).map_err(Failure::unusable)?;
            name.ok_or_else(|| {
                Failure::unusable(
                    "the subject name strategy needs an Avro record, or a JSON Schema with a title",
                )
            })
        };
        match &self.subject {
            SubjectName::Topic => Ok(part.subject(topic)),
            SubjectName::Record => record(),
            SubjectName::TopicRecord => Ok(format!("{topic}-{}", record()?)),
            SubjectName::Fixed(subject) => Ok(subject.clone()),
        }
    }

    /// The id and the schema of the subject's latest version.
    async fn latest(&self, subject: &str, own: &Parsed) -> Result<(i32, Parsed), Failure> {
        let found = self.registry.version(subject, None, false).await?;
        let latest =
            references::parse(&self.registry, &found.source, references::context(&found.subject)).await?;
        // JSON is validated record by record instead.
        if (latest.kind(), own.kind()) != (SchemaType::Json, SchemaType::Json) {
            let reasons = latest.incompatibilities(own, Policy::Strict, &mut Steps::default());
            if let Some(reason) = reasons.map_err(Failure::unusable)?.first() {
                return Err(
                    Failure::unusable(reason).about("its latest version cannot read the encoder's schema")
                );
            }
        }
        Ok((found.id, latest))
    }

    /// Registers or looks up the schema after its imports, and returns its id and version.
    fn find<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a Schema,
    ) -> BoxFuture<'a, Result<(i32, i32), Failure>> {
        Box::pin(async move {
            let mut references = schema.references.clone();
            for (name, import) in &schema.imports {
                let found = self.find(&format!("{}{name}", self.context()), import).await;
                let (_, version) =
                    found.map_err(|failure| failure.about(format_args!("its import {name}")))?;
                references.push(Reference { name: name.clone(), subject: name.clone(), version });
            }
            let source = Source { kind: self.kind, text: schema.text.clone(), references };
            if self.registers {
                let registered = self.registry.register(subject, &source, self.normalizes).await?;
                return Ok((registered.id, registered.version));
            }
            let found = self.registry.look_up(subject, &source, self.normalizes).await?;
            Ok((found.id, found.version))
        })
    }
}

impl<T> Clone for Encoder<T> {
    fn clone(&self) -> Self {
        Encoder { options: self.options.clone(), prepare: self.prepare, targets: self.targets.clone() }
    }
}

impl<T> fmt::Debug for Encoder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoder")
            .field("format", &self.options.kind)
            .field("subject", &self.options.subject)
            .finish_non_exhaustive()
    }
}
