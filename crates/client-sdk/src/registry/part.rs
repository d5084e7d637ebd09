//! The key or the value of a record, and the schema that it names.

use ottla_schema::wire::{self, SchemaId};

use crate::ConsumerRecord;

const LIKELY_ID_MAX: i32 = 1 << 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }

    /// The header that may name its schema.
    pub fn header(self) -> &'static str {
        match self {
            Part::Key => wire::KEY_HEADER,
            Part::Value => wire::VALUE_HEADER,
        }
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    pub fn of(self, record: &ConsumerRecord) -> Option<&[u8]> {
        match self {
            Part::Key => record.key(),
            Part::Value => record.value(),
        }
    }

    /// Whether it looks as if a serializer had written it. No registry is asked.
    pub fn seems_encoded(self, record: &ConsumerRecord) -> bool {
        let header = self.header_of(record);
        let named = self.of(record).and_then(|payload| named(header, payload));
        named.is_some_and(|(id, _)| header.is_some() || is_likely(id))
    }

    pub fn header_of(self, record: &ConsumerRecord) -> Option<&[u8]> {
        record.headers().filter(|(name, _)| *name == self.header().as_bytes()).last()?.1
    }
}

/// Ids count from 1. Small numbers in eight bytes, which are common keys, would name schema 0.
pub fn named<'a>(header: Option<&[u8]>, payload: &'a [u8]) -> Option<(SchemaId, std::borrow::Cow<'a, [u8]>)> {
    wire::split(header, payload).filter(|(id, _)| !matches!(id, SchemaId::Id(..=0)))
}

/// Whether a registry is likely to have given this id, rather than random bytes.
pub fn is_likely(id: SchemaId) -> bool {
    matches!(id, SchemaId::Id(..=LIKELY_ID_MAX))
}
