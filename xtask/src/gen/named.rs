//! Generates the method that collects the topics, groups and transactional ids that a request names.

use super::error_responses::nested;
use super::names;
use super::spec::{Field, Message, Struct, Type};

/// What a fetch session is to forget is not asked for.
const NOT_NAMED: &str = "ForgottenTopicsData";

/// `Failable::name`, and whether it can name a topic, a group and a transactional id as a tuple; nothing if it names none.
pub fn method(request: &Message) -> (String, Option<String>) {
    let body = statements(request, &request.body, "self");
    if body.is_empty() {
        return (body, None);
    }
    let calls = |methods: &[&str]| methods.iter().any(|method| body.contains(&format!("named.{method}(")));
    let nameable = (
        calls(&["topic", "topic_id", "resource"]),
        calls(&["group", "resource", "coordinator_key"]),
        // Only access rights have transactional ids among their resources, and only they have patterns.
        calls(&["transactional_id", "coordinator_key"]) || (calls(&["resource"]) && has_patterns(request)),
    );
    (format!("\n\nfn name(&self, named: &mut Named) {{\n{body}}}"), Some(format!("{nameable:?}")))
}

/// The expression that iterates over an array of `owner`.
pub fn elements(owner: &str, array: &Field) -> String {
    let place = format!("{owner}.{}", names::field(&array.name));
    if array.nullable.is_some() {
        format!("{place}.as_deref().unwrap_or_default()")
    } else {
        format!("&{place}")
    }
}

fn has_patterns(request: &Message) -> bool {
    let mut fields = request.structs.iter().chain([&request.body]).flat_map(|s| &s.fields);
    fields.any(|field| field.name.contains("PatternType"))
}

fn statements(request: &Message, s: &Struct, owner: &str) -> String {
    let mut out = String::new();
    for field in s.fields.iter().filter(|field| field.name != NOT_NAMED) {
        let place = format!("{owner}.{}", names::field(&field.name));
        let plain = !field.array && field.nullable.is_none();
        let statement = match (nested(request, field), call(s, field, owner)) {
            (Some(inner), _) => statements(request, inner, if plain { &place } else { "entry" }),
            (None, Some(call)) if plain => format!("named.{call}&{place});\n"),
            (None, Some(call)) => format!("named.{call}value);\n"),
            (None, None) => String::new(),
        };
        let variable = if matches!(field.ty, Type::Struct(_)) { "entry" } else { "value" };
        if plain || statement.is_empty() {
            out.push_str(&statement);
        } else if field.array {
            line!(out, "for {variable} in {} {{\n{statement}}}", elements(owner, field));
        } else {
            line!(out, "if let Some({variable}) = &{place} {{\n{statement}}}");
        }
    }
    out
}

/// The call of a method of `Named` up to its last argument, which is the field's value.
fn call(s: &Struct, field: &Field, owner: &str) -> Option<String> {
    let typed = |method: &str, kind: &str| {
        let has_kind = s.fields.iter().any(|other| other.name == kind);
        has_kind.then(|| format!("{method}({owner}.{}, ", names::field(kind)))
    };
    match (field.domain.as_deref(), field.name.as_str()) {
        (Some("topicName"), _) => Some("topic(".to_owned()),
        (_, "TopicId") => Some("topic_id(".to_owned()),
        (Some("groupId"), _) | (_, "GroupId") => Some("group(".to_owned()),
        (Some("transactionalId"), _) => Some("transactional_id(".to_owned()),
        (_, "ResourceName") => typed("resource", "ResourceType"),
        (_, "ResourceNameFilter") => typed("resource", "ResourceTypeFilter"),
        (_, "Key" | "CoordinatorKeys") => typed("coordinator_key", "KeyType"),
        _ => None,
    }
}
