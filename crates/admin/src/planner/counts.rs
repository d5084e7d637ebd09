//! Evens out the numbers of replicas, or of leaders.
//!
//! One at a time goes from the fullest broker to the emptiest that may take it. Where no broker may give to one that
//! has two fewer, it goes along a chain of brokers, each of which hands one on. If there is no such chain either, no
//! assignment is more even (an augmenting path, as in network flows).

use std::collections::VecDeque;

use super::Role;
use super::layout::{Layout, Scope};

/// The best of this many candidates moves. To compare all would take quadratic time.
const SAMPLE: usize = 32;
/// Where candidates are rare, the search ends after this many partitions if it has found any.
const SCAN_MAX: usize = 8 * SAMPLE;

/// What is evened out.
#[derive(Clone, Copy)]
pub enum Share {
    Replicas,
    /// By reordering replicas.
    Leaders,
}

pub fn even(layout: &mut Layout, share: Share, scope: Scope) {
    let brokers = layout.roles.len();
    let (ways, cursors) = (vec![vec![0; brokers]; brokers], vec![0; brokers]);
    let mut evening = Evening { layout, share, scope, ways, cursors };
    if evening.layout.spread(|broker| evening.count(broker)) <= 1 {
        return;
    }
    (0..evening.layout.partitions.len()).for_each(|partition| evening.count_ways(partition, 1));
    while let Some(chain) = evening.next_chain() {
        for link in chain.windows(2).rev() {
            // Two links may need the same partition. Only if some moves are out of scope is there no shorter chain then.
            let Some(partition) = evening.choose(link[0], link[1]) else { return };
            evening.shift(partition, link[0], link[1]);
        }
    }
}

struct Evening<'a> {
    layout: &'a mut Layout,
    share: Share,
    scope: Scope,
    /// For each two brokers, how many partitions the first may give to the second.
    ways: Vec<Vec<i32>>,
    /// For each broker, the partition at which its next sample begins.
    cursors: Vec<usize>,
}

impl Evening<'_> {
    fn count(&self, broker: usize) -> i64 {
        match self.share {
            Share::Replicas => self.layout.replicas(broker),
            Share::Leaders => self.layout.leaders[broker],
        }
    }

    fn count_ways(&mut self, partition: usize, sign: i32) {
        let (layout, placed) = (&*self.layout, &self.layout.partitions[partition]);
        if self.scope == Scope::Planned && placed.now == placed.before {
            return;
        }
        let (givers, takers) = match self.share {
            Share::Replicas => (&placed.now[..], &layout.online[..]),
            Share::Leaders => (&placed.now[..1], &placed.now[1..]),
        };
        let is_online = |broker: &&usize| layout.roles[**broker] == Role::Online;
        for &from in givers.iter().filter(is_online) {
            for &to in takers.iter().filter(is_online) {
                if self.may_give(partition, from, to) {
                    self.ways[from][to] += sign;
                }
            }
        }
    }

    fn may_give(&self, partition: usize, from: usize, to: usize) -> bool {
        let placed = &self.layout.partitions[partition];
        match self.share {
            Share::Replicas => self.layout.may_move(self.scope, partition, from, to),
            Share::Leaders => {
                placed.is_movable
                    && placed.now[0] == from
                    && placed.now.contains(&to)
                    && (self.scope == Scope::All || placed.now != placed.before)
            }
        }
    }

    /// Brokers of which each may give to the next, and the first has at least two more than the last.
    fn next_chain(&self) -> Option<Vec<usize>> {
        let mut rising = self.layout.online.clone();
        rising.sort_by_key(|broker| self.count(*broker));
        let is_gain = |from: usize, to: usize| self.count(from) >= self.count(to) + 2;
        for &from in rising.iter().rev() {
            let mut emptier = rising.iter().take_while(|to| is_gain(from, **to));
            if let Some(&to) = emptier.find(|to| self.ways[from][**to] > 0) {
                return Some(vec![from, to]);
            }
        }
        // What a fuller broker has reached in vain is of no use to the later ones.
        let mut reached_from: Vec<Option<usize>> = vec![None; self.ways.len()];
        for &first in rising.iter().rev() {
            if reached_from[first].is_some() {
                continue;
            }
            reached_from[first] = Some(first);
            let mut queue = VecDeque::from([first]);
            while let Some(from) = queue.pop_front() {
                if is_gain(first, from) {
                    let back = |broker: &usize| reached_from[*broker].filter(|_| *broker != first);
                    let mut chain: Vec<usize> = std::iter::successors(Some(from), back).collect();
                    chain.reverse();
                    return Some(chain);
                }
                for &to in &rising {
                    if self.ways[from][to] > 0 && reached_from[to].is_none() {
                        reached_from[to] = Some(from);
                        queue.push_back(to);
                    }
                }
            }
        }
        None
    }

    fn choose(&mut self, from: usize, to: usize) -> Option<usize> {
        let (held, start) = (&self.layout.held[from], self.cursors[from]);
        let mut sample = Vec::with_capacity(SAMPLE);
        for (scanned, &partition) in held.range(start..).chain(held.range(..start)).enumerate() {
            if sample.len() == SAMPLE || (scanned >= SCAN_MAX && !sample.is_empty()) {
                self.cursors[from] = partition;
                break;
            }
            if self.may_give(partition, from, to) {
                sample.push(partition);
            }
        }
        sample.into_iter().min_by_key(|partition| self.cost(*partition, from, to))
    }

    /// What speaks against giving this partition rather than another, the weightiest first.
    fn cost(&self, partition: usize, from: usize, to: usize) -> [i64; 5] {
        let (layout, placed) = (&*self.layout, &self.layout.partitions[partition]);
        match self.share {
            Share::Replicas => {
                // How far a broker would be from the bytes that its number of replicas should have.
                let off = |broker: usize, sign: i64| {
                    let expected = (layout.replicas(broker) + sign) * layout.replica_bytes;
                    (layout.bytes[broker] + sign * placed.bytes - expected).abs()
                };
                let bytes = off(from, -1) + off(to, 1);
                let crowding =
                    layout.replicas_of_topic(partition, to) - layout.replicas_of_topic(partition, from);
                let should_lead = layout.leaders[from] > layout.leaders[to] + 1;
                let misleads = i64::from((placed.now[0] == from) != should_lead);
                [placed.copies_added(from, to), bytes / layout.bytes_step(), crowding, misleads, bytes]
            }
            Share::Leaders => {
                let elections = i64::from(placed.before[0] == from) - i64::from(placed.before[0] == to);
                let crowding =
                    layout.leaders_of_topic(partition, to) - layout.leaders_of_topic(partition, from);
                [elections, i64::from(placed.now == placed.before), crowding, 0, 0]
            }
        }
    }

    fn shift(&mut self, partition: usize, from: usize, to: usize) {
        self.count_ways(partition, -1);
        match self.share {
            Share::Replicas => self.layout.move_replica(partition, from, to),
            Share::Leaders => self.layout.set_leader(partition, to),
        }
        self.count_ways(partition, 1);
    }
}
