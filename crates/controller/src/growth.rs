//! Adds replicas as brokers join: to the internal topics, and to topics that have the default replication factor.

use std::sync::Arc;

use ottla_cluster::image::{DEFAULT_REPLICAS, MetadataImage, MetadataRecord, PartitionImage, TopicImage};
use ottla_protocol::ids::BrokerId;

use super::placement::{Loads, candidates, is_active};
use super::reassignment::{is_in_progress, start};
use super::{Context, Controller, Outcome, TickEvent};

/// The most partitions that get replicas in one decision, which has to fit an entry of the metadata log.
pub(super) const RAISED_PARTITIONS_MAX: usize = 1000;

impl Controller<'_> {
    /// Begins reassignments that add the missing replicas. If there are [`RAISED_PARTITIONS_MAX`] records, more partitions may be waiting.
    pub(super) fn raise_topics(&mut self, context: &mut Context<'_>) -> Outcome<Vec<TickEvent>> {
        let (mut records, mut response) = (Vec::new(), Vec::new());
        if self.image.brokers().nth(1).is_none() {
            return Outcome { records, response };
        }
        let image = self.image.clone();
        let internal = self.internal_topics().into_iter().chain(self.service_topics());
        let internal = internal.filter_map(|(name, settings)| {
            Some((image.topic_by_name(name)?, usize::try_from(settings.replication_factor).unwrap_or(1)))
        });
        let others =
            image.topics().filter(|topic| topic.gains_replicas).map(|topic| (topic, DEFAULT_REPLICAS));
        for (topic, factor) in internal.chain(others) {
            let Some(topic) = self.image.topic_by_id(&topic.id).cloned() else { continue };
            let new = self.raise_topic(&topic, factor, RAISED_PARTITIONS_MAX - records.len(), context);
            if !new.is_empty() {
                response.push(TickEvent::Raised(Arc::clone(&topic.name), new.len()));
            }
            records.extend(new);
        }
        Outcome { records, response }
    }

    /// Adds replicas on active brokers to at most `limit` partitions that have fewer than `factor`, and spreads their preferred leaders.
    /// The returned records are applied already.
    fn raise_topic(
        &mut self,
        topic: &TopicImage,
        factor: usize,
        limit: usize,
        context: &mut Context<'_>,
    ) -> Vec<MetadataRecord> {
        let image = &self.image;
        let (mut records, mut loads): (Vec<MetadataRecord>, _) = (Vec::new(), None);
        let low = topic.partitions().filter_map(|(number, partition)| {
            let kept = without_lost(image, partition);
            // A reassignment to a broker that is no longer registered would never end, so that a new one replaces it.
            let is_settled = kept.len() < partition.replicas.len() || !is_in_progress(partition);
            let missing = factor.checked_sub(kept.len()).filter(|_| is_settled)?;
            let free = candidates(image, &topic.name, factor)
                .filter(|broker| is_active(image, broker.id) && !kept.contains(&broker.id));
            let added = free.take(missing).count();
            (added > 0).then_some((number, partition, kept, added))
        });
        for (number, partition, kept, added) in low.take(limit) {
            let loads = loads.get_or_insert_with(|| Loads::new(image, &topic.name, factor, context.entropy));
            let mut change = self.change_of(topic, number, partition);
            change.set_replicas(start(partition, &more_replicas(loads, kept, added)));
            records.extend(change.record().map(MetadataRecord::from));
        }
        self.apply_records(&records);
        records
    }
}

/// The replicas of a partition without those that are being added on a broker that is no longer registered.
fn without_lost(image: &MetadataImage, partition: &PartitionImage) -> Vec<BrokerId> {
    let is_lost = |id: &BrokerId| partition.adding.contains(id) && image.broker(*id).is_none();
    partition.replicas.iter().copied().filter(|id| !is_lost(id)).collect()
}

/// The replicas of a partition and `added` new ones. The broker with the fewest preferred leaderships comes first.
fn more_replicas(loads: &mut Loads<'_>, mut target: Vec<BrokerId>, added: usize) -> Vec<BrokerId> {
    let first = target.first().copied();
    for _ in 0..added {
        let Some(next) = loads.next_follower(&target) else { break };
        loads.add_replica(first.unwrap_or(next), next);
        target.push(next);
    }
    if let Some(first) = first {
        loads.remove_leader(first);
    }
    if let Some(leader) = loads.next_leader(&target) {
        loads.add_leader(leader);
        target.retain(|id| *id != leader);
        target.insert(0, leader);
    }
    target
}
