//! A program's own schema, with those that it refers to.

use std::collections::HashSet;

use futures_util::future::BoxFuture;
use ottla_schema::SchemaType;

use super::{Failure, Parsed};
use crate::registry::{Reference, Registry, references};

/// The text of an `.avsc`, `.proto` or JSON Schema file, with the schemas that it refers to. Without any, a string will do in its place.
/// It is parsed when the first record needs it.
///
/// ```
/// # use ottla_client_sdk::typed::Schema;
/// let order = Schema::new("syntax = 'proto3'; import 'money.proto'; message Order { Money price = 1; }")
///     .import("money.proto", "syntax = 'proto3'; message Money { int64 cents = 1; }");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Schema {
    pub(super) text: String,
    pub(super) references: Vec<Reference>,
    pub(super) imports: Vec<(String, Schema)>,
}

impl Schema {
    /// A schema that refers to no other yet. Protobuf's well-known types need not be added.
    pub fn new(text: impl Into<String>) -> Schema {
        Schema { text: text.into(), references: Vec::new(), imports: Vec::new() }
    }

    /// Adds a schema that this one calls `name`: the full name of an Avro type, the path in a Protobuf `import`, or the URL in a `$ref`.
    /// An encoder registers it or looks it up under the subject `name`, as Confluent's Protobuf serializers do.
    pub fn import(mut self, name: &str, schema: impl Into<Schema>) -> Self {
        self.imports.push((name.to_owned(), schema.into()));
        self
    }

    /// Like [`Schema::import`], for a schema that is registered already as this version of `subject`.
    pub fn reference(mut self, name: &str, subject: &str, version: i32) -> Self {
        self.references.push(Reference { name: name.to_owned(), subject: subject.to_owned(), version });
        self
    }

    pub(super) async fn parse(
        &self,
        kind: SchemaType,
        registry: &Registry,
        context: &str,
    ) -> Result<Parsed, Failure> {
        let (mut texts, mut seen) = (self.texts(registry, context).await?, HashSet::new());
        texts.retain(|(name, _)| seen.insert(name.clone()));
        Ok(references::parse_with(kind, &self.text, &texts)?)
    }

    /// The names and texts of all that it refers to, each after those that it refers to itself.
    fn texts<'a>(
        &'a self,
        registry: &'a Registry,
        context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>, Failure>> {
        Box::pin(async move {
            let mut texts = references::fetch(registry, &self.references, context, self.text.len()).await?;
            for (name, schema) in &self.imports {
                texts.extend(schema.texts(registry, context).await?);
                texts.push((name.clone(), schema.text.clone()));
            }
            Ok(texts)
        })
    }
}

impl From<&str> for Schema {
    fn from(text: &str) -> Schema {
        Schema::new(text)
    }
}

impl From<String> for Schema {
    fn from(text: String) -> Schema {
        Schema::new(text)
    }
}
