//! Parses a schema with all that it refers to, which the registry is asked for.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use ottla_schema::{Import, Schema, limits};

use super::{Reference, Registry, RegistryError, SchemaId, SchemaType, Source};

/// The context with which a subject begins, such as `:.eu:`; empty for the default one.
pub fn context(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.filter(|end| *end > 0).map_or("", |end| &subject[..end + 3])
}

/// `context` is that of references whose subject names none.
pub async fn parse(registry: &Registry, source: &Source, context: &str) -> Result<Schema, RegistryError> {
    Ok(parse_sized(registry, source, context).await?.0)
}

/// Parses what [`Registry::source`] has found for `id` and `subject`. Also returns the size of all texts.
pub async fn parse_found(
    registry: &Registry,
    source: &Source,
    id: SchemaId,
    subject: &str,
) -> Result<(Schema, usize), RegistryError> {
    let context = match source.references.is_empty() {
        true => String::new(),
        false => registry.context_of(id, subject).await?,
    };
    parse_sized(registry, source, &context).await
}

async fn parse_sized(
    registry: &Registry,
    source: &Source,
    context: &str,
) -> Result<(Schema, usize), RegistryError> {
    let texts = fetch(registry, &source.references, context, source.text.len()).await?;
    let bytes = source.text.len() + texts.iter().map(|(_, text)| text.len()).sum::<usize>();
    Ok((parse_with(source.kind, &source.text, &texts)?, bytes))
}

/// `texts` are as [`fetch`] returns them.
pub(crate) fn parse_with(
    kind: SchemaType,
    text: &str,
    texts: &[(String, String)],
) -> Result<Schema, RegistryError> {
    let imports: Vec<_> = texts.iter().map(|(name, text)| Import { name, text }).collect();
    Schema::parse(kind, text, &imports).map_err(invalid)
}

/// The names and texts of these references and of theirs, each after those that it refers to. `bytes` count towards the limit already.
pub(crate) fn fetch<'a>(
    registry: &'a Registry,
    references: &'a [Reference],
    context: &'a str,
    mut bytes: usize,
) -> BoxFuture<'a, Result<Vec<(String, String)>, RegistryError>> {
    Box::pin(async move {
        enum Step {
            Fetch(Reference),
            /// A name and its text, once all that it refers to is there.
            Add(String, String),
        }
        let fetches = |references: &[Reference], context: &str| -> Vec<Step> {
            let qualified = |it: &Reference| match it.subject.starts_with(":.") {
                true => it.clone(),
                false => Reference { subject: format!("{context}{}", it.subject), ..it.clone() },
            };
            references.iter().rev().map(qualified).map(Step::Fetch).collect()
        };
        let (mut steps, mut seen) = (fetches(references, context), BTreeSet::new());
        let mut texts = Vec::new();
        while let Some(step) = steps.pop() {
            let Reference { name, subject, version } = match step {
                Step::Fetch(reference) if seen.insert(reference.name.clone()) => reference,
                Step::Fetch(_) => continue,
                Step::Add(name, text) => {
                    texts.push((name, text));
                    continue;
                }
            };
            // Old records may need what has been deleted since.
            let found = registry.version(&subject, Some(version).filter(|it| *it > 0), version > 0).await;
            let found = found.map_err(|error| error.about(&format!("its reference {name}")))?.source;
            bytes += found.text.len();
            if seen.len() > limits::REFERENCES || bytes > limits::TOTAL_BYTES || steps.len() > STEPS_MAX {
                return Err(RegistryError::Unusable(format!(
                    "the schema has more than {} references, or more than {} bytes with them",
                    limits::REFERENCES,
                    limits::TOTAL_BYTES
                )));
            }
            steps.push(Step::Add(name, found.text));
            steps.extend(fetches(&found.references, self::context(&subject)));
        }
        Ok(texts)
    })
}

/// References that wait to be looked at. Many schemas may name the same ones.
const STEPS_MAX: usize = 100 * limits::REFERENCES;

pub(super) fn invalid(error: ottla_schema::Error) -> RegistryError {
    RegistryError::Unusable(format!("the schema is not valid: {error}"))
}
