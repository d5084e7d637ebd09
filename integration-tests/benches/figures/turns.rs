//! Runs Ottla and Kafka side by side and measures them in turns, so that a change in the machine's speed affects both.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, process, work_directory};

use crate::{Options, mb_s, median};

const TURNS: usize = 3;
/// Ottla has no compiler to warm, but its files and buffers have to exist.
const OTTLA_WARM_MS: u64 = 1_000;

pub type TopicSettings = &'static [(&'static str, &'static str)];

/// The broker or cluster that a load goes to.
#[derive(Clone)]
pub struct Side {
    pub address: SocketAddr,
    pids: Vec<u32>,
}

impl Side {
    pub fn of(broker: &Broker) -> Self {
        Side { address: broker.address(), pids: vec![broker.pid()] }
    }

    pub fn nodes(&self) -> usize {
        self.pids.len()
    }

    pub fn disk_read_bytes(&self) -> u64 {
        self.pids.iter().map(|pid| process::disk_read_bytes(*pid)).sum()
    }

    /// Seconds of CPU that its processes have used.
    pub fn cpu_s(&self) -> f64 {
        self.pids.iter().map(|pid| process::cpu_s(*pid)).sum()
    }

    /// Runs a load that returns bytes and seconds. Returns MB/s, and this side's seconds of CPU per GB.
    pub fn cost(&self, load: impl FnOnce() -> [f64; 2]) -> [f64; 2] {
        let before = self.cpu_s();
        let [bytes, seconds] = load();
        [mb_s([bytes, seconds]), (self.cpu_s() - before) / (bytes / 1e9)]
    }
}

/// Ottla and Kafka. Dropping it ends their processes.
pub struct Pair<'a, Processes = (Broker, Kafka)> {
    options: &'a Options,
    sides: [Side; 2],
    pub processes: Processes,
}

impl<'a> Pair<'a> {
    /// One broker each, with its defaults.
    pub fn single(options: &'a Options) -> Self {
        Self::single_with(options, &[])
    }

    /// One broker each, with these settings.
    pub fn single_with(options: &'a Options, settings: &[(&str, &str)]) -> Self {
        Self::of(options, Broker::start_with(settings), Kafka::start(settings))
    }

    pub fn of(options: &'a Options, ottla: Broker, kafka: Kafka) -> Self {
        let sides = [Side::of(&ottla), Side { address: kafka.address(), pids: vec![kafka.pid()] }];
        Pair { options, sides, processes: (ottla, kafka) }
    }
}

impl<'a> Pair<'a, (Cluster, [Kafka; 3])> {
    /// Three nodes each, which are also the quorum.
    pub fn clusters(options: &'a Options) -> Self {
        let settings = [("min.insync.replicas", "2")];
        let kafka: [Kafka; 3] = Kafka::start_cluster(&settings);
        let ottla = Cluster::combined(&settings);
        let pids = ottla.brokers.iter().map(|node| node.pid()).collect();
        let sides = [
            Side { address: ottla.brokers[0].socket_address(), pids },
            Side { address: kafka[0].address(), pids: kafka.iter().map(Kafka::pid).collect() },
        ];
        Pair { options, sides, processes: (ottla, kafka) }
    }
}

impl<Processes> Pair<'_, Processes> {
    pub fn ottla(&self) -> &Side {
        &self.sides[0]
    }

    pub fn kafka(&self) -> &Side {
        &self.sides[1]
    }

    /// Creates a topic on both sides, with a replica on each node.
    pub fn create_topic(&self, name: &str, partitions: i32) {
        self.create_topic_with(name, partitions, [&[], &[]]);
    }

    /// The same with these settings for Ottla and for Kafka.
    pub fn create_topic_with(&self, name: &str, partitions: i32, settings: [TopicSettings; 2]) {
        for (side, settings) in self.sides.iter().zip(settings) {
            let replicas = i16::try_from(side.nodes()).expect("few nodes");
            Connection::open(side.address).create_replicated_topic(name, partitions, replicas, settings);
        }
    }

    /// Runs a load without measuring it: on Kafka for this long, which also warms a Java client, and then on Ottla.
    pub fn warm<T>(&self, kafka_ms: u64, mut load: impl FnMut(&Side, Duration) -> T) {
        load(&self.sides[1], self.options.time(kafka_ms));
        load(&self.sides[0], self.options.time(OTTLA_WARM_MS));
    }

    /// Runs a load in turns of this length. Returns for each of its figures the median of Ottla and that of Kafka.
    pub fn measure<const FIGURES: usize>(
        &self,
        turn_ms: u64,
        mut load: impl FnMut(&Side, Duration) -> [f64; FIGURES],
    ) -> [[f64; 2]; FIGURES] {
        let mut turns = [Vec::new(), Vec::new()];
        for turn in 0..if self.options.quick { 1 } else { TURNS } {
            for side in [turn % 2, 1 - turn % 2] {
                sync_disk();
                turns[side].push(load(&self.sides[side], self.options.time(turn_ms)));
            }
        }
        std::array::from_fn(|figure| {
            turns.each_ref().map(|turns| median(turns.iter().map(|figures| figures[figure]).collect()))
        })
    }
}

/// Writes out what earlier loads left in the page cache, so that the next one does not wait for it.
pub fn sync_disk() {
    let status = Command::new("sync").arg("-f").arg(work_directory()).status();
    assert!(status.expect("sync is installed").success(), "the disk syncs");
}
