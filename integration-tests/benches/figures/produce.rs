//! Writes large batches with librdkafka and reads them again, beside Kafka and beside the ceilings of the machine. Each load has a
//! pair of its own, so that the disk holds the records of only one.
//!
//! `produce` and `sustained` write to 6 partitions with librdkafka. `linger.ms=1000` is the default of
//! `rdkafka_performance`; the linger of the last batches is part of that row's time.

use std::time::Instant;

use crate::loads::Loads;
use crate::ranges::TURNS_MAX;
use crate::report::{Better, Report};
use crate::turns::{Measured, Pair, Role, sync_disk};
use crate::{Options, ceilings, load, mb_s};

pub const WRITING: &str = "writing large batches, MB/s";
pub const READING: &str = "reading 6 partitions with Java, MB/s";
const TOPIC: &str = "large";
const PARTITIONS: i32 = 6;
const WARM_MS: u64 = 8_000;
const SUSTAINED_MS: u64 = 5_000;

pub fn figures(options: &Options, report: &mut Report) {
    let read_cpu = (!options.tune).then(|| linger_and_read(options, report));
    let pair = start(options, &[Role::Baseline, Role::SlowSync, Role::InMemory, Role::OnDisk]);
    pair.warm(1_000, |side, length| load::flood(side, TOPIC, length));
    let [written, write_cpu] =
        pair.measure(1_500, |side, length| side.cost(|| load::flood(side, TOPIC, length)));
    report.beside_kafka(WRITING, &written, Better::Higher);
    report.beside_kafka("writing large batches, broker CPU, s/GB", &write_cpu.defaults(), Better::Lower);
    drop(pair);
    let Some(read_cpu) = read_cpu else { return };

    sync_disk();
    let synced = (0..options.turns()).map(|_| ceilings::synced_mb_s(options, PARTITIONS)).collect();
    let [received, sent] = ceilings::cpu_s_per_gb(options);
    for (name, measured, ceiling, how) in [
        (WRITING, written, synced, "6 threads that write and sync 1 MiB at a time"),
        (
            "writing, CPU s/GB",
            write_cpu,
            received,
            "a loop that receives, checksums and writes, without sync",
        ),
        ("reading, CPU s/GB", read_cpu, sent, "a loop that reads the page cache and sends"),
    ] {
        report.row(name, measured.ottla(), &format!("{ceiling}: {how}"));
    }
}

/// Long turns that end when the page cache is written out, so that Kafka has to use the disk too.
pub fn sustained(options: &Options, report: &mut Report) {
    let mut rate = [Measured::default()];
    for turn in 0..TURNS_MAX {
        let pair = start(options, &[Role::Baseline]);
        if !pair.is_kafka_warm {
            pair.warm(WARM_MS, |side, length| load::flood(side, TOPIC, length));
        }
        let needs_more = pair.take_turn(turn, &mut rate, |side| {
            let [bytes, seconds] = load::flood(side, TOPIC, options.time(SUSTAINED_MS));
            let began = Instant::now();
            sync_disk();
            [mb_s([bytes, seconds + began.elapsed().as_secs_f64()])]
        });
        if !needs_more {
            break;
        }
    }
    report.beside_kafka("sustained writing until all is on disk, MB/s", &rate[0], Better::Higher);
}

fn start<'a>(options: &'a Options, variants: &[Role]) -> Pair<'a> {
    let pair = Pair::single(options, variants);
    pair.create_topic(TOPIC, PARTITIONS);
    pair
}

/// Returns the brokers' CPU time for reading.
fn linger_and_read(options: &Options, report: &mut Report) -> Measured {
    let pair = start(options, &[]);
    pair.warm(WARM_MS, |side, length| load::flood(side, TOPIC, length));
    let [lingering] = pair.measure(4_000, |side, length| {
        [mb_s(load::flood_with(side, TOPIC, length, &[("linger.ms", "1000")]))]
    });
    let mut java = Loads::java();
    pair.warm(4_000, |side, length| java.run::<2>("read", side, TOPIC, length));
    let [read, cpu] = pair.measure(1_000, |side, length| side.cost(|| java.run("read", side, TOPIC, length)));
    report.beside_kafka(READING, &read, Better::Higher);
    report.beside_kafka("reading 6 partitions with Java, broker CPU, s/GB", &cpu, Better::Lower);
    report.beside_kafka("writing large batches with `linger.ms=1000`, MB/s", &lingering, Better::Higher);
    cpu
}
