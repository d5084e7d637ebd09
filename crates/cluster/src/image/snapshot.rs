//! Whole images: the records that recreate one, for snapshots, and the difference between two, for nodes that skip from one to the other.

use std::sync::Arc;

use ottla_protocol::generated::records::metadata::{BrokerDirectoryEpoch, BrokerEndpoint, BrokerFeature};
use ottla_protocol::generated::records::{
    ConfigRecord, FeatureLevelRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, TopicRecord,
};
use ottla_protocol::ids::{BrokerId, Uuid};

use super::{
    BrokerImage, CopyRound, CopyStatus, MetadataDelta, MetadataImage, MetadataRecord, PartitionImage,
    Resource, TopicImage, retired_tier_record, shared_note_record,
};

impl MetadataImage {
    /// Records that recreate this image, except for its index, when applied to an empty one. They are produced one at a time, so that
    /// nobody has to hold all of them in memory.
    pub fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let features = self.features().map(|(name, level)| feature_record(name, level));
        let brokers = self.brokers().map(|broker| broker_record(broker)).chain(self.condition_records());
        let topics = self.topics().flat_map(|topic| {
            let partitions =
                topic.partitions().map(|(number, partition)| partition_record(topic.id, number, partition));
            let copy = topic.copy.as_ref().map(|copy| copy.record(topic.id));
            let copy = copy.into_iter().chain(topic.round.record_after(&CopyRound::default(), topic.id));
            let copy = copy.chain(topic.copy_status.record_after(&CopyStatus::default(), topic.id));
            std::iter::once(topic_record(topic)).chain(partitions).chain(copy).chain(topic.tier_records())
        });
        let retired = self.retired_tiers().map(|(id, generation)| retired_tier_record(id, generation, false));
        let configs = self.configs().flat_map(|(resource, values)| {
            values.iter().map(move |(name, value)| config_record(resource, name, value))
        });
        let (next_producer_id, first_leader_epoch) = (self.next_producer_id(), self.first_leader_epoch().0);
        let given_out = (next_producer_id > 0 || first_leader_epoch > 0).then(|| ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
            first_leader_epoch,
            ..ProducerIdsRecord::default()
        });
        let owner = (self.bucket_owner().counter > 0).then(|| self.bucket_owner().clone().into());
        let all = features.chain(brokers).chain(topics).chain(retired).chain(owner).chain(configs);
        let notes = self.shared_notes().iter().map(|(name, value)| shared_note_record(name, value));
        let all = all.chain(given_out.map(MetadataRecord::from)).chain(notes);
        all.chain(self.access_records()).chain(self.client_quotas.records())
    }
}

impl MetadataDelta {
    /// The changes from one image to another. A topic that was created and deleted in between is omitted.
    #[must_use]
    pub fn between(old: &MetadataImage, new: &MetadataImage) -> Self {
        let mut delta = Self {
            producer_ids_changed: old.next_producer_id() != new.next_producer_id(),
            acls_changed: old.acls() != new.acls(),
            client_quotas_changed: old.client_quotas() != new.client_quotas(),
            ..Self::default()
        };
        for topic in new.topics() {
            delta.note_topic(old.topic_by_id(&topic.id), topic);
        }
        let removed = old.topics().filter(|topic| new.topic_by_id(&topic.id).is_none());
        delta.topics_removed.extend(removed.map(|topic| (topic.id, topic.clone())));
        let brokers = old.brokers().chain(new.brokers()).map(|broker| broker.id);
        delta.brokers_changed.extend(brokers.filter(|id| old.broker(*id) != new.broker(*id)));
        let resources = old.configs().chain(new.configs()).map(|(resource, _)| resource);
        let changed = resources.filter(|resource| old.config(resource) != new.config(resource));
        // As in a delta built from records, the settings of a deleted topic are not mentioned.
        let lives = |resource: &&Resource| match resource {
            Resource::Topic(name) => new.topic_by_name(name).is_some(),
            Resource::Broker(_) | Resource::Brokers | Resource::Group(_) => true,
        };
        delta.configs_changed.extend(changed.filter(lives).cloned());
        let features = old.features().chain(new.features()).map(|(name, _)| name);
        let changed = features.filter(|name| old.feature(name) != new.feature(name));
        delta.features_changed.extend(changed.map(str::to_owned));
        let users = old.users().keys().chain(new.users().keys());
        delta
            .users_changed
            .extend(users.filter(|user| old.users().get(*user) != new.users().get(*user)).cloned());
        for (user, credentials) in old.users().iter() {
            for (mechanism, credential) in credentials {
                if new.users().get(user).and_then(|it| it.get(mechanism)) != Some(credential) {
                    delta.credentials_removed.insert((user.clone(), *mechanism));
                }
            }
        }
        delta
    }

    fn note_topic(&mut self, old: Option<&Arc<TopicImage>>, new: &Arc<TopicImage>) {
        if old.is_none() {
            self.topics_created.insert(new.id);
        }
        // A change of the copy concerns all partitions, and so does tiering that was switched on and off again.
        let old = old
            .filter(|old| old.copy == new.copy && old.last_tier_generation() == new.last_tier_generation());
        let is_as_before = |number, partition: &Arc<PartitionImage>| {
            old.is_some_and(|old| {
                old.partition(number) == Some(partition) && old.tier(number) == new.tier(number)
            })
        };
        let changed = new.partitions().filter(|(number, partition)| !is_as_before(*number, partition));
        self.partitions_changed.extend(changed.map(|(number, _)| (new.id, number)));
    }
}

fn feature_record(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord { name: name.into(), feature_level, ..FeatureLevelRecord::default() }.into()
}

impl BrokerImage {
    /// [`BrokerImage::directory_epochs`] as a registration record contains them.
    pub fn directory_epoch_records(&self) -> Vec<BrokerDirectoryEpoch> {
        let record = |(&directory_id, &broker_epoch)| BrokerDirectoryEpoch {
            directory_id,
            broker_epoch,
            ..BrokerDirectoryEpoch::default()
        };
        self.directory_epochs.iter().map(record).collect()
    }
}

fn broker_record(broker: &BrokerImage) -> MetadataRecord {
    let end_points = broker.endpoints.iter().map(|endpoint| BrokerEndpoint {
        name: endpoint.name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..BrokerEndpoint::default()
    });
    let features = broker.features.iter().map(|(name, (min, max))| BrokerFeature {
        name: name.as_str().into(),
        min_supported_version: *min,
        max_supported_version: *max,
        ..BrokerFeature::default()
    });
    let record = RegisterBrokerRecord {
        broker_id: broker.id.0,
        incarnation_id: broker.incarnation_id,
        broker_epoch: broker.epoch,
        end_points: end_points.collect(),
        features: features.collect(),
        rack: broker.rack.as_deref().map(Into::into),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: broker.log_dirs.clone(),
        directory_epochs: broker.directory_epoch_records(),
        formerly_replicated_topics: broker.formerly_replicated_topics.iter().copied().collect(),
        ..RegisterBrokerRecord::default()
    };
    record.into()
}

fn topic_record(topic: &TopicImage) -> MetadataRecord {
    let record = TopicRecord {
        name: (&*topic.name).into(),
        topic_id: topic.id,
        owner: topic.owner.as_deref().map(Into::into),
        hashed_as_kafka: topic.hashed_as_kafka,
        gains_replicas: topic.gains_replicas,
        ..TopicRecord::default()
    };
    record.into()
}

fn partition_record(topic_id: Uuid, partition_id: i32, partition: &PartitionImage) -> MetadataRecord {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let some = |brokers: &[BrokerId]| Some(ids(brokers)).filter(|ids| !ids.is_empty());
    let record = PartitionRecord {
        partition_id,
        topic_id,
        replicas: ids(&partition.replicas),
        isr: ids(&partition.isr),
        removing_replicas: ids(&partition.removing),
        adding_replicas: ids(&partition.adding),
        degraded_replicas: ids(&partition.degraded),
        returning_replicas: ids(&partition.returning),
        leader: partition.leader.0,
        leader_recovery_state: i8::from(partition.recovering),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch,
        directories: partition.directories.clone(),
        eligible_leader_replicas: some(&partition.eligible),
        last_known_elr: some(&partition.last_eligible),
        loss_epoch: partition.loss_epoch.0,
        leader_offline: partition.is_leader_offline,
        successors: ids(&partition.handover.successors),
        handover_required: partition.handover.is_required,
        ..PartitionRecord::default()
    };
    record.into()
}

/// The record that sets a value on a resource.
pub(super) fn config_record(resource: &Resource, name: &str, value: &str) -> MetadataRecord {
    let (resource_type, resource_name) = resource.to_wire();
    let record = ConfigRecord {
        resource_type,
        resource_name: resource_name.as_str().into(),
        name: name.into(),
        value: Some(value.into()),
        ..ConfigRecord::default()
    };
    record.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::generated::records::{BrokerRegistrationChangeRecord, PartitionChangeRecord};
    use ottla_protocol::generated::records::{RemoveTopicRecord, UnregisterBrokerRecord};

    fn apply(image: &MetadataImage, records: Vec<MetadataRecord>) -> (MetadataImage, MetadataDelta) {
        let (mut image, mut delta) = (image.clone(), MetadataDelta::default());
        for record in records {
            // Records are encoded and decoded, as in a snapshot.
            let record = MetadataRecord::decode(record.encode().unwrap()).unwrap();
            image.apply(&record, &mut delta).unwrap();
        }
        (image, delta)
    }

    fn broker(id: i32) -> MetadataRecord {
        let endpoint = BrokerEndpoint {
            name: "PLAINTEXT".into(),
            host: "h".into(),
            port: 9092,
            security_protocol: 0,
            ..BrokerEndpoint::default()
        };
        let feature = BrokerFeature {
            name: "ottla.version".into(),
            min_supported_version: 1,
            max_supported_version: 2,
            ..BrokerFeature::default()
        };
        let record = RegisterBrokerRecord {
            broker_id: id,
            broker_epoch: 7,
            incarnation_id: Uuid([3; 16]),
            fenced: false,
            end_points: vec![endpoint],
            features: vec![feature],
            rack: Some("r".into()),
            log_dirs: vec![Uuid([9; 16])],
            formerly_replicated_topics: vec![Uuid([77; 16])],
            ..RegisterBrokerRecord::default()
        };
        record.into()
    }

    fn partition(topic: Uuid, number: i32) -> MetadataRecord {
        let record = PartitionRecord {
            partition_id: number,
            topic_id: topic,
            replicas: vec![1, 2],
            isr: vec![1],
            removing_replicas: vec![2],
            adding_replicas: vec![1],
            leader: 1,
            leader_recovery_state: 1,
            leader_epoch: 4,
            partition_epoch: 5,
            directories: vec![Uuid([9; 16]), Uuid([8; 16])],
            eligible_leader_replicas: Some(vec![2]),
            last_known_elr: Some(vec![3]),
            loss_epoch: 3,
            leader_offline: true,
            successors: vec![2],
            handover_required: true,
            ..PartitionRecord::default()
        };
        record.into()
    }

    fn topic(name: &str, topic_id: Uuid) -> MetadataRecord {
        let (owner, hashed_as_kafka, gains_replicas) = (Some("User:alice".into()), true, true);
        TopicRecord {
            name: name.into(),
            topic_id,
            owner,
            hashed_as_kafka,
            gains_replicas,
            ..Default::default()
        }
        .into()
    }

    const A: Uuid = Uuid([1; 16]);
    const B: Uuid = Uuid([2; 16]);

    fn filled() -> MetadataImage {
        let records = vec![
            feature_record("ottla.version", 1),
            broker(1),
            broker(2),
            topic("a.b", A),
            partition(A, 0),
            partition(A, 1),
            topic("b", B),
            partition(B, 0),
            config_record(&Resource::Topic("a.b".to_owned()), "retention.ms", "5"),
            config_record(&Resource::Brokers, "log.retention.ms", "6"),
            config_record(&Resource::Broker(BrokerId(2)), "log.retention.ms", "7"),
            ProducerIdsRecord { next_producer_id: 3000, first_leader_epoch: 7, ..Default::default() }.into(),
        ];
        apply(&MetadataImage::default(), records).0
    }

    #[test]
    fn the_records_of_an_image_make_it_again() {
        let image = filled();
        let (again, delta) = apply(&MetadataImage::default(), image.to_records().collect());
        assert_eq!(again, image);
        assert_eq!(delta, MetadataDelta::everything(&image));
        assert_eq!(MetadataImage::default().to_records().count(), 0);
    }

    #[test]
    fn the_difference_of_two_images_is_what_the_records_between_them_changed() {
        let old = filled();
        let change = PartitionChangeRecord {
            topic_id: A,
            partition_id: 1,
            isr: Some(vec![1, 2]),
            ..PartitionChangeRecord::default()
        };
        let fenced =
            BrokerRegistrationChangeRecord { broker_id: 1, broker_epoch: 7, fenced: 1, ..Default::default() };
        let records = vec![
            change.into(),
            fenced.into(),
            UnregisterBrokerRecord { broker_id: 2, broker_epoch: 7, ..Default::default() }.into(),
            RemoveTopicRecord { topic_id: B, ..Default::default() }.into(),
            topic("c", Uuid([4; 16])),
            partition(Uuid([4; 16]), 0),
            config_record(&Resource::Topic("a.b".to_owned()), "retention.ms", "50"),
            feature_record("ottla.version", 2),
            ProducerIdsRecord { next_producer_id: 4000, ..ProducerIdsRecord::default() }.into(),
        ];
        let (new, delta) = apply(&old, records);
        assert_eq!(MetadataDelta::between(&old, &new), delta);
        assert_eq!(MetadataDelta::between(&MetadataImage::default(), &new), MetadataDelta::everything(&new));
        assert!(MetadataDelta::between(&new, &new).is_empty());
    }

    /// Otherwise creating many topics one by one would get slower with each of them.
    #[test]
    fn a_new_topic_has_few_others_copied() {
        let id = |n: u32| Uuid(u128::from(n).to_be_bytes());
        let name = |n: u32| format!("a.{n}");
        let made = |n: u32| {
            let settings = config_record(&Resource::Topic(name(n)), "retention.ms", "5");
            vec![topic(&name(n), id(n)), partition(id(n), 0), settings]
        };
        let (old, _) = apply(&MetadataImage::default(), (0..1000).flat_map(made).collect());
        let (new, _) = apply(&old, made(1000));
        let is_shared = |n: &u32| {
            let (id, name) = (id(*n), name(*n));
            let settings = Resource::Topic(name.clone());
            std::ptr::eq(old.topics.get(&id).unwrap(), new.topics.get(&id).unwrap())
                && std::ptr::eq(old.names.get(&*name).unwrap(), new.names.get(&*name).unwrap())
                && std::ptr::eq(old.colliding_topic(&name).unwrap(), new.colliding_topic(&name).unwrap())
                && std::ptr::eq(old.configs.get(&settings).unwrap(), new.configs.get(&settings).unwrap())
        };
        assert!((0..1000).filter(is_shared).count() > 900);
    }
}
