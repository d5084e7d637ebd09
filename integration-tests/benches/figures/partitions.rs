//! Small writes to many partitions, with Java's producer, which puts many partitions into one request, and with ready batches.
//!
//! `partitions` writes with Java's producer and with ready batches. "One record to each" is one flush of 200
//! bytes per partition. A request of ready batches has one record for each partition.

use ottla_integration_tests::wire::Connection;

use crate::Options;
use crate::batches::Flood;
use crate::load::{RECORD_BYTES, VALUE};
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Measured, Pair, Role, Side};

const TOPIC: &str = "many";

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options, &[Role::Baseline]), Loads::java());
    let partitions = if options.quick { 100 } else { 1_000 };
    pair.create_topic(TOPIC, partitions);
    pair.warm(15_000, |side, length| java.run::<2>("flood", side, TOPIC, length));
    pair.warm(3_000, |side, length| java.run::<1>("round", side, TOPIC, length));

    let [round] = pair.measure(1_000, |side, length| java.run("round", side, TOPIC, length));
    report.beside_kafka("one record to each of 1,000 partitions with Java, ms", &round, Better::Lower);
    let flood = pair.measure(2_000, |side, length| cost(side, || java.run("flood", side, TOPIC, length)));
    rows(report, "writing to 1,000 partitions with Java", &flood);
    drop(java);

    // Requests of about 1 MB, as Java's, but with the smallest batches.
    let flood =
        Flood { topic: TOPIC, partitions, request_partitions: 1_000, batch_records: 1, value: &VALUE };
    let run = |side: &Side, length| cost(side, || flood.run(Connection::open(side.address), length));
    pair.warm(3_000, run);
    rows(report, "writing batches of 1 record to 1,000 partitions", &pair.measure(1_500, run));
}

/// Records a second, and the broker's seconds of CPU per GB.
fn cost(side: &Side, load: impl FnOnce() -> [f64; 2]) -> [f64; 2] {
    let [mb_s, cpu] = side.cost(load);
    [mb_s * 1e6 / RECORD_BYTES as f64, cpu]
}

fn rows(report: &mut Report, load: &str, [rate, cpu]: &[Measured; 2]) {
    report.beside_kafka(&format!("{load}, records/s"), rate, Better::Higher);
    report.beside_kafka(&format!("{load}, broker CPU, s/GB"), cpu, Better::Lower);
}
