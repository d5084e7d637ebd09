//! The difference between two images, so that a reconciler looks only at what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::sasl::ScramMechanism;

use super::{MetadataImage, Resource, TopicImage};

/// What has changed. The new state is in the new image; deleted topics are kept here in their last state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataDelta {
    /// New topics.
    pub topics_created: BTreeSet<Uuid>,
    /// Deleted topics, in their last state.
    pub topics_removed: BTreeMap<Uuid, Arc<TopicImage>>,
    /// New or changed partitions of existing topics, and all partitions of a topic whose copy has changed, or whose tiering was
    /// switched on or off.
    pub partitions_changed: BTreeSet<(Uuid, i32)>,
    /// Brokers that were registered, changed or unregistered.
    pub brokers_changed: BTreeSet<BrokerId>,
    /// Resources on which a value was set or unset.
    pub configs_changed: BTreeSet<Resource>,
    /// Features whose level changed.
    pub features_changed: BTreeSet<String>,
    /// Whether producer ids were allocated.
    pub producer_ids_changed: bool,
    /// Whether access control entries changed.
    pub acls_changed: bool,
    /// Users whose passwords were set, changed or deleted.
    pub users_changed: BTreeSet<String>,
    /// SCRAM credentials that were deleted, even if they were created again. Between two snapshots this includes changed credentials,
    /// which cannot be distinguished from recreated ones.
    pub credentials_removed: BTreeSet<(String, ScramMechanism)>,
    /// Whether client quotas changed.
    pub client_quotas_changed: bool,
}

impl MetadataDelta {
    /// The difference between an empty image and this one, for a broker that starts.
    #[must_use]
    pub fn everything(image: &MetadataImage) -> Self {
        let mut delta = Self { producer_ids_changed: true, ..Self::default() };
        for topic in image.topics() {
            delta.topics_created.insert(topic.id);
            delta
                .partitions_changed
                .extend((0i32..).zip(&topic.partitions).map(|(number, _)| (topic.id, number)));
        }
        delta.brokers_changed.extend(image.brokers().map(|broker| broker.id));
        delta.configs_changed.extend(image.configs().map(|(resource, _)| resource.clone()));
        delta.features_changed.extend(image.features().map(|(name, _)| name.to_owned()));
        delta.acls_changed = !image.acls().is_empty();
        delta.users_changed.extend(image.users().keys().cloned());
        delta.client_quotas_changed = image.client_quotas().bytes() > 0;
        delta
    }

    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes a topic's deletion in place of its other changes. A topic that was also created within this delta is omitted.
    pub(super) fn topic_removed(&mut self, topic: Arc<TopicImage>) {
        let noted = self.partitions_changed.range((topic.id, i32::MIN)..=(topic.id, i32::MAX));
        for partition in noted.copied().collect::<Vec<_>>() {
            self.partitions_changed.remove(&partition);
        }
        if !self.topics_created.remove(&topic.id) {
            self.topics_removed.insert(topic.id, topic);
        }
    }
}
