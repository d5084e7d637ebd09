//! Invariants: at most one broker is degraded, and only until another one fails. It is only kept out of an ISR that has two
//! members and `min.insync.replicas`, and leads only what no other member can. A partition that it has left commits nothing with one replica.

use ottla_cluster::image::{MetadataImage, PartitionImage, Resource};
use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    pub(super) fn check_degraded(&mut self, env: &mut Env, image: &MetadataImage) {
        let degraded: Vec<_> = image.degraded_brokers().map(|(broker, _)| broker.id).collect();
        if degraded.len() > 1 {
            self.violate(env, format!("degraded: {degraded:?} at the same time"));
        }
        for (_, degradation) in
            image.degraded_brokers().filter(|(it, _)| self.image.degradation(it.id).is_none())
        {
            let is_relapse = degradation.recovery_ms > crate::slow_nodes::TIMING.recovery_ms;
            env.trace.count(if is_relapse { "relapses" } else { "degradations" });
        }
        let has_failed = |id| self.image.serving_epoch(id).is_some() && image.serving_epoch(id).is_none();
        // Every failure ends a degradation. A new one may begin in the same step if the failed broker has no replicas.
        let is_continued = degraded.iter().any(|id| self.image.degradation(*id).is_some());
        let has_replicas =
            |id| image.topics().any(|topic| topic.partitions().any(|(_, it)| it.replicas.contains(&id)));
        let forbids = |id| has_failed(id) && (is_continued || has_replicas(id));
        if let Some(failed) = image.brokers().find(|it| !degraded.is_empty() && forbids(it.id)) {
            self.violate(env, format!("degraded: {degraded:?} although broker {} has failed", failed.id));
        }
        for topic in image.topics() {
            let settings = image.config(&Resource::Topic(topic.name.to_string()));
            let min_isr = settings.get("min.insync.replicas").and_then(|it| it.parse().ok()).unwrap_or(1);
            for (number, partition) in topic.partitions() {
                if let Some(what) = broken_limit(image, partition, min_isr) {
                    self.violate(env, format!("degraded: {what} in {} {number}: {partition:?}", topic.name));
                }
                if partition.isr.len() == 1 && !partition.returning.is_empty() {
                    env.trace.count("waits for slow replicas");
                }
            }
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

fn broken_limit(image: &MetadataImage, partition: &PartitionImage, min_isr: usize) -> Option<&'static str> {
    if !partition.degraded.is_empty() && partition.isr.len() < min_isr.max(2) {
        Some("a replica is kept out of too small an ISR")
    } else if partition.degraded.iter().any(|id| image.degradation(*id).is_none()) {
        Some("a replica is kept out although its broker is not degraded")
    } else if image.degradation(partition.leader).is_some() && partition.isr.len() > 1 {
        Some("a degraded broker leads although another could")
    } else {
        None
    }
}
