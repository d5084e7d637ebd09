//! Looks up the schemas of a record.

use std::borrow::Cow;
use std::sync::Arc;

use ottla_admin::changes::{self, Effect, EventError, RowChange};
use ottla_admin::schemas::{Decoder, Part, RecentSchema, RegistryError, Typed, View};
use ottla_schema::typed::Reader;
use ottla_schema::{Schema, SchemaType};

use super::{Decoding, Method, Sample, TableDecoding, ValueSchema};
use crate::catalog::TableError;
use crate::data::{Content, Record, is_null_envelope};
use crate::source::SourceRecord;

/// Looks up the schemas of one topic's records.
pub(crate) struct Resolver<'a> {
    decoding: &'a Decoding,
    topic: &'a str,
    table: Arc<TableDecoding>,
    is_upsert: bool,
    keys: RecentSchema,
    /// The table's current way to decode values, and then those with which older rows may have been written.
    variants: Vec<Variant>,
}

struct Variant {
    method: Method,
    /// Of the inferred schema.
    version: u32,
    /// It is made when the first record needs it.
    prepared: Option<Prepared>,
}

struct Prepared {
    decoder: Decoder,
    file: Option<Arc<Reader>>,
    inferred: Option<Arc<Reader>>,
    values: RecentSchema,
}

/// A record with its schemas.
pub(crate) struct Resolved<'a> {
    record: &'a SourceRecord<'a>,
    pub key: View<'a>,
    value: View<'a>,
    /// The value's bytes, or those of the row in a change event without a schema.
    bytes: Option<&'a [u8]>,
    /// In an upsert table, what a value without a schema does. It has a row only if that is not a part of the value's
    /// bytes, as with a document of MongoDB. That row replaces `bytes` and the body of `value`.
    pub plain_change: Option<Result<RowChange<Option<Vec<u8>>>, EventError>>,
    /// Whether the value's schema is the schema file.
    pub is_from_file: bool,
    pub is_inferred: bool,
}

impl<'a> Resolver<'a> {
    pub fn new(decoding: &'a Decoding, topic: &'a str, table: Arc<TableDecoding>, is_upsert: bool) -> Self {
        let variants = Variant::all_of(&table);
        Resolver { decoding, topic, table, is_upsert, keys: RecentSchema::default(), variants }
    }

    pub fn table(&self) -> &Arc<TableDecoding> {
        &self.table
    }

    /// Fails while the registry is unavailable: an outage must not turn valid records into error rows.
    pub async fn resolve<'r>(&mut self, record: &'r SourceRecord<'r>) -> Result<Resolved<'r>, TableError> {
        self.resolve_with(0, record).await
    }

    /// Whether `matches` accepts the record as any earlier method or inferred schema of the table decodes it.
    pub async fn matches_earlier(
        &mut self,
        record: &SourceRecord<'_>,
        mut matches: impl FnMut(&Resolved<'_>) -> Result<bool, TableError>,
    ) -> Result<bool, TableError> {
        for index in 1..self.variants.len() {
            match self.resolve_with(index, record).await {
                Ok(resolved) if matches(&resolved)? => {
                    // The next row was probably written in the same way.
                    self.variants[1..=index].rotate_right(1);
                    return Ok(true);
                }
                Ok(_) | Err(TableError::Paused { .. }) => {}
                Err(error @ TableError::Retry(_)) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Whether the inferred schema must evolve before the record is written.
    pub fn needs_sample(&self, resolved: &Resolved<'_>) -> bool {
        let inferred = &self.table.inferred;
        resolved.inferred_json().filter(|json| !inferred.covers(json)).is_some_and(|json| {
            // The value may not be JSON after all, or differ only by a placeholder.
            let mut alone = self.new_sample();
            alone.add(json);
            !inferred.covers_all(&alone.values)
        })
    }

    pub(super) fn new_sample(&self) -> Sample {
        Sample::new(self.is_upsert)
    }

    pub fn evolve(&mut self, sample: &Sample) {
        Arc::make_mut(&mut self.table).inferred.evolve(&sample.values);
        self.variants = Variant::all_of(&self.table);
    }

    async fn resolve_with<'r>(
        &mut self,
        variant: usize,
        record: &'r SourceRecord<'r>,
    ) -> Result<Resolved<'r>, TableError> {
        let Variant { method, version, prepared } = &mut self.variants[variant];
        let Prepared { decoder, file, inferred, values } = match prepared {
            Some(prepared) => prepared,
            None => prepared.insert(Prepared::new(self.decoding, &self.table, method, *version)?),
        };
        let (topic, keys) = (self.topic, &mut self.keys);
        let key = decoder.view_next(keys, topic, Part::Key, header(record, Part::Key), record.key).await;
        // Binary data may begin like a schema id by chance, which is common for numeric keys.
        check(&key, true)?;
        let value =
            decoder.view_next(values, topic, Part::Value, header(record, Part::Value), record.value).await;
        check(&value, method.is_binary)?;
        let value = match (value, record.value) {
            (View::Undecodable(_), Some(bytes)) if method.is_binary => View::Plain(bytes),
            (View::Typed(typed), Some(bytes)) if method.is_binary && typed.value().is_err() => {
                View::Plain(bytes)
            }
            (value, _) => value,
        };
        let is_from_file =
            matches!((&value, file), (View::Typed(it), Some(file)) if Arc::ptr_eq(&it.reader, file));
        let mut resolved = Resolved {
            record,
            key,
            value,
            bytes: record.value,
            plain_change: None,
            is_from_file,
            is_inferred: false,
        };
        if self.is_upsert {
            resolved.unwrap_json_event();
        }
        if let View::Plain(body) = resolved.value
            && method.infers()
            && !is_null_envelope(body)
        {
            resolved.is_inferred = true;
            resolved.value =
                inferred.clone().map_or(View::Plain(body), |reader| View::Typed(Typed { reader, body }));
        }
        Ok(resolved)
    }
}

impl Variant {
    fn all_of(table: &TableDecoding) -> Vec<Variant> {
        let variants = [&table.current].into_iter().chain(&table.earlier).flat_map(|method| {
            let versions = 0..=if method.infers() { table.inferred.version() } else { 0 };
            versions.rev().map(|version| Variant { method: method.clone(), version, prepared: None })
        });
        variants.collect()
    }
}

impl Prepared {
    fn new(
        decoding: &Decoding,
        table: &TableDecoding,
        method: &Method,
        version: u32,
    ) -> Result<Self, TableError> {
        let given = if let Some(ValueSchema::File(given)) = &decoding.schema { Some(given) } else { None };
        let (file, inferred) = match &method.schema {
            Some(ValueSchema::File(file)) => (Some(file.open(given)?), None),
            Some(ValueSchema::Inferred) => (None, table.inferred.json_schema(version)),
            None => (None, None),
        };
        let reader = |text: String| Reader::new(Schema::parse(SchemaType::Json, &text, &[])?.into(), None);
        let inferred = inferred.map(reader).transpose().map_err(|error| {
            TableError::paused(format!("the inferred schema cannot be used: {error}"), "use --schema-file")
        })?;
        Ok(Prepared {
            file: file.as_ref().map(|file| file.reader().clone()),
            decoder: decoding.decoder.clone().with_file(file).exhaustive(!method.is_binary),
            inferred: inferred.map(Arc::new),
            values: RecentSchema::default(),
        })
    }
}

impl<'r> Resolved<'r> {
    pub fn lacks_schema(&self, has_typed_columns: bool) -> bool {
        !self.is_inferred
            && matches!((&self.value, has_typed_columns), (View::Undecodable(_), _) | (View::Plain(_), true))
    }

    /// Whether the value has no schema.
    pub fn is_plain(&self) -> bool {
        matches!(self.value, View::Plain(_))
    }

    /// Why the value cannot be decoded, if that is known without decoding it.
    pub(super) fn defect(&self) -> Option<&str> {
        if let View::Undecodable(reason) = &self.value { Some(reason) } else { None }
    }

    pub(super) fn has_schema(&self) -> bool {
        matches!(self.value, View::Typed(_))
    }

    /// The bytes of a row whose schema is inferred.
    pub fn inferred_json(&self) -> Option<&[u8]> {
        let has_row = !matches!(
            self.plain_change,
            Some(Ok(RowChange { effect: Effect::Delete | Effect::Truncate, .. }))
        );
        self.document().or(self.bytes).filter(|_| self.is_inferred && has_row)
    }

    fn document(&self) -> Option<&[u8]> {
        self.plain_change.as_ref()?.as_ref().ok()?.row.as_deref()
    }

    pub fn decode<T>(&self, take: impl FnOnce(&Record<'_>) -> T) -> T {
        let decoded_key = if let View::Typed(typed) = &self.key { typed.value().ok() } else { None };
        let key_text = decoded_key.as_ref().map(|key| key.to_text());
        take(&self.record(key_text.as_deref()))
    }

    pub fn record<'a>(&'a self, key_json: Option<&'a str>) -> Record<'a> {
        let content = match &self.value {
            View::Plain(_) if self.is_inferred => Content::Untyped,
            View::Null | View::Plain(_) | View::Unavailable(_) => Content::Plain,
            View::Undecodable(reason) => Content::Undecodable(reason),
            View::Typed(typed) => {
                Content::Typed { reader: &typed.reader, body: self.document().unwrap_or(typed.body) }
            }
        };
        let SourceRecord { partition, offset, timestamp_ms, key, ref headers, .. } = *self.record;
        Record {
            partition,
            offset,
            timestamp_ms,
            key,
            key_json,
            headers,
            value: self.document().or(self.bytes),
            content,
        }
    }

    /// Replaces a change event in plain JSON with its row, unless the schema file describes whole events.
    fn unwrap_json_event(&mut self) {
        let describes_rows = |reader: &Reader| {
            reader.format() == SchemaType::Json && changes::row_type(reader.root()).is_none()
        };
        let body = match &mut self.value {
            View::Plain(body) => body,
            View::Typed(Typed { reader, body }) if self.is_from_file && describes_rows(reader) => body,
            _ => return,
        };
        let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let change = changes::of_plain(json).map(|RowChange { effect, row, event }| {
            let document = match row {
                Cow::Borrowed(row) => {
                    *body = if row.len() < json.len() { row } else { body };
                    None
                }
                Cow::Owned(document) => Some(document),
            };
            self.bytes = Some(*body);
            RowChange { effect, row: document, event }
        });
        if let Err(error) = &change {
            self.value = View::Undecodable(error.to_string());
        }
        self.plain_change = Some(change);
    }
}

fn header<'a>(record: &SourceRecord<'a>, part: Part) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|(name, _)| *name == part.header().as_bytes())?.1
}

fn check(view: &View<'_>, may_be_binary: bool) -> Result<(), TableError> {
    let View::Unavailable(error) = view else { return Ok(()) };
    match error {
        RegistryError::Absent(_) if may_be_binary => Ok(()),
        RegistryError::Absent(_) => Err(TableError::Paused {
            problem: "a value begins with a schema id, but the cluster has no schema registry".to_owned(),
            remedy: "specify one with --registry URL, or use --value-type binary to store the bytes"
                .to_owned(),
        }),
        _ if error.is_denied() => Err(TableError::Paused {
            problem: format!("the schema registry denies access: {error}"),
            remedy: "check the registry credentials, and their permission to read the schema".to_owned(),
        }),
        _ => Err(TableError::Retry(format!("the schema registry is unavailable: {error}"))),
    }
}
