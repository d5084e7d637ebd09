//! Writes to one log directory while another one is slow, as on a throttled volume: strace delays each write and sync
//! of the broker there.
//!
//! `slow-disk` uses strace to delay each write and sync in one of two log directories by 200 ms. The figure
//! is the mean latency of writes to the other directory, which are 20 ms apart.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use ottla_integration_tests::requests::{Topic, produce_request};
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{BrokerOptions, wait_until, work_directory};
use ottla_protocol::generated::produce::ProduceResponse;

use crate::load::{PATIENCE, one_record};
use crate::report::Report;
use crate::sample::Sample;
use crate::{Options, ms};

const DELAY: Duration = Duration::from_millis(200);
const CALLS: &str = "write,writev,pwrite64,pwritev,pwritev2,fdatasync,fsync,syncfs";
const PAUSE: Duration = Duration::from_millis(20);
const BESIDE: &str = "a write while clients write to another, slow disk, ms";
const ALONE: &str = "the same without these clients, ms";

pub fn figures(options: &Options, report: &mut Report) {
    let home = tempfile::tempdir_in(work_directory()).expect("a directory");
    // strace compares paths as text.
    let [quick, slow] = ["quick", "slow"].map(|name| home.path().canonicalize().expect("a path").join(name));
    let directories = format!("{},{}", quick.display(), slow.display());
    let broker = BrokerOptions::default().set("log.dirs", directories).start();
    // Each directory gets twice as many partitions as the broker has workers.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let count = i32::try_from(4 * cores).expect("few cores");
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("disks", count, &[]);
    for partition in 0..count {
        wait_until(PATIENCE, "a leader", || write(&mut connection, &topic, partition));
    }
    let (slow_ones, quick_ones): (Vec<i32>, Vec<i32>) =
        (0..count).partition(|partition| slow.join(format!("{}-{partition}", topic.name)).exists());

    let tracer = Tracer::attach(broker.pid(), CALLS, &tree(&slow)).and_then(|mut tracer| {
        let is_slow = wait_until(PATIENCE, "the disk to be slow", || {
            let has_ended = tracer.has_ended();
            (has_ended || write(&mut connection, &topic, slow_ones[0])? >= DELAY).then_some(!has_ended)
        });
        is_slow.then_some(tracer)
    });
    let Some(_tracer) = tracer else {
        return report.row(BESIDE, &"-", "skipped: needs strace, and the permission to trace");
    };
    let alone = means_ms(&mut connection, &topic, quick_ones[0], options.time(2_000));
    let (length, began) = (options.time(5_000), Instant::now());
    let beside = std::thread::scope(|scope| {
        for &partition in &slow_ones {
            let (mut connection, topic) = (Connection::open(broker.address()), &topic);
            scope.spawn(move || {
                while began.elapsed() < length {
                    write(&mut connection, topic, partition).expect("the write succeeds");
                }
            });
        }
        means_ms(&mut connection, &topic, quick_ones[0], length)
    });
    report.row(BESIDE, &beside, "-");
    report.row(ALONE, &alone, "-");
}

/// The mean of each third of this time.
fn means_ms(connection: &mut Connection, topic: &Topic, partition: i32, length: Duration) -> Sample {
    (0..3).map(|_| mean_ms(connection, topic, partition, length / 3)).collect()
}

/// A median would hide stalls, since each is only one sample however long it lasts.
fn mean_ms(connection: &mut Connection, topic: &Topic, partition: i32, length: Duration) -> f64 {
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < length {
        let_pass(PAUSE);
        times.push(ms(write(connection, topic, partition).expect("the write succeeds")));
    }
    times.iter().sum::<f64>() / times.len() as f64
}

/// The time until one record is acknowledged with acks=all; `None` if it is refused.
fn write(connection: &mut Connection, topic: &Topic, partition: i32) -> Option<Duration> {
    let mut request = produce_request(topic, &one_record(), -1, 9);
    request.topic_data[0].partition_data[0].index = partition;
    let began = Instant::now();
    let reply: ProduceResponse = connection.ask(&request, 9);
    (reply.responses[0].partition_responses[0].error_code == 0).then(|| began.elapsed())
}

/// Dropping it ends strace.
pub struct Tracer(Child);

impl Tracer {
    /// Delays these calls for `paths`, or for all files if there are none. `None` if strace is missing.
    pub fn attach(pid: u32, calls: &str, paths: &[PathBuf]) -> Option<Tracer> {
        let mut command = Command::new("strace");
        command.args(["-f", "-qq", "-o", "/dev/null", "-p", &pid.to_string()]);
        command.arg(format!("--trace={calls}"));
        command.arg(format!("--inject={calls}:delay_enter={}", DELAY.as_micros()));
        for path in paths {
            command.arg("-P").arg(path);
        }
        command.spawn().ok().map(Tracer)
    }

    /// It ends by itself without the permission to trace.
    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("own child").is_some()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // It may already have ended.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A path and all below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.flat_map(|entry| tree(&entry.path())).chain([path.to_owned()]).collect()
}
