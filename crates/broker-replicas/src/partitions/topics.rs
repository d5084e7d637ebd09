//! The topics that this broker serves, with their rules and partitions. Only the reconciler changes them. Readers get an `Arc` of a topic,
//! which is replaced as a whole.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use dashmap::DashMap;
use ottla_cluster::clock_guard::GuardedTime;
use ottla_cluster::topic_name::is_internal;
use ottla_partition::{Partition, TopicSettings};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use tokio::sync::Notify;

use crate::partitions::produce_rules::ProduceRules;
use crate::partitions::tiering::TieredTopic;

/// A topic as this broker serves it.
#[derive(Debug)]
pub struct ServedTopic {
    /// Its name.
    pub name: Arc<str>,
    /// Its id.
    pub id: Uuid,
    /// Rules for produced batches.
    pub rules: ProduceRules,
    /// Settings of its partitions.
    pub settings: Arc<TopicSettings>,
    /// `None` unless it is tiered.
    pub tiering: Option<TieredTopic>,
    /// Partitions by index; `None` for those that have no replica here.
    pub replicas: Vec<Option<Arc<Partition>>>,
}

impl ServedTopic {
    /// The partition with this index.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION if the topic has no such partition, NOT_LEADER_OR_FOLLOWER if it has no replica here.
    pub fn partition(&self, index: i32) -> Result<&Arc<Partition>, ErrorCode> {
        let slot = usize::try_from(index).ok().and_then(|index| self.replicas.get(index));
        match slot {
            Some(Some(partition)) => Ok(partition),
            Some(None) => Err(ErrorCode::NotLeaderOrFollower),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// Whether brokers, and not producers, give its records their timestamps.
    pub(crate) fn has_broker_timestamps(&self) -> bool {
        self.rules.is_log_append_time() || self.rules.takes_dead_letters || is_internal(&self.name)
    }

    /// How much longer than `period_ms` its records are kept, because the clock of a broker was behind.
    pub(crate) fn delay_ms(&self, time: GuardedTime, period_ms: i64) -> i64 {
        if self.has_broker_timestamps() { time.delay_ms(period_ms) } else { 0 }
    }

    /// The partitions that have a replica here.
    pub fn partitions(&self) -> impl Iterator<Item = (i32, &Arc<Partition>)> {
        (0..).zip(&self.replicas).filter_map(|(index, slot)| Some((index, slot.as_ref()?)))
    }
}

/// All topics that this broker serves.
#[derive(Debug, Default)]
pub struct Topics {
    by_id: DashMap<Uuid, Arc<ServedTopic>>,
    partition_count: AtomicUsize,
    relayed_count: AtomicUsize,
    /// Topics with `flush.ms`.
    pub with_flush_ms: TopicSubset,
    /// Topics whose logs are compacted.
    pub compacted: TopicSubset,
    pub tiered: TopicSubset,
}

/// The topics with a certain setting, so that they need not be searched among all.
#[derive(Debug, Default)]
pub struct TopicSubset {
    topics: Mutex<BTreeMap<Uuid, Arc<ServedTopic>>>,
    changed: Notify,
}

impl TopicSubset {
    /// Updates a topic, or removes it if there is no `topic`. `setting` returns the setting's value, and `None` for topics without it.
    fn put<V: PartialEq>(
        &self,
        id: Uuid,
        topic: Option<&Arc<ServedTopic>>,
        setting: impl Fn(&ServedTopic) -> Option<V>,
    ) {
        let value = topic.and_then(|topic| setting(topic));
        let mut topics = self.topics();
        let before = match topic.filter(|_| value.is_some()) {
            Some(topic) => topics.insert(id, topic.clone()),
            None => topics.remove(&id),
        };
        if value != before.and_then(|before| setting(&before)) {
            self.changed.notify_one();
        }
    }

    fn topics(&self) -> MutexGuard<'_, BTreeMap<Uuid, Arc<ServedTopic>>> {
        self.topics.lock().expect("no code panics while it holds this list")
    }

    /// A copy of the list.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ServedTopic>> {
        self.topics().values().cloned().collect()
    }

    /// Waits until the setting changes for a topic, or a topic with it is added or removed. Cancel-safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Topics {
    /// The replicas of all topics.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.all()
            .iter()
            .flat_map(|topic| topic.partitions())
            .map(|(_, partition)| partition.clone())
            .collect()
    }

    /// The topic with that id.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<Arc<ServedTopic>> {
        self.by_id.get(&id).map(|entry| entry.value().clone())
    }

    /// A copy of the list of topics.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ServedTopic>> {
        self.by_id.iter().map(|entry| entry.value().clone()).collect()
    }

    /// Number of replicas on this broker.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partition_count.load(Ordering::Relaxed)
    }

    /// Whether the cluster has a relayed topic.
    #[inline]
    #[must_use]
    pub fn has_relayed(&self) -> bool {
        self.relayed_count.load(Ordering::Relaxed) > 0
    }

    /// Adds a topic, or replaces it.
    pub(crate) fn put(&self, topic: Arc<ServedTopic>) {
        let count = topic.partitions().count();
        self.select(topic.id, Some(&topic));
        self.partition_count.fetch_add(count, Ordering::Relaxed);
        self.relayed_count.fetch_add(topic.rules.is_relayed.into(), Ordering::Relaxed);
        self.by_id.insert(topic.id, topic).inspect(|old| self.subtract(old));
    }

    fn subtract(&self, old: &ServedTopic) {
        self.partition_count.fetch_sub(old.partitions().count(), Ordering::Relaxed);
        self.relayed_count.fetch_sub(old.rules.is_relayed.into(), Ordering::Relaxed);
    }

    fn select(&self, id: Uuid, topic: Option<&Arc<ServedTopic>>) {
        self.with_flush_ms.put(id, topic, |it| Some(it.settings.flush_ms).filter(|ms| *ms < i64::MAX));
        self.compacted.put(id, topic, |it| it.settings.log.compact_enabled.then_some(()));
        self.tiered.put(id, topic, |it| it.tiering.clone());
    }

    /// Removes a topic.
    pub fn remove(&self, id: Uuid) -> Option<Arc<ServedTopic>> {
        let (_, old) = self.by_id.remove(&id)?;
        self.select(id, None);
        self.subtract(&old);
        Some(old)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_cluster::replica::Durability;
    use ottla_storage::log::LogConfig;
    use tokio::time::timeout;

    use super::*;

    const ID: Uuid = Uuid([7; 16]);

    async fn news(topics: &Topics) -> [bool; 2] {
        let is_news = async |of: &TopicSubset| timeout(Duration::ZERO, of.changed()).await.is_ok();
        [is_news(&topics.with_flush_ms).await, is_news(&topics.compacted).await]
    }

    #[tokio::test]
    async fn a_topic_that_is_put_again_is_news_where_a_setting_is_another() {
        let topics = Topics::default();
        for (flush_ms, compact_enabled, expected) in [
            (i64::MAX, false, [false, false]),
            (5, false, [true, false]),
            (5, false, [false, false]),
            (7, true, [true, true]),
            (7, true, [false, false]),
            (i64::MAX, true, [true, false]),
        ] {
            let log = LogConfig { compact_enabled, ..LogConfig::default() };
            let (durability, flush_messages) = (Durability::Durable, i64::MAX);
            let settings = Arc::new(TopicSettings { log, durability, flush_messages, flush_ms });
            let (name, rules, replicas) = ("t".into(), ProduceRules::default(), Vec::new());
            topics.put(Arc::new(ServedTopic { name, id: ID, rules, settings, tiering: None, replicas }));
            assert_eq!(news(&topics).await, expected, "flush.ms {flush_ms}, compacted {compact_enabled}");
        }
        topics.remove(ID);
        assert_eq!(news(&topics).await, [false, true]);
        assert!(topics.compacted.all().is_empty());
    }
}
