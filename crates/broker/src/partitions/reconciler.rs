//! Applies the metadata to this broker's partitions. Nothing else creates, leads, configures or deletes a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_cluster::config::TopicConfig;
use ottla_cluster::features::{CLOSED_COMPACTION_LEVEL, JOURNAL_LEVEL, OTTLA_FEATURE, WRITE_BEHIND_LEVEL};
use ottla_cluster::image::{MetadataDelta, MetadataImage, PartitionImage, Resource, TopicImage};
use ottla_cluster::machine::DeletedTopics;
use ottla_cluster::replica::{Following, Leadership};
use ottla_coordinator::recover_quorum::is_recovered_between;
use ottla_partition::copied::CopyState;
use ottla_partition::observers::ReplicationObserver as _;
use ottla_partition::sessions::throttle::{Throttling, Traffic};
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::wire::Str;
use ottla_storage::journal::JournalFormat;
use ottla_storage::log::LogConfig;

use crate::clock::now_ms;
use crate::config::effective::ReplicationRates;
use crate::config::{BrokerConfig, effective};
use crate::disks::observer::LogObserver;
use crate::limits::WRITE_BUFFERS_BYTES_MAX;
use crate::partitions::produce_rules::ProduceRules;
use crate::partitions::replication::Replication;
use crate::partitions::replication::throttle::TopicThrottles;
use crate::partitions::tiering::{NO_BUCKET, TieredTopic};
use crate::partitions::topics::{ServedTopic, Topics};

/// State that is kept in an internal topic, by the brokers that lead its partitions.
pub(crate) trait InternalTopic: Send + Sync {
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
pub(crate) struct InternalPartition {
    /// The partition.
    pub partition: Arc<Partition>,
    /// Epoch of the leadership.
    pub epoch: LeaderEpoch,
    /// Largest batch that it accepts.
    pub batch_bytes_max: usize,
}

/// Applies changes of the metadata: creates, leads, configures and deletes partitions.
pub(crate) struct Reconciler {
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
    pub(crate) fn new(
        config: Arc<BrokerConfig>,
        topics: Arc<Topics>,
        observer: Arc<LogObserver>,
        internal_topics: Vec<Arc<dyn InternalTopic>>,
        replication: Arc<Replication>,
    ) -> Self {
        Self { config, topics, observer, internal_topics, replication, applied_index: 0.into() }
    }

    /// Applies `delta`, which results in `image`. The image must be published only after that. Blocks on files when topics are deleted.
    pub(crate) fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        if image.feature(OTTLA_FEATURE) >= JOURNAL_LEVEL {
            let writes_behind = image.feature(OTTLA_FEATURE) >= WRITE_BEHIND_LEVEL;
            let format = if writes_behind { JournalFormat::Recycled } else { JournalFormat::Growing };
            self.observer.syncs.enable_journals(format, self.config.budget(WRITE_BUFFERS_BYTES_MAX));
        }
        let removed: Vec<Uuid> = delta.topics_removed.keys().copied().collect();
        self.delete(image, &removed);
        if !removed.is_empty() {
            let deleted = delta.topics_removed.values().map(|topic| (Str::from(&*topic.name), topic.id));
            let deleted = deleted.collect();
            self.internal_topics.iter().for_each(|internal| internal.delete_topics(&deleted));
        }
        let rates = ReplicationRates::resolve(&self.config, image);
        self.replication.set_rates(rates);
        for (id, affected) in self.affected(image, delta) {
            if let Some(topic) = image.topic_by_id(&id) {
                self.serve(image, topic, &affected, rates);
            }
        }
        self.replication.note_brokers(image, delta);
        self.observer.logs.delete_departed(image, BrokerId(self.config.node_id));
        self.applied_index.store(image.index(), Ordering::Relaxed);
    }

    /// New and changed partitions by topic, and all partitions of topics whose configuration has changed, which for closed ones
    /// includes the level.
    fn affected(&self, image: &MetadataImage, delta: &MetadataDelta) -> BTreeMap<Uuid, BTreeSet<i32>> {
        let mut affected: BTreeMap<Uuid, BTreeSet<i32>> = BTreeMap::new();
        for (id, index) in &delta.partitions_changed {
            affected.entry(*id).or_default().insert(*index);
        }
        let mut add_all = |topic: &Arc<TopicImage>| {
            affected.insert(topic.id, topic.partitions().map(|(index, _)| index).collect());
        };
        if delta.features_changed.contains(OTTLA_FEATURE) {
            image.topics().filter(|topic| topic.is_closed()).for_each(&mut add_all);
        }
        for resource in &delta.configs_changed {
            match resource {
                Resource::Topic(name) => image.topic_by_name(name).into_iter().for_each(&mut add_all),
                Resource::Broker(id) if id.0 != self.config.node_id => {}
                Resource::Broker(_) | Resource::Brokers => image.topics().for_each(&mut add_all),
                Resource::Group(_) => {}
            }
        }
        affected
    }

    fn serve(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        affected: &BTreeSet<i32>,
        rates: ReplicationRates,
    ) {
        let config = effective::topic(&self.config, image, &topic.name);
        let settings = Arc::new(settings(image, &config));
        let throttles = TopicThrottles::resolve(&self.config, image, rates, &topic.name);
        let before = self.topics.get(topic.id);
        let me = BrokerId(self.config.node_id);
        let mut gone = Vec::new();
        let mut replicas = before.as_ref().map_or_else(Vec::new, |before| before.replicas.clone());
        replicas.resize(topic.partitions.len(), None);
        for ((index, partition), slot) in topic.partitions().zip(&mut replicas) {
            if !affected.contains(&index) {
                continue;
            }
            if partition.replicas.contains(&me) {
                let replica = slot.get_or_insert_with(|| self.create(topic, index, &settings));
                // Before the log is recovered, and before the leadership that comes with an opening.
                replica.set_copy(copy_state(topic, index));
                replica.configure(settings.clone());
                replica.set_tier(topic.tier(index), now_ms());
                self.lead_or_follow(replica, partition, &config, throttles.of(index, partition), me);
            } else {
                gone.extend(slot.take());
            }
            if let Some(internal) = self.internal_topic(&topic.name) {
                self.coordinate(internal, index, partition, slot.as_ref(), &config);
            }
        }
        let served = ServedTopic {
            name: topic.name.clone(),
            id: topic.id,
            rules: ProduceRules::new(&config),
            settings,
            tiering: TieredTopic::of(image, topic, &config),
            replicas,
        };
        let served = Arc::new(served);
        self.topics.put(served.clone());
        self.tell_tiering(before.as_deref(), Some(&served), affected.iter().copied());
        // A reassignment that is rolled back names the directory that the replica was in, but only after the replica has come back.
        for key in gone.iter().map(|partition| partition.key()) {
            if let Some(place) = self.observer.logs.directory_of(key) {
                self.observer.logs.prefer(key, place);
            }
        }
        self.delete_replicas(image, &gone);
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

    /// Deletes replicas that this broker should no longer have: other brokers have them, or their topic is deleted.
    /// A recovered quorum may only have forgotten them, so then they are set aside, as at a start.
    fn delete_replicas(&self, image: &MetadataImage, gone: &[Arc<Partition>]) {
        for partition in gone {
            self.replication.give_up(partition.key().topic_id, partition.key().index);
            // This drops the log. Replies that are still being sent keep their segments open.
            drop(partition.retire());
        }
        if !gone.is_empty() {
            let keys: Vec<_> = gone.iter().map(|partition| partition.key().clone()).collect();
            if is_recovered_between(self.applied_index.load(Ordering::Relaxed), image.index()) {
                self.observer.logs.abandon(&keys);
            } else {
                self.observer.logs.delete(&keys);
            }
        }
    }

    fn internal_topic(&self, name: &str) -> Option<&dyn InternalTopic> {
        self.internal_topics.iter().map(|internal| &**internal).find(|internal| internal.name() == name)
    }

    /// Makes this broker keep the state in a partition of an internal topic while it leads that partition.
    fn coordinate(
        &self,
        internal: &dyn InternalTopic,
        index: i32,
        partition: &PartitionImage,
        replica: Option<&Arc<Partition>>,
        config: &TopicConfig,
    ) {
        match replica {
            Some(replica) if partition.leader.0 == self.config.node_id => {
                let batch_bytes_max = usize::try_from(config.max_message_bytes).unwrap_or(0);
                let (partition, epoch) = (replica.clone(), partition.leader_epoch);
                internal.lead(InternalPartition { partition, epoch, batch_bytes_max });
            }
            Some(_) | None => internal.resign(index),
        }
    }

    fn create(&self, topic: &TopicImage, index: i32, settings: &Arc<TopicSettings>) -> Arc<Partition> {
        let key = PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index };
        let (opener, observer) = (self.observer.logs.clone(), self.observer.clone());
        let me = BrokerId(self.config.node_id);
        let partition = Partition::new(key, me, settings.clone(), opener, observer);
        partition.set_lag_limit(self.replication.lag_ms_max());
        partition.set_topic_owner(topic.owner.as_deref());
        partition
    }

    /// Makes a replica lead, or follow the partition's leader, as the metadata says.
    fn lead_or_follow(
        &self,
        replica: &Arc<Partition>,
        partition: &PartitionImage,
        config: &TopicConfig,
        throttling: Throttling,
        me: BrokerId,
    ) {
        let key = replica.key();
        replica.set_lacks_replicas(partition.isr.len() < partition.replicas.len());
        replica.set_eligible(partition.eligible.contains(&me));
        let was_throttled = replica.set_throttling(throttling).as_follower == Traffic::Throttled;
        if partition.leader == me {
            self.replication.leave(key.topic_id, key.index);
            let min_insync_replicas = usize::try_from(config.min_insync_replicas).unwrap_or(1);
            replica.lead(Leadership::of(partition, min_insync_replicas), now_ms());
        } else if partition.leader.0 >= 0 {
            let following = Following { leader: partition.leader, epoch: partition.leader_epoch };
            let before = replica.following();
            if partition.is_lost_on(me) {
                if let Err(error) = replica.follow_and_mend(following, now_ms()) {
                    tracing::error!(partition = %key, %error, "cannot truncate a damaged log; retrying");
                }
            } else {
                replica.follow(following);
            }
            // Its fetcher may hold it, and would look at it again only in its turn.
            let is_released = was_throttled && throttling.as_follower != Traffic::Throttled;
            if before != Some(following) || is_released {
                self.replication.follow(replica, partition.leader);
            }
        } else {
            self.replication.leave(key.topic_id, key.index);
            replica.unlead();
        }
    }

    fn delete(&self, image: &MetadataImage, ids: &[Uuid]) {
        let mut gone = Vec::new();
        for id in ids {
            let Some(topic) = self.topics.remove(*id) else { continue };
            if let Some(internal) = self.internal_topic(&topic.name) {
                internal.resign_all();
            }
            self.observer.logs.forget_preferences(&topic.name);
            self.tell_tiering(Some(&topic), None, topic.partitions().map(|(index, _)| index));
            gone.extend(topic.partitions().map(|(_, partition)| partition.clone()));
        }
        self.delete_replicas(image, &gone);
    }
}

fn copy_state(topic: &TopicImage, index: i32) -> CopyState {
    match &topic.copy {
        Some(copy) if copy.sealed => {
            CopyState::Sealed { epoch: copy.epoch, mark: Offset(topic.copy_end(index)) }
        }
        Some(copy) if copy.closed => CopyState::Closed { epoch: copy.epoch },
        Some(copy) if copy.is_opened() => CopyState::Opened { mark: Offset(topic.copy_end(index)) },
        Some(_) | None => CopyState::None,
    }
}

fn settings(image: &MetadataImage, config: &TopicConfig) -> TopicSettings {
    let compacts_while_closed = image.feature(OTTLA_FEATURE) >= CLOSED_COMPACTION_LEVEL;
    TopicSettings {
        log: LogConfig { compacts_while_closed, ..effective::log_config(config) },
        durability: config.durability,
        flush_messages: config.flush_messages.unwrap_or(i64::MAX),
        flush_ms: config.flush_ms.unwrap_or(i64::MAX),
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::image::MetadataRecord;
    use ottla_partition::append::Acks;
    use ottla_protocol::generated::records::{
        FeatureLevelRecord, PartitionRecord, TopicCopyRecord, TopicRecord,
    };
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_transport::client::Credentials;

    use super::*;
    use crate::config::StaticSettings;
    use crate::disks::logs::fixtures::{self, DIRECTORY};
    use crate::metrics::Metrics;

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
    async fn a_closed_topic_is_compacted_as_soon_as_the_level_allows_it() {
        let (reconciler, mut image) = (reconciler(), image(1, Some(1)));
        let copy = TopicCopyRecord { topic_id: TOPIC, closed: true, ..TopicCopyRecord::default() };
        let mut delta = MetadataDelta::everything(&image);
        image.apply(&copy.into(), &mut delta).unwrap();
        for (feature_level, expected) in
            [(CLOSED_COMPACTION_LEVEL - 1, false), (CLOSED_COMPACTION_LEVEL, true)]
        {
            let level =
                FeatureLevelRecord { name: OTTLA_FEATURE.into(), feature_level, ..Default::default() };
            image.apply(&level.into(), &mut delta).unwrap();
            reconciler.apply(&image, &std::mem::take(&mut delta));
            let partition = reconciler.topics.get(TOPIC).unwrap().partition(0).unwrap().clone();
            partition.open_now(0).unwrap();
            assert_eq!(partition.with_open_log(|log| log.config().compacts_while_closed), Some(expected));
        }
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
