//! Reads records that are not in the page cache, while a producer writes to another topic.
//!
//! `cold` fetches 2 GiB, 1 MiB at a time, after `posix_fadvise` has dropped them from the page cache. The
//! host of a virtual machine may still cache them. Meanwhile a producer writes up to 16 MB/s to another
//! topic, in batches of 64 KiB.

use std::thread;

use ottla_integration_tests::bench::page_cache::evict;
use ottla_integration_tests::wire::Connection;

use crate::report::{Better, Report};
use crate::turns::{Pair, Side, sync_disk};
use crate::{Options, batches, mb_s};

const OLD: &str = "old";
const LIVE: &str = "live";
const READERS: i32 = 4;
/// 512 MiB of each partition.
const OLD_RECORDS: u64 = 512 * 1024;

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, end) = (Pair::single(options, &[]), options.scaled(OLD_RECORDS) as i64);
    pair.create_topic(OLD, READERS);
    pair.create_topic(LIVE, 1);
    for side in pair.sides() {
        batches::fill(side.address, OLD, READERS, end);
    }
    let turn = |side: &Side| {
        let ottla = pair.brokers.iter().find(|broker| broker.address() == side.address);
        evict(ottla.map_or_else(|| pair.kafka_nodes[0].directory(), |broker| broker.directory()), OLD);
        read_beside_producer(side, end)
    };
    // Filling has warmed Kafka's writes, and this warms its reads.
    sync_disk();
    pair.warm(0, |side, _| turn(side));
    let [rate, p99] = pair.measure(0, |side, _| turn(side));
    report.beside_kafka("4 consumers reading from disk beside a producer, MB/s", &rate, Better::Higher);
    report.beside_kafka("a write while 4 consumers read from disk, p99, ms", &p99, Better::Lower);
}

/// The readers' MB/s, and the producer's 99th percentile in milliseconds.
fn read_beside_producer(side: &Side, end: i64) -> [f64; 2] {
    let read = |partition| batches::read(&mut Connection::open(side.address), OLD, partition, end);
    let before = side.disk_read_bytes();
    let ([bytes, seconds], (p99, _)) = thread::scope(|scope| {
        let readers = scope.spawn(|| batches::in_parallel(READERS, read));
        let written = batches::paced(&mut Connection::open(side.address), LIVE, || !readers.is_finished());
        (readers.join().expect("the readers succeed"), written)
    });
    let cold = (side.disk_read_bytes() - before) as f64;
    assert!(cold > 0.9 * bytes, "only {cold} of {bytes} bytes came from the disk");
    [mb_s([bytes, seconds]), p99]
}
