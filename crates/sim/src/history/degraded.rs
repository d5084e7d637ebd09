//! Invariants of degraded brokers:
//!
//! * A slow broker is the only degraded one, and only until another broker fails. Up to half of the brokers may
//!   be degraded for broken links, also while others are offline. A broker that is offline is not degraded.
//! * A degraded broker is only kept out of an ISR that has two members and `min.insync.replicas`. A partition
//!   that it has left commits nothing with one replica.
//! * A member of an ISR that cannot reach other brokers leads. Any other degraded broker leads only if all
//!   members are degraded.
//! * A leader that is alone in its ISR when it is found unreachable yields to a healthy eligible replica.

use ottla_cluster::image::{DegradationCause, MetadataImage, PartitionImage, Resource};
use ottla_protocol::ids::{BrokerId, Offset};

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    pub(super) fn check_degraded(&mut self, env: &mut Env, image: &MetadataImage) {
        self.check_degraded_brokers(env, image);
        for topic in image.topics() {
            let settings = image.config(&Resource::Topic(topic.name.to_string()));
            let min_isr = settings.get("min.insync.replicas").and_then(|it| it.parse().ok()).unwrap_or(1);
            for (number, partition) in topic.partitions() {
                if let Some(what) = broken_limit(image, partition, min_isr) {
                    self.violate(env, format!("degraded: {what} in {} {number}: {partition:?}", topic.name));
                }
                if let Some(before) = self.image.partition(topic.id, number)
                    && before.isr == [before.leader]
                    && is_unreachable(image, before.leader)
                    && !is_unreachable(&self.image, before.leader)
                {
                    if partition.leader != before.leader {
                        env.trace.count("unreachable sole leaders replaced");
                    } else if partition.eligible.iter().any(|id| is_healthy(image, partition, *id)) {
                        self.violate(env, format!("degraded: an unreachable leader stays: {partition:?}"));
                    }
                }
                if partition.isr.len() == 1 && !partition.returning.is_empty() {
                    env.trace.count("waits for slow replicas");
                }
            }
        }
    }

    fn check_degraded_brokers(&mut self, env: &mut Env, image: &MetadataImage) {
        let degraded: Vec<_> = image.degraded_brokers().map(|(broker, it)| (broker.id, it)).collect();
        let slow = degraded.iter().find(|(_, it)| !it.cause.is_link()).map(|(id, _)| *id);
        if degraded.len() > slow.map_or(image.brokers().count() / 2, |_| 1) {
            self.violate(env, format!("degraded: {degraded:?} at the same time"));
        } else if degraded.len() > 1 {
            env.trace.count("several brokers degraded");
        }
        for (id, degradation) in degraded {
            if image.serving_epoch(id).is_none() {
                self.violate(env, format!("degraded: broker {id} although it is offline"));
            }
            if self.image.degradation(id).is_none() {
                let is_relapse = degradation.recovery_ms > crate::slow_nodes::TIMING.recovery_ms;
                env.trace.count(match degradation.cause {
                    DegradationCause::Slow(_) if is_relapse => "relapses",
                    DegradationCause::Slow(_) => "degradations",
                    DegradationCause::UnreachableFrom(_) => "degradations for inbound links",
                    DegradationCause::CannotReach(_) => "degradations for outbound links",
                });
            }
        }
        let Some(slow) = slow else { return };
        let has_failed = |id| self.image.serving_epoch(id).is_some() && image.serving_epoch(id).is_none();
        // Every failure ends a slow broker's degradation. A new one may begin in the same step if the failed
        // broker has no replicas.
        let is_continued = self.image.degradation(slow).is_some();
        let has_replicas =
            |id| image.topics().any(|topic| topic.partitions().any(|(_, it)| it.replicas.contains(&id)));
        let forbids = |id| has_failed(id) && (is_continued || has_replicas(id));
        if let Some(failed) = image.brokers().find(|it| forbids(it.id)) {
            self.violate(env, format!("degraded: broker {slow} although broker {} has failed", failed.id));
        }
    }

    /// Called when a replica's high watermark has passed all that was known to be committed.
    pub(super) fn check_second_copy(&mut self, env: &Env, broker: Address, tp: Tp, high_watermark: Offset) {
        let Some(partition) = self.image.partition(tp.0, tp.1).filter(|it| it.lacks_slow_replica()) else {
            return;
        };
        // A follower that has acknowledged records may have lost them since, or have been removed.
        let most = self
            .highest_ends
            .iter()
            .filter(|((other, of), _)| *of == tp && *other != broker)
            .map(|(_, end)| *end)
            .max();
        if partition.leader.0.cast_unsigned() == broker
            && !partition.recovering
            && most < Some(high_watermark)
        {
            self.violate(
                env,
                format!("degraded: broker {broker} alone commits {high_watermark} of {}", tp.1),
            );
        }
    }
}

fn is_unreachable(image: &MetadataImage, id: BrokerId) -> bool {
    image.degradation(id).is_some_and(|it| matches!(it.cause, DegradationCause::UnreachableFrom(_)))
}

fn is_healthy(image: &MetadataImage, partition: &PartitionImage, id: BrokerId) -> bool {
    image.serving_epoch(id).is_some()
        && image.degradation(id).is_none()
        && image.broker(id).is_some_and(|it| it.has_directory(partition.directory_on(id)))
}

fn broken_limit(image: &MetadataImage, partition: &PartitionImage, min_isr: usize) -> Option<&'static str> {
    let is_degraded = |id: &BrokerId| image.degradation(*id).is_some();
    let cannot_follow = |id: &BrokerId| {
        image.degradation(*id).is_some_and(|it| matches!(it.cause, DegradationCause::CannotReach(_)))
    };
    if !partition.degraded.is_empty() && partition.isr.len() < min_isr.max(2) {
        Some("a replica is kept out of too small an ISR")
    } else if !partition.degraded.iter().all(is_degraded) {
        Some("a replica is kept out although its broker is not degraded")
    } else if partition.isr.len() == 1 || cannot_follow(&partition.leader) {
        None
    } else if partition.partition_epoch > 0 && partition.isr.iter().any(cannot_follow) {
        // A new partition has all replicas in its ISR until the controller's next tick.
        Some("a broker that cannot reach others has to follow")
    } else if is_degraded(&partition.leader) && !partition.isr.iter().all(is_degraded) {
        Some("a degraded broker leads although another could")
    } else {
        None
    }
}
