//! Loads for one broker on a modelled cloud volume. The volume is in memory, so each load gets a new volume
//! and a new broker, and is measured once. Latencies are from Java's producer to its consumer (`Steady.java`).

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use super::batches::{self, Flood};
use super::volume::{MIB_PER_S, Volume};
use super::{RECORD_BYTES, VALUE, page_cache, run_load};
use crate::kafka::Kafka;
use crate::program::Program;
use crate::wait::let_pass;
use crate::wire::Connection;
use crate::{Broker, BrokerOptions, clients, process};

const QUIET: &str = "quiet";
const BULK: &str = "bulk";
const FEW_PARTITIONS: i32 = 12;
const MANY_PARTITIONS: i32 = 200;
const QUIET_RECORDS_PER_S: u32 = 1_000;
const QUARTER_RECORDS_PER_S: u32 = 30_000;
const PRODUCERS: i32 = 8;
const VOLUME_BYTES_PER_S: f64 = (MIB_PER_S << 20) as f64;
/// Without a limit, Kafka could accept more into the page cache than the volume holds.
const FLOOD_BYTES_PER_S_MAX: f64 = 2.0 * VOLUME_BYTES_PER_S;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// A quiet topic beside [`Load::Floods`].
    BesideFloods,
    /// A steady rate over many partitions. It runs three times as long as the others, since Linux begins to
    /// write out Kafka's records only after 30 seconds.
    Quarter,
    /// A quiet topic while a consumer reads records that are not in the page cache.
    ReadAhead,
    /// Producers that send ready batches of 16 KiB to many partitions.
    Floods,
}

impl Load {
    /// Each load, with its name on the command line and the title of its row.
    pub const ALL: [(Load, &str, &str); 4] = [
        (Load::BesideFloods, "beside-floods", "a quiet topic while 8 producers fill 200 partitions, p99, ms"),
        (Load::Quarter, "quarter", "200 partitions at a quarter of the bandwidth, p99, ms"),
        (
            Load::ReadAhead,
            "read-ahead-4m",
            "a quiet topic while a consumer reads from disk with 4 MiB of read-ahead, p99, ms",
        ),
        (
            Load::Floods,
            "floods-200",
            "8 producers with batches of 16 KiB for 200 partitions, until all is on disk, MB/s",
        ),
    ];
}

enum Server {
    Ottla(Broker),
    Kafka(Kafka),
}

/// A broker that is ready for the measurement of one load.
pub struct Trial {
    load: Load,
    length: Duration,
    address: SocketAddr,
    server: Server,
    /// Declared after the server, which has to end first.
    volume: Volume,
}

impl Trial {
    pub fn ottla(load: Load, is_quick: bool, options: BrokerOptions) -> Trial {
        Trial::start(load, is_quick, |volume| Server::Ottla(options.directory(&volume.directory()).start()))
    }

    pub fn kafka(load: Load, is_quick: bool) -> Trial {
        Trial::start(load, is_quick, |volume| {
            Server::Kafka(Kafka::start(&[("log.dirs", &volume.directory().to_string_lossy())]))
        })
    }

    fn start(load: Load, is_quick: bool, start_server: impl FnOnce(&Volume) -> Server) -> Trial {
        let volume = Volume::mount(if load == Load::ReadAhead { 4096 } else { 128 });
        let server = start_server(&volume);
        let address = match &server {
            Server::Ottla(broker) => broker.address(),
            Server::Kafka(node) => node.address(),
        };
        let length = Duration::from_millis(if is_quick { 1_500 } else { 15_000 });
        let trial = Trial { load, length, address, server, volume };
        trial.create_topics();
        trial
    }

    fn create_topics(&self) {
        let mut connection = Connection::open(self.address);
        connection.create_topic(QUIET, FEW_PARTITIONS, &[]);
        if self.load == Load::ReadAhead {
            connection.create_topic(BULK, FEW_PARTITIONS, &[]);
            // This is more than the consumer can read in its time.
            let records = (self.length.as_secs_f64() + 2.0) * VOLUME_BYTES_PER_S / RECORD_BYTES as f64;
            batches::fill(self.address, BULK, FEW_PARTITIONS, records as i64 / i64::from(FEW_PARTITIONS));
        } else {
            connection.create_topic(BULK, MANY_PARTITIONS, &[]);
            self.flood(self.length / 10);
        }
    }

    /// Kafka's node; empty in a trial of Ottla.
    pub fn kafka_nodes(&self) -> &[Kafka] {
        match &self.server {
            Server::Ottla(_) => &[],
            Server::Kafka(node) => std::slice::from_ref(node),
        }
    }

    /// Returns the figure of the load's row. `on_begin` is called between the warm-up and the measurement.
    pub fn measure(&self, on_begin: impl FnOnce()) -> f64 {
        match self.load {
            Load::BesideFloods => self.p99_ms(QUIET, QUIET_RECORDS_PER_S, || {
                on_begin();
                self.flood(self.length);
            }),
            Load::Quarter => self.p99_ms(BULK, QUARTER_RECORDS_PER_S, || {
                on_begin();
                let_pass(3 * self.length);
            }),
            Load::ReadAhead => {
                let mut consumer = Program::start(&mut clients::java("Loads"));
                run_load::<2>(&mut consumer, "read", self.address, BULK, self.length / 5);
                self.p99_ms(QUIET, QUIET_RECORDS_PER_S, || {
                    on_begin();
                    self.read_from_disk(&mut consumer);
                })
            }
            Load::Floods => {
                self.sync();
                on_begin();
                self.durable_mb_s()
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
        if self.load == Load::ReadAhead {
            page_cache::evict(&self.volume.directory(), BULK);
        }
        let [] = run_load(&mut java, &begin, self.address, topic, Duration::ZERO);
        work();
        let [_, p99, _] = run_load(&mut java, "steady-end", self.address, topic, Duration::ZERO);
        p99
    }

    fn read_from_disk(&self, consumer: &mut Program) {
        let pid = match &self.server {
            Server::Ottla(broker) => broker.pid(),
            Server::Kafka(node) => node.pid(),
        };
        let before = process::disk_read_bytes(pid);
        let [bytes, _] = run_load(consumer, "read", self.address, BULK, self.length);
        let cold = (process::disk_read_bytes(pid) - before) as f64;
        assert!(cold > 0.9 * bytes, "only {cold} of {bytes} bytes came from the disk");
    }

    fn durable_mb_s(&self) -> f64 {
        let began = Instant::now();
        let bytes = thread::scope(|scope| {
            let producers = scope.spawn(|| self.flood(self.length));
            // Otherwise the volume would be idle until Linux begins to write out Kafka's records.
            while matches!(self.server, Server::Kafka(_)) && !producers.is_finished() {
                self.sync();
            }
            producers.join().expect("the producers succeed")
        });
        self.sync();
        bytes / 1e6 / began.elapsed().as_secs_f64()
    }

    /// Returns the bytes that the producers have written.
    fn flood(&self, length: Duration) -> f64 {
        let flood = Flood {
            topic: BULK,
            partitions: MANY_PARTITIONS,
            request_partitions: 50,
            batch_records: 16,
            value: &VALUE,
        };
        // A flood does not count its first batch for each partition.
        let first_bytes = MANY_PARTITIONS as usize * flood.batch_records * RECORD_BYTES;
        let rate_max = FLOOD_BYTES_PER_S_MAX / f64::from(PRODUCERS);
        let [bytes, _] = batches::in_parallel(PRODUCERS, |_| {
            first_bytes + flood.run_up_to(rate_max, Connection::open(self.address), length)[0] as usize
        });
        bytes
    }

    fn sync(&self) {
        page_cache::sync(&self.volume.directory());
    }
}
