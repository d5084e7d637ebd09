//! Writes as fast as possible, with the method of [`crate::bulk`]. Each load is a part of its own, so that the disk holds the records
//! of only one.
//!
//! `produce`, `small-batches` and `cluster-cost` send ready batches. `partitions` uses one producer of Java's client, which puts many
//! partitions into one request.

use std::fs::File;
use std::time::Duration;

use crate::Options;
use crate::batches::Flood;
use crate::bulk::{self, TURN_BYTES, TURN_MS};
use crate::ceilings::Writes;
use crate::load::RECORD_BYTES;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Measured, Pair, Side};

const TOPIC: &str = "bulk";

pub fn large_batches(options: &Options, report: &mut Report) {
    const NAME: &str = "writing batches of 1 MB to 6 partitions";
    const CEILING: &str = "a loop that receives, checksums and writes, and syncs at the end";
    let pair = Pair::single(options, &[]);
    let _filler = prepare(options, &pair, 6, 1_000, 8_000);
    let ceiling = Writes::new();
    let figures = pair.measure_with_ceiling(TURN_MS, turn(1_000), |length| ceiling.cost(length));
    rows(report, NAME, &figures);
    report.beside_ceiling(&format!("{NAME}, MB/s"), &figures[0], CEILING);
    report.beside_ceiling(&format!("{NAME}, CPU, s/GB"), &figures[1], CEILING);
}

pub fn small_batches(options: &Options, report: &mut Report) {
    let pair = Pair::single(options, &[]);
    let _filler = prepare(options, &pair, 200, 16, 10_000);
    rows(report, "writing batches of 16 KiB to 200 partitions", &pair.measure(TURN_MS, turn(16)));
}

pub fn replicated(options: &Options, report: &mut Report) {
    let pair = Pair::clusters(options);
    // Three compilers share the machine, so the warm-up is long.
    let _filler = prepare(options, &pair, 48, 128, 20_000);
    let figures = pair.measure(TURN_MS, turn(128));
    rows(report, "writing batches of 128 KiB to 48 partitions with 3 replicas", &figures);
    // The sizing guide refers to this row.
    report.row("writing 3 replicas, CPU of all brokers, s/GB", figures[1].ottla(), "-");
}

pub fn with_java(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options, &[]), Loads::java());
    pair.create_topic(TOPIC, options.scaled(1_000) as i32);
    let mut load = |side: &Side, length| java.run("flood", side, TOPIC, length);
    pair.warm(15_000, &mut load);
    let _filler = bulk::fill_memory(options);
    let [rate] =
        pair.measure(TURN_MS, |side, length| [bulk::rate(|| load(side, length)) * 1e6 / RECORD_BYTES as f64]);
    report.beside_kafka("writing to 1,000 partitions with Java, records/s", &rate, Better::Higher);
}

/// Creates the topic, warms the brokers and fills the memory.
fn prepare(
    options: &Options,
    pair: &Pair,
    partitions: i32,
    batch_records: usize,
    warm_ms: u64,
) -> Option<File> {
    pair.create_written_topic(TOPIC, partitions);
    let flood = Flood { bytes_max: 2.0 * TURN_BYTES, ..Flood::new(TOPIC, batch_records) };
    pair.warm(warm_ms, |side, length| flood.run(side.address, length));
    bulk::fill_memory(options)
}

fn turn(batch_records: usize) -> impl Fn(&Side, Duration) -> [f64; 2] {
    move |side, length| {
        let flood = Flood { bytes_max: TURN_BYTES / side.nodes() as f64, ..Flood::new(TOPIC, batch_records) };
        bulk::cost(|| flood.run(side.address, length))
    }
}

/// Reports the figures of [`bulk::cost`].
pub fn rows(report: &mut Report, load: &str, [rate, cpu]: &[Measured; 2]) {
    report.beside_kafka(&format!("{load}, MB/s"), rate, Better::Higher);
    report.beside_kafka(&format!("{load}, CPU, s/GB"), cpu, Better::Lower);
}
