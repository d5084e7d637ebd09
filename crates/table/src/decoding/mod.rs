//! Looks up the schemas of a record, and decodes it for the `data` module.

use ottla_admin::changes::{self, Effect};
use ottla_admin::schemas::{Decoder, Part, RecentSchema, RegistryError, View};

use crate::catalog::TableError;
use crate::columns::ColumnError;
use crate::commit::State;
use crate::data::{Content, DataError, PlainValues, Record};
use crate::source::SourceRecord;

pub struct Decoding {
    pub decoder: Decoder,
    pub plain_values: PlainValues,
    /// Describes where schemas come from, without credentials. Tables store its checksum to notice a change.
    pub schema_source: String,
}

/// Looks up the schemas of one topic's records.
pub(crate) struct Resolver<'a> {
    decoding: &'a Decoding,
    topic: &'a str,
    is_upsert: bool,
    keys: RecentSchema,
    values: RecentSchema,
}

/// A record with its schemas.
pub(crate) struct Resolved<'a> {
    record: &'a SourceRecord<'a>,
    pub key: View<'a>,
    value: View<'a>,
    /// The value's bytes, or those of the row in a change event without a schema.
    bytes: Option<&'a [u8]>,
    /// In an upsert table, the effect of a value without a schema.
    pub plain_effect: Option<Effect>,
}

impl Decoding {
    pub(crate) fn resolver<'a>(&'a self, topic: &'a str, table: &State) -> Resolver<'a> {
        Resolver {
            decoding: self,
            topic,
            is_upsert: table.is_upsert,
            keys: RecentSchema::default(),
            values: RecentSchema::default(),
        }
    }
}

impl Resolver<'_> {
    /// Fails while the registry is unavailable: an outage must not turn valid records into error rows.
    pub async fn resolve<'a>(&mut self, record: &'a SourceRecord<'a>) -> Result<Resolved<'a>, TableError> {
        let Resolver { decoding: Decoding { decoder, plain_values, .. }, topic, is_upsert, keys, values } =
            self;
        let key = decoder.view_next(keys, topic, Part::Key, header(record, Part::Key), record.key).await;
        // Binary data may begin like a schema id by chance, which is common for numeric keys.
        check(&key, true)?;
        let value =
            decoder.view_next(values, topic, Part::Value, header(record, Part::Value), record.value).await;
        let is_binary = *plain_values == PlainValues::Binary;
        check(&value, is_binary)?;
        let value = match (value, record.value) {
            (View::Undecodable(_), Some(bytes)) if is_binary => View::Plain(bytes),
            (View::Typed(typed), Some(bytes)) if is_binary && typed.value().is_err() => View::Plain(bytes),
            (value, _) => value,
        };
        let (value, bytes, plain_effect) = match value {
            View::Plain(bytes) if *is_upsert => match changes::of_plain(bytes) {
                Ok((effect, row)) => (View::Plain(row), Some(row), Some(effect)),
                Err(reason) => (View::Undecodable(reason), Some(bytes), None),
            },
            value => (value, record.value, None),
        };
        Ok(Resolved { record, key, value, bytes, plain_effect })
    }
}

impl Resolved<'_> {
    pub fn lacks_schema(&self, has_typed_columns: bool) -> bool {
        matches!((&self.value, has_typed_columns), (View::Undecodable(_), _) | (View::Plain(_), true))
    }

    pub fn decode<T>(&self, take: impl FnOnce(&Record<'_>) -> T) -> T {
        let decoded_key = if let View::Typed(typed) = &self.key { typed.value().ok() } else { None };
        let key_text = decoded_key.as_ref().map(|key| key.to_text());
        take(&self.record(key_text.as_deref()))
    }

    pub fn record<'a>(&'a self, key_json: Option<&'a str>) -> Record<'a> {
        let content = match &self.value {
            View::Null | View::Plain(_) | View::Unavailable(_) => Content::Plain,
            View::Undecodable(reason) => Content::Undecodable(reason),
            View::Typed(typed) => Content::Typed { reader: &typed.reader, body: typed.body },
        };
        let SourceRecord { partition, offset, timestamp_ms, key, ref headers, .. } = *self.record;
        Record { partition, offset, timestamp_ms, key, key_json, headers, value: self.bytes, content }
    }
}

impl From<ColumnError> for TableError {
    fn from(error: ColumnError) -> TableError {
        DataError::from(error).into()
    }
}

impl From<DataError> for TableError {
    fn from(error: DataError) -> TableError {
        TableError::paused(error, "to start a new table, use --table NAME")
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
