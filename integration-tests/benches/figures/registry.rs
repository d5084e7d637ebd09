//! The schema registry: lookups, loading its topic, and what validation costs producers.
//!
//! `registry-lookups` asks for 10,000 Avro schemas on 8 connections, each of which waits for its response.
//! `registry-validation` writes Avro records with a field for every seven bytes; its ready batches have 1,000
//! records of 100 bytes. It uses the method of [`crate::bulk`], with turns of half the size.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::{Batch, varint};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::requests::produce_request;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, http, wait_until};
use serde_json::json;

use crate::batches::{Flood, acknowledged, write_to_each};
use crate::bulk::{self, TURN_BYTES, TURN_MS};
use crate::load::{PATIENCE, now_ms};
use crate::report::Report;
use crate::sample::Sample;
use crate::turns::sync_disk;
use crate::{Options, ms, pairs};

const SCHEMAS: usize = 10_000;
const CONNECTIONS: usize = 8;
const SMALL_RECORD_BYTES: usize = 100;
/// The topics of the part `registry-validation`, with their settings.
const TOPICS: [(&str, &[(&str, &str)]); 3] = [
    ("none", &[]),
    ("ids", &[("confluent.value.schema.validation", "true")]),
    ("records", &[("ottla.schema.validation", "records")]),
];

/// A broker and the ports of its two HTTP listeners.
struct Host {
    broker: Broker,
    registry_port: u16,
    health_port: u16,
}

impl Host {
    /// With a schema for each subject, and ids from 1 on.
    fn start(subjects: impl Iterator<Item = String>) -> Host {
        let (registry_port, health_port) = (free_port(), free_port());
        let broker = BrokerOptions::default()
            .set("ottla.registry.listener", format!("127.0.0.1:{registry_port}"))
            .set("ottla.http.listener", format!("127.0.0.1:{health_port}"))
            .start();
        let record = |(id, subject): (usize, String)| {
            let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
            let value =
                json!({"subject": subject, "version": 1, "id": id, "schema": schema(id), "deleted": false});
            (key.to_string(), value.to_string())
        };
        let records: Vec<_> = (1..).zip(subjects).map(record).collect();
        let mut connection = Connection::open(broker.address());
        let topic = connection.create_topic("_schemas", 1, &[("cleanup.policy", "compact")]);
        // A registry writes a batch for each.
        for some in records.chunks(100) {
            let requests = some.iter().map(|(key, value)| {
                let batch = Batch::of_keyed(&[(Some(key.as_bytes()), value.as_bytes())], now_ms());
                produce_request(&topic, &batch.encode(), -1, 12)
            });
            for id in connection.send_together(requests, 12) {
                acknowledged(&mut connection, id);
            }
        }
        let host = Host { broker, registry_port, health_port };
        host.await_schema(records.len());
        host
    }

    fn with_many_schemas() -> Host {
        Host::start((1..=SCHEMAS).map(|number| format!("topic-{number}-value")))
    }

    fn await_schema(&self, id: usize) {
        let ask = || http::get(self.registry_port, &format!("/schemas/ids/{id}")).ok();
        wait_until(PATIENCE, "the last schema", || ask().filter(|(status, _)| *status == 200));
    }
}

pub fn lookups(options: &Options, report: &mut Report) {
    let (host, length) = (Host::with_many_schemas(), options.time(1_000));
    let (mut found, mut ceiling) = (Vec::new(), Vec::new());
    for _ in 0..options.turns() {
        found.push(requests_per_second(host.registry_port, length, |n| {
            format!("/schemas/ids/{}", n % SCHEMAS + 1)
        }));
        ceiling.push(requests_per_second(host.health_port, length, |_| "/healthz".to_owned()));
    }
    let ceiling = format!("{}: `/healthz`", Sample(ceiling));
    report.row("schema registry: lookups by id/s", &Sample(found), &ceiling);
}

pub fn loading(options: &Options, report: &mut Report) {
    let mut host = Host::with_many_schemas();
    let (mut loaded, mut started) = (Vec::new(), Vec::new());
    for _ in 0..options.turns() {
        host.broker.stop();
        let began = Instant::now();
        host.broker.start();
        host.await_schema(SCHEMAS);
        loaded.push(ms(began.elapsed()));
        started.push(ms(host.broker.ready_after()));
    }
    let started = format!("{}: until the broker serves", Sample(started));
    report.row(
        "schema registry: start until the last of 10,000 schemas is served, ms",
        &Sample(loaded),
        &started,
    );
}

/// Writes to each of the topics in turns, and reports the rates as ratios to that without validation.
pub fn validation(options: &Options, report: &mut Report) {
    let host = Host::start(TOPICS.iter().map(|(name, _)| format!("{name}-value")));
    let address = host.broker.address();
    let values = [1, 2, 3].map(|id| order(id, SMALL_RECORD_BYTES));
    for ((topic, settings), value) in TOPICS.iter().zip(&values) {
        Connection::open(address).create_topic(topic, 6, settings);
        write_to_each(address, topic, value);
    }
    let _filler = bulk::fill_memory(options);
    let mut measured = [Vec::new(), Vec::new(), Vec::new()];
    // The topic without validation is in the middle, since it belongs to both pairs.
    for index in (0..options.rounds()).flat_map(|round| pairs::order(round, vec![1, 0, 2])) {
        let flood = Flood {
            value: &values[index],
            bytes_max: TURN_BYTES / 2.0,
            ..Flood::new(TOPICS[index].0, 1_000)
        };
        sync_disk();
        measured[index].push(bulk::cost(|| flood.run(address, options.time(TURN_MS / 2))));
    }
    let [[plain_rate, plain_cpu], ids, records] = measured.map(|turns| Sample::columns(&turns));
    for (what, [rate, cpu]) in [("checking ids", ids), ("decoding records", records)] {
        let beside = format!("{}: CPU / CPU without", cpu.over(&plain_cpu));
        let name = format!("{what}, ready batches of small records: rate / rate without");
        report.row(&name, &rate.over(&plain_rate), &beside);
    }
}

/// The Avro schema of [`order`], under a name of its own.
fn schema(id: usize) -> String {
    let item = r#"{"type":"record","name":"Item","fields":[{"name":"article","type":"string"},{"name":"count","type":"int"},{"name":"price","type":"double"}]}"#;
    format!(
        r#"{{"type":"record","name":"Order{id}","namespace":"shop","fields":[{{"name":"id","type":"long"}},{{"name":"items","type":{{"type":"array","items":{item}}}}}]}}"#
    )
}

/// A value of about that size, with a field for each seven bytes.
fn order(id: i32, bytes: usize) -> Vec<u8> {
    let item = [&b"\x14article-17\x04"[..], &9.99_f64.to_le_bytes()].concat();
    let count = (bytes - 10) / item.len();
    let mut value = [&[0], &id.to_be_bytes()[..]].concat();
    varint(&mut value, 1_000_000);
    varint(&mut value, i64::try_from(count).expect("a few"));
    value.extend(item.repeat(count));
    value.push(0);
    value
}

/// Each connection sends its next request when it has the response to the last.
fn requests_per_second(port: u16, length: Duration, path: impl Fn(usize) -> String + Sync) -> f64 {
    let began = Instant::now();
    let run = |first: usize| {
        let (mut kept, mut count) = (None, 0);
        while began.elapsed() < length {
            let connect =
                || BufReader::new(TcpStream::connect(("127.0.0.1", port)).expect("the broker listens"));
            kept = get(kept.unwrap_or_else(connect), &path(first + count * CONNECTIONS));
            count += 1;
        }
        count
    };
    let count: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CONNECTIONS).map(|first| scope.spawn(move || run(first))).collect();
        threads.into_iter().map(|thread| thread.join().expect("all requests succeed")).sum()
    });
    count as f64 / began.elapsed().as_secs_f64()
}

/// Returns the connection, unless the server closes it.
fn get(mut connection: BufReader<TcpStream>, path: &str) -> Option<BufReader<TcpStream>> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n");
    connection.get_mut().write_all(request.as_bytes()).expect("an open connection");
    let mut head = String::new();
    while connection.read_line(&mut head).expect("a response") > "\r\n".len() {}
    head.make_ascii_lowercase();
    assert!(head.starts_with("http/1.1 200"), "{path}: {head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    connection.read_exact(&mut vec![0; length.expect("a length")]).expect("a body");
    (!head.contains("connection: close")).then_some(connection)
}
