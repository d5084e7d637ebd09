//! What happens to partitions when brokers come, go or change, and which elections a topic allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::config::keys::{broker, topic};
use ottla_cluster::config::{Durability, Key, Value};
use ottla_cluster::features::MIN_INSYNC_ONE_FEATURE;
use ottla_cluster::image::{MetadataRecord, MinInsync, PartitionImage, Resource, TopicImage};
use ottla_cluster::limits::ELECTIONS_PER_REBALANCE_MAX;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::topic_name::INTERNAL_TOPICS;
use ottla_protocol::generated::records::BrokerRegistrationChangeRecord;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::Controller;
use super::broker_heartbeat::registration_of;
use super::partition_change::{Election, NO_LEADER, PartitionChange, TopicRequirements};

impl Controller<'_> {
    /// Applies `edit` to every partition for which `concerns` is true, and elects leaders where they are missing, uncleanly if the topic
    /// allows it. The returned records are applied already.
    pub(super) fn change_partitions(
        &mut self,
        concerns: impl Fn(&PartitionImage) -> bool,
        edit: impl Fn(&mut PartitionChange<'_>),
    ) -> Vec<MetadataRecord> {
        let mut records: Vec<MetadataRecord> = Vec::new();
        for topic in self.image.topics() {
            let mut asked = None;
            for (number, partition) in topic.partitions().filter(|(_, partition)| concerns(partition)) {
                let (requirements, election) = *asked
                    .get_or_insert_with(|| (self.requirements_of(&topic.name), self.election_for(topic)));
                let mut change = PartitionChange::new(&self.image, requirements, topic.id, number, partition);
                change.set_election(election);
                edit(&mut change);
                records.extend(change.record().map(MetadataRecord::from));
            }
        }
        self.apply_records(&records);
        records
    }

    /// Removes a broker from every ISR of which it is not the last member, and moves its leaderships to others. The broker must already
    /// be marked as one that may not lead.
    pub(super) fn leave_isrs(&mut self, id: BrokerId) -> Vec<MetadataRecord> {
        let mut records = self.change_partitions(
            |partition| partition.leader == id || partition.isr.contains(&id),
            |change| change.leave_isr(id),
        );
        records.extend(self.end_degradation(id));
        records
    }

    /// Elects leaders for partitions that have none, where possible.
    pub(super) fn elect_leaderless(&mut self) -> Vec<MetadataRecord> {
        self.change_partitions(|partition| partition.leader == NO_LEADER, |_| ())
    }

    /// Handles the consequences of configuration records that were just decided; `before` does not have them yet. Partitions without a
    /// leader get one where unclean elections are now allowed. Where the new `min.insync.replicas` is met, the list of eligible replicas
    /// is emptied, unless the partition has no leader and waits for one of them.
    ///
    /// Where a topic has become durable, what was acknowledged from memory may never reach a replica's disk. That is noted with its
    /// brokers.
    pub(super) fn elect_after_config_change(
        &mut self,
        records: &[MetadataRecord],
        before: &Self,
    ) -> Vec<MetadataRecord> {
        let sets = |key: &str| {
            records.iter().any(|record| matches!(record, MetadataRecord::Config(set) if set.name == key))
        };
        let mut changes = if sets(topic::UNCLEAN_LEADER_ELECTION_ENABLE.name) {
            self.elect_leaderless()
        } else {
            Vec::new()
        };
        if sets(topic::OTTLA_DURABILITY.name) {
            let is_new = |name: &str| {
                before.requirements_of(name).is_in_memory && !self.requirements_of(name).is_in_memory
            };
            let durable =
                self.image.topics().filter(|topic| is_new(&topic.name)).map(|topic| topic.id).collect();
            changes.extend(self.note_formerly_replicated(&durable));
        }
        if sets(topic::MIN_INSYNC_REPLICAS.name) {
            changes.extend(self.change_partitions(|partition| !partition.eligible.is_empty(), |_| ()));
        }
        if sets(topic::MIN_INSYNC_REPLICAS.name) || sets(broker::CORDONED_LOG_DIRS.name) {
            changes.extend(self.apply_conditions());
        }
        changes
    }

    /// Adds topics that have just become durable to the registrations of their brokers. The returned records are applied already.
    fn note_formerly_replicated(&mut self, topics: &BTreeSet<Uuid>) -> Vec<MetadataRecord> {
        let mut by_broker: BTreeMap<BrokerId, BTreeSet<Uuid>> = BTreeMap::new();
        for topic in topics.iter().filter_map(|id| self.image.topic_by_id(id)) {
            for id in topic.partitions.iter().flat_map(|partition| &partition.replicas) {
                by_broker.entry(*id).or_default().insert(topic.id);
            }
        }
        let record = |(id, topics): (BrokerId, BTreeSet<Uuid>)| {
            let formerly_replicated_topics = topics.into_iter().collect();
            let unchanged = registration_of(self.image.broker(id)?);
            Some(BrokerRegistrationChangeRecord { formerly_replicated_topics, ..unchanged }.into())
        };
        let records: Vec<MetadataRecord> = by_broker.into_iter().filter_map(record).collect();
        self.apply_records(&records);
        records
    }

    /// Returns leadership to preferred leaders that are in sync, a limited number at a time. True when there are more.
    pub(super) fn rebalance_leaders(&mut self) -> (Vec<MetadataRecord>, bool) {
        let mut records: Vec<MetadataRecord> = Vec::new();
        let mut more = false;
        'topics: for topic in self.image.topics() {
            let mut requirements = None;
            for (number, partition) in topic.partitions() {
                let preferred = partition.replicas.first();
                if preferred == Some(&partition.leader) || partition.leader == NO_LEADER {
                    continue;
                }
                let requirements = *requirements.get_or_insert_with(|| self.requirements_of(&topic.name));
                let mut change = PartitionChange::new(&self.image, requirements, topic.id, number, partition);
                change.set_election(Election::Preferred);
                let Some(record) = change.record() else { continue };
                if records.len() == ELECTIONS_PER_REBALANCE_MAX {
                    more = true;
                    break 'topics;
                }
                records.push(record.into());
            }
        }
        self.apply_records(&records);
        (records, more)
    }

    /// Whether a broker leads any partition.
    pub(super) fn leads_any(&self, id: BrokerId) -> bool {
        self.image.topics().any(|topic| topic.partitions.iter().any(|partition| partition.leader == id))
    }

    /// How leaders of a topic are elected when no client requests an election.
    pub(super) fn election_for(&self, topic: &Arc<TopicImage>) -> Election {
        if self.allows_unclean(&topic.name) || planted(Bug::UncleanElection) {
            Election::Unclean
        } else {
            Election::Clean
        }
    }

    /// Begins a change of a partition.
    pub(super) fn change_of<'b>(
        &'b self,
        topic: &TopicImage,
        number: i32,
        partition: &'b PartitionImage,
    ) -> PartitionChange<'b> {
        PartitionChange::new(&self.image, self.requirements_of(&topic.name), topic.id, number, partition)
    }

    /// What a topic requires of its replicas. Brokers keep internal topics durable, whatever their settings say.
    fn requirements_of(&self, topic: &str) -> TopicRequirements {
        let is_in_memory = self.topic_value(topic, topic::OTTLA_DURABILITY) == Durability::Replicated
            && !INTERNAL_TOPICS.contains(&topic);
        TopicRequirements {
            min_insync: self.min_insync(topic),
            is_in_memory,
            is_relayed: self.is_relayed(topic),
        }
    }

    /// How many replicas of a partition have to be in sync: `min.insync.replicas` of its topic, but no more than it has.
    pub(super) fn min_insync_replicas(&self, topic: &str, partition: &PartitionImage) -> usize {
        partition.min_isr(self.min_insync(topic).of(partition))
    }

    /// `min.insync.replicas` of a topic. Where a broker's file sets it to 1, the default does not apply: it would make replicas eligible,
    /// and so keep that broker from committing alone. Leaders without that setting still require their own default.
    pub(super) fn min_insync(&self, topic: &str) -> MinInsync {
        let set =
            self.topic_layers(self.image.config(&Resource::Topic(topic.to_owned()))).min_insync_replicas();
        let of_brokers =
            || self.image.brokers().any(|it| it.features.contains_key(MIN_INSYNC_ONE_FEATURE)).then_some(1);
        self.image.min_insync(set.or_else(of_brokers))
    }

    /// `unclean.leader.election.enable` of a topic.
    pub(super) fn allows_unclean(&self, topic: &str) -> bool {
        self.topic_value(topic, topic::UNCLEAN_LEADER_ELECTION_ENABLE)
    }

    /// The value of a topic's key, for brokers without values of their own.
    fn topic_value<T: Value>(&self, topic: &str, key: Key<T>) -> T {
        let set = self.image.config(&Resource::Topic(topic.to_owned()));
        self.topic_layers(set).get(key)
    }
}
