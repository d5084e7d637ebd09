//! Checks that a topic can be relayed, and begins new leader epochs when a setting changes the entries of clients.

use ottla_cluster::config::keys::broker::OTTLA_RACK_NETWORKS;
use ottla_cluster::config::keys::topic::OTTLA_RELAY_ENABLE;
use ottla_cluster::config::{ConfigMap, is_set};
use ottla_cluster::features::{OTTLA_FEATURE, RELAY_FEATURE, RELAY_LEVEL};
use ottla_cluster::image::{MetadataRecord, Resource};
use ottla_cluster::topic_name::is_internal;
use ottla_protocol::generated::ErrorCode;

use super::{Controller, Refusal};

impl Controller<'_> {
    /// Checks the new values of a topic, if they switch the relay on.
    pub(super) fn check_relay(
        &self,
        topic: &str,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), Refusal> {
        if !is_set(after, OTTLA_RELAY_ENABLE) || is_set(before, OTTLA_RELAY_ENABLE) {
            return Ok(());
        }
        // Fenced brokers count, too: any of them may get a replica.
        let without_rack = self.image.brokers().find(|it| it.rack.as_deref().is_none_or(str::is_empty));
        let without_bucket = self.image.brokers().find(|it| !it.features.contains_key(RELAY_FEATURE));
        let why = if is_internal(topic) {
            "it is an internal topic".to_owned()
        } else if self.image.feature(OTTLA_FEATURE) < RELAY_LEVEL {
            format!(
                "that requires {OTTLA_FEATURE} {RELAY_LEVEL}. Finish the upgrade with `ottla cluster upgrade`"
            )
        } else if let Some(broker) = without_rack {
            format!("broker {} has no zone. Start every broker with broker.rack", broker.id)
        } else if let Some(broker) = without_bucket {
            let id = broker.id;
            format!(
                "broker {id} has no bucket. Start every broker with ottla.remote.storage or ottla.relay.storage"
            )
        } else {
            return Ok(());
        };
        Err((ErrorCode::InvalidConfig, format!("The topic {topic} cannot be relayed: {why}.")))
    }

    pub(super) fn is_relayed(&self, topic: &str) -> bool {
        is_set(self.image.config(&Resource::Topic(topic.to_owned())), OTTLA_RELAY_ENABLE)
    }

    /// Raises the leader epochs of the topics whose relay `records` have switched, or of all relayed topics if they change the networks
    /// of the zones. `before` does not have these records yet. The returned records are applied already.
    pub(super) fn renew_entries(&mut self, records: &[MetadataRecord], before: &Self) -> Vec<MetadataRecord> {
        let sets = |key: &str| {
            records.iter().any(|record| matches!(record, MetadataRecord::Config(set) if set.name == key))
        };
        let has_new_networks = sets(OTTLA_RACK_NETWORKS.name);
        if !has_new_networks && !sets(OTTLA_RELAY_ENABLE.name) {
            return Vec::new();
        }
        let mut changes: Vec<MetadataRecord> = Vec::new();
        for topic in self.image.topics() {
            let is_relayed = self.is_relayed(&topic.name);
            if is_relayed == before.is_relayed(&topic.name) && !(is_relayed && has_new_networks) {
                continue;
            }
            for (number, partition) in topic.partitions() {
                let mut change = self.change_of(topic, number, partition);
                change.begin_epoch();
                changes.extend(change.record().map(MetadataRecord::from));
            }
        }
        self.apply_records(&changes);
        changes
    }
}
