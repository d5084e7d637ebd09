//! Finds the reader for a record by the bytes that select it: message indexes, or an embedded schema.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, PoisonError};

use super::Reader;
use crate::{Error, Schema, SchemaType};

/// The memory of the readers for the messages of one Protobuf schema.
const MESSAGES_BYTES_MAX: usize = 8 << 20;

/// The readers of a registered schema, each prepared on first use. Only Protobuf has more than one.
#[derive(Debug)]
pub struct Readers {
    schema: Arc<Schema>,
    cache: Cache,
}

impl Readers {
    pub fn new(schema: Schema) -> Self {
        Self { schema: schema.into(), cache: Cache::default() }
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The reader for the bytes that follow a schema id, and those bytes without Protobuf's message indexes.
    pub fn select<'a>(&self, body: &'a [u8]) -> Result<(Arc<Reader>, &'a [u8]), Error> {
        if let Some((reader, size)) = self.cache.get(body) {
            return Ok((reader, &body[size..]));
        }
        let (message, rest) = match self.schema.kind() {
            SchemaType::Protobuf => self.schema.split_message(body).map(|(name, rest)| (Some(name), rest))?,
            SchemaType::Avro | SchemaType::Json => (None, body),
        };
        let reader = Reader::new(self.schema.clone(), message.as_deref())?;
        Ok((self.cache.insert(&body[..body.len() - rest.len()], reader, MESSAGES_BYTES_MAX), rest))
    }
}

/// No key is a prefix of another, so only the last key that sorts before a record can be its prefix.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    readers: BTreeMap<Vec<u8>, Arc<Reader>>,
    bytes: usize,
}

impl Cache {
    /// The reader whose key begins `bytes`, and the size of that key.
    pub(super) fn get(&self, bytes: &[u8]) -> Option<(Arc<Reader>, usize)> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (key, reader) =
            entries.readers.range::<[u8], _>((Bound::Unbounded, Bound::Included(bytes))).next_back()?;
        bytes.starts_with(key).then(|| (reader.clone(), key.len()))
    }

    /// A full cache is emptied, so that schemas that are no longer used do not stay in it.
    pub(super) fn insert(&self, key: &[u8], reader: Reader, bytes_max: usize) -> Arc<Reader> {
        let bytes = key.len() + size_of::<Reader>() + reader.graph().bytes();
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.bytes + bytes > bytes_max {
            *entries = Entries::default();
        }
        entries.bytes += bytes;
        entries.readers.entry(key.to_vec()).or_insert_with(|| reader.into()).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_drops_old_readers() {
        let (cache, schema) =
            (Cache::default(), Arc::new(Schema::parse(SchemaType::Json, "{}", &[]).unwrap()));
        for byte in 0..4 {
            cache.insert(&[byte; 10_000], Reader::new(schema.clone(), None).unwrap(), 25_000);
        }
        assert_eq!(
            [0, 1, 2, 3, 4].map(|byte| cache.get(&[byte; 10_001]).is_some()),
            [false, false, true, true, false]
        );
    }
}
