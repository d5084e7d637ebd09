//! Tiered storage: with an S3 server beside plain requests to it, and with a directory beside Kafka. Sends plain requests, so that no
//! client's queues are measured.
//!
//! `tiering` uploads to a directory, for which Kafka uses the `LocalTieredStorage` of its own tests, or to
//! SeaweedFS on the same machine. Batches have 64 KiB, and no client library is used. Four consumers fetch
//! 128 MiB each, 1 MiB at a time, and the 100 readers 8 MiB each. The plain requests read from the same
//! server on four connections, 4 MiB at a time. A proxy adds the 50 ms and counts the requests of idle
//! partitions. For a p99, a producer writes up to 16 MB/s into segments of 16 MiB. To make uploads hang, the
//! server is paused.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use ottla_integration_tests::s3::{BUCKET, S3Server};
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, process, wait_until, work_directory};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use rustix::process::Signal;

use crate::batches::{self, BATCH_RECORDS, batch};
use crate::process::mib;
use crate::report::{Better, Report, count, number};
use crate::sample::Sample;
use crate::slow_store::SlowStore;
use crate::turns::{Pair, sync_disk};
use crate::{Options, kept, mb_s, scale};

const PATIENCE: Duration = Duration::from_secs(300);
/// The timestamp for which ListOffsets tells the local start.
const EARLIEST_LOCAL: i64 = -4;
const MIB: usize = 1 << 20;
const SETTINGS: [(&str, &str); 3] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
];
/// Closed segments leave the disk as soon as they may.
const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
const NOT_TIERED: [(&str, &str); 1] = [("retention.bytes", "1")];

/// Together more than a broker keeps in memory.
const OLD: Shape = Shape { name: "old", partitions: 4, segment_bytes: 16 * MIB, segments: 8 };
const WIDE: Shape = Shape { name: "wide", partitions: 100, segment_bytes: 8 * MIB, segments: 1 };
const LIVE: Shape = Shape { name: "live", partitions: 1, segment_bytes: 16 * MIB, segments: 0 };
const RANGE_BYTES: usize = 4 * MIB;
const DELAY: Duration = Duration::from_millis(50);
const PRODUCING_MS: u64 = 3_000;
const IDLE_TOPICS: u64 = 10;
const IDLE_TOPIC_PARTITIONS: i32 = 1_000;

pub fn figures(options: &Options, report: &mut Report) {
    beside_kafka(options, report);

    let server = S3Server::start_open();
    let data = tempfile::tempdir_in(work_directory()).expect("a directory");
    // Each start forgets what was read, and the peak of the memory.
    let start = |endpoint: SocketAddr| {
        let mut broker = BrokerOptions::default().directory(data.path());
        broker = SETTINGS.iter().fold(broker, |broker, (key, value)| broker.set(key, value));
        broker =
            server.variables().iter().fold(broker, |broker, (key, value)| broker.environment(key, value));
        broker = broker.environment("AWS_ENDPOINT_URL", &format!("http://{endpoint}"));
        broker
            .environment("NO_PROXY", "127.0.0.1")
            .set("ottla.remote.storage", format!("s3://{BUCKET}/tiers"))
            .start()
    };
    let (old, wide) = (OLD.scaled(options), WIDE.scaled(options));
    let mut broker = start(server.address());
    producers(options, report, &broker, &server);
    old.fill(broker.address());
    wide.fill(broker.address());
    broker.stop();

    old.put_plain(server.address());
    let slow = SlowStore::start(server.address(), DELAY);
    for (endpoint, what) in [(server.address(), "S3"), (slow.address, "S3 with 50 ms a request")] {
        let mut broker = start(endpoint);
        let [read, plain] = samples(options, || [old.read(broker.address()), old.read_plain(endpoint)]);
        let compared = format!("{plain}: plain requests");
        report.row(&format!("old records from {what}, MB/s"), &read, &compared);
        broker.stop();
    }

    let mut broker = start(server.address());
    let compared = format!("they read {} MB/s", number(wide.read(broker.address())));
    let peak = Sample::once(mib(process::rss_peak_bytes(broker.pid())));
    report.row("old records, 100 readers of different partitions: peak memory (RSS), MiB", &peak, &compared);
    broker.stop();

    let counted = SlowStore::start(server.address(), Duration::ZERO);
    idle(options, report, &start(counted.address), &counted);
    kept::remove_partitions(data.path());
}

fn beside_kafka(options: &Options, report: &mut Report) {
    let places = [(); 2].map(|()| tempfile::tempdir_in(work_directory()).expect("a directory"));
    let [own, kafkas] = places.each_ref().map(|place| place.path().display().to_string());
    let own = format!("file://{own}");
    let plugin = [
        ("ottla.remote.storage", own.as_str()),
        (
            "remote.log.storage.manager.class.name",
            "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        ),
        ("rsm.config.dir", &kafkas),
        ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("log.initial.task.delay.ms", "500"),
    ];
    let pair = Pair::single_with(options, &[&SETTINGS[..], &plugin].concat());
    let old = OLD.scaled(options);
    for side in [pair.kafka(), pair.ottla()] {
        old.fill(side.address);
        LIVE.create(side.address, &TIERED);
    }
    pair.warm(8_000, |side, length| {
        let began = Instant::now();
        while began.elapsed() < length {
            old.read(side.address);
        }
    });
    let [read] = pair.measure(0, |side, _| [old.read(side.address)]);
    report.beside_kafka(
        "4 consumers reading from tiered storage in a directory, MB/s",
        &read,
        Better::Higher,
    );
    pair.warm(8_000, |side, length| LIVE.produce(side.address, length, || {}));
    let [p99] = pair.measure(PRODUCING_MS, |side, length| [LIVE.produce(side.address, length, || {})]);
    report.beside_kafka(
        "a write during uploads to tiered storage in a directory, p99, ms",
        &p99,
        Better::Lower,
    );
}

fn producers(options: &Options, report: &mut Report, broker: &Broker, server: &S3Server) {
    let (address, length) = (broker.address(), options.time(PRODUCING_MS));
    let local = Shape { name: "local", ..LIVE };
    local.create(address, &NOT_TIERED);
    LIVE.create(address, &TIERED);
    let [without, running, hanging] = samples(options, || {
        let [without, running] = [&local, &LIVE].map(|shape| shape.produce(address, length, || {}));
        server.signal(Signal::STOP);
        [without, running, LIVE.produce(address, length, || server.signal(Signal::CONT))]
    });
    for (what, p99) in [("run", running), ("hang", hanging)] {
        let compared = format!("{without}: a topic that is not tiered");
        let name = format!("a write while uploads to S3 {what}, p99, ms");
        report.row(&name, &p99, &compared);
    }
}

/// Each partition has a record in the bucket.
fn idle(options: &Options, report: &mut Report, broker: &Broker, store: &SlowStore) {
    let mut connection = Connection::open(broker.address());
    let settings = [TIERED[0], ("local.retention.ms", "1")];
    let create = |index| {
        (
            connection.create_topic(&format!("idle-{index}"), IDLE_TOPIC_PARTITIONS, &settings),
            IDLE_TOPIC_PARTITIONS,
        )
    };
    let topics: Vec<_> = (0..options.scaled(IDLE_TOPICS)).map(create).collect();
    scale::round(broker, &topics);
    for (topic, partitions) in &topics {
        await_local_start(&mut connection, &topic.name, *partitions, 1);
    }
    let_pass(options.time(2_000));
    let before = store.requests();
    let_pass(options.time(10_000));
    let compared = format!("{} until each had a record there", count(before));
    report.row(
        "10,000 idle tiered partitions: requests to S3 in 10 s",
        &format!("{} (once)", count(store.requests() - before)),
        &compared,
    );
}

fn samples<const FIGURES: usize>(
    options: &Options,
    mut turn: impl FnMut() -> [f64; FIGURES],
) -> [Sample; FIGURES] {
    let synced_turn = |_| {
        sync_disk();
        turn()
    };
    let turns: Vec<_> = (0..options.turns()).map(synced_turn).collect();
    Sample::columns(&turns)
}

/// Waits until the disk has nothing below this offset in any partition.
fn await_local_start(connection: &mut Connection, topic: &str, partitions: i32, offset: i64) {
    let ask = |partition_index| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp: EARLIEST_LOCAL,
        ..Default::default()
    };
    let partitions = (0..partitions).map(ask).collect();
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    wait_until(PATIENCE, "records to leave the disk", || {
        let reply: ListOffsetsResponse = connection.ask(&request, 8);
        let has_left = reply.topics[0].partitions.iter().all(|partition| partition.offset >= offset);
        if !has_left {
            let_pass(Duration::from_millis(100));
        }
        has_left.then_some(())
    });
}

/// A topic, and how many closed segments each of its partitions is filled with.
struct Shape {
    name: &'static str,
    partitions: i32,
    segment_bytes: usize,
    segments: usize,
}

impl Shape {
    fn scaled(self, options: &Options) -> Shape {
        if options.quick { Shape { segments: 1, partitions: self.partitions.min(10), ..self } } else { self }
    }

    fn segment_batches(&self) -> usize {
        self.segment_bytes / batch().len()
    }

    /// The end of the closed segments.
    fn old_end(&self) -> i64 {
        (self.segments * self.segment_batches() * BATCH_RECORDS) as i64
    }

    fn create(&self, broker: SocketAddr, settings: &[(&str, &str)]) {
        let segment_bytes = self.segment_bytes.to_string();
        let settings =
            [settings, &[("segment.bytes", &segment_bytes), ("file.delete.delay.ms", "0")]].concat();
        Connection::open(broker).create_topic(self.name, self.partitions, &settings);
    }

    /// Creates it, and returns when its closed segments are only in the bucket.
    fn fill(&self, broker: SocketAddr) {
        self.create(broker, &TIERED);
        batches::fill(broker, self.name, self.partitions, self.old_end());
        await_local_start(&mut Connection::open(broker), self.name, self.partitions, self.old_end());
    }

    /// Writes steadily, and returns the 99th percentile of the milliseconds to an acknowledgement. After `then` it waits for the
    /// uploads, so that they do not disturb the next turn.
    fn produce(&self, broker: SocketAddr, length: Duration, then: impl FnOnce()) -> f64 {
        let (mut connection, began) = (Connection::open(broker), Instant::now());
        let (p99, last) = batches::paced(&mut connection, self.name, || began.elapsed() < length);
        then();
        let segment_records = (self.segment_batches() * BATCH_RECORDS) as i64;
        await_local_start(&mut connection, self.name, 1, last - segment_records);
        p99
    }

    /// Fetches all old records, with a connection for each partition. Returns MB/s.
    fn read(&self, broker: SocketAddr) -> f64 {
        self.in_parallel(|partition| {
            batches::read(&mut Connection::open(broker), self.name, partition, self.old_end())
        })
    }

    /// Stores an object for each segment, for [`Shape::read_plain`].
    fn put_plain(&self, store: SocketAddr) {
        let contents = batch().repeat(self.segment_batches() + 1);
        self.in_parallel(|partition| {
            let mut stream = connect(store);
            let mut put =
                |name: String| exchange(&mut stream, "PUT", &name, "", &contents[..self.segment_bytes]);
            (0..self.segments).map(|segment| put(format!("{partition}-{segment}"))).sum()
        });
    }

    /// What [`Shape::read`] does, without a broker.
    fn read_plain(&self, store: SocketAddr) -> f64 {
        self.in_parallel(|partition| {
            let mut stream = connect(store);
            let get = |at: usize| {
                let (segment, first) = (at / self.segment_bytes, at % self.segment_bytes);
                let range = format!("Range: bytes={first}-{}\r\n", first + RANGE_BYTES - 1);
                exchange(&mut stream, "GET", &format!("{partition}-{segment}"), &range, &[])
            };
            (0..self.segments * self.segment_bytes).step_by(RANGE_BYTES).map(get).sum()
        })
    }

    /// Runs `work` with a thread for each partition. Returns the MB/s of the bytes that they return.
    fn in_parallel(&self, work: impl Fn(i32) -> usize + Sync) -> f64 {
        mb_s(batches::in_parallel(self.partitions, work))
    }
}

fn connect(store: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(store).expect("the store listens");
    stream.set_nodelay(true).and_then(|()| stream.set_read_timeout(Some(PATIENCE))).expect("socket options");
    BufReader::with_capacity(MIB, stream)
}

/// One request without a signature. Returns the size of the response's body.
fn exchange(
    stream: &mut BufReader<TcpStream>,
    method: &str,
    name: &str,
    headers: &str,
    body: &[u8],
) -> usize {
    let head = format!(
        "{method} /{BUCKET}/plain/{name} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.get_mut().write_all(&[head.as_bytes(), body].concat()).expect("the store reads");
    let lines = stream.by_ref().lines().map(|line| line.expect("a response"));
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(head.first().is_some_and(|status| status.starts_with("HTTP/1.1 20")), "{head:?}");
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = stream.by_ref().take(length.expect("a length"));
    io::copy(&mut body, &mut io::sink()).expect("a body") as usize
}
