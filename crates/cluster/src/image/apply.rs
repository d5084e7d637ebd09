//! Applies records to the image. Live operation, recovery and every broker use this code.

use std::sync::Arc;

use ottla_protocol::generated::records::{
    BrokerRegistrationChangeRecord, ConfigRecord, FeatureLevelRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, TopicRecord,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};

use super::usage::{copy_bytes, setting_bytes, settings_bytes};
use super::{
    BrokerCondition, BrokerImage, CopyRound, CopyStatus, Endpoint, Handover, MetadataDelta, MetadataImage,
    MetadataRecord, PartitionImage, Resource, TopicImage, collision_key,
};

/// A record that does not fit the image: the log is corrupt or was written by something else.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a metadata record does not fit the previous ones: {0}")]
pub struct ApplyError(pub(super) String);

/// Value of `PartitionChangeRecord.Leader` that leaves the leader as it is.
const NO_LEADER_CHANGE: i32 = -2;
/// `LeaderRecoveryState` of a leader from an unclean election.
const RECOVERING: i8 = 1;

impl MetadataImage {
    /// Applies one record and notes in `delta` what changed.
    ///
    /// # Errors
    /// When the record does not fit; the image must not be used afterwards.
    pub fn apply(&mut self, record: &MetadataRecord, delta: &mut MetadataDelta) -> Result<(), ApplyError> {
        match record {
            MetadataRecord::FeatureLevel(record) => self.feature_level(record, delta),
            MetadataRecord::RegisterBroker(record) => self.register_broker(record, delta),
            MetadataRecord::UnregisterBroker(record) => {
                self.broker_mut(record.broker_id, record.broker_epoch, delta)?;
                Arc::make_mut(&mut self.brokers).remove(&BrokerId(record.broker_id));
            }
            MetadataRecord::BrokerRegistrationChange(record) => self.change_broker(record, delta)?,
            MetadataRecord::BrokerCondition(record) => {
                self.broker_mut(record.broker_id, record.broker_epoch, delta)?.condition =
                    BrokerCondition::from_record(record)?;
            }
            MetadataRecord::FenceBroker(record) => {
                self.broker_mut(record.id, record.epoch, delta)?.fenced = true;
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.broker_mut(record.id, record.epoch, delta)?.fenced = false;
            }
            MetadataRecord::Topic(record) => self.create_topic(record, delta)?,
            MetadataRecord::Partition(record) => self.set_partition(record, delta)?,
            MetadataRecord::PartitionChange(record) => self.change_partition(record, delta)?,
            MetadataRecord::RemoveTopic(record) => self.remove_topic(record.topic_id, delta)?,
            MetadataRecord::Config(record) => self.set_config(record, delta)?,
            MetadataRecord::ProducerIds(record) => {
                self.next_producer_id = record.next_producer_id;
                // Only snapshots set the first leader epoch.
                self.first_leader_epoch = self.first_leader_epoch.max(LeaderEpoch(record.first_leader_epoch));
                delta.producer_ids_changed = true;
            }
            MetadataRecord::AccessControlEntry(record) => self.add_acl(record, delta)?,
            MetadataRecord::RemoveAccessControlEntry(record) => self.remove_acl(record, delta)?,
            MetadataRecord::UserScramCredential(record) => self.set_credential(record, delta)?,
            MetadataRecord::RemoveUserScramCredential(record) => self.remove_credential(record, delta)?,
            MetadataRecord::ClientQuota(record) => {
                Arc::make_mut(&mut self.client_quotas).apply(record).map_err(ApplyError)?;
                delta.client_quotas_changed = true;
            }
            MetadataRecord::TopicCopy(record) => self.set_copy(record, delta)?,
            MetadataRecord::CopyRound(record) => self.set_rounds(record)?,
            MetadataRecord::SharedNote(record) => self.set_shared_note(record),
            MetadataRecord::TopicTier(record) => self.set_topic_tier(record, delta)?,
            MetadataRecord::PartitionTier(record) => self.set_partition_tier(record, delta)?,
            MetadataRecord::RetiredTier(record) => self.set_retired_tier(record),
            MetadataRecord::BucketOwner(record) => self.bucket_owner = Arc::new(record.clone()),
            MetadataRecord::NoOp(_) => {}
        }
        Ok(())
    }

    fn feature_level(&mut self, record: &FeatureLevelRecord, delta: &mut MetadataDelta) {
        let features = Arc::make_mut(&mut self.features);
        if record.feature_level == 0 {
            features.remove(record.name.as_str());
        } else {
            features.insert(record.name.as_str().to_owned(), record.feature_level);
        }
        delta.features_changed.insert(record.name.as_str().to_owned());
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord, delta: &mut MetadataDelta) {
        let id = BrokerId(record.broker_id);
        let endpoints = record.end_points.iter().map(|endpoint| Endpoint {
            name: endpoint.name.as_str().to_owned(),
            host: endpoint.host.as_str().to_owned(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });
        let features = record.features.iter().map(|feature| {
            let levels = (feature.min_supported_version, feature.max_supported_version);
            (feature.name.as_str().to_owned(), levels)
        });
        let same_process = self.broker(id).filter(|known| known.epoch == record.broker_epoch);
        let broker = BrokerImage {
            id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            endpoints: endpoints.collect(),
            features: features.collect(),
            rack: record.rack.as_ref().map(|rack| rack.as_str().to_owned()),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            condition: same_process.map(|known| known.condition.clone()).unwrap_or_default(),
            log_dirs: record.log_dirs.clone(),
            directory_epochs: record
                .directory_epochs
                .iter()
                .map(|it| (it.directory_id, it.broker_epoch))
                .collect(),
            formerly_replicated_topics: record.formerly_replicated_topics.iter().copied().collect(),
        };
        Arc::make_mut(&mut self.brokers).insert(id, Arc::new(broker));
        delta.brokers_changed.insert(id);
    }

    fn change_broker(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let broker = self.broker_mut(record.broker_id, record.broker_epoch, delta)?;
        match record.fenced {
            0 => {}
            change => broker.fenced = change > 0,
        }
        match record.in_controlled_shutdown {
            0 => {}
            change => broker.in_controlled_shutdown = change > 0,
        }
        if !record.log_dirs.is_empty() {
            broker.log_dirs.clone_from(&record.log_dirs);
        }
        broker.directory_epochs.extend(record.current_log_dirs.iter().map(|dir| (*dir, record.broker_epoch)));
        broker.formerly_replicated_topics.extend(&record.formerly_replicated_topics);
        Ok(())
    }

    fn broker_mut(
        &mut self,
        id: i32,
        epoch: i64,
        delta: &mut MetadataDelta,
    ) -> Result<&mut BrokerImage, ApplyError> {
        let found = Arc::make_mut(&mut self.brokers).get_mut(&BrokerId(id)).map(Arc::make_mut);
        let broker = found.filter(|broker| broker.epoch == epoch);
        delta.brokers_changed.insert(BrokerId(id));
        broker.ok_or_else(|| ApplyError(format!("broker {id} is not registered with epoch {epoch}")))
    }

    fn create_topic(&mut self, record: &TopicRecord, delta: &mut MetadataDelta) -> Result<(), ApplyError> {
        let name: Arc<str> = Arc::from(record.name.as_str());
        if self.names.contains_key(&name) || self.topics.contains_key(&record.topic_id) {
            return Err(ApplyError(format!("topic {name} ({}) exists already", record.topic_id)));
        }
        let owner = record.owner.as_ref().map(|owner| Arc::from(owner.as_str()));
        let topic = TopicImage {
            name: name.clone(),
            id: record.topic_id,
            owner,
            hashed_as_kafka: record.hashed_as_kafka,
            gains_replicas: record.gains_replicas,
            copy: None,
            round: CopyRound::default(),
            copy_status: CopyStatus::default(),
            tier: None,
            partitions: Vec::new(),
        };
        self.topics.insert_mut(record.topic_id, Arc::new(topic));
        if let Some(spelling) = collision_key(&name) {
            self.spellings.insert_mut(spelling, name.clone());
        }
        self.names.insert_mut(name, record.topic_id);
        delta.topics_created.insert(record.topic_id);
        Ok(())
    }

    pub(super) fn topic_mut(&mut self, id: Uuid) -> Result<&mut TopicImage, ApplyError> {
        let topic = self.topics.get_mut(&id).map(Arc::make_mut);
        topic.ok_or_else(|| ApplyError(format!("there is no topic {id}")))
    }

    fn set_partition(
        &mut self,
        record: &PartitionRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let topic = self.topic_mut(record.topic_id)?;
        let partition = Arc::new(PartitionImage {
            replicas: brokers(&record.replicas),
            directories: record.directories.clone(),
            isr: brokers(&record.isr),
            eligible: brokers(record.eligible_leader_replicas.as_deref().unwrap_or_default()),
            last_eligible: brokers(record.last_known_elr.as_deref().unwrap_or_default()),
            degraded: brokers(&record.degraded_replicas),
            returning: brokers(&record.returning_replicas),
            removing: brokers(&record.removing_replicas),
            adding: brokers(&record.adding_replicas),
            leader: BrokerId(record.leader),
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: record.partition_epoch,
            recovering: record.leader_recovery_state == RECOVERING,
            loss_epoch: LeaderEpoch(record.loss_epoch),
            is_leader_offline: record.leader_offline,
            handover: Handover {
                successors: brokers(&record.successors),
                is_required: record.handover_required,
            },
        });
        let place = usize::try_from(record.partition_id).unwrap_or(usize::MAX);
        let (owner, count, now) = (topic.owner.clone(), topic.partitions.len(), partition.clone());
        let before = match topic.partitions.get_mut(place) {
            Some(there) => Some(std::mem::replace(there, partition)),
            None if place == count => {
                topic.partitions.push(partition);
                None
            }
            None => {
                let name = &topic.name;
                return Err(ApplyError(format!(
                    "partition {} of {name} comes out of order",
                    record.partition_id
                )));
            }
        };
        let usage = Arc::make_mut(&mut self.usage);
        if let Some(before) = before {
            usage.count_partition(owner.as_ref(), &before.replicas, -1);
        }
        usage.count_partition(owner.as_ref(), &now.replicas, 1);
        delta.partitions_changed.insert((record.topic_id, record.partition_id));
        Ok(())
    }

    fn change_partition(
        &mut self,
        record: &PartitionChangeRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let topic = self.topic_mut(record.topic_id)?;
        topic.gains_replicas &= !record.replicas_reduced;
        let place = usize::try_from(record.partition_id).unwrap_or(usize::MAX);
        let Some(partition) = topic.partitions.get_mut(place).map(Arc::make_mut) else {
            let name = &topic.name;
            return Err(ApplyError(format!("there is no partition {} of {name}", record.partition_id)));
        };
        let before = record.replicas.is_some().then(|| partition.replicas.clone());
        change(partition, record);
        if let Some(before) = before {
            let (owner, now) = (topic.owner.clone(), partition.replicas.clone());
            let usage = Arc::make_mut(&mut self.usage);
            usage.count_partition(owner.as_ref(), &before, -1);
            usage.count_partition(owner.as_ref(), &now, 1);
        }
        delta.partitions_changed.insert((record.topic_id, record.partition_id));
        Ok(())
    }

    fn remove_topic(&mut self, id: Uuid, delta: &mut MetadataDelta) -> Result<(), ApplyError> {
        let removed = self.topics.get(&id).cloned();
        let topic = removed.ok_or_else(|| ApplyError(format!("there is no topic {id}")))?;
        self.topics.remove_mut(&id);
        self.names.remove_mut(&topic.name);
        self.retire_tier(id, topic.tier_generation());
        for broker in Arc::make_mut(&mut self.brokers).values_mut() {
            if broker.formerly_replicated_topics.contains(&id) {
                Arc::make_mut(broker).formerly_replicated_topics.remove(&id);
            }
        }
        if let Some(spelling) = collision_key(&topic.name) {
            self.spellings.remove_mut(&spelling);
        }
        let usage = Arc::make_mut(&mut self.usage);
        for partition in &topic.partitions {
            usage.count_partition(topic.owner.as_ref(), &partition.replicas, -1);
            let above = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
            self.first_leader_epoch = self.first_leader_epoch.max(above);
        }
        usage.count_settings(topic.owner.as_ref(), -copy_bytes(topic.copy.as_deref()).cast_signed());
        // Values set on a topic are deleted with it: a later topic of that name starts without them.
        let resource = Resource::Topic(topic.name.to_string());
        if let Some(settings) = self.configs.get(&resource) {
            let bytes = settings_bytes(&topic.name, settings).cast_signed();
            usage.count_settings(topic.owner.as_ref(), -bytes);
            self.configs.remove_mut(&resource);
        }
        delta.configs_changed.remove(&resource);
        delta.topic_removed(topic);
        Ok(())
    }

    fn set_config(&mut self, record: &ConfigRecord, delta: &mut MetadataDelta) -> Result<(), ApplyError> {
        let resource = Resource::from_wire(record.resource_type, &record.resource_name).ok_or_else(|| {
            ApplyError(format!(
                "no configuration for {} of kind {}",
                record.resource_name, record.resource_type
            ))
        })?;
        let mut values = self.config(&resource).clone();
        let before = match &record.value {
            Some(value) => values.insert(record.name.as_str().to_owned(), value.as_str().to_owned()),
            None => values.remove(record.name.as_str()),
        };
        if values.is_empty() {
            self.configs.remove_mut(&resource);
        } else {
            self.configs.insert_mut(resource.clone(), values);
        }
        if let Resource::Topic(topic) = &resource {
            let bytes = |value: Option<&str>| {
                value.map_or(0, |value| setting_bytes(topic, &record.name, value).cast_signed())
            };
            let more = bytes(record.value.as_deref()) - bytes(before.as_deref());
            let owner = self.topic_by_name(topic).and_then(|topic| topic.owner.clone());
            Arc::make_mut(&mut self.usage).count_settings(owner.as_ref(), more);
        }
        delta.configs_changed.insert(resource);
        Ok(())
    }
}

/// Fields that the record omits keep their values. A leader in the record, even the same one, begins a new leader epoch.
fn change(partition: &mut PartitionImage, record: &PartitionChangeRecord) {
    if let Some(isr) = &record.isr {
        partition.isr = brokers(isr);
    }
    if let Some(eligible) = &record.eligible_leader_replicas {
        partition.eligible = brokers(eligible);
    }
    if let Some(last_eligible) = &record.last_known_elr {
        partition.last_eligible = brokers(last_eligible);
    }
    if let Some(degraded) = &record.degraded_replicas {
        partition.degraded = brokers(degraded);
    }
    if let Some(returning) = &record.returning_replicas {
        partition.returning = brokers(returning);
    }
    if let Some(successors) = &record.successors {
        partition.handover =
            Handover { successors: brokers(successors), is_required: record.handover_required };
    }
    if let Some(replicas) = &record.replicas {
        partition.replicas = brokers(replicas);
    }
    if let Some(removing) = &record.removing_replicas {
        partition.removing = brokers(removing);
    }
    if let Some(adding) = &record.adding_replicas {
        partition.adding = brokers(adding);
    }
    if let Some(directories) = &record.directories {
        partition.directories.clone_from(directories);
    }
    if record.leader_recovery_state >= 0 {
        partition.recovering = record.leader_recovery_state == RECOVERING;
    }
    if record.leader_offline != 0 {
        partition.is_leader_offline = record.leader_offline > 0;
    }
    partition.loss_epoch = partition.loss_epoch.max(LeaderEpoch(record.loss_epoch));
    if record.leader != NO_LEADER_CHANGE {
        partition.leader = BrokerId(record.leader);
        partition.leader_epoch.0 += 1;
    }
    partition.partition_epoch += 1;
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}
