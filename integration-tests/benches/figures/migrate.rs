//! `ottla migrate` from Kafka, beside reading that Kafka and writing the target with the ordinary clients of the part `produce`.
//!
//! `migrate` times the whole command `ottla migrate`, which copies 8 partitions from Kafka to a new Ottla.
//! The copy is compared with the clients of `produce`; unlike them, it does not handle single records.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_integration_tests::{Broker, broker, process, wait_until};

use crate::process::mib;
use crate::report::{Report, number};
use crate::sample::Sample;
use crate::turns::{Pair, Side, sync_disk};
use crate::{Options, load, produce};

/// As many as a copy works on at a time, so that its memory is at its largest.
const PARTITIONS: i32 = 8;
const LARGE_BYTES: u64 = 2_000_000_000;
const SMALL_BYTES: u64 = 500_000_000;
const COPY_MAX: Duration = Duration::from_secs(600);

pub fn figures(options: &Options, report: &mut Report) {
    let pair = Pair::single(options, &[]);
    let source = pair.kafka();
    let [small_bytes, large_bytes] =
        [("small", SMALL_BYTES), ("large", LARGE_BYTES)].map(|(topic, bytes)| {
            pair.create_topic(topic, PARTITIONS);
            fill(source, topic, options.scaled(bytes) as f64, options)
        });

    // These copies also warm Kafka.
    let small_peak: Sample = (0..options.turns()).map(|_| mib(migrate(source, "small").1)).collect();
    let turn = |_| {
        let (seconds, peak) = migrate(source, "large");
        [large_bytes / 1e6 / seconds, mib(peak)]
    };
    let [copied, large_peak] = Sample::columns(&(0..options.turns()).map(turn).collect::<Vec<_>>());

    let name = "migrating 2 GB from Kafka, MB/s";
    if let (Some(read), Some(written)) = (report.find(produce::READING), report.find(produce::WRITING)) {
        let alone = format!("{}: reading Kafka; {}: writing Ottla", read.kafka, written.ottla);
        let lower = read.kafka.median().min(written.ottla.median());
        let ratios: Sample = copied.0.iter().map(|rate| rate / lower).collect();
        report.row(name, &copied, &alone);
        report.row("migrating: rate / the lower of these two", &ratios, "-");
    } else {
        report.row(name, &copied, "-");
    }
    let small = format!("{small_peak}: for {} GB", number(small_bytes / 1e9));
    report.row("migrating 2 GB: peak memory of the command (RSS), MiB", &large_peak, &small);
}

/// Writes at least so many bytes of values, and returns how many.
fn fill(side: &Side, topic: &str, bytes_min: f64, options: &Options) -> f64 {
    let mut bytes = 0.0;
    while bytes < bytes_min {
        bytes += load::flood(side, topic, options.time(200))[0];
    }
    bytes
}

/// Copies one topic to a new broker. Returns the seconds of the whole command, and its peak memory in bytes.
fn migrate(source: &Side, topic: &str) -> (f64, u64) {
    let target = Broker::start_default();
    let mut command = Command::new(broker::built("ottla"));
    command.args(["-b", &target.bootstrap(), "migrate", "--from", &source.address.to_string(), "-t", topic]);
    sync_disk();
    let began = Instant::now();
    let mut child = command.stdout(Stdio::null()).spawn().expect("ottla starts");
    let mut peak = 0;
    let status = wait_until(COPY_MAX, "the end of the copy", || {
        peak = process::rss_peak_bytes_if_alive(child.id()).unwrap_or(peak);
        child.try_wait().expect("a child of this process")
    });
    assert!(status.success(), "ottla migrate ended with {status}");
    (began.elapsed().as_secs_f64(), peak)
}
