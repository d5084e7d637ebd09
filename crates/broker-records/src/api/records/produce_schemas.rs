//! Checks produced records against the schemas that their topic demands, within the one pass that validates their batch.
//!
//! The connection's own thread only accepts: it looks up a few ids, and compares the others with those. Whatever parses, decodes or refuses
//! takes a turn. An id is refused only by a registry that has caught up since the request arrived, for another broker may just have given it.

use std::sync::Arc;
use std::time::Instant;

use ottla_cluster::config::{NameStrategy, SchemaValidation};
use ottla_cluster::error_text::error_text;
use ottla_protocol::records::Record;
use ottla_registry::Registry;
use ottla_schema::Schema;
use ottla_schema::wire::{self, SchemaId};

use crate::limits::BATCH_SCHEMAS_MAX;

/// What is missing for a verdict on a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    Turn,
    /// A registry that has caught up.
    Registry,
    /// The turn is over.
    Time,
}

/// Whether any batch of such a topic takes a turn.
pub(super) fn is_costly(rules: &SchemaValidation) -> bool {
    rules.decodes || [rules.key, rules.value].into_iter().flatten().any(|it| it != NameStrategy::Topic)
}

/// Inspects the records of one batch.
pub(super) struct Inspector<'a> {
    lookup: Lookup<'a>,
    key: Option<Part>,
    value: Option<Part>,
    /// Once this is set, all records pass: the batch has to be checked again.
    pub lack: Option<Lack>,
    pub invalid_count: u64,
}

/// What a batch is checked against.
pub(super) struct Lookup<'a> {
    pub registry: Registry,
    pub is_caught_up: bool,
    /// `None` on the connection's own thread.
    pub turn_ends: Option<Instant>,
    pub topic: &'a str,
    pub rules: &'a SchemaValidation,
}

/// The keys or the values of a batch.
struct Part {
    name: &'static str,
    header: &'static str,
    strategy: NameStrategy,
    known: Vec<Known>,
}

/// A schema that the registry has; with the topic name strategy, under the right subject.
struct Known {
    id: SchemaId,
    /// Only if records are decoded or named.
    schema: Option<Arc<Schema>>,
    /// The last record name whose subject had it. A Protobuf file has several.
    record_name: Option<String>,
}

enum Fault {
    Lack(Lack),
    /// The end of a sentence that begins with "the key" or "the value".
    Invalid(String),
}

impl<'a> Inspector<'a> {
    pub(super) fn new(lookup: Lookup<'a>) -> Self {
        let part = |name, header, strategy| Part { name, header, strategy, known: Vec::new() };
        let key = lookup.rules.key.map(|strategy| part("key", wire::KEY_HEADER, strategy));
        let value = lookup.rules.value.map(|strategy| part("value", wire::VALUE_HEADER, strategy));
        Self { lookup, key, value, lack: None, invalid_count: 0 }
    }

    /// Says what is wrong with a record. A null key or value passes.
    pub(super) fn inspect(&mut self, record: &Record<'_>) -> Result<(), String> {
        if self.lack.is_some() {
            return Ok(());
        }
        for (part, payload) in [(&mut self.key, record.key), (&mut self.value, record.value)] {
            let (Some(part), Some(payload)) = (part, payload) else { continue };
            self.lack = match part.check(&self.lookup, record, payload) {
                Ok(()) => continue,
                Err(Fault::Invalid(text)) if self.lookup.turn_ends.is_some() => {
                    self.invalid_count += 1;
                    return Err(error_text(&format!("the {} {text}", part.name)).to_string());
                }
                Err(Fault::Invalid(_)) => Some(Lack::Turn),
                Err(Fault::Lack(lack)) => Some(lack),
            };
            break;
        }
        Ok(())
    }
}

impl Part {
    #[inline]
    fn check(&mut self, lookup: &Lookup<'_>, record: &Record<'_>, payload: &[u8]) -> Result<(), Fault> {
        let header = record.headers().filter(|header| header.key == self.header.as_bytes()).last();
        let Some((id, body)) = wire::split(header.and_then(|header| header.value), payload) else {
            return Err(Fault::Invalid(format!(
                "names no schema: use a serializer that puts the schema's id into its first bytes, or into the header {}",
                self.header
            )));
        };
        let at = match self.known.iter().position(|known| known.id == id) {
            Some(at) => at,
            None => self.look_up(lookup, id)?,
        };
        let Known { schema: Some(schema), record_name, .. } = &mut self.known[at] else { return Ok(()) };
        lookup.check_time()?;
        let unfit = |error| Fault::Invalid(format!("does not fit its schema {id}: {error}"));
        if self.strategy != NameStrategy::Topic {
            let name = schema.record_name(&body).map_err(unfit)?.ok_or_else(|| {
                Fault::Invalid(format!(
                    "has the schema {id}, which has no record name to find its subject by"
                ))
            })?;
            if record_name.as_ref() != Some(&name) {
                let Lookup { topic, rules: SchemaValidation { context_prefix, .. }, .. } = lookup;
                let subject = match self.strategy {
                    NameStrategy::TopicRecord => format!("{context_prefix}{topic}-{name}"),
                    NameStrategy::Topic | NameStrategy::Record => format!("{context_prefix}{name}"),
                };
                if !lookup.registry.find(id, &subject).is_some_and(|found| found.is_in(&subject)) {
                    return Err(lookup.not_in(id, &subject));
                }
                *record_name = Some(name);
            }
        }
        if lookup.rules.decodes { schema.validate(&body).map_err(unfit) } else { Ok(()) }
    }

    /// Adds a schema to the known ones, and returns its index.
    #[cold]
    fn look_up(&mut self, lookup: &Lookup<'_>, id: SchemaId) -> Result<usize, Fault> {
        lookup.check_time()?;
        if self.known.len() == BATCH_SCHEMAS_MAX {
            if lookup.turn_ends.is_none() {
                return Err(Fault::Lack(Lack::Turn));
            }
            self.known.clear();
        }
        let subject = format!("{}{}-{}", lookup.rules.context_prefix, lookup.topic, self.name);
        let Some(found) = lookup.registry.find(id, &subject) else {
            return Err(lookup.missing(format!("names the schema {id}, which the registry does not have")));
        };
        let is_by_topic = self.strategy == NameStrategy::Topic;
        if is_by_topic && !found.is_in(&subject) {
            return Err(lookup.not_in(id, &subject));
        }
        let schema = (lookup.rules.decodes || !is_by_topic).then(|| found.schema()).transpose();
        let schema = schema
            .map_err(|error| lookup.missing(format!("has the schema {id}, which cannot be used: {error}")))?;
        self.known.push(Known { id, schema, record_name: None });
        Ok(self.known.len() - 1)
    }
}

impl Lookup<'_> {
    fn check_time(&self) -> Result<(), Fault> {
        let is_over = self.turn_ends.is_some_and(|end| Instant::now() >= end);
        if is_over { Err(Fault::Lack(Lack::Time)) } else { Ok(()) }
    }

    fn not_in(&self, id: SchemaId, subject: &str) -> Fault {
        self.missing(format!("has the schema {id}, which is not registered under the subject {subject}"))
    }

    fn missing(&self, text: String) -> Fault {
        if self.is_caught_up { Fault::Invalid(text) } else { Fault::Lack(Lack::Registry) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_protocol::records::{Batch, Builder, Compression, DecompressLimit};

    use super::*;

    #[test]
    fn nothing_is_parsed_or_decoded_after_the_end_of_the_turn() {
        let mut registry = Registry::default();
        let key = br#"{"keytype":"SCHEMA","subject":"t-value","version":1,"magic":1}"#;
        let value = br#"{"subject":"t-value","version":1,"id":1,"schema":"\"long\"","deleted":false}"#;
        registry.apply(0, Some(key), Some(value)).unwrap();
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&SchemaId::Id(1).frame(b"\x02more")), &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let batch = Batch::parse(&bytes).unwrap();
        let mut records = batch.records(DecompressLimit::STORED).unwrap();
        let unfit = records.next_record().unwrap().unwrap();

        let value = Some(NameStrategy::Topic);
        let rules = &SchemaValidation { key: None, value, context_prefix: String::new(), decodes: true };
        for is_parsed in [false, true] {
            let turn_ends = Some(Instant::now() + Duration::from_secs(86_400));
            let lookup =
                Lookup { registry: registry.clone(), is_caught_up: true, turn_ends, topic: "t", rules };
            let mut inspector = Inspector::new(lookup);
            if is_parsed {
                assert!(inspector.inspect(&unfit).unwrap_err().contains("does not fit"));
            }
            inspector.lookup.turn_ends = Some(Instant::now());
            assert_eq!((inspector.inspect(&unfit), inspector.lack), (Ok(()), Some(Lack::Time)));
            assert_eq!(inspector.value.unwrap().known.len(), usize::from(is_parsed));
        }
    }
}
