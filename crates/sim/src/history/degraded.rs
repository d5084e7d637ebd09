//! Invariants of degraded brokers:
//!
//! * A broker that is offline is not degraded.
//! * A replica is only kept out of an ISR that has two members and `min.insync.replicas`, and only if its broker is
//!   slow or its link to the leader is broken. A partition that it has left commits nothing with one replica.
//! * A slow broker that leads is asked to hand over, unless all members of the ISR are degraded.
//! * A leader that is alone in its ISR when nobody is found to reach it, and may not commit alone, is required to
//!   hand over to a healthy eligible replica.

use ottla_cluster::image::{DegradationCause, MetadataImage, PartitionImage, Resource};
use ottla_cluster::links::Link;
use ottla_protocol::ids::{BrokerId, Offset};

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

/// The controller reconsiders a partition at the next heartbeat of a degraded broker, for example after a replica has returned.
const REACTION_US_MAX: u64 = 5_000_000;

impl History {
    pub(super) fn check_degraded(&mut self, env: &mut Env, image: &MetadataImage) {
        self.check_degraded_brokers(env, image);
        for topic in image.topics() {
            let settings = image.config(&Resource::Topic(topic.name.to_string()));
            let min_insync =
                image.min_insync(settings.get("min.insync.replicas").and_then(|it| it.parse().ok()));
            for (number, partition) in topic.partitions() {
                let min_isr = min_insync.of(partition);
                if let Some(what) = broken_limit(image, partition, min_isr) {
                    self.violate(env, format!("degraded: {what} in {} {number}: {partition:?}", topic.name));
                }
                let since_us = self.unreachable_since_us.remove(&(topic.id, number)).unwrap_or(env.now_us);
                let others = || partition.replicas.iter().filter(|id| **id != partition.leader);
                let is_unreachable = others().all(|id| is_broken(image, *id, partition.leader));
                let healthy = others().filter(|id| is_healthy(image, partition, **id));
                if is_unreachable
                    && partition.isr == [partition.leader]
                    && min_isr > 1
                    && healthy.count() >= min_isr
                {
                    if partition.handover.is_required {
                        env.trace.count("unreachable sole leaders replaced");
                    } else if partition.eligible.iter().any(|id| is_healthy(image, partition, *id)) {
                        self.unreachable_since_us.insert((topic.id, number), since_us);
                        if env.now_us - since_us > REACTION_US_MAX {
                            self.violate(
                                env,
                                format!("degraded: an unreachable leader stays: {partition:?}"),
                            );
                        }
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
        if degraded.len() > 1 {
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

fn is_broken(image: &MetadataImage, from: BrokerId, to: BrokerId) -> bool {
    [from, to]
        .into_iter()
        .filter_map(|id| image.broker(id))
        .any(|it| it.condition.broken_links.contains(&Link { from, to }))
}

fn is_healthy(image: &MetadataImage, partition: &PartitionImage, id: BrokerId) -> bool {
    image.serving_epoch(id).is_some()
        && image.degradation(id).is_none()
        && image.broker(id).is_some_and(|it| it.has_directory(partition.directory_on(id)))
}

fn broken_limit(image: &MetadataImage, partition: &PartitionImage, min_isr: usize) -> Option<&'static str> {
    let is_degraded = |id: &BrokerId| image.degradation(*id).is_some();
    let is_slow = |id: BrokerId| image.degradation(id).is_some_and(|it| !it.cause.is_link());
    let has_broken_link = partition
        .replicas
        .iter()
        .any(|id| image.broker(*id).is_some_and(|it| !it.condition.broken_links.is_empty()));
    if !partition.degraded.is_empty() && partition.isr.len() < min_isr.max(2) {
        Some("a replica is kept out of too small an ISR")
    } else if !partition.degraded.iter().all(|id| is_slow(*id) || is_broken(image, *id, partition.leader)) {
        Some("a replica is kept out although it is neither slow nor cut off from the leader")
    } else if is_slow(partition.leader)
        && !has_broken_link
        && partition.handover.successors.is_empty()
        && !partition.isr.iter().all(is_degraded)
    {
        Some("a slow broker leads although another could")
    } else {
        None
    }
}
