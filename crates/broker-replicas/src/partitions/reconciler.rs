//! Runs the reconciler of `ottla_drivers` on this broker: joins it with the served topics, the fetchers, the log directories and the
//! coordinators.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::{BrokerConfig, effective};
use ottla_cluster::features::{OTTLA_FEATURE, OVERLAPPING_FRAMES_LEVEL};
use ottla_cluster::image::{MetadataDelta, MetadataImage, TopicImage};
use ottla_cluster::machine::DeletedTopics;
use ottla_coordinator::recover_quorum::is_recovered_between;
use ottla_drivers::reconcile::{Host, ReconciledTopic, Replicas, ReplicationRates, reconcile};
use ottla_partition::observers::ReplicationObserver as _;
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::wire::Str;

use crate::disks::observer::LogObserver;
use crate::limits::WRITE_BUFFERS_BYTES_MAX;
use crate::partitions::produce_rules::ProduceRules;
use crate::partitions::replication::Replication;
use crate::partitions::tiering::{NO_BUCKET, TieredTopic};
use crate::partitions::topics::{ServedTopic, Topics};

/// State that is kept in an internal topic, by the brokers that lead its partitions.
pub trait InternalTopic: Send + Sync {
    fn name(&self) -> &'static str;
    /// This broker leads a partition of it, anew or still.
    fn lead(&self, led: InternalPartition);
    /// This broker does not lead a partition of it (any more).
    fn resign(&self, index: i32);
    /// The internal topic is deleted.
    fn resign_all(&self);
    /// Other topics are deleted, of which it may keep something.
    fn delete_topics(&self, deleted: &DeletedTopics);
}

/// A partition of an internal topic that this broker leads.
pub struct InternalPartition {
    /// The partition.
    pub partition: Arc<Partition>,
    /// Epoch of the leadership.
    pub epoch: LeaderEpoch,
    /// Largest batch that it accepts.
    pub batch_bytes_max: usize,
}

/// Applies changes of the metadata: creates, leads, configures and deletes partitions.
pub struct Reconciler {
    config: Arc<BrokerConfig>,
    topics: Arc<Topics>,
    observer: Arc<LogObserver>,
    internal_topics: Vec<Arc<dyn InternalTopic>>,
    replication: Arc<Replication>,
    /// That of the image which was applied last.
    applied_index: AtomicI64,
}

impl Reconciler {
    #[must_use]
    pub fn new(
        config: Arc<BrokerConfig>,
        topics: Arc<Topics>,
        observer: Arc<LogObserver>,
        internal_topics: Vec<Arc<dyn InternalTopic>>,
        replication: Arc<Replication>,
    ) -> Self {
        observer.syncs.limit_buffers(config.budget(WRITE_BUFFERS_BYTES_MAX));
        Self { config, topics, observer, internal_topics, replication, applied_index: 0.into() }
    }

    /// Applies `delta`, which results in `image`. The image must be published only after that. Blocks on files when topics are deleted.
    pub fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        self.observer.logs.use_checksums();
        if image.feature(OTTLA_FEATURE) >= OVERLAPPING_FRAMES_LEVEL {
            self.observer.logs.journals().for_each(|journal| journal.allow_overlapping_frames());
        }
        if !delta.topics_removed.is_empty() {
            let deleted = delta.topics_removed.values().map(|topic| (Str::from(&*topic.name), topic.id));
            let deleted = deleted.collect();
            self.internal_topics.iter().for_each(|internal| internal.delete_topics(&deleted));
        }
        reconcile(&mut Applying { reconciler: self, image }, effective::view(&self.config, image), delta);
        self.replication.note_brokers(image, delta);
        self.observer.logs.delete_departed(image, BrokerId(self.config.node_id));
        self.applied_index.store(image.index(), Ordering::Relaxed);
    }

    /// Has the upkeep of tiered replicas look at these partitions of a topic that has changed.
    fn tell_tiering(
        &self,
        before: Option<&ServedTopic>,
        after: Option<&ServedTopic>,
        indexes: impl Iterator<Item = i32>,
    ) {
        let [before, after] = [before, after].map(|topic| topic.filter(|topic| topic.tiering.is_some()));
        if self.config.tiering.place().is_some() {
            for index in indexes {
                if let Some(replica) = after.iter().chain(&before).find_map(|it| it.partition(index).ok()) {
                    self.observer.outbox.wants_tiering(replica);
                }
            }
        } else if let [None, Some(topic)] =
            [before, after].map(|topic| topic.filter(|topic| topic.partitions().next().is_some()))
        {
            tracing::error!(topic = &*topic.name, "{NO_BUCKET}");
        }
    }

    fn internal_topic(&self, name: &str) -> Option<&dyn InternalTopic> {
        self.internal_topics.iter().map(|internal| &**internal).find(|internal| internal.name() == name)
    }

    /// Makes this broker keep the state in the partitions of an internal topic that it leads.
    fn coordinate(&self, internal: &dyn InternalTopic, topic: &ReconciledTopic<'_>) {
        let batch_bytes_max = usize::try_from(topic.config.max_message_bytes).unwrap_or(0);
        for (index, led) in topic.leaderships() {
            match led {
                Some((replica, epoch)) => {
                    internal.lead(InternalPartition { partition: replica.clone(), epoch, batch_bytes_max });
                }
                None => internal.resign(index),
            }
        }
    }
}

/// The broker while it applies one image.
struct Applying<'a> {
    reconciler: &'a Reconciler,
    image: &'a MetadataImage,
}

impl Host for Applying<'_> {
    fn now_ms(&self) -> i64 {
        now_ms()
    }

    fn set_cordoned(&mut self, entries: &[String]) {
        self.reconciler.observer.logs.set_cordoned(entries);
    }

    fn set_rates(&mut self, rates: ReplicationRates) {
        self.reconciler.replication.set_rates(rates);
    }

    fn replicas(&self, topic: &TopicImage) -> Replicas {
        self.reconciler.topics.get(topic.id).map_or_else(Vec::new, |served| served.replicas.clone())
    }

    fn create(&mut self, _: &TopicImage, key: PartitionKey, settings: Arc<TopicSettings>) -> Arc<Partition> {
        let Reconciler { config, observer, replication, .. } = self.reconciler;
        let partition =
            Partition::new(key, BrokerId(config.node_id), settings, observer.logs.clone(), observer.clone());
        partition.set_lag_limit(replication.lag_ms_max());
        partition
    }

    fn start_fetching(&mut self, partition: &Arc<Partition>, leader: BrokerId) {
        self.reconciler.replication.follow(partition, leader);
    }

    fn stop_fetching(&mut self, key: &PartitionKey) {
        self.reconciler.replication.leave(key.topic_id, key.index);
    }

    fn publish(&mut self, topic: ReconciledTopic<'_>) {
        let reconciler = self.reconciler;
        if let Some(internal) = reconciler.internal_topic(&topic.image.name) {
            reconciler.coordinate(internal, &topic);
        }
        let served = Arc::new(ServedTopic {
            name: topic.image.name.clone(),
            id: topic.image.id,
            rules: ProduceRules::new(topic.config),
            settings: topic.settings,
            tiering: TieredTopic::of(self.image, topic.image, topic.config),
            replicas: topic.replicas,
        });
        let before = reconciler.topics.get(served.id);
        reconciler.topics.put(served.clone());
        reconciler.tell_tiering(before.as_deref(), Some(&served), topic.affected.iter().copied());
    }

    fn withdraw(&mut self, topic: &TopicImage) -> Vec<Arc<Partition>> {
        let reconciler = self.reconciler;
        let Some(topic) = reconciler.topics.remove(topic.id) else { return Vec::new() };
        if let Some(internal) = reconciler.internal_topic(&topic.name) {
            internal.resign_all();
        }
        reconciler.observer.logs.forget_preferences(&topic.name);
        reconciler.tell_tiering(Some(&topic), None, topic.partitions().map(|(index, _)| index));
        topic.partitions().map(|(_, partition)| partition.clone()).collect()
    }

    /// A recovered quorum may only have forgotten the replicas, so then their logs are set aside, as at a start.
    fn remove(&mut self, replicas: &[Arc<Partition>]) {
        let Reconciler { observer, replication, applied_index, .. } = self.reconciler;
        let keys: Vec<_> = replicas.iter().map(|partition| partition.key().clone()).collect();
        for (partition, key) in replicas.iter().zip(&keys) {
            // A reassignment that is rolled back names the directory that the replica was in, but only after the replica has come back.
            if self.image.topic_by_id(&key.topic_id).is_some()
                && let Some(place) = observer.logs.directory_of(key)
            {
                observer.logs.prefer(key, place);
            }
            replication.give_up(key.topic_id, key.index);
            // This drops the log. Replies that are still being sent keep their segments open.
            drop(partition.retire());
        }
        if is_recovered_between(applied_index.load(Ordering::Relaxed), self.image.index()) {
            observer.logs.abandon(&keys);
        } else {
            observer.logs.delete(&keys);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_broker_clients::metrics::Metrics;
    use ottla_broker_node::config::StaticSettings;
    use ottla_cluster::image::MetadataRecord;
    use ottla_partition::append::Acks;
    use ottla_protocol::generated::records::{PartitionRecord, TopicRecord};
    use ottla_protocol::ids::Uuid;
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_transport::client::Credentials;

    use super::*;
    use crate::disks::logs::fixtures::{self, DIRECTORY};

    const TOPIC: Uuid = Uuid([7; 16]);

    fn reconciler() -> Reconciler {
        let config = Arc::new(BrokerConfig::from_settings(StaticSettings::default()).unwrap());
        let observer = fixtures::observer(fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]));
        let replication = Replication::new(
            config.replication.clone(),
            BrokerId(config.node_id),
            config.inter_broker_listener.clone(),
            Credentials::default(),
            observer.clone(),
            tokio::sync::watch::channel(Arc::default()).1,
            Arc::new(Metrics::new()),
        );
        Reconciler::new(config, Arc::default(), observer, Vec::new(), replication)
    }

    /// With one partition on that broker, or without a topic.
    fn image(index: i64, broker: Option<i32>) -> MetadataImage {
        let mut image = MetadataImage::default();
        if let Some(leader) = broker {
            let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..TopicRecord::default() };
            let partition = PartitionRecord {
                partition_id: 0,
                topic_id: TOPIC,
                replicas: vec![leader],
                isr: vec![leader],
                leader,
                leader_epoch: 0,
                partition_epoch: 0,
                directories: vec![DIRECTORY.1],
                ..PartitionRecord::default()
            };
            for record in [MetadataRecord::from(topic), partition.into()] {
                image.apply(&record, &mut MetadataDelta::default()).unwrap();
            }
        }
        image.set_index(index);
        image
    }

    #[tokio::test]
    async fn replicas_that_a_recovered_quorum_has_forgotten_are_set_aside_and_others_are_deleted() {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"value"), &[]).unwrap();
        let batch = builder.finish().unwrap();
        for (from, to, strays) in [(9, 10, 0), (9, 1_000_000_005, 1), (1_000_000_005, 1_000_000_006, 0)] {
            for broker in [None, Some(2)] {
                let (reconciler, before, after) = (reconciler(), image(from, Some(1)), image(to, broker));
                reconciler.apply(&before, &MetadataDelta::everything(&before));
                let partition = reconciler.topics.get(TOPIC).unwrap().partition(0).unwrap().clone();
                partition.open_now(0).unwrap();
                let header = BatchHeader::parse(&batch).unwrap();
                assert!(partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, 0).is_ok());
                partition.flush_now();
                reconciler.apply(&after, &MetadataDelta::between(&before, &after));
                let logs = &reconciler.observer.logs;
                assert_eq!(logs.directory_of(partition.key()), None);
                assert_eq!(logs.online().next().unwrap().strays().partitions, strays, "{to}, {broker:?}");
            }
        }
    }
}
