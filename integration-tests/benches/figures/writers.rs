//! Producers that send one record per request: a single one that never pauses, and thousands that are mostly idle.
//!
//! Both parts send requests without a client library, and write one record per request with `acks=all`.
//! Opening connections is not measured.
//!
//! `one-writer` sends each record when the previous one is acknowledged. Its ceiling, measured before each
//! turn of Ottla, is a thread that receives the same request, overwrites a block of a file with `O_DIRECT` as
//! the journal does, calls `fdatasync` and replies.
//!
//! `connections` writes 1,000 records/s to 12 partitions, each record on the next connection. With 1,000
//! connections, each writes once a second. With 10,000, nine in ten stay idle during a turn.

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
    const NAME: &str = "one producer, one record at a time";
    let pair = Pair::single(options, &[Role::Baseline]);
    pair.create_written_topic(TOPIC, 1);
    let body = batches::body(TOPIC, &[0], &one_record());
    let turn = |side: &Side, length| {
        let (mut connection, mut records, before) = (Connection::open(side.address), 0.0, side.cpu_s());
        let p50 = median_ms(length, || {
            let correlation = connection.send_body(ApiKey::Produce, VERSION, &body);
            records += acknowledged(&mut connection, correlation) as f64;
        });
        [p50, (side.cpu_s() - before) * 1e6 / records]
    };
    pair.warm_further(8_000, turn);
    let mut bare = Sample::default();
    let [p50, cpu] = pair.measure(700, |side, length| {
        // The disk's speed changes, so each turn of Ottla has its own ceiling.
        if side.role == Role::Ottla {
            bare.0.push(ceilings::synced_reply_ms(&body, length));
        }
        turn(side, length)
    });
    let name = format!("{NAME}, p50, ms");
    report.beside_kafka(&name, &p50, Better::Lower);
    report.beside_kafka(&format!("{NAME}, broker CPU, µs/record"), &cpu, Better::Lower);
    report.row(&name, p50.ottla(), &format!("{bare}: a loop that receives, writes, syncs and replies"));
    report.row(&format!("{NAME}: p50 / that of the loop"), &p50.ottla().over(&bare), "the loop: 1");
}

pub fn many(options: &Options, report: &mut Report) {
    let pair = Pair::single(options, &[Role::Baseline]);
    pair.create_written_topic(TOPIC, PARTITIONS);
    let bodies: Vec<_> = (0..PARTITIONS).map(|index| batches::body(TOPIC, &[index], &one_record())).collect();
    pair.warm_further(8_000, |side, length| {
        write_in_turn(&mut side.connections(options.scaled(1_000)), &bodies, length)
    });
    for producers in [1_000, 10_000].map(|producers| options.scaled(producers)) {
        let name = format!("1,000 records/s from {} connections", count(producers));
        // Ottla gives connections half of its descriptors.
        if getrlimit(Resource::Nofile).maximum.is_some_and(|limit| limit < 2 * producers) {
            return report.row(&name, &"-", &format!("skipped: needs `ulimit -Hn` of {}", 2 * producers));
        }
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
