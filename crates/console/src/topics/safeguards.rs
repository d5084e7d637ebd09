//! What brokers refuse for a topic's sake: records that fail validation, and its deletion.

use maud::{Html, html};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::purge::PROTECTION;
use ottla_client_sdk::{Operation, Resource};

use crate::page::{self, Tone};
use crate::permissions::Target;
use crate::visit::Visit;

pub(super) const PROTECTED: &str = "This topic is protected. It cannot be deleted or purged until ottla.deletion.protection is set to false.";
/// The setting, its value, and the badge with its meaning.
const SAFEGUARDS: [(&str, &str, &str, &str); 4] = [
    (
        "confluent.key.schema.validation",
        "true",
        "Keys validated",
        "Keys must use a schema that is registered under the topic's subject.",
    ),
    (
        "confluent.value.schema.validation",
        "true",
        "Values validated",
        "Values must use a schema that is registered under the topic's subject.",
    ),
    (
        "ottla.schema.validation",
        "records",
        "Records validated",
        "Records must be valid according to their schema.",
    ),
    (PROTECTION, "true", "Protected from deletion", PROTECTED),
];

/// Those that are on. None if the visitor may not read the topic's settings.
pub(super) struct Safeguards(Vec<(&'static str, &'static str, &'static str, &'static str)>);

impl Safeguards {
    pub async fn of(visit: &Visit, topic: &str) -> Safeguards {
        if !visit.may(Operation::DescribeConfigs, Target::Topic(topic)).await {
            return Safeguards(Vec::new());
        }
        let resource = Resource::Topic(topic.to_owned());
        let entries = briefly(PATIENCE, visit.admin().describe_configs(&resource)).await.unwrap_or_default();
        let value_of = |key: &str| entries.iter().find(|entry| entry.key == key)?.value.as_deref();
        let on = SAFEGUARDS
            .into_iter()
            .filter(|(key, on, ..)| value_of(key).is_some_and(|value| value.eq_ignore_ascii_case(on)));
        Safeguards(on.collect())
    }

    pub fn is_protected(&self) -> bool {
        self.0.iter().any(|(key, ..)| *key == PROTECTION)
    }

    /// Each leads to its setting.
    pub fn badges(&self, visit: &Visit, topic: &str) -> Vec<Html> {
        let badge = |(key, _, label, meaning): &(&str, &str, &str, &str)| {
            let link = visit.link("/topic/settings", &[("name", topic), ("q", key)]);
            html! { a href=(link) title=(meaning) { (page::badge(Tone::Info, label)) } }
        };
        self.0.iter().map(badge).collect()
    }
}
