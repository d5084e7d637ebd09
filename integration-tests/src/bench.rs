//! The loads that `make bench` and `make bench-cloud-disk` share. They do not need librdkafka.

pub mod batches;
pub mod cloud_disk;
pub mod page_cache;
pub mod volume;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use crate::program::Program;

/// The same as in `Loads.java`.
pub const RECORD_BYTES: usize = 1024;
pub static VALUE: [u8; RECORD_BYTES] = [b'x'; RECORD_BYTES];
/// The one setting of a measured cluster that is not a default.
pub const IN_SYNC: (&str, &str) = ("min.insync.replicas", "2");
/// A load that hangs fails its part, and the run goes on.
const PATIENCE: Duration = Duration::from_secs(150);

pub fn now_ms() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock after 1970");
    i64::try_from(now.as_millis()).expect("a time that fits")
}

/// Runs a load of `Loads.java` or `joins.go`, and returns its figures.
pub fn run_load<const FIGURES: usize>(
    program: &mut Program,
    load: &str,
    broker: SocketAddr,
    topic: &str,
    length: Duration,
) -> [f64; FIGURES] {
    program.write_line(&format!("{broker} {topic} {} {load}", length.as_millis()));
    let line =
        program.lines.recv_timeout(length + PATIENCE).unwrap_or_else(|_| panic!("the load {load} failed"));
    let figures: Vec<f64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    figures.try_into().unwrap_or_else(|_| panic!("the load {load} failed: {line}"))
}
