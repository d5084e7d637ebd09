//! The start after `kill -9`, with little and with much in the active segments.
//!
//! `recovery` fills 16 partitions with batches of 0.9 MB, waits for a checkpoint
//! (`log.flush.offset.checkpoint.interval.ms=500`), kills the broker and drops its segments from the page
//! cache. The time ends when each partition has acknowledged a write. Records written after the last
//! checkpoint would add to it.

use std::time::{Duration, Instant};

use ottla_integration_tests::BrokerOptions;
use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::bench::page_cache;
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;

use crate::load::{RECORD_BYTES, VALUE, now_ms};
use crate::report::{Report, count};
use crate::sample::Sample;
use crate::turns::sync_disk;
use crate::{Options, batches, ms, scale};

const TOPIC: &str = "active";
/// So many that none closes a segment.
const PARTITIONS: i32 = 16;
/// Large, so that filling is quick. Seven such batches in each partition are 100 MB.
const BATCH_RECORDS: usize = 872;
/// In place of the default of a minute, which each turn would have to wait for.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);

pub fn figures(options: &Options, report: &mut Report) {
    let sizes_mb = [100, if options.quick || options.tune { 1_000 } else { 10_000 }];
    // A whole run has no time to fill the disk twice.
    let builds = options.builds().take(if options.page.is_some() { 1 } else { 2 });
    // One after the other, so that the disk holds the records of only one.
    let builds: Vec<_> = builds.map(|broker| measure(options, broker, sizes_mb)).collect();
    for (index, mb) in sizes_mb.into_iter().enumerate() {
        let samples: Vec<_> = builds.iter().map(|sizes| sizes[index].clone()).collect();
        report.cost(&format!("start after `kill -9` with {} MB in active segments, ms", count(mb)), &samples);
    }
}

/// The milliseconds until each partition has taken a write.
fn measure(options: &Options, broker: BrokerOptions, sizes_mb: [u64; 2]) -> [Sample; 2] {
    let broker = broker.set("log.flush.offset.checkpoint.interval.ms", CHECKPOINT_INTERVAL.as_millis());
    let mut broker = broker.ready_max(scale::PATIENCE).start();
    let topics = [(Connection::open(broker.address()).create_topic(TOPIC, PARTITIONS, &[]), PARTITIONS)];
    let batch = Batch::of(&[&VALUE[..]; BATCH_RECORDS], now_ms()).encode();
    sizes_mb.map(|mb| {
        let end = (mb * 1_000_000 / RECORD_BYTES as u64) as i64 / i64::from(PARTITIONS);
        batches::fill_with(broker.address(), TOPIC, PARTITIONS, end - BATCH_RECORDS as i64, &batch);
        let turn = |_| {
            let_pass(3 * CHECKPOINT_INTERVAL);
            broker.kill();
            sync_disk();
            page_cache::evict(broker.directory(), TOPIC);
            let began = Instant::now();
            broker.start();
            scale::round(&broker, &topics);
            ms(began.elapsed())
        };
        (0..if options.tune { 1 } else { options.turns() }).map(turn).collect()
    })
}
