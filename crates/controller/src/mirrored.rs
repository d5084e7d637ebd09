//! Refuses changes to a mirrored topic that its mirror could not undo: more partitions, and settings under which it keeps fewer records.
//! Retention starts with the promotion, when no mirror is left to put a setting back.

use std::collections::BTreeSet;

use ottla_cluster::config::keys::topic;
use ottla_cluster::config::{ConfigMap, Layers, TopicConfig};
use ottla_cluster::image::Resource;
use ottla_protocol::copies::MIRRORED;
use ottla_protocol::generated::ErrorCode;

use super::{Controller, Refusal};

/// Whether the second configuration keeps fewer records than the first.
type KeepsFewer = fn(&TopicConfig, &TopicConfig) -> bool;

const GUARDED: [(&str, KeepsFewer); 5] = [
    (topic::CLEANUP_POLICY.name, |old, new| {
        let (old, new) = (old.cleanup_policy, new.cleanup_policy);
        (new.delete && !old.delete) || (new.compact && !old.compact)
    }),
    (topic::RETENTION_MS.name, |old, new| is_lower(new.retention_ms, old.retention_ms)),
    (topic::RETENTION_BYTES.name, |old, new| is_lower(new.retention_bytes, old.retention_bytes)),
    (topic::DELETE_RETENTION_MS.name, |old, new| new.delete_retention_ms < old.delete_retention_ms),
    (topic::MIN_COMPACTION_LAG_MS.name, |old, new| new.min_compaction_lag_ms < old.min_compaction_lag_ms),
];

impl Controller<'_> {
    pub(super) fn check_mirrored_partitions(&self, topic: &str) -> Result<(), Refusal> {
        if self.is_mirrored(topic) { Err(refusal(topic, "partitions cannot be added to it")) } else { Ok(()) }
    }

    /// Checks the new values of a topic, or the defaults that mirrored topics inherit.
    pub(super) fn check_mirrored_settings(
        &self,
        resource: &Resource,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), Refusal> {
        match resource {
            Resource::Topic(name) if self.is_mirrored(name) => {
                // The defaults in the brokers' files are not known here, so any of them may be lower.
                let removed =
                    GUARDED.iter().find(|(key, _)| before.contains_key(*key) && !after.contains_key(*key));
                if let Some((key, _)) = removed {
                    return Err(refusal(
                        name,
                        &format!("removing {key} could delete records that its source keeps"),
                    ));
                }
                let image = self.image.topic_by_name(name).expect("it is mirrored");
                if image.tier_generation().is_some() && self.switch_tier(image, after)?.is_some() {
                    return Err(refusal(name, "its records in remote storage cannot be deleted"));
                }
                self.layers_by_broker(name)
                    .try_for_each(|(_, old)| check(name, &old, &Layers { resource: after, ..old }))
            }
            Resource::Broker(_) | Resource::Brokers => {
                // Topics that inherit the same keys are affected in the same way.
                let mut checked = BTreeSet::new();
                for topic in self.image.topics().filter(|topic| topic.is_mirrored()) {
                    let own = self.image.config(&Resource::Topic(topic.name.to_string()));
                    if !checked.insert((
                        GUARDED.map(|(key, _)| own.contains_key(key)),
                        topic.tier_generation().is_some(),
                    )) {
                        continue;
                    }
                    for (id, old) in self.layers_by_broker(&topic.name) {
                        let cluster = if *resource == Resource::Brokers { after } else { old.cluster };
                        let broker = if *resource == Resource::Broker(id) { after } else { old.broker };
                        check(&topic.name, &old, &Layers { broker, cluster, ..old })?;
                    }
                }
                Ok(())
            }
            Resource::Topic(_) | Resource::Group(_) => Ok(()),
        }
    }

    fn is_mirrored(&self, topic: &str) -> bool {
        self.image.topic_by_name(topic).is_some_and(|topic| topic.is_mirrored())
    }
}

fn check(topic: &str, old: &Layers<'_>, new: &Layers<'_>) -> Result<(), Refusal> {
    let (old, new) = (TopicConfig::resolve(old), TopicConfig::resolve(new));
    match GUARDED.iter().find(|(_, keeps_fewer)| keeps_fewer(&old, &new)) {
        Some((key, _)) => Err(refusal(
            topic,
            &format!("this change of its {key} could delete records that its source keeps"),
        )),
        None => Ok(()),
    }
}

fn is_lower(new: Option<i64>, old: Option<i64>) -> bool {
    new.unwrap_or(i64::MAX) < old.unwrap_or(i64::MAX)
}

fn refusal(topic: &str, what: &str) -> Refusal {
    let text = format!(
        "The topic {topic} {MIRRORED}: {what}. Make the change on the source first, or promote the topic."
    );
    (ErrorCode::PolicyViolation, text)
}
