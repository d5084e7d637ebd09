//! Small writes to many partitions, with Java's producer, which puts many partitions into one request, and with ready batches.

use ottla_integration_tests::wire::Connection;

use crate::Options;
use crate::batches::Flood;
use crate::load::{RECORD_BYTES, VALUE};
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};

const TOPIC: &str = "many";

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options), Loads::java());
    let partitions = if options.quick { 100 } else { 1_000 };
    pair.create_topic(TOPIC, partitions);
    pair.warm(15_000, |side, length| java.run::<2>("flood", side, TOPIC, length));
    pair.warm(3_000, |side, length| java.run::<1>("round", side, TOPIC, length));

    let [round] = pair.measure(1_000, |side, length| java.run("round", side, TOPIC, length));
    report.beside_kafka("Java, 1,000 partitions: one record to each, ms", round, Better::Lower);
    let [rate] = pair.measure(2_000, |side, length| records_s(java.run("flood", side, TOPIC, length)));
    report.beside_kafka("Java, 1,000 partitions: records/s", rate, Better::Higher);
    drop(java);

    // Requests of about 1 MB, as Java's: with its full batches, and with the thinnest.
    for (what, batch_records, request_partitions) in [("15 records", 15, 50), ("1 record", 1, 1_000)] {
        let flood = Flood { topic: TOPIC, partitions, request_partitions, batch_records, value: &VALUE };
        let run = |side: &Side, length| records_s(flood.run(Connection::open(side.address), length));
        pair.warm(3_000, run);
        let [rate] = pair.measure(1_500, run);
        let name = format!("ready batches of {what}, 1,000 partitions: records/s");
        report.beside_kafka(&name, rate, Better::Higher);
    }
}

fn records_s([bytes, seconds]: [f64; 2]) -> [f64; 1] {
    [bytes / RECORD_BYTES as f64 / seconds]
}
