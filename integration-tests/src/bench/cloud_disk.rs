//! Loads on modelled cloud volumes. A volume is in memory, so each load gets new volumes and new brokers, and is measured once.
//! Latencies are from Java's producer to its consumer (`Steady.java`).

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::batches::{self, Flood};
use super::volume::{Model, Volume};
use super::{IN_SYNC, RECORD_BYTES, VALUE, page_cache, run_load};
use crate::kafka::Kafka;
use crate::program::Program;
use crate::wait::let_pass;
use crate::wire::Connection;
use crate::{Broker, BrokerOptions, Cluster, clients, process};

const QUIET: &str = "quiet";
const BULK: &str = "bulk";
const QUIET_PARTITIONS: i32 = 12;
const QUIET_RECORDS_PER_S: u32 = 1_000;
const QUARTER_RECORDS_PER_S: u32 = 30_000;

/// What a load does, and what its figure is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Producers send ready batches. The figure is their share of the bandwidth, until all is on disk.
    Floods,
    /// The p99 of a quiet topic beside [`Work::Floods`].
    BesideFloods,
    /// The p99 at a steady rate. It runs three times as long as the others, since Linux begins to write out Kafka's records only
    /// after 30 seconds.
    Quarter,
    /// The p99 of a quiet topic while a consumer reads records that are not in the page cache.
    ReadAhead,
}

#[derive(Clone, Copy)]
pub struct Load {
    /// Its name on the command line.
    pub name: &'static str,
    /// The name of its row.
    pub title: &'static str,
    pub work: Work,
    /// Each node has its own volume, which is slower than this model by the number of nodes.
    model: Model,
    nodes: u8,
    partitions: i32,
    batch_records: usize,
    warm_up_ms: u64,
    length_ms: u64,
}

/// The limits are the baseline of AWS's gp3 volumes; the latency is an assumption.
const SMALL: Load = Load {
    name: "floods-200",
    title: "on a cloud volume: writing batches of 16 KiB to 200 partitions, % of the bandwidth",
    work: Work::Floods,
    model: Model { mib_per_s: 125, iops: 3_000, latency_us: 1_000 },
    nodes: 1,
    partitions: 200,
    batch_records: 16,
    warm_up_ms: 1_500,
    length_ms: 15_000,
};

/// The bandwidth is about what two cores can move. Longer loads could overflow the volume.
const LARGE: Load = Load {
    name: "large-48",
    title: "on a large cloud volume: writing batches of 128 KiB to 48 partitions, % of the bandwidth",
    work: Work::Floods,
    model: Model { mib_per_s: 400, iops: 16_000, latency_us: 2_000 },
    nodes: 1,
    partitions: 48,
    batch_records: 128,
    warm_up_ms: 4_000,
    length_ms: 8_000,
};

pub const ON_SMALL_VOLUME: [Load; 4] = [
    SMALL,
    Load {
        name: "beside-floods",
        title: "on a cloud volume: a quiet topic while 8 producers fill 200 partitions, p99, ms",
        work: Work::BesideFloods,
        ..SMALL
    },
    Load {
        name: "quarter",
        title: "on a cloud volume: 200 partitions at a quarter of the bandwidth, p99, ms",
        work: Work::Quarter,
        ..SMALL
    },
    Load {
        name: "read-ahead-4m",
        title: "on a cloud volume: a quiet topic while a consumer reads from disk with 4 MiB of read-ahead, p99, ms",
        work: Work::ReadAhead,
        partitions: 12,
        ..SMALL
    },
];

pub const ON_LARGE_VOLUME: [Load; 5] = [
    Load {
        name: "large-6",
        title: "on a large cloud volume: writing batches of 1 MB to 6 partitions, % of the bandwidth",
        partitions: 6,
        batch_records: 1_000,
        ..LARGE
    },
    LARGE,
    Load {
        name: "large-200",
        title: "on a large cloud volume: writing batches of 16 KiB to 200 partitions, % of the bandwidth",
        partitions: 200,
        batch_records: 16,
        ..LARGE
    },
    Load {
        name: "large-quiet",
        title: "on a large cloud volume: a quiet topic while 8 producers fill 48 partitions, p99, ms",
        work: Work::BesideFloods,
        ..LARGE
    },
    Load {
        name: "large-replicated",
        title: "on three cloud volumes: writing batches of 128 KiB with 3 replicas, % of the bandwidth",
        nodes: 3,
        ..LARGE
    },
];

enum Servers {
    Ottla(Broker),
    OttlaCluster(Cluster),
    Kafka(Vec<Kafka>),
}

impl Servers {
    /// The address and the process of the first node.
    fn first(&self) -> (SocketAddr, u32) {
        match self {
            Servers::Ottla(broker) => (broker.address(), broker.pid()),
            Servers::OttlaCluster(cluster) => (cluster.brokers[0].socket_address(), cluster.brokers[0].pid()),
            Servers::Kafka(nodes) => (nodes[0].address(), nodes[0].pid()),
        }
    }
}

/// Brokers that are ready for the measurement of one load.
pub struct Trial {
    load: Load,
    length: Duration,
    address: SocketAddr,
    model: Model,
    servers: Servers,
    /// Declared after the servers, which have to end first.
    volumes: Vec<Volume>,
}

impl Trial {
    /// Measures the programs in this directory.
    pub fn ottla(load: Load, is_quick: bool, programs: &Path) -> Trial {
        Trial::start(load, is_quick, |volumes| {
            if let [volume] = volumes {
                let options = BrokerOptions::default().programs(programs);
                return Servers::Ottla(options.directory(&volume.directory()).start());
            }
            let mut cluster = Cluster::prepare_combined(&[IN_SYNC]);
            for (node, volume) in cluster.nodes().zip(volumes) {
                node.use_programs(programs);
                node.set(&format!("log.dirs={}", volume.directory().display()));
            }
            Servers::OttlaCluster(cluster.begin())
        })
    }

    pub fn kafka(load: Load, is_quick: bool) -> Trial {
        Trial::start(load, is_quick, |volumes| {
            let directories: Vec<_> = volumes.iter().map(Volume::directory).collect();
            Servers::Kafka(match volumes {
                [_] => Kafka::start_in::<1>(&directories, &[]).into(),
                _ => Kafka::start_in::<3>(&directories, &[IN_SYNC]).into(),
            })
        })
    }

    fn start(load: Load, is_quick: bool, start_servers: impl FnOnce(&[Volume]) -> Servers) -> Trial {
        let model = load.model.slower(load.nodes.into());
        let read_ahead_kib = if load.work == Work::ReadAhead { 4096 } else { 128 };
        // The producers offer at most twice the bandwidth, and a fifth of the volume stays free.
        let size_mib = model.mib_per_s * (load.warm_up_ms + load.length_ms) as u32 / 1000 * 5 / 2;
        let volumes: Vec<_> =
            (0..load.nodes).map(|_| Volume::mount(model, size_mib, read_ahead_kib)).collect();
        let servers = start_servers(&volumes);
        let time = |ms| Duration::from_millis(if is_quick { ms / 10 } else { ms });
        let trial =
            Trial { load, length: time(load.length_ms), address: servers.first().0, model, servers, volumes };
        trial.create_topics(time(load.warm_up_ms));
        trial
    }

    fn create_topics(&self, warm_up: Duration) {
        let (mut connection, partitions) = (Connection::open(self.address), self.load.partitions);
        connection.create_replicated_topic(QUIET, QUIET_PARTITIONS, self.load.nodes.into(), &[]);
        connection.create_replicated_topic(BULK, partitions, self.load.nodes.into(), &[]);
        if self.load.work == Work::ReadAhead {
            // This is more than the consumer can read in its time.
            let records = (self.length.as_secs_f64() + 2.0) * self.model.bytes_per_s() / RECORD_BYTES as f64;
            batches::fill(self.address, BULK, partitions, records as i64 / i64::from(partitions));
        } else {
            batches::write_to_each(self.address, BULK, &VALUE);
            self.flood(warm_up);
        }
    }

    /// Kafka's nodes; empty in a trial of Ottla.
    pub fn kafka_nodes(&self) -> &[Kafka] {
        match &self.servers {
            Servers::Ottla(_) | Servers::OttlaCluster(_) => &[],
            Servers::Kafka(nodes) => nodes,
        }
    }

    /// Returns the figure of the load's row. `on_begin` is called between the warm-up and the measurement.
    pub fn measure(&self, on_begin: impl FnOnce()) -> f64 {
        match self.load.work {
            Work::BesideFloods => self.p99_ms(QUIET, QUIET_RECORDS_PER_S, || {
                on_begin();
                self.flood(self.length);
            }),
            Work::Quarter => self.p99_ms(BULK, QUARTER_RECORDS_PER_S, || {
                on_begin();
                let_pass(3 * self.length);
            }),
            Work::ReadAhead => {
                let mut consumer = Program::start(&mut clients::java("Loads"));
                run_load::<2>(&mut consumer, "read", self.address, BULK, self.length / 5);
                self.p99_ms(QUIET, QUIET_RECORDS_PER_S, || {
                    on_begin();
                    self.read_from_disk(&mut consumer);
                })
            }
            Work::Floods => {
                self.sync();
                on_begin();
                100.0 * self.durable_bytes_per_s() / self.model.bytes_per_s()
            }
        }
    }

    /// Warms the JVMs with a steady load, and then measures that load while `work` runs.
    fn p99_ms(&self, topic: &str, records_per_s: u32, work: impl FnOnce()) -> f64 {
        let mut java = Program::start(&mut clients::java("Loads"));
        let begin = format!("steady-begin {records_per_s}");
        let [] = run_load(&mut java, &begin, self.address, topic, Duration::ZERO);
        let_pass(self.length);
        run_load::<3>(&mut java, "steady-end", self.address, topic, Duration::ZERO);
        self.sync();
        if self.load.work == Work::ReadAhead {
            page_cache::evict(&self.volumes[0].directory(), BULK);
        }
        let [] = run_load(&mut java, &begin, self.address, topic, Duration::ZERO);
        work();
        let [_, p99, _] = run_load(&mut java, "steady-end", self.address, topic, Duration::ZERO);
        p99
    }

    fn read_from_disk(&self, consumer: &mut Program) {
        let (_, pid) = self.servers.first();
        let before = process::disk_read_bytes(pid);
        let [bytes, _] = run_load(consumer, "read", self.address, BULK, self.length);
        let cold = (process::disk_read_bytes(pid) - before) as f64;
        assert!(cold > 0.9 * bytes, "only {cold} of {bytes} bytes came from the disk");
    }

    fn durable_bytes_per_s(&self) -> f64 {
        let began = Instant::now();
        let bytes = thread::scope(|scope| {
            let producers = scope.spawn(|| self.flood(self.length));
            // Otherwise the volume would be idle until Linux begins to write out Kafka's records.
            while matches!(self.servers, Servers::Kafka(_)) && !producers.is_finished() {
                self.sync();
            }
            producers.join().expect("the producers succeed")
        });
        self.sync();
        bytes / began.elapsed().as_secs_f64()
    }

    /// Returns the bytes that the producers have written.
    fn flood(&self, length: Duration) -> f64 {
        // Without a limit, Kafka could accept more into the page cache than the volume holds.
        let bytes_per_s_max = 2.0 * self.model.bytes_per_s();
        Flood { bytes_per_s_max, ..Flood::new(BULK, self.load.batch_records) }.run(self.address, length)[0]
    }

    fn sync(&self) {
        thread::scope(|scope| {
            for volume in &self.volumes {
                scope.spawn(|| page_cache::sync(&volume.directory()));
            }
        });
    }
}
