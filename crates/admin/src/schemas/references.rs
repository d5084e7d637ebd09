//! Parses a schema with all that it refers to, which the registry is asked for.

use std::collections::BTreeSet;

use ottla_schema::{Import, Schema, limits};

use super::{Reference, Registry, RegistryError, Source};

/// The context with which a subject begins, such as `:.eu:`; empty for the default one.
pub fn context(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.filter(|end| *end > 0).map_or("", |end| &subject[..end + 3])
}

/// `context` is that of references whose subject names none.
pub(super) async fn parse(
    registry: &Registry,
    source: &Source,
    context: &str,
) -> Result<Schema, RegistryError> {
    Ok(parse_sized(registry, source, context).await?.0)
}

/// With the size of all texts.
pub(super) async fn parse_sized(
    registry: &Registry,
    source: &Source,
    context: &str,
) -> Result<(Schema, usize), RegistryError> {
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
    let (mut steps, mut seen) = (fetches(&source.references, context), BTreeSet::new());
    let (mut texts, mut bytes) = (Vec::new(), source.text.len());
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
    let imports: Vec<_> = texts.iter().map(|(name, text)| Import { name, text }).collect();
    Ok((Schema::parse(source.kind, &source.text, &imports).map_err(invalid)?, bytes))
}

/// References that wait to be looked at. Many schemas may name the same ones.
const STEPS_MAX: usize = 100 * limits::REFERENCES;

pub(super) fn invalid(error: ottla_schema::Error) -> RegistryError {
    RegistryError::Unusable(format!("the schema is not valid: {error}"))
}
