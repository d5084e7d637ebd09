//! Decodes keys and values to JSON or to typed values, and caches the registry's responses.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ottla_client_sdk::ConsumerRecord;
use ottla_client_sdk::registry::{is_likely, named, references};
use ottla_schema::typed::{Envelopes, Reader, Readers};

use super::{Part, Registry, RegistryError, SchemaFile, SchemaId, SchemaType, Typed, View};

/// Of schemas, and again of misses.
const ENTRIES_MAX: usize = 4096;
/// Of the schemas' texts.
const BYTES_MAX: usize = 16 << 20;
const MISS_AGE_MAX: Duration = Duration::from_secs(30);
/// How long a registry that has failed is left alone.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);
/// One in 128 random values seems to name a schema, each time another one. After so many misses in a topic's keys or values, only
/// [likely](is_likely) ids are asked for, until the misses are forgotten.
const UNLIKELY_MISSES_MAX: usize = 20;

#[derive(Clone, Debug)]
pub enum Decoded {
    /// It names no schema.
    Plain,
    Json {
        id: SchemaId,
        kind: SchemaType,
        json: String,
    },
    /// The schema cannot be had. If it is not found, the bytes may only happen to begin like an id.
    Unknown {
        id: SchemaId,
        error: RegistryError,
    },
    Unfit {
        id: SchemaId,
        reason: String,
    },
    /// It was decoded with the [`SchemaFile`].
    File {
        kind: SchemaType,
        json: String,
    },
    UnfitForFile {
        reason: String,
    },
}

impl Decoded {
    pub fn json(&self) -> Option<&str> {
        if let Decoded::Json { json, .. } | Decoded::File { json, .. } = self { Some(json) } else { None }
    }

    /// Why it is not decoded, although it names a schema.
    pub fn problem(&self) -> Option<String> {
        match self {
            Decoded::Plain | Decoded::Json { .. } | Decoded::File { .. } => None,
            Decoded::UnfitForFile { reason } => Some(format!("it does not match the schema file: {reason}")),
            Decoded::Unknown { id, error } => Some(about_schema(*id, error.to_string())),
            Decoded::Unfit { id, reason } => Some(format!("it does not match schema {id}: {reason}")),
        }
    }
}

/// It keeps what its registry's user may read, so users must not share one. Clones share their caches.
#[derive(Clone)]
pub struct Decoder {
    registry: Arc<Registry>,
    cache: Arc<Mutex<Cache>>,
    envelopes: Arc<Envelopes>,
    file: Option<SchemaFile>,
    is_exhaustive: bool,
}

/// The registered schema that was last found for the keys, or for the values, of one topic.
#[derive(Default)]
pub struct RecentSchema {
    /// The schema id and any message indexes.
    prefix: Vec<u8>,
    reader: Option<Arc<Reader>>,
}

/// An id, and the subject that tells its context.
type Key = (SchemaId, String);

struct Cached {
    readers: Arc<Readers>,
    /// The size of the schema's texts.
    bytes: usize,
    is_stale: bool,
}

#[derive(Default)]
struct Cache {
    schemas: HashMap<Key, Cached>,
    bytes: usize,
    misses: HashMap<Key, RegistryError>,
    /// By subject.
    unlikely_misses: HashMap<String, usize>,
    /// When the first of the misses was noted. They are forgotten together.
    misses_since: Option<Instant>,
    failure: Option<(Instant, RegistryError)>,
}

impl Decoder {
    pub fn new(registry: Registry) -> Decoder {
        Decoder {
            registry: Arc::new(registry),
            cache: Arc::default(),
            envelopes: Arc::default(),
            file: None,
            is_exhaustive: false,
        }
    }

    /// Sets the schema of values that have no schema id. It does not apply to keys.
    pub fn with_file(self, file: Option<SchemaFile>) -> Decoder {
        Decoder { file, ..self }
    }

    /// Makes views look up the schema id of every value, however many unlikely ones were not found before.
    pub fn exhaustive(self, is_exhaustive: bool) -> Decoder {
        Decoder { is_exhaustive, ..self }
    }

    /// Has the schemas of a topic looked up again. Missing ones may have been registered since, and a restored
    /// registry may have given known ids to other schemas. A schema that the registry no longer has is kept.
    pub fn refresh(&self, topic: &str) {
        let (subjects, mut cache) = ([Part::Key, Part::Value].map(|part| part.subject(topic)), self.cache());
        for ((_, subject), cached) in &mut cache.schemas {
            cached.is_stale |= subjects.contains(subject);
        }
        cache.misses.retain(|(_, subject), _| !subjects.contains(subject));
        cache.unlikely_misses.retain(|subject, _| !subjects.contains(subject));
    }

    /// Finds the schema of a key or value. It waits only if that schema is not cached.
    pub async fn view<'r>(&self, record: &'r ConsumerRecord, part: Part) -> View<'r> {
        self.view_of(record.topic(), part, part.header_of(record), part.of(record)).await
    }

    /// `header` is the same as for [`Self::decode`].
    pub async fn view_of<'r>(
        &self,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        payload: Option<&'r [u8]>,
    ) -> View<'r> {
        let Some(payload) = payload else { return View::Null };
        if let Some(file) = self.file_for(topic, part, header, payload).await {
            return View::Typed(Typed { reader: file.reader().clone(), body: payload });
        }
        let Some((id, body)) = named(header, payload) else {
            return match self.envelopes.open(payload) {
                Some((reader, body)) => View::Typed(Typed { reader, body }),
                None => View::Plain(payload),
            };
        };
        let is_likely = header.is_some() || is_likely(id);
        let must_look_up = is_likely || (self.is_exhaustive && part == Part::Value);
        let reason = match self.schema((id, part.subject(topic)), must_look_up).await {
            Ok(readers) => match readers.select(&body) {
                Ok((reader, rest)) if rest.len() <= payload.len() => {
                    return View::Typed(Typed { reader, body: &payload[payload.len() - rest.len()..] });
                }
                Ok(_) => format!("the header {} is too long", part.header()),
                Err(error) => error.to_string(),
            },
            Err(error) if self.blames_file(part, header, &error) => {
                return View::Undecodable(format!(
                    "it matches neither the schema file nor schema {id}: {error}"
                ));
            }
            // Binary data may begin like an id by chance.
            Err(RegistryError::Absent(_) | RegistryError::Refused { status: 404, .. }) if !is_likely => {
                return View::Plain(payload);
            }
            // A 404 without an error code of the registry comes from a proxy or a wrong URL.
            Err(RegistryError::Refused { status: 404, code, message }) if code != 404 => message,
            Err(RegistryError::Unusable(reason)) => reason,
            Err(error) => return View::Unavailable(error),
        };
        View::Undecodable(about_schema(id, reason))
    }

    /// Returns the same as [`Self::view_of`], but skips the shared caches while the schema stays the same.
    pub async fn view_next<'r>(
        &self,
        recent: &mut RecentSchema,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        payload: Option<&'r [u8]>,
    ) -> View<'r> {
        // With a header or a schema file, the first bytes alone do not determine the schema.
        let framed = payload.filter(|_| header.is_none() && self.file.is_none());
        if let Some(reader) = &recent.reader
            && let Some(body) = framed.and_then(|bytes| bytes.strip_prefix(&recent.prefix[..]))
        {
            return View::Typed(Typed { reader: reader.clone(), body });
        }
        let view = self.view_of(topic, part, header, payload).await;
        if let (View::Typed(typed), Some(bytes)) = (&view, framed)
            && named(None, bytes).is_some()
        {
            bytes[..bytes.len() - typed.body.len()].clone_into(&mut recent.prefix);
            recent.reader = Some(typed.reader.clone());
        }
        view
    }

    /// A part that is null is [`Decoded::Plain`].
    pub async fn decode_part(&self, record: &ConsumerRecord, part: Part) -> Decoded {
        match part.of(record) {
            Some(payload) => self.decode(record.topic(), part, part.header_of(record), payload).await,
            None => Decoded::Plain,
        }
    }

    /// `header` is the value of the record's last one that is named [`Part::header`].
    pub async fn decode(&self, topic: &str, part: Part, header: Option<&[u8]>, payload: &[u8]) -> Decoded {
        if let Some(file) = self.file_for(topic, part, header, payload).await {
            return file.decode(payload);
        }
        let Some((id, body)) = named(header, payload) else { return Decoded::Plain };
        match self.schema((id, part.subject(topic)), header.is_some() || is_likely(id)).await {
            Ok(readers) => match readers.schema().decode(&body) {
                Ok(json) => Decoded::Json { id, kind: readers.schema().kind(), json },
                Err(error) => Decoded::Unfit { id, reason: error.to_string() },
            },
            Err(error) if self.blames_file(part, header, &error) => {
                Decoded::UnfitForFile { reason: format!("it may have the schema id {id}: {error}") }
            }
            Err(error) => Decoded::Unknown { id, error },
        }
    }

    /// A payload with `json` in place of this one: of the same schema and Protobuf message, and for the same `header`.
    ///
    /// # Errors
    /// A text that says what does not fit, or why the schema cannot be had.
    pub async fn encode_like(
        &self,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        payload: &[u8],
        json: &str,
    ) -> Result<Vec<u8>, String> {
        let (id, old) = named(header, payload).ok_or("it has no schema id")?;
        let readers =
            self.schema((id, part.subject(topic)), true).await.map_err(|error| error.to_string())?;
        let schema = readers.schema();
        let message = match schema.kind() {
            SchemaType::Protobuf => schema.record_name(&old),
            SchemaType::Avro | SchemaType::Json => Ok(None),
        };
        let body = message
            .and_then(|message| schema.encode(json, message.as_deref()))
            .map_err(|error| error.to_string())?;
        Ok(match header {
            None => id.frame(&body),
            Some(_) if old.len() > payload.len() => without_indexes(&body).to_vec(),
            Some(_) => body,
        })
    }

    /// An Avro record that begins with nulls looks as if it had a schema id. The file decodes such a value
    /// only if the registry is known to have no matching schema.
    async fn file_for(
        &self,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        payload: &[u8],
    ) -> Option<&SchemaFile> {
        let file = self.file.as_ref().filter(|_| part == Part::Value && header.is_none())?;
        let Some((id, body)) = named(None, payload) else {
            return Some(file);
        };
        file.reader().read(payload).ok()?;
        let has_no_id = match self.schema((id, part.subject(topic)), is_likely(id)).await {
            Ok(readers) => readers.schema().decode(&body).is_err(),
            // Older registries have no route for GUIDs.
            Err(error) if error.is_not_found() && matches!(id, SchemaId::Guid(_)) => true,
            Err(_) if !is_likely(id) && !self.is_exhaustive => true,
            Err(error) => self.blames_file(part, header, &error),
        };
        has_no_id.then_some(file)
    }

    /// Whether a value that the schema file could not decode may only have looked as if it had a schema id.
    fn blames_file(&self, part: Part, header: Option<&[u8]>, error: &RegistryError) -> bool {
        let is_unknown = match error {
            // A 404 from a proxy or a wrong URL says nothing about the id.
            RegistryError::Refused { status: 404, code, .. } => *code != 404,
            error => matches!(error, RegistryError::Absent(_)),
        };
        is_unknown && self.file.is_some() && part == Part::Value && header.is_none()
    }

    async fn schema(&self, key: Key, is_likely: bool) -> Result<Arc<Readers>, RegistryError> {
        let known = self.cache().get(&key, is_likely, Instant::now());
        if let Some(known) = known {
            return known;
        }
        let fetched = Box::pin(self.fetch(&key)).await;
        self.cache().put(key, is_likely, &fetched, Instant::now())
    }

    async fn fetch(&self, (id, subject): &Key) -> Result<(Arc<Readers>, usize), RegistryError> {
        let source = self.registry.source(*id, Some(subject)).await?;
        let (schema, bytes) = references::parse_found(&self.registry, &source, *id, subject).await?;
        Ok((Arc::new(Readers::new(schema)), bytes))
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cache {
    /// `None` if the registry has to be asked.
    fn get(
        &mut self,
        key: &Key,
        is_likely: bool,
        now: Instant,
    ) -> Option<Result<Arc<Readers>, RegistryError>> {
        let cached = self.schemas.get(key);
        if let Some(cached) = cached.filter(|cached| !cached.is_stale) {
            return Some(Ok(cached.readers.clone()));
        }
        let is_likely = is_likely || cached.is_some();
        if self.misses_since.is_some_and(|since| now >= since + MISS_AGE_MAX)
            || self.misses.len() >= ENTRIES_MAX
        {
            (self.misses, self.unlikely_misses, self.misses_since) = Default::default();
        }
        let failure = self.failure.as_ref().filter(|(at, _)| now < *at + FAILURE_AGE_MAX);
        if let Some(error) = self.misses.get(key).or(failure.map(|(_, error)| error)) {
            return Some(Err(error.clone()));
        }
        let is_vain =
            !is_likely && self.unlikely_misses.get(&key.1).is_some_and(|count| *count >= UNLIKELY_MISSES_MAX);
        is_vain.then(|| {
            let message =
                "not looked up, because similar schema ids were not found in the registry".to_owned();
            Err(RegistryError::Refused { status: 404, code: 40403, message })
        })
    }

    /// Returns the schema to use.
    fn put(
        &mut self,
        key: Key,
        is_likely: bool,
        fetched: &Result<(Arc<Readers>, usize), RegistryError>,
        now: Instant,
    ) -> Result<Arc<Readers>, RegistryError> {
        if fetched.as_ref().is_err_and(RegistryError::is_not_found)
            && let Some(cached) = self.schemas.get_mut(&key)
        {
            cached.is_stale = false;
            return Ok(cached.readers.clone());
        }
        match fetched {
            Ok((schema, bytes)) => {
                // The order of a hash map is as good as random.
                while (self.schemas.len() >= ENTRIES_MAX || self.bytes + bytes > BYTES_MAX)
                    && let Some(other) = self.schemas.keys().next().cloned()
                {
                    self.bytes -= self.schemas.remove(&other).map_or(0, |old| old.bytes);
                }
                self.bytes += bytes;
                let cached = Cached { readers: schema.clone(), bytes: *bytes, is_stale: false };
                self.bytes -= self.schemas.insert(key, cached).map_or(0, |old| old.bytes);
            }
            Err(error) if error.is_general() => self.failure = Some((now, error.clone())),
            Err(error) => {
                self.misses_since.get_or_insert(now);
                *self.unlikely_misses.entry(key.1.clone()).or_default() += usize::from(!is_likely);
                self.misses.insert(key, error.clone());
            }
        }
        fetched.clone().map(|(schema, _)| schema)
    }
}

/// Names the schema, unless the registry's message already begins with it.
fn about_schema(id: SchemaId, reason: String) -> String {
    let is_named = reason.to_ascii_lowercase().starts_with(&format!("schema {id} "));
    if is_named { reason } else { format!("schema {id}: {reason}") }
}

/// A Protobuf body that we have written, without the varints that count and list its message indexes.
fn without_indexes(body: &[u8]) -> &[u8] {
    let mut ends = body.iter().enumerate().filter(|(_, byte)| **byte < 0x80).map(|(at, _)| at + 1).peekable();
    let count = &body[..ends.peek().copied().unwrap_or(0)];
    let count = count.iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f)) / 2;
    ends.nth(count).map_or(&[], |end| &body[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: i32) -> Key {
        (SchemaId::Id(id), "t-value".to_owned())
    }

    #[test]
    fn misses_and_failures_are_remembered_for_a_while() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let miss = Err(RegistryError::Refused { status: 404, code: 40403, message: String::new() });
        for id in 0..UNLIKELY_MISSES_MAX as i32 {
            assert!(cache.get(&key(id), false, now).is_none());
            assert!(cache.put(key(id), false, &miss, now).is_err());
        }
        assert!(cache.get(&key(0), true, now).is_some() && cache.get(&key(99), false, now).is_some());
        assert!(cache.get(&key(99), true, now).is_none(), "a likely id is still asked for");
        let later = now + MISS_AGE_MAX;
        assert!(cache.get(&key(0), false, later).is_none());

        assert!(cache.put(key(1), true, &Err(RegistryError::Unreachable(String::new())), later).is_err());
        assert!(cache.get(&key(2), true, later).is_some());
        assert!(cache.get(&key(1), true, later + FAILURE_AGE_MAX).is_none());
    }

    #[test]
    fn message_indexes_are_cut_off() {
        for body in [&b"\0rest"[..], b"\x02\x02rest", b"\x04\x80\x01\0rest"] {
            assert_eq!(without_indexes(body), b"rest");
        }
    }

    #[test]
    fn schemas_stay_within_their_bytes() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let schema = ottla_schema::Schema::parse(SchemaType::Avro, "\"int\"", &[]).unwrap();
        let large = Ok((Arc::new(Readers::new(schema)), BYTES_MAX / 3));
        for id in [1, 1, 2, 3, 4, 5] {
            assert!(cache.put(key(id), true, &large, now).is_ok());
            assert!(cache.get(&key(id), true, now).unwrap().is_ok());
        }
        assert_eq!((cache.schemas.len(), cache.bytes), (3, BYTES_MAX / 3 * 3));
    }
}
