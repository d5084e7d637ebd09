//! Finds the schema that a key or value names, and hands the rest to its format.

use std::fmt;
use std::sync::Arc;

use ottla_schema::SchemaType;
use ottla_schema::wire::SchemaId;

use super::cache::Cache;
use super::{Failure, Parsed, Schema, SchemaRegistry};
use crate::ConsumerRecord;
use crate::registry::{Part, Registry, RegistryError, named, references};
use crate::typed::DecodeError;

/// Reads what follows the id.
pub(super) type Read<T> = Arc<dyn Fn(&[u8]) -> Result<T, Failure> + Send + Sync>;
/// What a format makes of a writer's schema, and of the program's if it has one.
type Prepare<T> = Box<dyn Fn(Parsed, Option<Parsed>) -> Result<Read<T>, Failure> + Send + Sync>;

/// Decodes keys and values in Confluent's wire format as the type `T`. The id or GUID of their schema is in their first bytes, or in the
/// header `__key_schema_id` or `__value_schema_id`.
///
/// It asks the registry once for each schema of a topic, however many records wait for it, and remembers up to 1,000 answers; a refusal
/// for 5 seconds. Clones are cheap and share them.
#[must_use]
pub struct Decoder<T>(Arc<Shared<T>>);

struct Shared<T> {
    registry: Registry,
    kind: SchemaType,
    own: Option<Schema>,
    prepare: Prepare<T>,
    /// The topic and the part tell the registry in which context an id is meant.
    readers: Arc<Cache<(SchemaId, String, Part), Read<T>>>,
}

impl<T> Decoder<T> {
    pub(super) fn new(
        registry: &SchemaRegistry,
        kind: SchemaType,
        own: Option<Schema>,
        prepare: Prepare<T>,
    ) -> Self {
        Decoder(Arc::new(Shared { registry: registry.0.clone(), kind, own, prepare, readers: Cache::new() }))
    }

    /// The record's key; `None` if it has none.
    ///
    /// # Errors
    /// If the record is [bad](DecodeError::is_bad_record), a schema is invalid, or the registry refuses or does not answer.
    pub async fn decode_key(&self, record: &ConsumerRecord) -> Result<Option<T>, DecodeError> {
        self.decode(record, Part::Key).await
    }

    /// The record's value; `None` for a tombstone.
    ///
    /// # Errors
    /// As for [`Decoder::decode_key`].
    pub async fn decode_value(&self, record: &ConsumerRecord) -> Result<Option<T>, DecodeError> {
        self.decode(record, Part::Value).await
    }

    async fn decode(&self, record: &ConsumerRecord, part: Part) -> Result<Option<T>, DecodeError> {
        let error = |failure| DecodeError::new(record, part.name(), failure);
        let Some(payload) = part.of(record) else { return Ok(None) };
        let Some((id, body)) = named(part.header_of(record), payload) else {
            return Err(error(Failure::bad_record(
                "it names no schema, so it is not in Confluent's wire format",
            )));
        };
        let topic = record.topic();
        let read =
            self.0.readers.get((id, topic.to_owned(), part), || self.reader(id, part.subject(topic))).await;
        read.and_then(|read| read(&body))
            .map(Some)
            .map_err(|failure| error(failure.about(format_args!("schema {id}"))))
    }

    async fn reader(&self, id: SchemaId, subject: String) -> Result<Read<T>, Failure> {
        let Shared { registry, kind, own, prepare, .. } = &*self.0;
        let source = match registry.source(id, Some(&subject)).await {
            // Either the URL is wrong, which is not the record's fault, or this registry has no GUIDs.
            Err(RegistryError::Refused { code: 404, .. }) if matches!(id, SchemaId::Guid(_)) => {
                registry.reach().await?;
                return Err(Failure::bad_record("the registry does not know GUIDs"));
            }
            Err(error @ RegistryError::Refused { code: 40400..40500, .. }) => {
                return Err(Failure::bad_record(error));
            }
            source => source?,
        };
        if source.kind != *kind {
            return Err(Failure::bad_record(format!("it is {}, not {}", source.kind.name(), kind.name())));
        }
        let (writer, _) = references::parse_found(registry, &source, id, &subject).await?;
        let Some(own) = own else { return prepare(writer, None) };
        let own =
            own.parse(*kind, registry, "").await.map_err(|failure| failure.about("the decoder's schema"))?;
        prepare(writer, Some(own))
    }
}

impl<T> Clone for Decoder<T> {
    fn clone(&self) -> Self {
        Decoder(self.0.clone())
    }
}

impl<T> fmt::Debug for Decoder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").field("format", &self.0.kind).finish_non_exhaustive()
    }
}
