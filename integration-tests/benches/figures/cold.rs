//! Reads records that are not in the page cache, while a producer writes to another topic.
//!
//! `cold` fetches 2 GiB, 1 MiB at a time, after `posix_fadvise` has dropped them from the page cache. The
//! host of a virtual machine may still cache them. Meanwhile a producer writes up to 16 MB/s to another
//! topic, in batches of 64 KiB. In the ceiling's turn, the readers fetch from Ottla, and the producer writes
//! to a plain loop.

use std::thread;

use ottla_integration_tests::bench::page_cache::evict;
use ottla_integration_tests::wire::Connection;

use crate::report::{Better, Report};
use crate::turns::{Pair, Side, sync_disk};
use crate::{Options, batches, ceilings, mb_s};

const OLD: &str = "old";
const LIVE: &str = "live";
const WRITE: &str = "a write while 4 consumers read from disk, p99, ms";
const READERS: i32 = 4;
/// 512 MiB of each partition.
const OLD_RECORDS: u64 = 512 * 1024;

/// Writes while its argument returns true. Returns the 99th percentile in milliseconds.
type Producer<'a> = &'a dyn Fn(&dyn Fn() -> bool) -> f64;

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, end) = (Pair::single(options, &[]), options.scaled(OLD_RECORDS) as i64);
    pair.create_topic(OLD, READERS);
    pair.create_topic(LIVE, 1);
    for side in pair.sides() {
        batches::fill(side.address, OLD, READERS, end);
    }
    let beside_readers = |side: &Side, producer: Producer<'_>| {
        let ottla = pair.brokers.iter().find(|broker| broker.address() == side.address);
        evict(ottla.map_or_else(|| pair.kafka_nodes[0].directory(), |broker| broker.directory()), OLD);
        read_beside_producer(side, end, producer)
    };
    let turn = |side: &Side| {
        beside_readers(side, &|goes_on| batches::paced(&mut Connection::open(side.address), LIVE, goes_on).0)
    };
    let ceiling = |_| beside_readers(pair.ottla(), &|goes_on| ceilings::paced_synced_p99_ms(goes_on));
    // Filling has warmed Kafka's writes, and this warms its reads.
    sync_disk();
    pair.warm(0, |side, _| turn(side));
    let [rate, p99] = pair.measure_with_ceiling(0, |side, _| turn(side), ceiling);
    report.beside_kafka("4 consumers reading from disk beside a producer, MB/s", &rate, Better::Higher);
    report.beside_kafka(WRITE, &p99, Better::Lower);
    report.beside_ceiling(WRITE, &p99, "a loop that receives, appends and syncs, beside the same consumers");
}

/// The readers' MB/s, and the producer's 99th percentile in milliseconds.
fn read_beside_producer(side: &Side, end: i64, producer: Producer<'_>) -> [f64; 2] {
    let read = |partition| batches::read(&mut Connection::open(side.address), OLD, partition, end);
    let before = side.disk_read_bytes();
    let ([bytes, seconds], p99) = thread::scope(|scope| {
        let readers = scope.spawn(|| batches::in_parallel(READERS, read));
        let written = producer(&|| !readers.is_finished());
        (readers.join().expect("the readers succeed"), written)
    });
    let cold = (side.disk_read_bytes() - before) as f64;
    assert!(cold > 0.9 * bytes, "only {cold} of {bytes} bytes came from the disk");
    [mb_s([bytes, seconds]), p99]
}
