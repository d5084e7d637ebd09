//! Reads Ottla's own format of a cluster's contents. `cluster.schema.json` describes the same keys for editors.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;

use clap::ValueEnum as _;
use ottla_admin::apply::{
    Mistake, Origin, Password, Purpose, Secret, Wanted, WantedAcl, WantedQuota, WantedSchema, WantedTopic,
    WantedUser,
};
use ottla_admin::configs::in_unit_of;
use ottla_admin::principals::is_pattern;
use ottla_admin::schemas::{Reference, SchemaType, Source as SchemaSource};
use ottla_client_sdk::{QuotaEntity, QuotaKey, QuotaName, ResourceType};

use super::files::{Contents, Source};
use super::yaml::{Node, Parsed, Problem};
use crate::acl::{self, OperationArg, ResourcePattern};
use crate::schema::file as schema_file;
use crate::{login, quota, settings};

type ReadEntry = fn(&Node, &Source<'_>, &mut Contents) -> Parsed<()>;
type ParseQuota = fn(&str) -> Result<f64, String>;

/// Each list, what its entries are called, their keys, and the function that reads one.
pub(super) const SECTIONS: [(&str, &str, &[&str], ReadEntry); 5] = [
    ("topics", "a topic", &["name", "partitions", "replicas", "cleanupPolicy", "settings"], topic),
    ("users", "a user", &["name", "passwordEnv", "passwordFile", "absent"], user),
    (
        "acls",
        "an ACL",
        &[
            "user",
            "principalGroup",
            "allow",
            "deny",
            "topic",
            "group",
            "transactionalId",
            "cluster",
            "host",
            "absent",
        ],
        acls,
    ),
    (
        "quotas",
        "a quota",
        &[
            "user",
            "clientId",
            "ip",
            "produce",
            "fetch",
            "requestPercentage",
            "mutations",
            "connections",
            "absent",
        ],
        quotas,
    ),
    (
        "schemas",
        "a schema",
        &["subject", "file", "schema", "type", "compatibility", "references", "normalize"],
        schema,
    ),
];

pub(super) const RESOURCE_KEYS: [(&str, ResourceType); 3] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactionalId", ResourceType::TransactionalId),
];

pub(super) const QUOTA_KEYS: [(&str, QuotaKey, ParseQuota); 5] = [
    ("produce", QuotaKey::ProducerByteRate, |text| quota::byte_rate(&plain_number(text))),
    ("fetch", QuotaKey::ConsumerByteRate, |text| quota::byte_rate(&plain_number(text))),
    ("requestPercentage", QuotaKey::RequestPercentage, quota::percentage),
    ("mutations", QuotaKey::ControllerMutationRate, quota::mutation_rate),
    ("connections", QuotaKey::ConnectionCreationRate, |text| quota::connection_rate(text).map(f64::from)),
];

/// The most ACLs of all files. An entry stands for each of its operations on each of its resources.
const ACLS_MAX: usize = 200_000;
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The protocol limits the length of a name or a value.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Reads one document. A mistake in one entry does not hide those in the next.
pub(super) fn read(document: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    // Keys that begin with x- hold anchors, as in Docker Compose.
    for field in document
        .entries("the document")?
        .iter()
        .filter(|it| !it.key.starts_with("x-") && &*it.key != "$schema")
    {
        let Some((name, what, keys, read)) = SECTIONS.iter().find(|(name, ..)| **name == *field.key) else {
            contents.keep(field.check_key("the document", &SECTIONS.map(|(name, ..)| name)), source);
            continue;
        };
        contents.has_document = true;
        for entry in contents.keep(field.value.list(name), source).unwrap_or_default() {
            let read = check_refused_keys(entry, name)
                .and_then(|()| entry.check_keys(what, keys))
                .and_then(|()| read(entry, source, contents));
            if contents.budget.is_exhausted() {
                return read;
            }
            contents.keep(read, source);
        }
    }
    Ok(())
}

/// Keys that people expect, with the reason why there is none.
fn check_refused_keys(entry: &Node, section: &str) -> Parsed<()> {
    let refused = [
        ("users", "password", "a file must not contain a password: use passwordEnv or passwordFile"),
        (
            "topics",
            "absent",
            "a topic is deleted by removing its entry, and running the command with --prune",
        ),
        ("topics", "config", "unknown key config in a topic: did you mean settings?"),
        ("topics", "configs", "unknown key configs in a topic: did you mean settings?"),
        ("topics", "replicationFactor", "unknown key replicationFactor in a topic: did you mean replicas?"),
    ];
    let found = refused
        .iter()
        .find_map(|(of, key, text)| Some(entry.get(key).filter(|_| *of == section)?.problem(*text)));
    found.map_or(Ok(()), Err)
}

/// A name that is not empty, and has no blanks at its ends that nobody would see.
pub(super) fn name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.trim() != text || text.len() > TEXT_BYTES_MAX {
        return Err(format!("expected 1 to {TEXT_BYTES_MAX} bytes, without blanks at the ends"));
    }
    Ok(text.to_owned())
}

pub(super) fn topic_name(text: &str) -> Result<String, String> {
    let is_legal = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_legal || !(1..=TOPIC_NAME_BYTES_MAX).contains(&text.len()) || [".", ".."].contains(&text) {
        return Err(format!(
            "{text:?} is not a topic name: use 1 to {TOPIC_NAME_BYTES_MAX} letters, digits, dots, underscores and hyphens"
        ));
    }
    Ok(text.to_owned())
}

pub(super) fn count<T: std::str::FromStr + From<i8> + PartialOrd>(text: &str) -> Result<T, String> {
    text.parse()
        .ok()
        .filter(|count| *count >= T::from(1))
        .ok_or_else(|| format!("expected a whole number of at least 1, not {text:?}"))
}

/// Helm and other tools write a large integer as `8.64e+07`.
pub(super) fn plain_number(text: &str) -> String {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    match text.parse::<f64>() {
        Ok(number) if text.contains(['e', 'E']) && number.fract() == 0.0 && number.abs() <= EXACT_MAX => {
            format!("{number:.0}")
        }
        _ => text.to_owned(),
    }
}

/// The settings of a topic, each with its line.
pub(super) fn topic_settings(node: Option<&Node>, what: &str) -> Parsed<BTreeMap<String, (String, usize)>> {
    let mut settings = BTreeMap::new();
    for field in node.map_or(Ok(&[][..]), |node| node.entries(what))? {
        let (key, line) = (&*field.key, field.line);
        if field.value.is_null() {
            return Err(Problem {
                line,
                text: format!(
                    "the setting {key} has no value: write `key: value`, and quote a value with a comma"
                ),
            });
        }
        let items: Vec<&str> =
            field.value.one_or_more().iter().map(|item| item.text(key)).collect::<Parsed<_>>()?;
        if key.len().max(items.iter().map(|item| item.len() + 1).sum::<usize>().saturating_sub(1))
            > TEXT_BYTES_MAX
        {
            return Err(Problem { line, text: format!("a setting can have at most {TEXT_BYTES_MAX} bytes") });
        }
        let value = plain_number(items.join(",").trim());
        let value = if ["true", "false"].iter().any(|it| value.eq_ignore_ascii_case(it)) {
            value.to_lowercase()
        } else {
            value
        };
        settings
            .insert(key.to_owned(), (in_unit_of(key, &value).map_err(|text| Problem { line, text })?, line));
    }
    Ok(settings)
}

fn twice(what: String, first: &Origin, line: usize) -> Problem {
    Problem { line, text: format!("{what} is already described at {first}") }
}

pub(super) fn add_topic(name: String, topic: WantedTopic, contents: &mut Contents) -> Parsed<()> {
    match contents.wanted.topics.entry(name) {
        Entry::Occupied(first) => {
            Err(twice(format!("topic {}", first.key()), &first.get().origin, topic.origin.line))
        }
        Entry::Vacant(place) => Ok(_ = place.insert(topic)),
    }
}

/// Brokers refuse two names that differ only in dots and underscores.
pub(super) fn colliding_topics(wanted: &Wanted) -> Vec<Mistake> {
    let mut seen = BTreeMap::new();
    let collisions = wanted.topics.iter().filter_map(|(name, topic)| {
        let other = seen.insert(name.replace('.', "_"), name)?;
        Some(Mistake::at(&topic.origin, format!("the topics {name} and {other} cannot both exist, since they differ only in dots and underscores")))
    });
    collisions.collect()
}

fn topic(entry: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let name = entry.required("name", topic_name)?;
    let mut settings = topic_settings(entry.get("settings"), "settings")?;
    if let Some(policy) = entry.get("cleanupPolicy")
        && settings
            .insert("cleanup.policy".to_owned(), (policy.text("cleanupPolicy")?.to_owned(), policy.line))
            .is_some()
    {
        return Err(policy.problem(format!("topic {name} has both cleanupPolicy and cleanup.policy")));
    }
    let (partitions, replicas) = (entry.parsed("partitions", count)?, entry.parsed("replicas", count)?);
    contents.wanted.topics_with_acls.insert(name.clone());
    add_topic(name, WantedTopic { partitions, replicas, settings, origin: source.at(entry.line) }, contents)
}

pub(super) fn add_user(name: String, user: WantedUser, contents: &mut Contents) -> Parsed<()> {
    // An entry of ours supplies the password of a KafkaUser.
    let is_generated = |user: &WantedUser| matches!(user.password, Some(Password::Generated));
    let is_present = |user: &WantedUser| user.password.is_some() && !is_generated(user);
    match contents.wanted.users.get(&name) {
        Some(first) if is_present(first) && is_generated(&user) => Ok(()),
        Some(first) if !(is_generated(first) && is_present(&user)) => {
            Err(twice(format!("user {name}"), &first.origin, user.origin.line))
        }
        _ => Ok(_ = contents.wanted.users.insert(name, user)),
    }
}

fn user(entry: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let name = entry.required("name", |text| quota::user_name(&name(text)?))?;
    let password = match (entry.get("passwordEnv"), entry.get("passwordFile")) {
        _ if entry.flag("absent")? => None,
        (Some(_), Some(file)) => {
            return Err(file.problem(format!("user {name} has both passwordEnv and passwordFile")));
        }
        (Some(variable), None) => Some(password(variable, from_variable(variable)?, contents.purpose)?),
        (None, Some(file)) => {
            let read = login::read(&source.path(file.text("passwordFile")?))
                .map_err(|error| format!("passwordFile: {error:#}"));
            contents.budget.charge_text(read.as_ref().map_or(0, String::len), file.line)?;
            Some(password(file, read, contents.purpose)?)
        }
        (None, None) => Some(Password::Omitted),
    };
    add_user(name, WantedUser { password, origin: source.at(entry.line) }, contents)
}

/// The text is shown only if it looks like the name of a variable, since it may be the password itself.
fn from_variable(node: &Node) -> Parsed<Result<String, String>> {
    let name = node.text("passwordEnv")?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(node.problem("passwordEnv: expected the name of an environment variable, without $"));
    }
    let shown = if name.contains(char::is_lowercase) { String::new() } else { format!(" {name}") };
    Ok(settings::variable(name)
        .ok_or_else(|| format!("passwordEnv: the environment variable{shown} is not set, or is empty")))
}

/// A check of a pull request usually has no access to secrets.
fn password(node: &Node, read: Result<String, String>, purpose: Purpose) -> Parsed<Password> {
    match (read, purpose) {
        (Ok(password), _) => Ok(Password::Given(Secret(password))),
        (Err(_), Purpose::Compare) => Ok(Password::Unavailable),
        (Err(why), Purpose::Apply) => Err(node.problem(why)),
    }
}

/// Adds an ACL for each operation on each resource.
pub(super) fn add_acls(
    who: &str,
    (allow, deny): (&[OperationArg], &[OperationArg]),
    patterns: &[ResourcePattern<'_>],
    host: &str,
    entry: &WantedAcl,
    contents: &mut Contents,
) -> Parsed<()> {
    let (line, operations) = (entry.origin.line, allow.len() + deny.len());
    if contents.wanted.acls.len() + operations * patterns.len() > ACLS_MAX {
        return Err(Problem { line, text: format!("the files have more than {ACLS_MAX} ACLs") });
    }
    let bytes: usize = patterns.iter().map(|it| who.len() + it.name.len() + host.len()).sum();
    contents.budget.charge_text(operations * bytes, line)?;
    for acl in acl::entries(who, (allow, deny), patterns, host) {
        match contents.wanted.acls.entry(acl) {
            Entry::Occupied(first) if first.get().is_absent != entry.is_absent => {
                return Err(Problem {
                    line,
                    text: format!(
                        "the ACL \"{}\" is both wanted and absent: see {}",
                        first.key(),
                        first.get().origin
                    ),
                });
            }
            place => _ = place.or_insert_with(|| entry.clone()),
        }
    }
    Ok(())
}

/// One operation or a list of them, also separated by commas as on the command line.
pub(super) fn operations(node: Option<&Node>, what: &str) -> Parsed<Vec<OperationArg>> {
    let mut operations = Vec::new();
    for item in node.map_or(&[][..], Node::one_or_more) {
        for word in item.text(what)?.split(',').map(str::trim) {
            let operation = OperationArg::from_str(word, true).map_err(|_error| {
                let known = Vec::from_iter(OperationArg::value_variants().iter().map(|it| it.word()));
                item.problem(format!("{what}: unknown operation {word:?}: expected {}", known.join(", ")))
            })?;
            operations.extend((!operations.contains(&operation)).then_some(operation));
        }
    }
    Ok(operations)
}

fn acls(entry: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let user = entry.parsed("user", |text| acl::principal(&name(text)?))?;
    let who = match (user, entry.parsed("principalGroup", |text| acl::group_principal(&name(text)?))?) {
        (Some(who), None) | (None, Some(who)) => who,
        _ => return Err(entry.problem("an ACL needs either user or principalGroup")),
    };
    let (allow, deny) = (operations(entry.get("allow"), "allow")?, operations(entry.get("deny"), "deny")?);
    let mut patterns = Vec::new();
    for (key, resource_type) in RESOURCE_KEYS {
        for item in entry.get(key).map_or(&[][..], Node::one_or_more) {
            item.parse(key, name)?;
            patterns.push(ResourcePattern::new(resource_type, item.text(key)?));
        }
    }
    patterns.extend(entry.flag("cluster")?.then(ResourcePattern::cluster));
    if allow.is_empty() && deny.is_empty() || patterns.is_empty() {
        return Err(entry.problem("an ACL needs operations in allow or deny, and a topic, group, transactionalId or `cluster: true`"));
    }
    let is_absent = entry.flag("absent")?;
    // An ACL without effect may exist, and has to be removable.
    if !is_absent {
        acl::check_effect(&who, &patterns).map_err(|error| entry.problem(error.to_string()))?;
        if who.starts_with("User:Group:") {
            return Err(
                entry.problem("user: a name that begins with Group: would be a user's: use principalGroup")
            );
        }
    }
    let host = entry.parsed("host", acl::host)?.unwrap_or_else(|| "*".to_owned());
    let wanted = WantedAcl { is_absent, origin: source.at(entry.line) };
    add_acls(&who, (&allow, &deny), &patterns, &host, &wanted, contents)
}

pub(super) fn add_quota(
    entity: &QuotaEntity,
    key: QuotaKey,
    quota: WantedQuota,
    contents: &mut Contents,
) -> Parsed<()> {
    match contents.wanted.quotas.entry((entity.clone(), key)) {
        Entry::Occupied(first) => Err(twice(
            format!("the quota {} of {entity}", key.name()),
            &first.get().origin,
            quota.origin.line,
        )),
        Entry::Vacant(place) => Ok(_ = place.insert(quota)),
    }
}

fn quota_name(text: &str) -> Result<QuotaName, String> {
    if is_pattern(text) {
        return Err("* is not a wildcard here: use a full name, or \"<default>\"".to_owned());
    }
    quota::name_in(name(text)?).ok_or_else(|| "expected a name, or \"<default>\"".to_owned())
}

fn address(text: &str) -> Result<QuotaName, String> {
    match (quota_name(text)?, text.parse::<IpAddr>()) {
        (_, Ok(address)) => Ok(address.to_canonical().to_string().into()),
        (QuotaName::Default, _) => Ok(QuotaName::Default),
        _ => Err("expected an IP address, or \"<default>\"".to_owned()),
    }
}

fn quotas(entry: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let mut entity = QuotaEntity::default();
    entity.user = entry.parsed("user", |text| quota_name(&quota::user_name(text)?))?;
    (entity.client_id, entity.ip) = (entry.parsed("clientId", quota_name)?, entry.parsed("ip", address)?);
    if entity.ip.is_some() == (entity.user.is_some() || entity.client_id.is_some()) {
        return Err(entry.problem("a quota needs either user, clientId or both, or else ip"));
    }
    let fits = |key: QuotaKey| (key == QuotaKey::ConnectionCreationRate) == entity.ip.is_some();
    let (is_absent, mut values) = (entry.flag("absent")?, Vec::new());
    for (word, key, parse) in QUOTA_KEYS {
        values.extend(entry.parsed(word, parse)?.map(|value| (key, (!is_absent).then_some(value))));
    }
    if values.iter().any(|(key, _)| !fits(*key)) {
        return Err(entry.problem(
            "connections is the quota of an address, and the others are those of users and client ids",
        ));
    }
    match (values.is_empty(), is_absent) {
        (true, true) => values.extend(QuotaKey::ALL.iter().filter(|key| fits(**key)).map(|key| (*key, None))),
        (true, false) => return Err(entry.problem("a quota needs a limit, such as `produce: 10MiB`")),
        (false, _) => {}
    }
    values.into_iter().try_for_each(|(key, value)| {
        add_quota(&entity, key, WantedQuota { value, origin: source.at(entry.line) }, contents)
    })
}

fn reference(entry: &Node) -> Parsed<Reference> {
    entry.check_keys("a reference", &["name", "subject", "version"])?;
    let version = entry
        .parsed("version", |text| if text == "latest" { Ok(schema_file::LATEST) } else { count(text) })?;
    let (name, subject) = (entry.required("name", name)?, entry.required("subject", name)?);
    Ok(Reference { name, subject, version: version.unwrap_or(schema_file::LATEST) })
}

fn schema(entry: &Node, source: &Source<'_>, contents: &mut Contents) -> Parsed<()> {
    let subject = entry.required("subject", name)?;
    let kind = entry.parsed("type", |text| {
        let kind = schema_file::TypeArg::from_str(text, true);
        kind.map(SchemaType::from).map_err(|_error| "expected avro, protobuf or json".to_owned())
    })?;
    let (node, read) = match (entry.get("file"), entry.get("schema")) {
        (Some(file), None) => (file, schema_file::load(&source.path(file.text("file")?), kind)),
        (None, Some(inline)) => (inline, schema_file::of_text(inline.text("schema")?, kind)),
        _ => return Err(entry.problem(format!("subject {subject} needs either file or schema"))),
    };
    let (kind, text) = read.map_err(|error| {
        node.problem(format!("subject {subject}: {error:#}").replace("use --type", "add the key type with"))
    })?;
    if entry.get("file").is_some() {
        contents.budget.charge_text(text.len(), node.line)?;
    }
    let references = entry.get("references").map_or(Ok(&[][..]), |node| node.list("references"))?;
    let schema = WantedSchema {
        source: SchemaSource {
            kind,
            text,
            references: references.iter().map(reference).collect::<Parsed<_>>()?,
        },
        normalize: entry.flag("normalize")?,
        compatibility: entry.parsed("compatibility", |text| Ok(crate::schema::level(text)?.to_owned()))?,
        origin: source.at(entry.line),
    };
    match contents.wanted.schemas.entry(subject) {
        Entry::Occupied(first) => {
            Err(twice(format!("subject {}", first.key()), &first.get().origin, entry.line))
        }
        Entry::Vacant(place) => Ok(_ = place.insert(schema)),
    }
}
