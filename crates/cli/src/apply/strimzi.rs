//! Reads Strimzi's `KafkaTopic` and `KafkaUser`, and names what cannot be applied from them.

use ottla_admin::apply::{Password, WantedAcl, WantedQuota, WantedTopic, WantedUser};
use ottla_admin::internal_topics::is_internal_name;
use ottla_admin::names::nearest;
use ottla_client_sdk::{PatternType, QuotaEntity, QuotaKey, ResourceType};

use super::files::{Contents, Source};
use super::format::{self, QUOTA_KEYS, RESOURCE_KEYS, name};
use super::yaml::{Node, Parsed};
use crate::acl::{self, ResourcePattern};

const GROUP: &str = "kafka.strimzi.io/";
const QUOTAS: [(&str, QuotaKey); 4] = [
    ("producerByteRate", QuotaKey::ProducerByteRate),
    ("consumerByteRate", QuotaKey::ConsumerByteRate),
    ("requestPercentage", QuotaKey::RequestPercentage),
    ("controllerMutationRate", QuotaKey::ControllerMutationRate),
];

/// Reads a Kubernetes resource without empty fields. Only those that are applied are checked.
pub(super) fn read(document: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    // If the --- between two resources is missing, the second one would be ignored.
    if let Some(second) = document.entries("a resource")?.iter().filter(|it| &*it.key == "kind").nth(1) {
        return Err(second.repeated());
    }
    let kind = document.required("kind", |text| match text.is_ascii() {
        true => name(text),
        false => Err("it has characters that are not ASCII".to_owned()),
    })?;
    if ["List", "KafkaTopicList", "KafkaUserList"].contains(&kind.as_str()) {
        // The topics of a list that seems empty would be pruned.
        document.check_own_keys()?;
        document.check_keys(&kind, &["apiVersion", "kind", "metadata", "items"])?;
        for item in document.get("items").map_or(Ok(&[][..]), |items| items.list("items"))? {
            let read = read(item, source, contents);
            if contents.budget.is_exhausted() {
                return read;
            }
            contents.keep(read, source);
        }
        return Ok(());
    }
    let read_spec = match (kind.as_str(), nearest(&kind, ["KafkaTopic", "KafkaUser"])) {
        ("KafkaTopic", _) => topic,
        ("KafkaUser", _) => user,
        // An ignored topic would be pruned.
        (_, Some(meant)) => {
            return Err(document.problem(format!("unknown kind {kind}: did you mean {meant}?")));
        }
        _ => {
            contents.notes.push(format!(
                "{}: the {kind} is ignored: only KafkaTopic and KafkaUser are read",
                source.at(document.line)
            ));
            return Ok(());
        }
    };
    document.check()?;
    if !document.required("apiVersion", name)?.starts_with(GROUP) {
        return Err(document
            .problem(format!("only Strimzi's {kind} can be read, whose apiVersion begins with {GROUP}")));
    }
    document.check_keys(&kind, &["apiVersion", "kind", "metadata", "spec", "status"])?;
    let metadata = document.get("metadata").ok_or_else(|| document.problem("the key metadata is missing"))?;
    check_cluster(metadata, source, contents)?;
    contents.has_document = true;
    read_spec(document, metadata, source, contents)
}

fn count<T: std::str::FromStr + From<i8> + PartialOrd>(text: &str) -> Result<T, String> {
    let count = format::count(text)?;
    if text.starts_with('0') {
        Err("Kubernetes reads a number with a leading 0 as octal: remove the 0".to_owned())
    } else {
        Ok(count)
    }
}

/// A template writes an optional text that has no value as `""`.
fn unless_empty<T>(node: &Node, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Parsed<Option<T>> {
    node.get(key).filter(|it| it.as_text() != Some("")).map(|it| it.parse(key, parse)).transpose()
}

fn check_cluster(metadata: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let Some(label) = metadata.get("labels").and_then(|labels| labels.get("strimzi.io/cluster")) else {
        return Ok(());
    };
    let cluster = label.text("strimzi.io/cluster")?;
    match contents.strimzi_cluster.get_or_insert_with(|| (cluster.to_owned(), source.at(label.line))) {
        (first, _) if first == cluster => Ok(()),
        (first, origin) => Err(label.problem(format!(
            "this is for the cluster {cluster}, but {origin} is for {first}: apply the files of one cluster"
        ))),
    }
}

/// Whether an annotation tells Strimzi's operator to leave the resource alone.
fn is_unmanaged(metadata: &Node) -> bool {
    let has = |key, value| {
        metadata
            .get("annotations")
            .and_then(|it| it.get(key)?.as_text())
            .is_some_and(|it| it.eq_ignore_ascii_case(value))
    };
    has("strimzi.io/managed", "false") || has("strimzi.io/pause-reconciliation", "true")
}

fn topic(document: &Node, metadata: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let mut topic = WantedTopic { origin: source.at(document.line), ..WantedTopic::default() };
    let mut topic_name = None;
    if let Some(spec) = document.get("spec") {
        spec.check_keys("the spec of a KafkaTopic", &["topicName", "partitions", "replicas", "config"])?;
        topic_name = unless_empty(spec, "topicName", format::topic_name)?;
        (topic.partitions, topic.replicas) =
            (spec.parsed("partitions", count)?, spec.parsed("replicas", count)?);
        topic.settings = format::topic_settings(spec.get("config"), "config")?;
    }
    let name = topic_name.map_or_else(|| metadata.required("name", format::topic_name), Ok)?;
    // Older versions of Strimzi create resources for the brokers' own topics, too.
    if is_unmanaged(metadata) || is_internal_name(&name) {
        let reason = if is_internal_name(&name) { "it is internal" } else { "its annotations say so" };
        contents.notes.push(format!("{}: topic {name} is left as it is, since {reason}", topic.origin));
        contents.wanted.unmanaged_topics.insert(name);
        return Ok(());
    }
    format::add_topic(name, topic, contents)
}

fn user(document: &Node, metadata: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let (mut user, origin) = (metadata.required("name", name)?, source.at(document.line));
    if is_unmanaged(metadata) {
        contents.notes.push(format!("{origin}: user {user} is left as it is, since its annotations say so"));
        return Ok(());
    }
    // Strimzi manages both principals, so a user that changes its authentication keeps nothing under the other one.
    for principal in [user.clone(), format!("CN={user}")] {
        contents.wanted.complete_users.entry(principal).or_insert_with(|| origin.clone());
    }
    let Some(spec) = document.get("spec") else { return Ok(()) };
    spec.check_keys("the spec of a KafkaUser", &["authentication", "authorization", "quotas", "template"])?;
    let mut unapplied = Vec::new();
    if let Some(authentication) = spec.get("authentication") {
        match authentication.required("type", name)?.as_str() {
            "scram-sha-512" => {
                format::add_user(
                    user.clone(),
                    WantedUser { password: Some(Password::Generated), origin: origin.clone() },
                    contents,
                )?;
            }
            kind @ ("tls" | "tls-external") => {
                unapplied.extend((kind == "tls").then_some("no certificate is issued"));
                user = format!("CN={user}");
            }
            other => {
                return Err(authentication
                    .problem(format!("unknown type {other}: expected scram-sha-512, tls or tls-external")));
            }
        }
    }
    unapplied.extend(spec.get("template").map(|_| "the template for a Secret is ignored"));
    if !unapplied.is_empty() {
        contents.notes.push(format!("{origin}: user {user}: {}", unapplied.join("; ")));
    }
    if let Some(authorization) = spec.get("authorization") {
        authorization.check_keys("authorization", &["type", "acls"])?;
        authorization.required("type", |text| {
            (text == "simple").then_some(()).ok_or_else(|| "expected simple".to_owned())
        })?;
        for rule in authorization.get("acls").map_or(Ok(&[][..]), |acls| acls.list("acls"))? {
            let read = acls(rule, &format!("User:{user}"), source, contents);
            if contents.budget.is_exhausted() {
                return read;
            }
            contents.keep(read, source);
        }
    }
    let Some(quotas) = spec.get("quotas") else { return Ok(()) };
    quotas.check_keys("quotas", &QUOTAS.map(|(word, _)| word))?;
    for (word, key) in QUOTAS {
        let (.., parse) =
            QUOTA_KEYS.iter().find(|(_, other, _)| *other == key).expect("all keys can be parsed");
        if let Some(node) = quotas.get(word) {
            let quota = WantedQuota { value: Some(node.parse(word, parse)?), origin: source.at(node.line) };
            format::add_quota(&QuotaEntity::default().user(user.as_str()), key, quota, contents)?;
        }
    }
    Ok(())
}

fn acls(rule: &Node, principal: &str, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    rule.check_keys("an ACL rule", &["type", "resource", "operation", "operations", "host"])?;
    let resource = rule.get("resource").ok_or_else(|| rule.problem("the key resource is missing"))?;
    resource.check_keys("a resource", &["type", "name", "patternType"])?;
    let resource_type = resource.required("type", |text| {
        let known = RESOURCE_KEYS
            .into_iter()
            .chain([("cluster", ResourceType::Cluster)])
            .find(|(word, _)| *word == text);
        known.map(|(_, it)| it).ok_or_else(|| "expected topic, group, transactionalId or cluster".to_owned())
    })?;
    let pattern_type = unless_empty(resource, "patternType", |text| match text {
        "literal" => Ok(PatternType::Literal),
        "prefix" => Ok(PatternType::Prefixed),
        _ => Err("expected literal or prefix".to_owned()),
    })?;
    let resource_name =
        if resource_type == ResourceType::Cluster { None } else { Some(resource.required("name", name)?) };
    let pattern = resource_name.as_deref().map_or_else(ResourcePattern::cluster, |name| ResourcePattern {
        resource_type,
        pattern_type: pattern_type.unwrap_or(PatternType::Literal),
        name,
    });
    let operations = [
        format::operations(rule.get("operations"), "operations")?,
        format::operations(rule.get("operation"), "operation")?,
    ]
    .concat();
    if operations.is_empty() {
        return Err(rule.problem("the key operations is missing"));
    }
    let (allow, deny) = match unless_empty(rule, "type", name)?.as_deref() {
        None | Some("allow") => (&operations[..], &[][..]),
        Some("deny") => (&[][..], &operations[..]),
        Some(_) => return Err(rule.problem("type: expected allow or deny")),
    };
    acl::check_effect(principal, &[pattern]).map_err(|error| rule.problem(error.to_string()))?;
    let host = unless_empty(rule, "host", acl::host)?.unwrap_or_else(|| "*".to_owned());
    let entry = WantedAcl { is_absent: false, origin: source.at(rule.line) };
    format::add_acls(principal, (allow, deny), &[pattern], &host, &entry, contents)
}
