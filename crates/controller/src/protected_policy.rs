//! The `cleanup.policy` of a protected topic neither gains `delete` nor loses `compact`, on any broker. Retention of a week is the
//! default, which would purge a compacted topic at once. The audit topic also keeps the other settings that could make it refuse events.

use ottla_cluster::config::keys::{broker, topic};
use ottla_cluster::config::{ConfigMap, Layers, TopicConfig, is_protected};
use ottla_cluster::error_text::protection_text;
use ottla_cluster::image::Resource;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::phrases::CLEANUP_POLICY;

use super::{Controller, Refusal};

const POLICY: &str = topic::CLEANUP_POLICY.name;
const DEFAULT_POLICY: &str = broker::LOG_CLEANUP_POLICY.name;
const FIXED_FOR_AUDIT: [&str; 4] = [
    POLICY,
    topic::MAX_MESSAGE_BYTES.name,
    topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS.name,
    topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS.name,
];

impl Controller<'_> {
    /// Checks the new values of a topic.
    pub(super) fn check_topic_policy(
        &self,
        topic: &str,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), Refusal> {
        if !is_protected(before) || !is_protected(after) {
            return Ok(());
        }
        if topic == AUDIT_TOPIC
            && let Some(key) = FIXED_FOR_AUDIT.into_iter().find(|key| before.get(*key) != after.get(*key))
        {
            return Err((
                ErrorCode::PolicyViolation,
                protection_text(topic, &format!("with another {key}, it could refuse audit events")),
            ));
        }
        if before.get(POLICY) == after.get(POLICY) {
            return Ok(());
        }
        // No default can replace the topic's own policy: the brokers' files are not known here, and the same request may change the others.
        let new = Layers { resource: after, ..Layers::default() };
        self.layers_by_broker(topic).try_for_each(|(_, old)| check(topic, &old, &new))
    }

    /// Checks the new values of one broker or of all.
    pub(super) fn check_default_policy(
        &self,
        resource: &Resource,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), Refusal> {
        if before.get(DEFAULT_POLICY) == after.get(DEFAULT_POLICY) {
            return Ok(());
        }
        // All topics without a policy of their own have the same.
        let inheriting = self.image.configs().find(|(_, set)| is_protected(set) && !set.contains_key(POLICY));
        let Some((Resource::Topic(topic), _)) = inheriting else { return Ok(()) };
        self.layers_by_broker(topic).try_for_each(|(id, old)| {
            let cluster = if *resource == Resource::Brokers { after } else { old.cluster };
            let broker = if *resource == Resource::Broker(id) { after } else { old.broker };
            check(topic, &old, &Layers { broker, cluster, ..old })
        })
    }

    /// A topic's settings on each broker, since any may get a replica, and on one that is yet to join.
    pub(super) fn layers_by_broker(&self, topic: &str) -> impl Iterator<Item = (BrokerId, Layers<'_>)> {
        let ids = self.image.brokers().map(|broker| broker.id).chain([BrokerId(-1)]);
        ids.map(move |id| (id, self.image.topic_layers(topic, id, &self.settings.fixed)))
    }
}

fn check(topic: &str, old: &Layers<'_>, new: &Layers<'_>) -> Result<(), Refusal> {
    let (old, new) = (TopicConfig::resolve(old).cleanup_policy, TopicConfig::resolve(new).cleanup_policy);
    let what = if new.delete && !old.delete {
        "cannot gain delete"
    } else if old.compact && !new.compact {
        "cannot lose compact"
    } else {
        return Ok(());
    };
    Err((ErrorCode::PolicyViolation, protection_text(topic, &format!("{CLEANUP_POLICY} {what}"))))
}
