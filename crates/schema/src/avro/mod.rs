//! Avro, as Java's Avro 1.12 reads and prints it in Confluent's registry.

mod compatibility;
mod decimal;
mod decimal_strings;
mod decode;
mod defaults;
mod encode;
mod java_json;
mod model;
mod parse;
mod print;
mod resolve;
pub(crate) mod typed;
mod unions;

use std::borrow::Cow;

use crate::limits::{self, Steps};
use crate::{Error, Flaw, Import, Incompatibility, fault};
pub use decimal::AvroDecimal;
pub use decimal_strings::DecimalForm;
pub use java_json::without_comments;
use model::{Id, Kind, Node};
use print::Form;

#[derive(Debug)]
pub(crate) struct Schema {
    nodes: Vec<Node>,
    root: Id,
    /// The roots of the imports. Texts only name them, but spell out the other types that they take from there.
    imported: Vec<Id>,
    canonical_text: String,
    /// Those that the parser has found.
    flaws: Vec<Flaw>,
}

impl Schema {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, Error> {
        let mut parser = parse::Parser::new();
        let mut imported = Vec::new();
        for import in imports {
            let within = |reason| format!("in its reference {}: {reason}", fault::Short(import.name));
            imported.push(parser.document(import.text).map_err(|error| fault::reworded(error, within))?);
        }
        let root = parser.document(text)?;
        let (nodes, flaws) = parser.finish();
        // A type is printed where it is first used, which can make this text deeper and longer than the one that was read.
        let canonical_text = print::text(&nodes, root, &imported, Form::Canonical)?;
        if canonical_text.len() > limits::SCHEMA_BYTES {
            let (size, limit) = (canonical_text.len(), limits::SCHEMA_BYTES);
            return Err(Error::Limit(format!("its canonical text has {size} bytes, and may have {limit}")));
        }
        Ok(Self { nodes, root, imported, canonical_text, flaws })
    }

    pub(crate) fn check_new(&self) -> Result<(), Error> {
        self.flaws()?.into_iter().next().map_or(Ok(()), |flaw| Err(Error::Invalid(flaw.reason)))
    }

    pub(crate) fn flaws(&self) -> Result<Vec<Flaw>, Error> {
        Ok([self.flaws.clone(), defaults::flaws(&self.nodes)?].concat())
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.canonical_text.clone()
    }

    pub(crate) fn normalized_text(&self) -> String {
        print::text(&self.nodes, self.root, &self.imported, Form::Normalized)
            .expect("it is no deeper than the canonical text")
    }

    pub(crate) fn formatted_text(&self, format: &str) -> Result<Option<String>, Error> {
        let is_resolved = format.eq_ignore_ascii_case("resolved");
        is_resolved.then(|| print::text(&self.nodes, self.root, &[], Form::Canonical)).transpose()
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, Error> {
        compatibility::incompatibilities(self, writer, steps)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        let root = &self.nodes[self.root];
        matches!(root.kind, Kind::Record { .. }).then(|| root.label().to_owned())
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Error> {
        decode::read::<false>(self, body).map(drop)
    }

    /// The record in Avro's own encoding, which has the length also of [bare bytes](Self::is_bare_bytes). Validation bounds its depth and
    /// its number of values.
    fn validated<'a>(&self, body: &'a [u8]) -> Result<Cow<'a, [u8]>, Error> {
        self.validate(body)?;
        if !self.is_bare_bytes() {
            return Ok(body.into());
        }
        let mut sized = encode::Writer::new(&self.nodes, body.len());
        sized.sized(body)?;
        Ok(sized.body.into())
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, Error> {
        decode::read::<true>(self, body)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        encode::write(self, json)
    }

    pub(crate) fn resolve(&self, writer: &Self, body: &[u8]) -> Result<Vec<u8>, Error> {
        resolve::resolve(self, writer, body)
    }

    pub(crate) fn with_decimals_as(&self, body: &[u8], form: DecimalForm) -> Result<Vec<u8>, Error> {
        decimal_strings::rewrite(self, body, form)
    }

    /// Confluent's serializers write a record whose whole schema is `bytes` as it is, without its length.
    pub(crate) fn is_bare_bytes(&self) -> bool {
        matches!(self.nodes[self.root].kind, Kind::Bytes)
    }
}

/// The cost of comparing or hashing a text of this size.
fn steps_for(bytes: usize) -> usize {
    1 + bytes / 64
}
