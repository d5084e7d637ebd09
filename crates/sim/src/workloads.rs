//! What a seed does besides producing and consuming. Each runs only some of it (swarm testing): a seed stays cheap, and what it does
//! run meets more faults undisturbed by the rest.

use crate::random::Random;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Workloads {
    pub classic_group: bool,
    pub consumer_group: bool,
    pub share_group: bool,
    pub transactions: bool,
    /// Old records are deleted, by retention or by an administrator.
    pub deletion: bool,
    /// Another log is copied into a topic.
    pub copy: bool,
    /// The source of the copy is lost, if there is one, and the copy is promoted.
    pub promotion: bool,
    /// Once it is open, the copy is sealed, reclaimed, filled from a further log, and opened again.
    pub failback: bool,
    /// Replicas move between log directories.
    pub moves: bool,
    /// Whether each partition has several producers. Otherwise it has a slow one.
    pub many_producers: bool,
    /// The topic under test is tiered.
    pub tiering: bool,
    /// A copy of the cluster starts on its bucket, if it has one.
    pub accident: bool,
    /// An operator changes settings and replication throttles.
    pub reconfiguration: bool,
    /// An operator deletes a topic and creates it again.
    pub recreation: bool,
    /// Brokers are slow at times, and are degraded for it.
    pub slow_nodes: bool,
    /// The run ends with a network fault that is never repaired.
    pub lasting_fault: bool,
    /// Brokers have zones, and the topic under test and the recreated one are relayed.
    pub relay: bool,
}

impl Workloads {
    pub(crate) fn of(seed: u64) -> Self {
        let mut random = Random::new(!seed);
        Self {
            classic_group: random.one_in(4),
            consumer_group: random.one_in(4),
            share_group: random.one_in(4),
            transactions: random.one_in(3),
            copy: random.one_in(4),
            moves: random.one_in(4),
            many_producers: random.one_in(3),
            deletion: random.below(5) < 2,
            tiering: random.one_in(4),
            accident: random.one_in(2),
            promotion: !random.one_in(3),
            failback: random.one_in(2),
            reconfiguration: random.one_in(4),
            recreation: random.one_in(5),
            slow_nodes: seed % 13 == 10,
            lasting_fault: seed.is_multiple_of(3),
            relay: random.below(5) == 3,
        }
    }

    /// The topics that they need besides the one under test. Each has one partition.
    pub(crate) fn topics(self) -> impl Iterator<Item = &'static str> {
        let needed = [
            (crate::OFFSETS, self.classic_group || self.consumer_group || self.transactions),
            (crate::TRANSACTIONS, self.transactions),
            (crate::SHARE_STATE, self.share_group),
            (crate::COPY, self.copy),
            (crate::RECREATED, self.recreation),
        ];
        needed.into_iter().filter_map(|(name, is_needed)| is_needed.then_some(name))
    }
}

/// Whether the run of this seed uses the relay.
#[must_use]
pub fn is_relayed(seed: u64) -> bool {
    Workloads::of(seed).relay
}
