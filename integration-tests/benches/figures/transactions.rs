//! Commits a second.
//!
//! `transactions` writes one record to each of two partitions in a transaction.

use crate::Options;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::Pair;

const PARTITIONS: i32 = 10;

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options, &[]), Loads::java());
    for (name, load, topic, warm_ms) in [
        ("transactions of 50 producers, commits/s", "commits 50", "many", 15_000),
        ("transactions of 1 producer, commits/s", "commits 1", "one", 1_000),
    ] {
        pair.create_topic(topic, PARTITIONS);
        pair.warm(warm_ms, |side, length| java.run::<1>(load, side, topic, length));
        let [figures] = pair.measure(1_200, |side, length| java.run(load, side, topic, length));
        report.beside_kafka(name, &figures, Better::Higher);
    }
}
