//! Where the replicas are while a plan is made, and what each broker has. Brokers, racks and partitions are indexes
//! here.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::internals::CollectMap as _;

use super::{Broker, Partition, Role};

/// Brokers have even bytes if they differ by at most this part of the mean: a tenth to either side. Sizes change all
/// the time, so that more precision would not last.
const BYTES_GAP_PARTS: i64 = 5;
/// A smaller difference is never worth a move.
const BYTES_GAP_MIN: i64 = 1 << 20;
/// 2^64 divided by the golden ratio: its multiples are spread evenly.
const FIBONACCI_HASH: u64 = 0x9E37_79B9_7F4A_7C15;

/// What a step may change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only what the plan moves anyway, so that nothing more is copied.
    Planned,
    All,
}

pub struct Placed {
    /// Its position among the partitions that were given.
    pub index: usize,
    pub topic: usize,
    pub bytes: i64,
    pub is_movable: bool,
    pub before: Vec<usize>,
    /// The preferred leader first.
    pub now: Vec<usize>,
}

impl Placed {
    /// By how many the replicas to copy rise if one moves: -1, 0 or 1.
    pub fn copies_added(&self, from: usize, to: usize) -> i64 {
        i64::from(self.before.contains(&from)) - i64::from(self.before.contains(&to))
    }
}

pub struct Layout {
    /// Shuffled, so that any run of them is a sample of all topics.
    pub partitions: Vec<Placed>,
    pub online: Vec<usize>,
    pub roles: Vec<Role>,
    pub racks: Vec<usize>,
    /// The partitions of each broker.
    pub held: Vec<BTreeSet<usize>>,
    pub leaders: Vec<i64>,
    pub bytes: Vec<i64>,
    /// By topic, and then by broker.
    topic_replicas: Vec<i32>,
    topic_leaders: Vec<i32>,
    /// The mean size of a replica.
    pub replica_bytes: i64,
    /// By how many bytes brokers may differ and still count as even.
    pub bytes_gap_max: i64,
}

impl Layout {
    pub fn new(brokers: &[Broker], partitions: &[Partition]) -> Layout {
        let by_id: BTreeMap<i32, usize> =
            brokers.iter().enumerate().map(|(at, one)| (one.id, at)).collect_map();
        let by_rack: BTreeMap<_, usize> =
            brokers.iter().enumerate().map(|(at, one)| (&one.rack, at)).collect_map();
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.sort_unstable_by_key(|index| (*index as u64).wrapping_mul(FIBONACCI_HASH));
        let placed = order.into_iter().map(|index| {
            let Partition { topic, ref replicas, bytes, is_movable } = partitions[index];
            let before: Vec<usize> = replicas.iter().map(|id| by_id[id]).collect();
            Placed { index, topic, bytes, is_movable, now: before.clone(), before }
        });
        let topics = partitions.iter().map(|partition| partition.topic + 1).max().unwrap_or(0);
        let mut layout = Layout {
            partitions: placed.collect(),
            online: (0..brokers.len()).filter(|at| brokers[*at].role == Role::Online).collect(),
            roles: brokers.iter().map(|broker| broker.role).collect(),
            racks: brokers.iter().map(|broker| by_rack[&broker.rack]).collect(),
            held: vec![BTreeSet::new(); brokers.len()],
            leaders: vec![0; brokers.len()],
            bytes: vec![0; brokers.len()],
            topic_replicas: vec![0; topics * brokers.len()],
            topic_leaders: vec![0; topics * brokers.len()],
            replica_bytes: 0,
            bytes_gap_max: 0,
        };
        for partition in 0..partitions.len() {
            layout.count(partition, 1);
            layout.partitions[partition]
                .now
                .iter()
                .for_each(|broker| _ = layout.held[*broker].insert(partition));
        }
        let shared = || (0..brokers.len()).filter(|at| brokers[*at].role != Role::Offline);
        let bytes: i64 = shared().map(|broker| layout.bytes[broker]).sum();
        layout.replica_bytes = bytes / shared().map(|broker| layout.replicas(broker)).sum::<i64>().max(1);
        layout.bytes_gap_max =
            (bytes / layout.online.len().max(1) as i64 / BYTES_GAP_PARTS).max(BYTES_GAP_MIN);
        layout
    }

    pub fn replicas(&self, broker: usize) -> i64 {
        self.held[broker].len() as i64
    }

    /// How many replicas a broker has of the topic of this partition.
    pub fn replicas_of_topic(&self, partition: usize, broker: usize) -> i64 {
        self.topic_replicas[self.cell(partition, broker)].into()
    }

    /// How many partitions a broker leads of the topic of this one.
    pub fn leaders_of_topic(&self, partition: usize, broker: usize) -> i64 {
        self.topic_leaders[self.cell(partition, broker)].into()
    }

    /// Differences in bytes below this are left to chance, or rather to the spreading of topics.
    pub fn bytes_step(&self) -> i64 {
        self.bytes_gap_max / 4
    }

    /// Orders brokers by how little they need a replica of this partition.
    pub fn fullness(&self, partition: usize, broker: usize) -> [i64; 4] {
        let bytes = self.bytes[broker];
        [self.replicas(broker), bytes / self.bytes_step(), self.replicas_of_topic(partition, broker), bytes]
    }

    /// The difference between the online brokers with the most and with the least.
    pub fn spread(&self, of: impl Fn(usize) -> i64) -> i64 {
        let values = || self.online.iter().map(|broker| of(*broker));
        values().max().unwrap_or(0) - values().min().unwrap_or(0)
    }

    /// The mean of the online brokers, rounded down.
    pub fn mean(&self, values: &[i64]) -> i64 {
        self.online.iter().map(|broker| values[*broker]).sum::<i64>() / self.online.len().max(1) as i64
    }

    /// The number of racks of these brokers.
    pub fn span(&self, brokers: &[usize]) -> usize {
        let is_first =
            |at: &usize| brokers[..*at].iter().all(|one| self.racks[*one] != self.racks[brokers[*at]]);
        (0..brokers.len()).filter(is_first).count()
    }

    /// Whether the replica on `from` may move to `to`, both online. The partition must not lose a rack.
    pub fn may_move(&self, scope: Scope, partition: usize, from: usize, to: usize) -> bool {
        let placed = &self.partitions[partition];
        let shares_rack = |broker: usize| {
            placed.now.iter().any(|one| *one != from && self.racks[*one] == self.racks[broker])
        };
        placed.is_movable
            && !placed.now.contains(&to)
            && (scope == Scope::All || placed.copies_added(from, to) <= 0)
            && (shares_rack(from) || !shares_rack(to))
    }

    /// The new replica takes the position of the old one, and so its leadership.
    pub fn move_replica(&mut self, partition: usize, from: usize, to: usize) {
        self.count(partition, -1);
        let position = self.position(partition, from);
        self.partitions[partition].now[position] = to;
        self.held[from].remove(&partition);
        self.held[to].insert(partition);
        self.count(partition, 1);
    }

    pub fn set_leader(&mut self, partition: usize, leader: usize) {
        self.count(partition, -1);
        let position = self.position(partition, leader);
        self.partitions[partition].now[..=position].rotate_right(1);
        self.count(partition, 1);
    }

    fn position(&self, partition: usize, broker: usize) -> usize {
        self.partitions[partition].now.iter().position(|one| *one == broker).expect("it has a replica")
    }

    fn cell(&self, partition: usize, broker: usize) -> usize {
        self.partitions[partition].topic * self.roles.len() + broker
    }

    /// Adds a partition to the sums of its brokers (1), or takes it out (-1).
    fn count(&mut self, partition: usize, sign: i32) {
        let (placed, row) = (&self.partitions[partition], self.cell(partition, 0));
        for broker in &placed.now {
            self.bytes[*broker] += i64::from(sign) * placed.bytes;
            self.topic_replicas[row + broker] += sign;
        }
        self.leaders[placed.now[0]] += i64::from(sign);
        self.topic_leaders[row + placed.now[0]] += sign;
    }
}
