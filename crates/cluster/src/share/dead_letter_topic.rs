//! Chooses the topic that gets the dead letters of a share group.

use ottla_protocol::copies::group_hash;

use crate::config::Layers;
use crate::config::keys::{broker, group, topic};
use crate::image::{MetadataImage, Resource};
use crate::limits::TOPIC_NAME_BYTES_MAX;
use crate::topic_name::{is_legal_in_topic_name, validate_topic_name};

const DEFAULT_PREFIX: &str = "dlq.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterTopic {
    pub name: String,
    /// Whether it is created if it is missing.
    pub may_be_created: bool,
}

impl DeadLetterTopic {
    /// `layers` are those of the group. Returns `None` if the group has turned dead letters off.
    #[must_use]
    pub fn of(group_id: &str, layers: &Layers<'_>, image: &MetadataImage) -> Option<Self> {
        let named = layers.get(group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME);
        let creates = layers.get(broker::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE);
        let may_be_created = creates.unwrap_or(named.is_none());
        let name = named.unwrap_or_else(|| default_name(group_id, layers, image));
        (!name.is_empty()).then_some(Self { name, may_be_created })
    }
}

/// Whether share groups may write to a topic.
#[must_use]
pub fn takes_dead_letters(image: &MetadataImage, name: &str) -> bool {
    let own = Layers { resource: image.config(&Resource::Topic(name.into())), ..Layers::default() };
    own.get(topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE)
}

/// `dlq.GROUP`, or a name with a hash of the group id if that one is illegal, collides with another topic, or belongs to a topic that is
/// not meant for dead letters. Groups whose hashes are equal can share a topic, since each dead letter names its group.
fn default_name(group_id: &str, layers: &Layers<'_>, image: &MetadataImage) -> String {
    let required = layers.get(broker::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
    let prefix = if DEFAULT_PREFIX.starts_with(&required) { DEFAULT_PREFIX } else { required.as_str() };
    let plain = format!("{prefix}{group_id}");
    let suffix = format!("-{:08x}", group_hash(group_id));
    let legal = plain.chars().map(|sign| if is_legal_in_topic_name(sign) { sign } else { '-' });
    let hashed: String = legal.take(TOPIC_NAME_BYTES_MAX - suffix.len()).chain(suffix.chars()).collect();
    let is_free = validate_topic_name(&plain).is_ok()
        && image.topic_by_name(&plain).is_none()
        && image.colliding_topic(&plain).is_none();
    // A group keeps the topic that has its dead letters.
    if (is_free || takes_dead_letters(image, &plain)) && !takes_dead_letters(image, &hashed) {
        plain
    } else {
        hashed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigMap;

    const NAME: &str = "errors.deadletterqueue.topic.name";
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    const CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";

    fn chosen(group_id: &str, settings: &[(&str, &str)]) -> Option<(String, bool)> {
        let set: ConfigMap = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let layers = Layers { resource: &set, fixed: &set, ..Layers::default() };
        DeadLetterTopic::of(group_id, &layers, &MetadataImage::default())
            .map(|it| (it.name, it.may_be_created))
    }

    #[test]
    fn explicit_settings_take_precedence_over_the_default_topic() {
        assert_eq!(chosen("g", &[]), Some(("dlq.g".into(), true)));
        assert_eq!(chosen("g", &[(NAME, "")]), None);
        assert_eq!(chosen("g", &[(NAME, "dlq.t")]), Some(("dlq.t".into(), false)));
        assert_eq!(chosen("g", &[(NAME, "dlq.t"), (CREATES, "true")]), Some(("dlq.t".into(), true)));
        assert_eq!(chosen("g", &[(CREATES, "false")]), Some(("dlq.g".into(), false)));
        assert_eq!(chosen("g", &[(PREFIX, "dead-")]), Some(("dead-g".into(), true)));
        assert_eq!(chosen("g", &[(PREFIX, "")]), Some(("dlq.g".into(), true)));
    }

    #[test]
    fn every_group_id_gets_a_legal_topic_of_its_own() {
        let ids = ["a b", "a/b", "a-b", "ä", &"x".repeat(245), &"x".repeat(246), &"x".repeat(247)];
        let mut names = ids.map(|id| chosen(id, &[]).unwrap().0).to_vec();
        assert!(names.iter().all(|name| validate_topic_name(name).is_ok()), "{names:?}");
        assert_eq!(names[0], "dlq.a-b-1c724a5e");
        names.sort();
        names.dedup();
        assert_eq!(names.len(), ids.len());
    }
}
