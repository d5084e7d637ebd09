//! `migrate` times the whole command `ottla migrate`, which copies 8 partitions from Kafka to a new Ottla.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_integration_tests::{Broker, broker, process, wait_until};

use crate::process::mib;
use crate::report::Report;
use crate::sample::Sample;
use crate::turns::{Pair, Side, sync_disk};
use crate::{Options, load};

/// As many as a copy works on at a time, so that its memory is at its largest.
const PARTITIONS: i32 = 8;
const BYTES: u64 = 2_000_000_000;
const TOPIC: &str = "copied";
const COPY_MAX: Duration = Duration::from_secs(600);

pub fn figures(options: &Options, report: &mut Report) {
    let pair = Pair::single(options, &[]);
    let source = pair.kafka();
    pair.create_topic(TOPIC, PARTITIONS);
    let mut bytes = 0.0;
    while bytes < options.scaled(BYTES) as f64 {
        bytes += load::flood(source, TOPIC, options.time(200))[0];
    }
    let turn = |_| {
        let (seconds, peak) = migrate(source, TOPIC);
        [bytes / 1e6 / seconds, mib(peak)]
    };
    let [copied, peak] = Sample::columns(&(0..options.turns()).map(turn).collect::<Vec<_>>());
    report.row("migrating 2 GB from Kafka, MB/s", &copied, "-");
    report.row("migrating 2 GB: peak memory of the command (RSS), MiB", &peak, "-");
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
