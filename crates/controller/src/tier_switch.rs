//! Switches tiering on and off with a topic's `remote.storage.enable`, in the same entry of the log.

use ottla_cluster::config::keys::topic::{REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE};
use ottla_cluster::config::{ConfigMap, TopicConfig, is_protected, is_set};
use ottla_cluster::error_text::protection_text;
use ottla_cluster::features::REMOTE_STORAGE_FEATURE;
use ottla_cluster::image::{MetadataRecord, TopicImage, topic_tier_record};
use ottla_cluster::limits::RETIRED_TIERS_MAX;
use ottla_cluster::topic_name::INTERNAL_TOPICS;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;

use super::{Controller, Refusal};

impl Controller<'_> {
    /// Checks the values of a topic that is to be created. Returns whether it is tiered, by [`first_tier_record`].
    pub(super) fn check_new_tier(&self, name: &str, set: &ConfigMap) -> Result<bool, Refusal> {
        let is_tiered = is_set(set, REMOTE_STORAGE_ENABLE);
        if is_tiered {
            self.check_switching_on(name)?;
            self.check_tiered(set)?;
        }
        Ok(is_tiered)
    }

    /// Checks the new values of a topic. Returns a record if they switch tiering on or off.
    pub(super) fn switch_tier(
        &self,
        topic: &TopicImage,
        after: &ConfigMap,
    ) -> Result<Option<MetadataRecord>, Refusal> {
        match (topic.tier_generation(), is_set(after, REMOTE_STORAGE_ENABLE)) {
            (None, false) => Ok(None),
            (Some(_), true) => self.check_tiered(after).map(|()| None),
            (None, true) => {
                self.check_switching_on(&topic.name)?;
                self.check_tiered(after)?;
                let generation = topic.last_tier_generation().checked_add(1);
                let generation = generation.ok_or_else(|| invalid("Tiering was switched on too often."))?;
                Ok(Some(topic_tier_record(topic.id, generation, true)))
            }
            (Some(generation), false) => {
                self.check_switching_off(&topic.name, after)?;
                Ok(Some(topic_tier_record(topic.id, generation, false)))
            }
        }
    }

    fn check_tiered(&self, set: &ConfigMap) -> Result<(), Refusal> {
        TopicConfig::validate_tiered(&self.topic_layers(set)).map_err(|error| invalid(error.0))
    }

    fn check_switching_on(&self, topic: &str) -> Result<(), Refusal> {
        if INTERNAL_TOPICS.contains(&topic) {
            return Err(invalid(format!("The internal topic {topic} cannot have remote storage.")));
        }
        // Fenced ones, too: any of them may get a replica.
        if let Some(broker) =
            self.image.brokers().find(|it| !it.features.contains_key(REMOTE_STORAGE_FEATURE))
        {
            return Err(invalid(format!(
                "Tiered Storage functionality is disabled in the broker {}: start every broker with \
                 remote.log.storage.system.enable=true and ottla.remote.storage.",
                broker.id
            )));
        }
        if self.image.retired_tier_count() >= RETIRED_TIERS_MAX {
            let text = format!(
                "{RETIRED_TIERS_MAX} topics that were deleted or switched off are yet to be removed from the bucket: see `ottla doctor`."
            );
            return Err((ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }

    fn check_switching_off(&self, topic: &str, after: &ConfigMap) -> Result<(), Refusal> {
        if !is_set(after, REMOTE_LOG_DELETE_ON_DISABLE) {
            return Err(invalid(
                "It is invalid to disable remote storage without deleting remote data. To keep it and stop uploads, set \
                 remote.storage.enable=true,remote.log.copy.disable=true. To delete it, set \
                 remote.storage.enable=false,remote.log.delete.on.disable=true.",
            ));
        }
        if self.image.is_protected(topic) && is_protected(after) {
            let text = protection_text(topic, "its records in remote storage cannot be deleted");
            return Err((ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }
}

/// The record for a topic that is created with tiering.
pub(super) fn first_tier_record(topic_id: Uuid) -> MetadataRecord {
    topic_tier_record(topic_id, 1, true)
}

fn invalid(text: impl Into<String>) -> Refusal {
    (ErrorCode::InvalidConfig, text.into())
}
