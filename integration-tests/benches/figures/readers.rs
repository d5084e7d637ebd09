//! Clients of a quiet topic: a few consumers of many partitions, and many consumers of one partition.
//!
//! Both parts send requests without a client library, and write one record per request with `acks=all`.
//! Opening connections and fetch sessions is not measured.
//!
//! `fan-out` writes up to 5 records/s to one partition, on which 1,000 consumers wait without fetch sessions.
//!
//! `wide` has one topic of 2,000 partitions. Four consumers read all of them with fetch sessions, while up to
//! 100 records/s are written.

use std::time::Duration;

use ottla_integration_tests::requests::{fetch_request, records};
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

use crate::Options;
use crate::batches::{self, VERSION, acknowledged, named};
use crate::load::{one_record, repeat_at};
use crate::report::{Better, Report, count};
use crate::turns::{Pair, Side};

const TOPIC: &str = "quiet";

pub fn wide(options: &Options, report: &mut Report) {
    let (pair, partitions) = (Pair::single(options, &[]), options.scaled(2_000) as i32);
    pair.create_written_topic(TOPIC, partitions);
    let turn = |side: &Side, length| follow(side, 4, partitions, Duration::from_millis(10), length);
    pair.warm(8_000, turn);
    let [cpu] = pair.measure(1_000, turn);
    let name =
        format!("4 consumers of {} partitions, broker CPU, µs/delivered record", count(partitions as u64));
    report.beside_kafka(&name, &cpu, Better::Lower);
}

pub fn fan_out(options: &Options, report: &mut Report) {
    let (pair, consumers) = (Pair::single(options, &[]), options.scaled(1_000));
    pair.create_written_topic(TOPIC, 1);
    // Without pauses, Kafka's code is compiled sooner.
    pair.warm(8_000, |side, length| follow(side, consumers, 1, Duration::ZERO, length));
    let [cpu] =
        pair.measure(1_000, |side, length| follow(side, consumers, 1, Duration::from_millis(200), length));
    let name = format!("{} consumers of 1 partition, broker CPU, µs/delivered record", count(consumers));
    report.beside_kafka(&name, &cpu, Better::Lower);
}

fn end_offsets(connection: &mut Connection, partitions: i32) -> Vec<i64> {
    let latest =
        |partition_index| ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
    let partitions = (0..partitions).map(latest).collect();
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    let mut response: ListOffsetsResponse =
        connection.ask(&ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 7);
    response.error_codes(&mut |code| assert_eq!(code, 0));
    let mut found = response.topics.remove(0).partitions;
    found.sort_by_key(|partition| partition.partition_index);
    found.iter().map(|partition| partition.offset).collect()
}

/// Writes one record per interval to the partitions in turn, and all consumers receive it. Returns the broker's microseconds of CPU
/// for each delivered record.
fn follow(side: &Side, consumers: u64, partitions: i32, interval: Duration, length: Duration) -> [f64; 1] {
    let (mut producer, batch) = (Connection::open(side.address), one_record());
    let mut ends = end_offsets(&mut producer, partitions);
    let mut consumers: Vec<_> = side
        .connections(consumers)
        .into_iter()
        .map(|connection| Consumer::start(connection, &ends))
        .collect();
    let mut deliver = |record: usize, is_last: bool| {
        let index = record % ends.len();
        let body = batches::body(TOPIC, &[index as i32], &batch);
        let correlation = producer.send_body(ApiKey::Produce, VERSION, &body);
        for consumer in &mut consumers {
            consumer.receive(index as i32, ends[index]);
            if is_last { consumer.close() } else { consumer.fetch() }
        }
        ends[index] += 1;
        acknowledged(&mut producer, correlation);
        consumers.len()
    };
    let receivers = deliver(0, false);
    let cpu =
        side.cpu_us_each(|| receivers * repeat_at(interval, length, |record| _ = deliver(record, false)));
    // This leaves no waiting fetch and no session for a later turn to clean up.
    deliver(0, true);
    [cpu]
}

/// A consumer of all partitions, which always has a fetch in flight.
struct Consumer {
    connection: Connection,
    /// The next fetch. In a session, it names only the partition whose offset has changed (KIP-227).
    request: FetchRequest,
    correlation: i32,
}

impl Consumer {
    /// A single partition is read without a session, since Kafka's cache might not hold one for each consumer.
    fn start(mut connection: Connection, ends: &[i64]) -> Consumer {
        let mut request = fetch_request(&named(TOPIC), 0, ends[0], VERSION);
        if ends.len() > 1 {
            let mut full = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..request.clone() };
            let first = &request.topics[0].partitions[0];
            let at = |(partition, &fetch_offset)| FetchPartition { partition, fetch_offset, ..first.clone() };
            full.topics[0].partitions = (0..).zip(ends).map(at).collect();
            let response: FetchResponse = connection.ask(&full, VERSION);
            assert_ne!(response.session_id, 0, "the broker creates a fetch session");
            (request.session_id, request.session_epoch) = (response.session_id, 1);
        }
        request.max_wait_ms = 20_000;
        let mut consumer = Consumer { connection, request, correlation: 0 };
        consumer.fetch();
        consumer
    }

    fn fetch(&mut self) {
        self.correlation = self.connection.send_typed(&self.request, VERSION);
        self.request.session_epoch += i32::from(self.request.session_id != 0);
    }

    /// Expects the record at this offset, and moves past it.
    fn receive(&mut self, partition: i32, offset: i64) {
        let response: FetchResponse = self.connection.reply_to(self.correlation, VERSION);
        let mut all = response.responses.iter().flat_map(|topic| &topic.partitions);
        assert!(
            all.any(
                |data| data.partition_index == partition && records(data).starts_with(&offset.to_be_bytes())
            ),
            "no record at offset {offset} of partition {partition}: {response:?}"
        );
        let next = &mut self.request.topics[0].partitions[0];
        (next.partition, next.fetch_offset) = (partition, offset + 1);
    }

    fn close(&mut self) {
        let last = FetchRequest { session_epoch: -1, max_wait_ms: 0, ..self.request.clone() };
        let response: FetchResponse = self.connection.ask(&last, VERSION);
        assert_eq!(response.error_code, 0);
    }
}
