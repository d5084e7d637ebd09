//! Loads of ready batches, which are written and read without a client library, so that the broker is the limit.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceResponse};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Message as _;

use super::{VALUE, now_ms};
use crate::batch::Batch;
use crate::requests::{Topic, fetch_request, produce_request, records};
use crate::wait::{let_pass, wait_until};
use crate::wire::Connection;

const PATIENCE: Duration = Duration::from_secs(300);
/// Of Produce and Fetch: the last that has the topic's name.
pub const VERSION: i16 = 12;
pub const BATCH_RECORDS: usize = 64;
/// As many requests as an idempotent producer has.
pub const IN_FLIGHT: usize = 5;
/// The producers of a [`Flood`]. Each has a connection to every leader.
pub const PRODUCERS: i32 = 8;
/// The default of Java's `max.request.size`.
const REQUEST_BYTES: usize = 1 << 20;
/// Between the batches of a paced producer: 16 MB/s.
const PACE: Duration = Duration::from_millis(4);

/// Producers that send the same batch again and again, to all partitions of a topic in turn.
pub struct Flood<'a> {
    pub topic: &'a str,
    pub batch_records: usize,
    pub value: &'a [u8],
    /// The flood ends early when this many bytes are acknowledged.
    pub bytes_max: f64,
    pub bytes_per_s_max: f64,
}

impl<'a> Flood<'a> {
    /// A flood of records of 1 KiB, without limits. The topic must have had [`write_to_each`].
    pub const fn new(topic: &'a str, batch_records: usize) -> Self {
        Flood {
            topic,
            batch_records,
            value: &VALUE,
            bytes_max: f64::INFINITY,
            bytes_per_s_max: f64::INFINITY,
        }
    }

    /// Produces for this long. Returns the values' bytes, and the seconds until all were acknowledged.
    pub fn run(&self, broker: SocketAddr, length: Duration) -> [f64; 2] {
        self.run_over(Connection::open, broker, length)
    }

    /// Like [`Flood::run`], on connections that `open` creates.
    pub fn run_over(
        &self,
        open: impl Fn(SocketAddr) -> Connection + Sync,
        broker: SocketAddr,
        length: Duration,
    ) -> [f64; 2] {
        let batch = Batch::of(&vec![self.value; self.batch_records], now_ms()).encode();
        let with_bodies = |(leader, partitions): (SocketAddr, Vec<i32>)| {
            let requests = (partitions.len() * batch.len()).div_ceil(REQUEST_BYTES);
            let chunks = partitions.chunks(partitions.len().div_ceil(requests));
            (leader, chunks.map(|some| body(self.topic, some, &batch)).collect::<Vec<_>>())
        };
        let leaders: Vec<_> = leaders(&mut open(broker), self.topic).into_iter().map(with_bodies).collect();
        let (began, total) = (Instant::now(), AtomicUsize::new(0));
        let total_bytes = || total.load(Ordering::Relaxed) as f64;
        let goes_on = || began.elapsed() < length && total_bytes() < self.bytes_max;
        let [_, seconds] = in_parallel(PRODUCERS * leaders.len() as i32, |index| {
            let (producer, leader) = (index as usize / leaders.len(), index as usize % leaders.len());
            let (address, bodies) = &leaders[leader];
            let (mut connection, mut pending) = (open(*address), VecDeque::new());
            let receive = |connection: &mut Connection, correlation| {
                let batches = acknowledged(connection, correlation);
                total.fetch_add(batches * self.batch_records * self.value.len(), Ordering::Relaxed);
            };
            for body in bodies.iter().cycle().skip(producer).take_while(|_| goes_on()) {
                pending.push_back(connection.send_body(ApiKey::Produce, VERSION, body));
                if pending.len() == IN_FLIGHT {
                    receive(&mut connection, pending.pop_front().expect("some are pending"));
                }
                let due = Duration::from_secs_f64(total_bytes() / self.bytes_per_s_max);
                let_pass(due.saturating_sub(began.elapsed()));
            }
            pending.into_iter().for_each(|correlation| receive(&mut connection, correlation));
            0
        });
        [total_bytes(), seconds]
    }
}

/// The brokers that lead partitions of a topic, each with these partitions. Waits until all partitions have a leader.
fn leaders(connection: &mut Connection, topic: &str) -> Vec<(SocketAddr, Vec<i32>)> {
    wait_until(PATIENCE, "a leader for each partition", || {
        let metadata = connection.metadata(topic);
        let mut leaders = BTreeMap::<_, Vec<_>>::new();
        for partition in &metadata.topics[0].partitions {
            let leader = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
            let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(leader.port).expect("a port")));
            leaders.entry(address).or_default().push(partition.partition_index);
        }
        (!leaders.is_empty()).then(|| leaders.into_iter().collect())
    })
}

/// Writes a record to each partition of a new topic, so that all have a leader and a log.
pub fn write_to_each(broker: SocketAddr, topic: &str, value: &[u8]) {
    let batch = Batch::of(&[value], now_ms()).encode();
    for (leader, partitions) in leaders(&mut Connection::open(broker), topic) {
        let mut connection = Connection::open(leader);
        for some in partitions.chunks(100) {
            write(&mut connection, &body(topic, some, &batch));
        }
    }
}

/// Expects a produce response without errors. Returns how many partitions it has.
pub fn acknowledged(connection: &mut Connection, correlation: i32) -> usize {
    let response: ProduceResponse = connection.reply_to(correlation, VERSION);
    let partitions = &response.responses[0].partition_responses;
    for partition in partitions {
        assert_eq!(partition.error_code, 0, "{:?}", partition.error_message);
    }
    partitions.len()
}

/// The batch of [`fill`], [`read`] and [`paced`].
pub fn batch() -> Vec<u8> {
    Batch::of(&[&VALUE[..]; BATCH_RECORDS], now_ms()).encode()
}

/// Writes each partition up to the offset `end`, and one batch more.
pub fn fill(broker: SocketAddr, topic: &str, partitions: i32, end: i64) {
    fill_with(broker, topic, partitions, end, &batch());
}

/// The same with this batch.
pub fn fill_with(broker: SocketAddr, topic: &str, partitions: i32, end: i64, batch: &[u8]) {
    in_parallel(partitions, |partition| {
        let (mut connection, body) = (Connection::open(broker), body(topic, &[partition], batch));
        while write(&mut connection, &body) < end {}
        0
    });
}

/// Fetches a partition that [`fill`] has written, up to the offset `end`. Returns the bytes.
pub fn read(connection: &mut Connection, topic: &str, partition: i32, end: i64) -> usize {
    let (batch_bytes, began, mut batches) = (batch().len(), Instant::now(), 0);
    while let offset = (batches * BATCH_RECORDS) as i64
        && offset < end
    {
        let request = fetch_request(&named(topic), partition, offset, VERSION);
        let reply: FetchResponse = connection.ask(&request, VERSION);
        let reply = &reply.responses[0].partitions[0];
        assert!(began.elapsed() < PATIENCE, "no records, and error {}", reply.error_code);
        // Kafka may cut the last one.
        batches += records(reply).len() / batch_bytes;
    }
    batches * batch_bytes
}

/// Writes steadily to partition 0. Returns the 99th percentile of the milliseconds to an acknowledgement, and the offset of the
/// last batch.
pub fn paced(connection: &mut Connection, topic: &str, goes_on: impl Fn() -> bool) -> (f64, i64) {
    let body = body(topic, &[0], &batch());
    paced_calls(|| write(connection, &body), goes_on)
}

/// Calls `write` at the pace of [`paced`]. Returns the 99th percentile of its milliseconds, and its last result.
pub fn paced_calls<T>(mut write: impl FnMut() -> T, goes_on: impl Fn() -> bool) -> (f64, T) {
    let (mut last, mut times) = (write(), Vec::new());
    while times.is_empty() || goes_on() {
        let sent = Instant::now();
        last = write();
        times.push(sent.elapsed().as_secs_f64() * 1e3);
        let_pass(PACE.saturating_sub(sent.elapsed()));
    }
    times.sort_by(f64::total_cmp);
    (times[times.len() * 99 / 100], last)
}

/// Runs `work` with a thread for each partition. Returns the sum of the bytes that they return, and the seconds.
pub fn in_parallel(partitions: i32, work: impl Fn(i32) -> usize + Sync) -> [f64; 2] {
    let (began, work) = (Instant::now(), &work);
    let bytes: usize = thread::scope(|scope| {
        let threads: Vec<_> = (0..partitions).map(|index| scope.spawn(move || work(index))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it succeeds")).sum()
    });
    [bytes as f64, began.elapsed().as_secs_f64()]
}

pub fn named(topic: &str) -> Topic {
    Topic { name: topic.to_owned(), id: Uuid::default() }
}

/// A produce request with acks=all, and this batch for each of the partitions.
pub fn body(topic: &str, partitions: &[i32], batch: &[u8]) -> Bytes {
    let mut request = produce_request(&named(topic), batch, -1, VERSION);
    let data = &mut request.topic_data[0].partition_data;
    *data = partitions.iter().map(|&index| PartitionProduceData { index, ..data[0].clone() }).collect();
    request.encode(VERSION).expect("a valid request")
}

/// Sends a produce request until all its partitions take it. Returns the offset in the first one.
pub fn write(connection: &mut Connection, body: &[u8]) -> i64 {
    wait_until(PATIENCE, "leaders that take a write", || {
        let correlation = connection.send_body(ApiKey::Produce, VERSION, body);
        let reply: ProduceResponse = connection.reply_to(correlation, VERSION);
        let partitions = &reply.responses[0].partition_responses;
        partitions.iter().all(|partition| partition.error_code == 0).then(|| partitions[0].base_offset)
    })
}
