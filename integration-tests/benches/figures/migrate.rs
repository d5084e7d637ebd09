//! `ottla migrate` from Kafka, beside reading that Kafka and writing the target with ordinary clients.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, broker, process, wait_until};

use crate::loads::Loads;
use crate::process::mib;
use crate::report::{Report, number};
use crate::turns::{Pair, Side, sync_disk};
use crate::{Options, load, median};

/// As many as a copy works on at a time, so that its memory is at its largest.
const PARTITIONS: i32 = 8;
const LARGE_BYTES: u64 = 2_000_000_000;
const SMALL_BYTES: u64 = 500_000_000;
const TURNS: usize = 3;
const COPY_MAX: Duration = Duration::from_secs(600);

pub fn figures(options: &Options, report: &mut Report) {
    let pair = Pair::single(options);
    let source = pair.kafka();
    let [small_bytes, large_bytes] =
        [("small", SMALL_BYTES), ("large", LARGE_BYTES)].map(|(topic, bytes)| {
            Connection::open(source.address).create_replicated_topic(topic, PARTITIONS, 1, &[]);
            fill(source, topic, options.scaled(bytes) as f64, options)
        });

    let mut java = Loads::java();
    let mut read = |ms| source.cost(|| java.run("read", source, "large", options.time(ms)))[0];
    // Warms both JVMs.
    read(8_000);
    let read = median((0..TURNS).map(|_| read(1_000)).collect());
    drop(java);

    Connection::open(pair.ottla().address).create_replicated_topic("written", PARTITIONS, 1, &[]);
    let (mut written, mut copied, mut large_peak) = (Vec::new(), Vec::new(), 0);
    for _ in 0..if options.quick { 1 } else { TURNS } {
        sync_disk();
        written.push(pair.ottla().cost(|| load::flood(pair.ottla(), "written", options.time(2_000)))[0]);
        let (seconds, peak) = migrate(source, "large");
        copied.push(large_bytes / 1e6 / seconds);
        large_peak = large_peak.max(peak);
    }
    let (written, copied) = (median(written), median(copied));
    let (_, small_peak) = migrate(source, "small");

    let alone = format!("{}: reading Kafka; {}: writing Ottla", number(read), number(written));
    report.row("migrating 2 GB from Kafka, MB/s", &[&number(copied), &alone]);
    let ratio = number(copied / read.min(written));
    report.row("migrating: rate / the lower of these two", &[&ratio, "0.80: the aim"]);
    let small = format!("{}: for {} GB", number(mib(small_peak)), number(small_bytes / 1e9));
    report.row("migrating 2 GB: peak memory of the command (RSS), MiB", &[&number(mib(large_peak)), &small]);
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
