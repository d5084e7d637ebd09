//! Producers that send one record per request: a single one that never pauses, and thousands that are mostly idle.
//!
//! Both parts send requests without a client library, and write one record per request with `acks=all`.
//! Opening connections is not measured.
//!
//! `one-writer` sends each record when the previous one is acknowledged. Its ceiling is a thread that receives
//! the same request, overwrites a block of a file with `O_DIRECT` as the journal does, calls `fdatasync` and
//! replies.
//!
//! `connections` writes 1,000 records/s to 12 partitions, each record on the next connection. Nine in ten
//! of the 10,000 connections stay idle during a turn.

use std::time::Duration;

use bytes::Bytes;
use ottla_integration_tests::process::rss_bytes;
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::ApiKey;
use rustix::process::{Resource, getrlimit};

use crate::batches::{self, VERSION, acknowledged};
use crate::load::{one_record, repeat_at};
use crate::process::mib;
use crate::report::{Better, Report, count};
use crate::sample::Sample;
use crate::turns::{Pair, Role, Side};
use crate::{Options, ceilings, median_ms};

const TOPIC: &str = "writers";
const PARTITIONS: i32 = 12;
/// Between two records of all producers together.
const INTERVAL: Duration = Duration::from_millis(1);

pub fn single(options: &Options, report: &mut Report) {
    const NAME: &str = "one producer, one record at a time, p50, ms";
    let pair = Pair::single(options, &[Role::InMemory, Role::OnDisk]);
    pair.create_written_topic(TOPIC, 1);
    let body = |side: &Side| batches::body(&side.topic(TOPIC), &[0], &one_record());
    let turn = |side: &Side, length| {
        let (mut connection, body) = (Connection::open(side.address), body(side));
        [median_ms(length, || {
            let correlation = connection.send_body(ApiKey::Produce, VERSION, &body);
            acknowledged(&mut connection, correlation);
        })]
    };
    pair.warm_further(8_000, turn);
    let [p50] = pair
        .measure_with_ceiling(700, turn, |length| [ceilings::synced_reply_ms(&body(pair.ottla()), length)]);
    report.beside_kafka(NAME, &p50, Better::Lower);
    report.beside_ceiling(NAME, &p50, "a loop that receives, writes, syncs and replies");
}

pub fn many(options: &Options, report: &mut Report) {
    let producers = options.scaled(10_000);
    let name = format!("1,000 records/s from {} connections", count(producers));
    // Ottla gives connections half of its descriptors.
    if getrlimit(Resource::Nofile).maximum.is_some_and(|limit| limit < 2 * producers) {
        return report.row(&name, &"-", &format!("skipped: needs `ulimit -Hn` of {}", 2 * producers));
    }
    let pair = Pair::single(options, &[]);
    pair.create_written_topic(TOPIC, PARTITIONS);
    let bodies: Vec<_> = (0..PARTITIONS).map(|index| batches::body(TOPIC, &[index], &one_record())).collect();
    pair.warm_further(8_000, |side, length| {
        write_in_turn(&mut side.connections(options.scaled(1_000)), &bodies, length)
    });
    let mut memory = Sample::default();
    let [cpu] = pair.measure(1_000, |side, length| {
        let mut connections = side.connections(producers);
        let cpu = side.cpu_us_each(|| write_in_turn(&mut connections, &bodies, length));
        if side.role == Role::Ottla {
            memory.0.push(mib(rss_bytes(side.pids[0])));
        }
        [cpu]
    });
    report.beside_kafka(&format!("{name}, broker CPU, µs/record"), &cpu, Better::Lower);
    report.row(&format!("{name}: memory (RSS), MiB"), &memory, "-");
}

/// Sends each record on the next connection, without waiting for the others' responses. Returns the number of records.
fn write_in_turn(connections: &mut [Connection], bodies: &[Bytes], length: Duration) -> usize {
    let mut pending = vec![None; connections.len()];
    let records = repeat_at(INTERVAL, length, |record| {
        let index = record % connections.len();
        let connection = &mut connections[index];
        if let Some(correlation) = pending[index] {
            acknowledged(connection, correlation);
        }
        pending[index] = Some(connection.send_body(ApiKey::Produce, VERSION, &bodies[record % bodies.len()]));
    });
    for (connection, correlation) in connections.iter_mut().zip(pending.into_iter().flatten()) {
        acknowledged(connection, correlation);
    }
    records
}
