//! Finds the rules that a serializer would run on each record, for example to mask or encrypt a field. Ottla cannot run them, so a
//! record that it encodes would contain that field in clear text.

use super::{Registry, RegistryError, SchemaId, Version};

/// Describes a rule for writing of this version, or of its subject's latest version.
///
/// # Errors
/// The registry does not respond, or has no such subject or version.
pub async fn of_subject(
    registry: &Registry,
    subject: &str,
    version: Option<i32>,
) -> Result<Option<String>, RegistryError> {
    let rule = of_version(&registry.version(subject, version, false).await?);
    // An older version must not be a way around a mask that was added later.
    match (rule, version) {
        (None, Some(_)) => Ok(of_version(&registry.version(subject, None, false).await?)),
        (rule, _) => Ok(rule),
    }
}

/// Like [`of_subject`], for the subjects that have this schema and that the user may read. `subject` selects the context.
///
/// # Errors
/// The registry does not respond.
pub async fn of_schema(
    registry: &Registry,
    id: SchemaId,
    subject: &str,
) -> Result<Option<String>, RegistryError> {
    for (subject, version) in unless_hidden(registry.uses(id, Some(subject)).await)? {
        if let Some(rule) = unless_hidden(of_subject(registry, &subject, Some(version)).await)? {
            return Ok(Some(rule));
        }
    }
    Ok(None)
}

fn unless_hidden<T: Default>(result: Result<T, RegistryError>) -> Result<T, RegistryError> {
    result.or_else(
        |error| if error.is_not_found() || error.is_denied() { Ok(T::default()) } else { Err(error) },
    )
}

fn of_version(version: &Version) -> Option<String> {
    let lists = ["domainRules", "encodingRules"].map(|key| version.rule_set[key].as_array());
    let rule =
        lists.into_iter().flatten().flatten().find(|it| it["disabled"] != true && it["mode"] != "READ")?;
    Some(format!(
        "version {} of {} has the rule {}, which Ottla cannot run, so no field would be masked, encrypted or validated",
        version.version, version.subject, rule["name"]
    ))
}
