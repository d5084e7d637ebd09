//! Small writes to many partitions, with Java's producer, which puts many partitions into one request.

use crate::Options;
use crate::load::RECORD_BYTES;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::Pair;

const TOPIC: &str = "many";

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options), Loads::java());
    pair.create_topic(TOPIC, if options.quick { 100 } else { 1_000 });
    pair.warm(15_000, |side, length| java.run::<2>("flood", side, TOPIC, length));
    pair.warm(3_000, |side, length| java.run::<1>("round", side, TOPIC, length));

    let [round] = pair.measure(1_000, |side, length| java.run("round", side, TOPIC, length));
    report.beside_kafka("Java, 1,000 partitions: one record to each, ms", round, Better::Lower);
    let [rate] = pair.measure(2_000, |side, length| {
        let [bytes, seconds] = java.run("flood", side, TOPIC, length);
        [bytes / RECORD_BYTES as f64 / seconds]
    });
    report.beside_kafka("Java, 1,000 partitions: records/s", rate, Better::Higher);
}
