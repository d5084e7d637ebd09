//! Random transactions on two replicas that fail over, crash, lose their disks and delete records, against a list of the batches.

use ottla_cluster::transactions::TransactionVersion::V1;
use ottla_protocol::ids::Offset;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::log::LogConfig;

use super::producer;
use crate::pair::node::{NOW, Node};

/// A batch with one record. Its place in the list is its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Plain,
    Data(i64),
    Marker(i64, bool),
}

/// Whether the batch is to be shown; `None` if its transaction has no marker in `log`.
fn outcome(log: &[Entry], at: usize) -> Option<bool> {
    match log[at] {
        Entry::Plain => Some(true),
        Entry::Marker(..) => Some(false),
        Entry::Data(id) => log[at..].iter().find_map(|entry| match entry {
            Entry::Marker(of, is_commit) if *of == id => Some(*is_commit),
            _ => None,
        }),
    }
}

struct World {
    random: u64,
    leader: Node,
    follower: Node,
    epoch: i32,
    /// The leader's.
    log: Vec<Entry>,
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 600,
        index_interval_bytes: 150,
        retention_bytes: 3_000,
        ..LogConfig::default()
    }
}

fn restarted(node: &Node) -> Node {
    Node::on(node.id, node.files.crash_image(node.files.operation_count(), Survival::All, 0), config())
}

impl World {
    fn below(&mut self, bound: i64) -> i64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 16).cast_signed() % bound
    }

    fn elect(&mut self) {
        // A leadership of its own, whoever has led before.
        self.epoch += 2;
        self.leader.lead(self.epoch, self.epoch, &[1, 2], 2);
        self.follower.follow(self.leader.id, self.epoch);
        self.leader.partition.open_now(NOW).unwrap();
        self.log.truncate(self.leader.bounds().1 as usize);
        self.check(false);
        self.leader.catch_up(&self.follower);
    }

    fn step(&mut self) {
        let id = self.below(4);
        match self.below(50) {
            0..14 => {
                self.leader.send(producer(id, 0), -1).unwrap();
                self.log.push(Entry::Data(id));
            }
            14..24 => {
                let is_commit = self.below(2) == 0;
                self.leader.mark(producer(id, 0), is_commit, V1).unwrap();
                self.log.push(Entry::Marker(id, is_commit));
            }
            24..28 => {
                self.leader.append(1);
                self.log.push(Entry::Plain);
            }
            28..33 => self.leader.partition.flush_now(),
            33..38 => _ = self.leader.serve(&self.follower).unwrap(),
            38..43 => {
                self.follower.partition.flush_now();
                self.follower.owner.reports.lock().unwrap().retain(|(of, _)| of.epoch.0 == self.epoch);
                self.leader.hear(&self.follower);
            }
            43 | 44 => {
                std::mem::swap(&mut self.leader, &mut self.follower);
                self.elect();
            }
            45 => {
                if id % 2 == 0 {
                    self.leader.partition.retire().unwrap().close().unwrap();
                }
                self.leader = restarted(&self.leader);
                self.elect();
            }
            46 => {
                let files = FaultyFiles::new();
                self.follower = if id < 2 {
                    restarted(&self.follower)
                } else {
                    Node::on(self.follower.id, files, config())
                };
                self.elect();
            }
            47 => {
                let to = self.leader.high_watermark() - self.below(10);
                self.leader.partition.delete_records(Offset(to.max(0)), NOW).unwrap();
            }
            _ => _ = self.leader.partition.retention().maintain(NOW).unwrap(),
        }
        self.check(true);
    }

    fn check(&mut self, has_followed: bool) {
        let (skipped, max_bytes) = (self.below(20), 50 << self.below(5));
        for node in [&self.leader, &self.follower].into_iter().take(1 + usize::from(has_followed)) {
            let (start, _) = node.bounds();
            let committed = &self.log[..node.high_watermark() as usize];
            let stable = (0..committed.len()).find(|at| outcome(committed, *at).is_none());
            let stable = (stable.unwrap_or(committed.len()) as i64).max(start);
            assert_eq!(node.stable(), stable, "node {} from {start}: {committed:?}", node.id);
            let from = (start + skipped).min(stable);
            let expected: Vec<i64> =
                (from..stable).filter(|at| outcome(committed, *at as usize) == Some(true)).collect();
            assert_eq!(node.shown(Offset(from), max_bytes), expected, "node {}: {committed:?}", node.id);
        }
    }
}

#[test]
fn each_replica_shows_what_the_committed_markers_say() {
    for seed in 1..=40u64 {
        let [leader, follower] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), config()));
        let random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut world = World { random, leader, follower, epoch: 0, log: Vec::new() };
        println!("seed {seed}");
        world.elect();
        (0..400).for_each(|_| world.step());
        assert!(world.log.len() > 50);
    }
}
