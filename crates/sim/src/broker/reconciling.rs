//! Runs the reconciler of `ottla_drivers` on a simulated broker.

use std::sync::Arc;

use ottla_cluster::config::ConfigMap;
use ottla_cluster::image::{ALL_LOG_DIRS, MetadataDelta, TopicImage};
use ottla_drivers::reconcile::{BrokerView, Host, ReconciledTopic, Replicas, ReplicationRates, reconcile};
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::BrokerId;
use ottla_storage::log::LogConfig;

use super::moving::delete_log;
use super::syncing::name_of;
use super::{Cleanup, Process};
use crate::env::Env;
use crate::history::History;
use crate::message::Tp;

/// A broker while it applies one image.
struct Applying<'a> {
    process: &'a mut Process,
    env: &'a mut Env,
    history: &'a mut History,
}

impl Process {
    pub(super) fn reconcile(&mut self, env: &mut Env, history: &mut History, delta: &MetadataDelta) {
        let image = self.image.clone();
        // After a failure, the next change of the metadata tries again, and the next write reports a broken disk.
        self.owner.directories.iter().for_each(|directory| drop(directory.use_checksums()));
        let view = BrokerView { me: self.id, fixed: &ConfigMap::new(), image: &image };
        reconcile(&mut Applying { process: self, env, history }, view, delta);
        self.follow_all(env);
    }

    /// Sets aside the logs of replicas that were removed while the broker was down, as a real broker does when it starts.
    pub(super) fn set_aside_strays(&mut self, env: &mut Env, history: &mut History) {
        for name in self.unassigned.iter().flatten() {
            if let Some(topic) = self.image.topic_by_name(&name.topic) {
                history.gone(self.address(), (topic.id, name.partition));
            }
        }
        let directories = self.owner.directories.iter().zip(&mut self.unassigned);
        for (directory, strays) in directories.filter(|(_, strays)| !strays.is_empty()) {
            let moved = directory.set_aside(strays);
            env.trace.tell(|| format!("broker {} sets {strays:?} aside: {moved:?}", self.id));
            if moved.is_ok() {
                env.trace.count("stray logs set aside");
                strays.clear();
            }
        }
    }
}

fn tp(key: &PartitionKey) -> Tp {
    (key.topic_id, key.index)
}

impl Host for Applying<'_> {
    fn now_ms(&self) -> i64 {
        self.process.wall_ms(self.env)
    }

    fn adjust(&self, topic: &str, log: &mut LogConfig) {
        let config = &self.process.config;
        let is_under_test = topic == crate::TOPIC;
        let is_compacted = config.compacts && !is_under_test;
        // A compacted copy has small segments, to be cleaned often.
        let (segment_bytes, delete_retention_ms) =
            if is_compacted && topic == crate::COPY { (2048, 0) } else { (config.segment_bytes, 1000) };
        let tier = config.tier.filter(|_| is_under_test);
        *log = LogConfig {
            compact_enabled: is_compacted,
            delete_enabled: !is_compacted,
            delete_retention_ms,
            segment_bytes: tier.map_or(segment_bytes, |tier| tier.segment_bytes),
            index_interval_bytes: 512,
            retention_bytes: match config.cleanup {
                Cleanup::Retention(bytes) if is_under_test => bytes,
                Cleanup::Keep | Cleanup::Retention(_) | Cleanup::DeleteRecords => -1,
            },
            retention_ms: crate::wrong_clock::retention_ms(config.wrong_clock.filter(|_| is_under_test)),
            local_retention_bytes: tier.map_or(-1, |tier| tier.local_retention_bytes),
            local_retention_ms: if tier.is_some_and(|tier| tier.expires_locally) { 1000 } else { -1 },
            file_delete_delay_ms: 1000,
            ..log.clone()
        };
    }

    fn set_cordoned(&mut self, entries: &[String]) {
        self.process.is_cordoned = entries.iter().any(|entry| entry == ALL_LOG_DIRS);
    }

    fn set_rates(&mut self, rates: ReplicationRates) {
        self.process.throttles.rates = rates;
    }

    fn replicas(&self, topic: &TopicImage) -> Replicas {
        topic
            .partitions()
            .map(|(index, _)| self.process.partitions.get(&(topic.id, index)).cloned())
            .collect()
    }

    fn create(
        &mut self,
        topic: &TopicImage,
        key: PartitionKey,
        settings: Arc<TopicSettings>,
    ) -> Arc<Partition> {
        let (process, tp) = (&mut *self.process, tp(&key));
        let partition =
            Partition::new(key, process.id, settings, process.owner.clone(), process.owner.clone());
        partition.set_lag_limit(process.config.lag_ms_max);
        let name = name_of(&partition);
        process.unassigned.iter_mut().for_each(|names| names.retain(|other| *other != name));
        process.settle_duplicates(&name, tp);
        process.partitions.insert(tp, partition.clone());
        if let Some(tier) = topic.tier(tp.1) {
            process.begin_tiering(tp, &partition, &tier);
        }
        partition
    }

    fn start_fetching(&mut self, partition: &Arc<Partition>, leader: BrokerId) {
        self.process.follow(partition, leader);
    }

    fn stop_fetching(&mut self, key: &PartitionKey) {
        self.process.leave(tp(key));
    }

    fn publish(&mut self, topic: ReconciledTopic<'_>) {
        let Self { process, env, history } = self;
        for (index, led) in topic.leaderships() {
            if let Some((partition, epoch)) = led {
                history.leads(env, process.address(), (topic.image.id, index), epoch, partition);
            }
            let (host, shards) = process.shards(env);
            match &*topic.image.name {
                crate::OFFSETS => shards.groups.coordinate(env, host, led),
                crate::TRANSACTIONS => shards.transactions.coordinate(env, host, led),
                crate::SHARE_STATE => shards.share_states.coordinate(env, host, led),
                _ => {}
            }
        }
    }

    fn withdraw(&mut self, topic: &TopicImage) -> Vec<Arc<Partition>> {
        self.replicas(topic).into_iter().flatten().collect()
    }

    fn remove(&mut self, replicas: &[Arc<Partition>]) {
        let Self { process, env, history } = self;
        for partition in replicas {
            let (tp, name) = (tp(partition.key()), name_of(partition));
            process.partitions.remove(&tp);
            process.unfollow(env, tp);
            process.finish_flushes(env, |flush| flush.includes(partition));
            process.rounds.remove(&tp);
            drop(partition.retire());
            history.gone(process.address(), tp);
            if let Some(spare) = process.spares.remove(&tp) {
                delete_log(&process.owner.directories[spare], name.clone());
            }
            delete_log(process.directory_of(partition), name.clone());
            process.owner.forget(&name);
            env.trace.count("replicas removed");
            env.trace.tell(|| format!("broker {} gives {tp:?} up", process.id));
        }
    }
}
