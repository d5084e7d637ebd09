//! Generates `docs/reference/configuration.md` from the registry.

use std::collections::BTreeMap;

use super::definition::{KeyDef, Scope, Status};
use super::{broker_keys, group_keys, topic_keys};

/// The page, in Markdown.
#[must_use]
pub fn render() -> String {
    let mut page = String::from(INTRODUCTION);
    section(&mut page, "Broker keys", BROKER, broker_keys());
    section(&mut page, "Topic keys", TOPIC, topic_keys().collect());
    section(&mut page, "Group keys", GROUP, group_keys().collect());
    page
}

/// What a key does, or why it has no effect.
#[must_use]
pub(super) fn sentence(key: &KeyDef) -> String {
    match key.status {
        Status::Honoured(text) => text.to_owned(),
        Status::NotUsed(why) => format!("Not used: {why}."),
    }
}

const INTRODUCTION: &str = "# Configuration

Generated from the registry of keys in `crates/cluster`; do not edit.

Keys have Kafka's names; those that begin with `ottla.` are Ottla's own. They are read from these sources, of which later ones take
precedence:

1. the file `server.properties`
2. `KAFKA_*` environment variables: `KAFKA_LOG_DIRS` is `log.dirs`, and so is Bitnami's `KAFKA_CFG_LOG_DIRS`
3. `--override key=value` on the command line

An unknown key has no effect and causes a warning. [A misspelled security setting](../operate/settings.md) stops the start.

If a key is set in several places, the first of these counts: the topic, the single broker at run time, all brokers at run time, the sources
above, the default.

All documented keys of Kafka 4.4 are known. Those that are *not used* have their values validated, but no effect. A *coordinator* is a node
of the metadata quorum (Kafka's controller), unless it is called a group's or a transaction's.
";

const BROKER: &str = "The column *set* says how a key can be set. *start*: only at the start. *broker*: also at run time, for one \
                      broker. *cluster*: also at run time, for one broker or for all. *all brokers*: also at run time, but only \
                      for all together. *listener*: also at run time, for one listener, with the prefix `listener.name.NAME.` \
                      (NAME in lower case). A key that is not used gets a warning when it is set at run time, or is refused if its \
                      value promises a protection.";
const TOPIC: &str = "Topic keys can be set when a topic is created, or later. A topic without a value of its own uses that of the \
                     broker key in the column *set*.";
const GROUP: &str = "A group's value overrides the broker's, within the broker's minimum and maximum. Keys without effect are refused.";

fn section(page: &mut String, title: &str, text: &str, keys: Vec<&KeyDef>) {
    let header = "| key | type | default | set | meaning |\n| --- | --- | --- | --- | --- |";
    page.extend(["\n## ", title, "\n\n", text, "\n\n", header, "\n"]);
    let mut unused: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for key in keys {
        let name = format!("`{}`", key.name);
        match key.status {
            Status::Honoured(meaning) => {
                row(page, &[&name, &key.kind.name().to_lowercase(), &default(key), &scope(key), meaning]);
            }
            Status::NotUsed(why) => unused.entry(why).or_default().push(name),
        }
    }
    if !unused.is_empty() {
        page.extend(["\n### ", title, " that are not used\n\n| keys | why |\n| --- | --- |\n"]);
    }
    let by_names: BTreeMap<_, _> = unused.into_iter().map(|(why, names)| (names.join(", "), why)).collect();
    for (names, why) in by_names {
        row(page, &[&names, why]);
    }
}

fn row(page: &mut String, cells: &[&str]) {
    page.extend(["| ", &cells.join(" | "), " |\n"]);
}

fn default(key: &KeyDef) -> String {
    let shown = |value: Option<&str>| match value {
        None => "unset".to_owned(),
        Some("") => "empty".to_owned(),
        Some(value) => format!("`{value}`"),
    };
    match key.kafka_default {
        None => shown(key.default),
        Some(kafka) => format!("{} (Kafka: {})", shown(key.default), shown(kafka)),
    }
}

fn scope(key: &KeyDef) -> String {
    match key.scope {
        Scope::Topic | Scope::Group => match key.synonyms.first() {
            Some(synonym) => format!("broker key `{}`", synonym.key.name),
            None => "—".to_owned(),
        },
        Scope::ReadOnly => "start".to_owned(),
        Scope::PerBroker => "broker".to_owned(),
        Scope::ClusterWide => "cluster".to_owned(),
        Scope::AllBrokers => "all brokers".to_owned(),
        Scope::Listener => "listener".to_owned(),
        Scope::ClusterOrListener => "cluster, listener".to_owned(),
    }
}
