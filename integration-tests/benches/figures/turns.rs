//! Runs Ottla, Kafka and their variants side by side and measures them in turns, so that a change in the machine's speed affects all.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{mem, thread};

use ottla_integration_tests::bench::{IN_SYNC, page_cache};
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::unauthenticated::raise_descriptor_limit;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, Node, process, work_directory};
use ottla_protocol::generated::ApiKey;
use rustix::net::sockopt::set_socket_linger;

use crate::kept::remove_partitions;
use crate::load::VALUE;
use crate::sample::Sample;
use crate::starvation::Waits;
use crate::{Options, batches, mb_s, pairs, slow_sync};

/// Ottla has no compiler to warm, but its files and buffers have to exist.
const OTTLA_WARM_MS: u64 = 1_000;

/// A configuration that takes turns. They do so in this order or its reverse, so the two of a row follow each other where possible.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Ottla with 1 ms added to each sync.
    SlowSync,
    /// A topic of Ottla that acknowledges what is in memory.
    InMemory,
    Kafka,
    Ottla,
    /// The programs of `--baseline`.
    Baseline,
    /// A plain loop of [`crate::ceilings`].
    Ceiling,
    /// A topic of Kafka that acknowledges what is on disk.
    OnDisk,
}

/// The rows that a measurement gives if it has both roles, with the beginning of their names.
pub const PAIRINGS: [(&str, Role, Role); 4] = [
    ("", Role::Ottla, Role::Kafka),
    ("both acknowledge in memory: ", Role::InMemory, Role::Kafka),
    ("both acknowledge on disk: ", Role::Ottla, Role::OnDisk),
    ("1 ms added to each sync: ", Role::SlowSync, Role::Kafka),
];

impl Role {
    fn is_kafka(self) -> bool {
        matches!(self, Role::Kafka | Role::OnDisk)
    }

    fn topic_setting(self) -> Option<(&'static str, &'static str)> {
        match self {
            Role::InMemory => Some(("ottla.durability", "replicated")),
            Role::OnDisk => Some(("flush.messages", "1")),
            Role::Kafka | Role::Ottla | Role::Baseline | Role::SlowSync | Role::Ceiling => None,
        }
    }
}

/// One figure of all who took turns.
#[derive(Clone, Default)]
pub struct Measured {
    pub values: BTreeMap<Role, Sample>,
    /// Kafka's threads that waited for a core during these turns.
    pub waiting: BTreeMap<Role, Sample>,
}

impl Measured {
    pub fn add(&mut self, role: Role, value: f64, waiting: f64) {
        self.values.entry(role).or_default().0.push(value);
        self.waiting.entry(role).or_default().0.push(waiting);
    }

    pub fn ottla(&self) -> &Sample {
        &self.values[&Role::Ottla]
    }
}

/// The broker or cluster that a load goes to.
#[derive(Clone)]
pub struct Side {
    pub role: Role,
    pub address: SocketAddr,
    pub pids: Vec<u32>,
}

impl Side {
    pub fn of(broker: &Broker) -> Self {
        Side { role: Role::Ottla, address: broker.address(), pids: vec![broker.pid()] }
    }

    /// Its name for a topic: a role with a topic setting shares its broker with another role.
    pub fn topic(&self, name: &str) -> String {
        if self.role.topic_setting().is_some() { format!("{name}-variant") } else { name.to_owned() }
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

    /// Opens connections, each of which has had a response.
    pub fn connections(&self, count: u64) -> Vec<Connection> {
        raise_descriptor_limit();
        let open = |_| {
            let mut connection = Connection::open(self.address);
            // Otherwise closed connections would keep their ports for a minute, and later turns would run out of them.
            set_socket_linger(connection.stream(), Some(Duration::ZERO)).expect("a socket option");
            connection.call(ApiKey::ApiVersions.code(), 0, &[]);
            connection
        };
        (0..count).map(open).collect()
    }

    /// Runs a load that returns its number of operations. Returns this side's microseconds of CPU for each.
    pub fn cpu_us_each(&self, load: impl FnOnce() -> usize) -> f64 {
        let before = self.cpu_s();
        let operations = load();
        (self.cpu_s() - before) * 1e6 / operations as f64
    }

    /// Runs a load that returns bytes and seconds. Returns MB/s, and this side's seconds of CPU per GB.
    pub fn cost(&self, load: impl FnOnce() -> [f64; 2]) -> [f64; 2] {
        let before = self.cpu_s();
        let [bytes, seconds] = load();
        [mb_s([bytes, seconds]), (self.cpu_s() - before) / (bytes / 1e9)]
    }
}

/// Ottla and Kafka, with their variants. Dropping it ends Ottla, and passes a shared Kafka on without its topics.
pub struct Pair<'a> {
    options: &'a Options,
    sides: Vec<Side>,
    /// The first is that of [`Role::Ottla`], here and in `clusters`.
    pub brokers: Vec<Broker>,
    pub clusters: Vec<Cluster>,
    pub kafka_nodes: Vec<Kafka>,
    kafka_topics: RefCell<Vec<String>>,
    /// Whether the next part gets this Kafka.
    pub shares_kafka: bool,
    /// Whether it has served earlier loads.
    is_kafka_warm: bool,
}

impl<'a> Pair<'a> {
    /// One broker each, with its defaults. The variants only take part if Kafka does.
    pub fn single(options: &'a Options, variants: &[Role]) -> Self {
        Self::start(options, 1, variants)
    }

    /// The same with three nodes each, which are also the quorum.
    pub fn clusters(options: &'a Options) -> Self {
        Self::start(options, 3, &[])
    }

    /// This Ottla, and the shared Kafka.
    pub fn beside(options: &'a Options, ottla: Broker) -> Self {
        let mut pair = Self::with_shared_kafka(options, 1);
        pair.add_broker(Role::Ottla, ottla);
        pair
    }

    /// One broker each with these settings. No other part uses this Kafka.
    pub fn single_with(options: &'a Options, settings: &[(&str, &str)]) -> Self {
        let mut pair = Self::with_kafka(options, vec![Kafka::start(settings)]);
        pair.add_broker(Role::Ottla, Broker::start_with(settings));
        pair
    }

    fn with_kafka(options: &'a Options, kafka_nodes: Vec<Kafka>) -> Self {
        let pids = kafka_nodes.iter().map(Kafka::pid).collect();
        let side = kafka_nodes.first().map(|node| Side { role: Role::Kafka, address: node.address(), pids });
        Pair {
            options,
            sides: side.into_iter().collect(),
            brokers: Vec::new(),
            clusters: Vec::new(),
            kafka_nodes,
            kafka_topics: RefCell::default(),
            shares_kafka: false,
            is_kafka_warm: false,
        }
    }

    fn with_shared_kafka(options: &'a Options, nodes: usize) -> Self {
        if !options.with_kafka {
            return Self::with_kafka(options, Vec::new());
        }
        let (nodes, is_warm) = options.kept.take_kafka(nodes);
        let mut pair = Self::with_kafka(options, nodes);
        (pair.shares_kafka, pair.is_kafka_warm) = (true, is_warm);
        pair
    }

    fn start(options: &'a Options, nodes: usize, variants: &[Role]) -> Self {
        let mut pair = Self::with_shared_kafka(options, nodes);
        pair.start_ottla(Role::Ottla, nodes, None);
        if let Some(programs) = &options.baseline {
            pair.start_ottla(Role::Baseline, nodes, Some(programs));
        }
        for &role in variants.iter().filter(|_| options.with_kafka) {
            match role {
                Role::SlowSync => {
                    if let Some(programs) = slow_sync::programs() {
                        pair.start_ottla(role, nodes, Some(programs.path()));
                    }
                }
                Role::InMemory => pair.sides.push(Side { role, ..pair.ottla().clone() }),
                Role::OnDisk => pair.sides.push(Side { role, ..pair.kafka().clone() }),
                Role::Kafka | Role::Ottla | Role::Baseline | Role::Ceiling => {
                    unreachable!("these are no variants")
                }
            }
        }
        pair
    }

    fn start_ottla(&mut self, role: Role, nodes: usize, programs: Option<&Path>) {
        if nodes == 1 {
            let broker = programs.into_iter().fold(BrokerOptions::default(), BrokerOptions::programs);
            return self.add_broker(role, broker.start());
        }
        let mut cluster = Cluster::prepare_combined(&[IN_SYNC]);
        if let Some(programs) = programs {
            cluster.nodes().for_each(|node| node.use_programs(programs));
        }
        let cluster = cluster.begin();
        let pids = cluster.brokers.iter().map(Node::pid).collect();
        self.sides.push(Side { role, address: cluster.brokers[0].socket_address(), pids });
        self.clusters.push(cluster);
    }

    fn add_broker(&mut self, role: Role, broker: Broker) {
        self.sides.push(Side { role, ..Side::of(&broker) });
        self.brokers.push(broker);
    }

    pub fn sides(&self) -> &[Side] {
        &self.sides
    }

    pub fn ottla(&self) -> &Side {
        self.sides.iter().find(|side| side.role == Role::Ottla).expect("Ottla always takes part")
    }

    pub fn kafka(&self) -> &Side {
        self.sides
            .iter()
            .find(|side| side.role == Role::Kafka)
            .expect("this part needs Kafka: omit --tune and --self")
    }

    /// Creates a topic on all sides, with a replica on each node.
    pub fn create_topic(&self, name: &str, partitions: i32) {
        for side in &self.sides {
            let (name, setting) = (side.topic(name), side.role.topic_setting());
            let replicas = i16::try_from(side.nodes()).expect("few nodes");
            Connection::open(side.address).create_replicated_topic(
                &name,
                partitions,
                replicas,
                setting.as_slice(),
            );
            if side.role.is_kafka() {
                self.kafka_topics.borrow_mut().push(name);
            }
        }
    }

    /// The same with a record in each partition, so that all have a leader and a log.
    pub fn create_written_topic(&self, name: &str, partitions: i32) {
        self.create_topic(name, partitions);
        for side in &self.sides {
            batches::write_to_each(side.address, &side.topic(name), &VALUE);
        }
    }

    /// Runs a load without measuring it: on Kafka for this long, which also warms a Java client, and then on the others.
    pub fn warm<T>(&self, kafka_ms: u64, mut load: impl FnMut(&Side, Duration) -> T) {
        for side in &self.sides {
            let ms = match side.role {
                Role::Kafka => kafka_ms,
                Role::OnDisk => OTTLA_WARM_MS.max(kafka_ms / 3),
                // Without Kafka, the client is warmed here.
                _ if !self.options.with_kafka => OTTLA_WARM_MS.max(kafka_ms / 5),
                _ => OTTLA_WARM_MS,
            };
            load(side, self.options.time(ms));
        }
    }

    /// The same for plain writes and reads, which need half of the time in a Kafka that has served earlier parts.
    pub fn warm_further<T>(&self, kafka_ms: u64, load: impl FnMut(&Side, Duration) -> T) {
        self.warm(if self.is_kafka_warm || !self.options.with_kafka { kafka_ms / 2 } else { kafka_ms }, load);
    }

    /// Runs a load on all sides in turns of this length, and returns its figures.
    pub fn measure<const FIGURES: usize>(
        &self,
        turn_ms: u64,
        mut load: impl FnMut(&Side, Duration) -> [f64; FIGURES],
    ) -> [Measured; FIGURES] {
        self.take_turns(None, |side| load(side.expect("there is no ceiling"), self.options.time(turn_ms)))
    }

    /// Like [`Pair::measure`], and the ceiling also takes a turn in each round.
    pub fn measure_with_ceiling<const FIGURES: usize>(
        &self,
        turn_ms: u64,
        mut load: impl FnMut(&Side, Duration) -> [f64; FIGURES],
        mut ceiling: impl FnMut(Duration) -> [f64; FIGURES],
    ) -> [Measured; FIGURES] {
        let length = self.options.time(turn_ms);
        self.take_turns(Some(Role::Ceiling), |side| {
            side.map_or_else(|| ceiling(length), |side| load(side, length))
        })
    }

    /// `turn` gets no side for the ceiling.
    fn take_turns<const FIGURES: usize>(
        &self,
        ceiling: Option<Role>,
        mut turn: impl FnMut(Option<&Side>) -> [f64; FIGURES],
    ) -> [Measured; FIGURES] {
        let mut roles: Vec<_> = self.sides.iter().map(|side| side.role).chain(ceiling).collect();
        roles.sort();
        let mut figures = std::array::from_fn(|_| Measured::default());
        for role in (0..self.options.rounds()).flat_map(|round| pairs::order(round, roles.clone())) {
            sync_disk();
            let before = Waits::of(&self.kafka_nodes);
            let values = turn(self.sides.iter().find(|side| side.role == role));
            let waiting = Waits::of(&self.kafka_nodes).threads_since(&before);
            for (figure, value) in figures.iter_mut().zip(values) {
                figure.add(role, value, waiting);
            }
        }
        figures
    }
}

impl Drop for Pair<'_> {
    fn drop(&mut self) {
        if self.shares_kafka && !thread::panicking() {
            let (kept, nodes) = (&self.options.kept, mem::take(&mut self.kafka_nodes));
            let topics = self.kafka_topics.take();
            // Removing files is mostly waiting for the disk.
            thread::scope(|scope| {
                scope.spawn(|| kept.return_kafka(nodes, &topics));
                for mut broker in self.brokers.drain(..) {
                    broker.kill();
                    remove_partitions(broker.directory());
                }
                self.clusters.clear();
            });
        }
    }
}

/// Writes out what earlier loads left in the page cache, so that the next one does not wait for it.
pub fn sync_disk() {
    page_cache::sync(&work_directory());
}
