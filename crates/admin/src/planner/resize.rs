//! Changes the number of replicas of one topic's partitions, and moves no other replica.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Broker, Partition};

/// The replicas of a topic on each broker, while its partitions are resized one after the other.
pub struct Resizer<'a> {
    /// The online brokers.
    brokers: &'a [Broker],
    cordoned: &'a BTreeSet<i32>,
    counts: BTreeMap<i32, usize>,
}

impl<'a> Resizer<'a> {
    pub fn new<'p>(
        brokers: &'a [Broker],
        cordoned: &'a BTreeSet<i32>,
        partitions: impl IntoIterator<Item = &'p Partition>,
    ) -> Resizer<'a> {
        let mut counts = BTreeMap::new();
        for id in partitions.into_iter().flat_map(|partition| &partition.replicas) {
            *counts.entry(*id).or_default() += 1;
        }
        Resizer { brokers, cordoned, counts }
    }

    /// Adds replicas up to `wanted`, as far as there are brokers for them.
    pub fn grow(&mut self, replicas: &mut Vec<i32>, wanted: usize) {
        while replicas.len() < wanted
            && let Some(id) = self.next_broker(replicas)
        {
            replicas.push(id);
            *self.counts.entry(id).or_default() += 1;
        }
    }

    /// Removes replicas down to `wanted`: first those that are not in sync, and the preferred leader last. Among the others it prefers
    /// the rack with the most of these replicas, and then the broker with the most of the topic.
    pub fn shrink(&mut self, replicas: &mut Vec<i32>, in_sync: &[i32], wanted: usize) {
        while replicas.len() > wanted.max(1) {
            let spare = |&(at, id): &(usize, &i32)| {
                let in_rack = replicas.iter().filter(|other| self.rack(**other) == self.rack(*id)).count();
                (
                    !in_sync.contains(id),
                    at > 0,
                    self.cordoned.contains(id),
                    in_rack,
                    self.counts.get(id).copied(),
                    Reverse(at),
                )
            };
            let (at, _) = replicas.iter().enumerate().max_by_key(spare).expect("there are at least two");
            let count = self.counts.entry(replicas.remove(at)).or_default();
            *count = count.saturating_sub(1);
        }
    }

    fn rack(&self, id: i32) -> Option<&str> {
        self.brokers.iter().find(|broker| broker.id == id)?.rack.as_deref()
    }

    /// Prefers the rack with the fewest of these replicas, then the broker with the fewest of the topic, and then the next id after the
    /// last replica, which spreads small topics.
    fn next_broker(&self, replicas: &[i32]) -> Option<i32> {
        let (used, free): (Vec<&Broker>, Vec<&Broker>) =
            self.brokers.iter().partition(|it| replicas.contains(&it.id));
        let best = free.into_iter().filter(|it| !self.cordoned.contains(&it.id)).min_by_key(|broker| {
            let in_rack = used.iter().filter(|it| it.rack == broker.rack).count();
            (in_rack, self.counts.get(&broker.id).copied(), Some(&broker.id) < replicas.last(), broker.id)
        });
        best.map(|broker| broker.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_partition_keeps_its_replicas_in_sync_its_leader_and_its_racks() {
        let brokers = Vec::from_iter((1..).zip("aab".chars()).map(|(id, rack)| {
            let mut broker = Broker::default();
            (broker.id, broker.rack) = (id, Some(rack.to_string()));
            broker
        }));
        for (replicas, in_sync, wanted, kept) in [
            ([1, 3, 2], &[1, 2, 3][..], 2, &[1, 3][..]),
            ([1, 2, 3], &[1, 2], 2, &[1, 2]),
            ([1, 2, 3], &[3], 1, &[3]),
            ([3, 2, 1], &[1, 2, 3], 1, &[3]),
        ] {
            let mut replicas = replicas.to_vec();
            Resizer::new(&brokers, &BTreeSet::new(), []).shrink(&mut replicas, in_sync, wanted);
            assert_eq!(replicas, kept);
        }
    }
}
