//! Writes a wanted state in the format that [`super::format`] reads.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_admin::apply::{Purpose, Wanted, WantedSchema};
use ottla_admin::configs::in_unit_of;
use ottla_admin::units::exact_bytes_text;
use ottla_client_sdk::{Acl, PatternType, Permission, QuotaEntity, QuotaKey};
use ottla_protocol::text::escaped;

use super::files::Contents;
use super::format::{QUOTA_KEYS, RESOURCE_KEYS};
use super::paths::File;
use crate::acl::OperationArg;
use crate::quota;

/// The text of a file, and what it cannot express.
#[derive(Default)]
pub(super) struct Exported {
    pub text: String,
    pub omitted: Vec<String>,
}

pub(super) fn render(wanted: &Wanted) -> Exported {
    let mut omitted = Vec::new();
    let mut users = Vec::new();
    for name in wanted.users.keys() {
        let entry = format!("{{name: {}}}", scalar(name));
        match read_back("users", &entry).users.contains_key(name) {
            true => users.push(entry),
            false => omitted.push(format!("user {name}")),
        }
    }
    let sections = [
        ("topics", topics(wanted)),
        ("users", users),
        ("acls", acls(wanted, &mut omitted)),
        ("quotas", quotas(wanted, &mut omitted)),
        ("schemas", wanted.schemas.iter().map(|(subject, it)| schema(subject, it)).collect()),
    ];
    let mut text = String::new();
    for (name, entries) in sections.iter().filter(|(name, entries)| !entries.is_empty() || *name == "topics")
    {
        text += &section(name, entries);
    }
    Exported { text, omitted }
}

fn section(name: &str, entries: &[String]) -> String {
    let entries: String = entries.iter().map(|entry| format!("\n  - {entry}")).collect();
    format!("{name}:{}\n", if entries.is_empty() { " []" } else { &entries })
}

/// What one entry means when it is read. The format has no spelling for some names that a cluster accepts.
fn read_back(name: &str, entry: &str) -> Wanted {
    let mut contents = Contents::new(Purpose::Compare);
    contents
        .add_file(&File { path: PathBuf::new(), is_unlisted: false }, &section(name, &[entry.to_owned()]));
    contents.wanted
}

/// Quotes a text unless every YAML parser reads it as text.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|sign: char| sign.is_ascii_alphabetic() || sign == '_')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte))
        && !KEYWORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_plain { text.to_owned() } else { escaped(&serde_json::Value::from(text).to_string()).into_owned() }
}

/// A value with a unit, where that is exact.
pub(super) fn with_unit(key: &str, value: &str) -> Option<String> {
    let number = value.parse::<i64>().ok().filter(|number| *number > 0)?;
    let durations = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")]
        .map(|(ms, unit)| format!("{}{unit}", number / ms));
    durations
        .into_iter()
        .chain(exact_bytes_text(number as f64))
        .find(|text| in_unit_of(key, text).as_deref() == Ok(value))
}

fn topics(wanted: &Wanted) -> Vec<String> {
    let entries = wanted.topics.iter().map(|(name, topic)| {
        let mut lines = vec![format!("name: {}", scalar(name))];
        lines.extend(topic.partitions.map(|count| format!("partitions: {count}")));
        lines.extend(topic.replicas.map(|count| format!("replicas: {count}")));
        lines.extend((!topic.settings.is_empty()).then(|| "settings:".to_owned()));
        for (key, (value, _)) in &topic.settings {
            // Other tools would round a large integer.
            let is_plain = ["true", "false"].contains(&value.as_str())
                || value.parse::<i32>().is_ok_and(|it| it.to_string() == *value);
            let value =
                with_unit(key, value).unwrap_or_else(|| if is_plain { value.clone() } else { scalar(value) });
            lines.push(format!("  {}: {value}", scalar(key)));
        }
        lines.join("\n    ")
    });
    entries.collect()
}

fn acls(wanted: &Wanted, omitted: &mut Vec<String>) -> Vec<String> {
    let mut grouped: BTreeMap<_, Vec<&Acl>> = BTreeMap::new();
    for acl in wanted.acls.keys() {
        match OperationArg::of(acl.operation) {
            Some(_) => grouped
                .entry((
                    &acl.principal,
                    acl.resource_type,
                    &acl.resource,
                    acl.pattern_type,
                    &acl.host,
                    acl.permission,
                ))
                .or_default()
                .push(acl),
            None => omitted.push(format!("ACL {acl}")),
        }
    }
    let mut entries = Vec::new();
    for acls in grouped.values() {
        let Acl { principal, resource_type, resource, pattern_type, host, permission, .. } = acls[0];
        let who = match principal.strip_prefix("Group:") {
            Some(group) => format!("principalGroup: {}", scalar(group)),
            None => format!("user: {}", scalar(principal.strip_prefix("User:").unwrap_or(principal))),
        };
        let verb = if *permission == Permission::Deny { "deny" } else { "allow" };
        let operations = Vec::from_iter(
            acls.iter().filter_map(|acl| OperationArg::of(acl.operation)).map(OperationArg::word),
        );
        let pattern =
            scalar(&format!("{resource}{}", if *pattern_type == PatternType::Prefixed { "*" } else { "" }));
        let key = RESOURCE_KEYS.iter().find(|(_, it)| it == resource_type);
        let resource = key.map_or("cluster: true".to_owned(), |(key, _)| format!("{key}: {pattern}"));
        let host = if host == "*" { String::new() } else { format!(", host: {}", scalar(host)) };
        let entry = format!("{{{who}, {verb}: [{}], {resource}{host}}}", operations.join(", "));
        match read_back("acls", &entry).acls.keys().eq(acls.iter().copied()) {
            true => entries.push(entry),
            false => omitted.extend(acls.iter().map(|acl| format!("ACL {acl}"))),
        }
    }
    entries
}

fn quotas(wanted: &Wanted, omitted: &mut Vec<String>) -> Vec<String> {
    let mut grouped: BTreeMap<&QuotaEntity, Vec<(QuotaKey, f64)>> = BTreeMap::new();
    for ((entity, key), quota) in &wanted.quotas {
        grouped.entry(entity).or_default().extend(quota.value.map(|value| (*key, value)));
    }
    let mut entries = Vec::new();
    for (entity, values) in grouped {
        let names = [("user", &entity.user), ("clientId", &entity.client_id), ("ip", &entity.ip)];
        let mut fields: Vec<String> = names
            .iter()
            .filter_map(|(key, name)| Some(format!("{key}: {}", scalar(&quota::cell(name.as_ref()?)))))
            .collect();
        for (word, key, _) in QUOTA_KEYS {
            let is_bytes = matches!(key, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate);
            let text = |value: f64| {
                exact_bytes_text(value).filter(|_| is_bytes).unwrap_or_else(|| value.to_string())
            };
            fields.extend(
                values
                    .iter()
                    .filter(|(other, _)| *other == key)
                    .map(|(_, value)| format!("{word}: {}", text(*value))),
            );
        }
        let entry = format!("{{{}}}", fields.join(", "));
        let read = read_back("quotas", &entry).quotas;
        match values
            .iter()
            .all(|(key, value)| read.get(&(entity.clone(), *key)).is_some_and(|it| it.value == Some(*value)))
        {
            true => entries.push(entry),
            false => omitted.push(format!("the quotas of {entity}")),
        }
    }
    entries
}

fn schema(subject: &str, schema: &WantedSchema) -> String {
    let mut lines = vec![
        format!("subject: {}", scalar(subject)),
        format!("type: {}", schema.source.kind.name().to_lowercase()),
    ];
    lines.extend(schema.compatibility.as_ref().map(|level| format!("compatibility: {}", scalar(level))));
    lines.extend((!schema.source.references.is_empty()).then(|| "references:".to_owned()));
    for it in &schema.source.references {
        let version = if it.version > 0 { format!(", version: {}", it.version) } else { String::new() };
        lines.push(format!("  - {{name: {}, subject: {}{version}}}", scalar(&it.name), scalar(&it.subject)));
    }
    let (head, text) = (lines.join("\n    "), &schema.source.text);
    let block: String = text
        .lines()
        .map(|line| if line.is_empty() { "\n".to_owned() } else { format!("\n      {line}") })
        .collect();
    let readable = format!("{head}\n    schema: {}{block}", if text.ends_with('\n') { "|" } else { "|-" });
    let is_exact =
        read_back("schemas", &readable).schemas.get(subject).is_some_and(|read| read.source.text == *text);
    let is_printable = text.lines().all(|line| escaped(line) == line);
    if is_exact && is_printable { readable } else { format!("{head}\n    schema: {}", scalar(text)) }
}
