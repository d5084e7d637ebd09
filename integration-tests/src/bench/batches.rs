//! Loads of ready batches, which are written and read without a client library, so that the broker is the limit.

use std::collections::VecDeque;
use std::net::SocketAddr;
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
const IN_FLIGHT: usize = 5;
/// Between the batches of a paced producer: 16 MB/s.
const PACE: Duration = Duration::from_millis(4);

/// The same batch again and again, for all partitions of a topic in turn.
pub struct Flood<'a> {
    pub topic: &'a str,
    pub partitions: i32,
    pub request_partitions: usize,
    pub batch_records: usize,
    pub value: &'a [u8],
}

impl Flood<'_> {
    /// Sends the same requests to two brokers in alternation, for this long.
    pub fn run_on_both(&self, mut connections: [Connection; 2], length: Duration) {
        let (bodies, began) = (self.bodies(), Instant::now());
        for body in bodies.iter().cycle().take_while(|_| began.elapsed() < length) {
            for connection in &mut connections {
                write(connection, body);
            }
            connections.reverse();
        }
    }

    fn bodies(&self) -> Vec<Bytes> {
        let batch = Batch::of(&vec![self.value; self.batch_records], now_ms()).encode();
        let partitions: Vec<i32> = (0..self.partitions).collect();
        partitions.chunks(self.request_partitions).map(|some| body(self.topic, some, &batch)).collect()
    }

    /// Produces as fast as possible for this long. Returns the values' bytes, and the seconds until all were acknowledged.
    pub fn run(&self, connection: Connection, length: Duration) -> [f64; 2] {
        self.run_up_to(f64::INFINITY, connection, length)
    }

    /// Like [`Flood::run`], at no more than this rate.
    pub fn run_up_to(&self, bytes_per_s: f64, mut connection: Connection, length: Duration) -> [f64; 2] {
        let bytes = |batches: usize| (batches * self.batch_records * self.value.len()) as f64;
        let bodies = self.bodies();
        // Waits for the leaders and their files.
        for body in &bodies {
            write(&mut connection, body);
        }
        let (began, mut pending, mut batches) = (Instant::now(), VecDeque::new(), 0);
        for body in bodies.iter().cycle().take_while(|_| began.elapsed() < length) {
            pending.push_back(connection.send_body(ApiKey::Produce, VERSION, body));
            if pending.len() == IN_FLIGHT {
                batches += acknowledged(&mut connection, pending.pop_front().expect("some are pending"));
            }
            if let Some(ahead) =
                Duration::from_secs_f64(bytes(batches) / bytes_per_s).checked_sub(began.elapsed())
            {
                let_pass(ahead);
            }
        }
        batches += pending.into_iter().map(|id| acknowledged(&mut connection, id)).sum::<usize>();
        [bytes(batches), began.elapsed().as_secs_f64()]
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
    let (mut last, mut times) = (write(connection, &body), Vec::new());
    while times.is_empty() || goes_on() {
        let sent = Instant::now();
        last = write(connection, &body);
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
