//! Applies a change of the metadata to a broker's replicas. Nothing else creates, leads, configures or removes a partition.

mod settings;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::config::keys::broker::CORDONED_LOG_DIRS;
use ottla_cluster::config::{ConfigMap, TopicConfig};
use ottla_cluster::features::OTTLA_FEATURE;
use ottla_cluster::image::{MetadataDelta, MetadataImage, Resource, TopicImage};
use ottla_cluster::zones::RelayRoute;
use ottla_partition::spec::ReplicaSpec;
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use ottla_storage::log::LogConfig;

pub use settings::{INDEX_INTERVAL_BYTES_MAX, log_config, topic_config};
pub use throttles::ReplicationRates;
use throttles::TopicThrottles;

/// A topic's partitions by index; `None` for those that have no replica on this broker.
pub type Replicas = Vec<Option<Arc<Partition>>>;

/// What the reconciler needs of the broker that runs it.
pub trait Host {
    /// The wall clock.
    fn now_ms(&self) -> i64;

    /// Changes the configuration of a topic's logs. The simulation needs smaller segments and shorter times than the settings allow.
    fn adjust(&self, _topic: &str, _log: &mut LogConfig) {}

    /// Cordons the log directories that these entries of `cordoned.log.dirs` name, and no others, before new replicas are placed.
    fn set_cordoned(&mut self, entries: &[String]);

    /// Sets the rates of the replication throttles, before these are applied to partitions.
    fn set_rates(&mut self, rates: ReplicationRates);

    /// The replicas of a topic as they were last published; empty if the topic is new.
    fn replicas(&self, topic: &TopicImage) -> Replicas;

    /// A new replica, whose log is not open yet.
    fn create(
        &mut self,
        topic: &TopicImage,
        key: PartitionKey,
        settings: Arc<TopicSettings>,
    ) -> Arc<Partition>;

    /// Starts fetching a partition from `leader`, or starts over with it.
    fn start_fetching(&mut self, partition: &Arc<Partition>, leader: BrokerId);

    /// Stops fetching a partition, if it is being fetched.
    fn stop_fetching(&mut self, key: &PartitionKey);

    /// Makes a topic's replicas available to requests, and starts or stops the coordinators that are kept in them.
    fn publish(&mut self, topic: ReconciledTopic<'_>);

    /// Withdraws a deleted topic from requests, and stops the coordinators that are kept in it. Returns its replicas.
    fn withdraw(&mut self, topic: &TopicImage) -> Vec<Arc<Partition>>;

    /// Stops fetching replicas that are no longer published, retires them, and deletes their logs.
    fn remove(&mut self, replicas: &[Arc<Partition>]);
}

/// A topic whose replicas have learned their new metadata.
pub struct ReconciledTopic<'a> {
    pub image: &'a TopicImage,
    pub config: &'a TopicConfig,
    pub settings: Arc<TopicSettings>,
    pub replicas: Replicas,
    /// The indexes of the partitions that may have changed.
    pub affected: &'a BTreeSet<i32>,
    me: BrokerId,
}

impl ReconciledTopic<'_> {
    /// The indexes of the affected partitions, each with its replica and leader epoch if this broker leads it. The state in a partition
    /// of an internal topic is kept by its leader.
    pub fn leaderships(&self) -> impl Iterator<Item = (i32, Option<(&Arc<Partition>, LeaderEpoch)>)> {
        let partitions = self.image.partitions().zip(&self.replicas);
        partitions.filter(|((index, _), _)| self.affected.contains(index)).map(|((index, image), replica)| {
            let led = replica.as_ref().filter(|_| image.leader == self.me);
            (index, led.map(|replica| (replica, image.leader_epoch)))
        })
    }
}

/// The metadata as one broker sees it.
#[derive(Clone, Copy)]
pub struct BrokerView<'a> {
    pub me: BrokerId,
    /// The settings that the broker was started with.
    pub fixed: &'a ConfigMap,
    pub image: &'a MetadataImage,
}

/// Applies `delta`, which has resulted in the image of `view`. Deleted topics come first, since a new topic may have the name of one.
pub fn reconcile(host: &mut impl Host, view: BrokerView<'_>, delta: &MetadataDelta) {
    let own = Resource::Broker(view.me);
    // The first delta contains the feature level, so that a static value is applied as well.
    if delta.configs_changed.contains(&own) || delta.features_changed.contains(OTTLA_FEATURE) {
        host.set_cordoned(&view.image.layers(&own, view.me, view.fixed).get(CORDONED_LOG_DIRS));
    }
    let mut deleted = Vec::new();
    for topic in delta.topics_removed.values() {
        deleted.extend(host.withdraw(topic));
    }
    if !deleted.is_empty() {
        host.remove(&deleted);
    }
    let rates = ReplicationRates::resolve(view);
    host.set_rates(rates);
    for (id, affected) in affected(view, delta) {
        if let Some(topic) = view.image.topic_by_id(&id) {
            reconcile_topic(host, view, rates, topic, &affected);
        }
    }
}

/// New and changed partitions by topic, and all partitions of the topics whose settings may have changed. The default of
/// `min.insync.replicas` depends on the feature level.
fn affected(view: BrokerView<'_>, delta: &MetadataDelta) -> BTreeMap<Uuid, BTreeSet<i32>> {
    let mut affected: BTreeMap<Uuid, BTreeSet<i32>> = BTreeMap::new();
    let mut add_all = |topic: &Arc<TopicImage>| {
        affected.entry(topic.id).or_default().extend(topic.partitions().map(|(index, _)| index));
    };
    let are_defaults_changed =
        [Resource::Brokers, Resource::Broker(view.me)].iter().any(|it| delta.configs_changed.contains(it));
    if are_defaults_changed || delta.features_changed.contains(OTTLA_FEATURE) {
        view.image.topics().for_each(&mut add_all);
    }
    for resource in &delta.configs_changed {
        if let Resource::Topic(name) = resource {
            view.image.topic_by_name(name).into_iter().for_each(&mut add_all);
        }
    }
    for (id, index) in &delta.partitions_changed {
        affected.entry(*id).or_default().insert(*index);
    }
    affected
}

fn reconcile_topic(
    host: &mut impl Host,
    view: BrokerView<'_>,
    rates: ReplicationRates,
    topic: &TopicImage,
    affected: &BTreeSet<i32>,
) {
    let config = topic_config(view, &topic.name);
    let mut settings = settings::topic_settings(&config);
    host.adjust(&topic.name, &mut settings.log);
    let settings = Arc::new(settings);
    let min_insync = view.image.min_insync(config.min_insync_replicas);
    let throttles = TopicThrottles::resolve(view, rates, &topic.name);
    let (mut replicas, mut moved_away) = (host.replicas(topic), Vec::new());
    replicas.resize(topic.partitions.len(), None);
    for ((index, partition), slot) in topic.partitions().zip(&mut replicas) {
        if !affected.contains(&index) {
            continue;
        }
        if !partition.replicas.contains(&view.me) {
            moved_away.extend(slot.take());
            continue;
        }
        let replica = slot.get_or_insert_with(|| {
            let key = PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index };
            host.create(topic, key, settings.clone())
        });
        let throttling = throttles.of(index, partition);
        let spec =
            ReplicaSpec::of(view.me, topic, (index, partition), settings.clone(), min_insync, throttling);
        let relay = config.is_relayed.then(|| RelayRoute::of(view.image, view.me, partition)).flatten();
        apply(host, replica, ReplicaSpec { relay, ..spec });
    }
    host.publish(ReconciledTopic {
        image: topic,
        config: &config,
        settings,
        replicas,
        affected,
        me: view.me,
    });
    if !moved_away.is_empty() {
        host.remove(&moved_away);
    }
}

fn apply(host: &mut impl Host, replica: &Arc<Partition>, spec: ReplicaSpec) {
    if spec.role.following().is_none() {
        host.stop_fetching(replica.key());
    }
    let applied = replica.apply(spec, host.now_ms());
    if let Some(leader) = applied.fetch_from {
        host.start_fetching(replica, leader);
    }
}
