//! Writes with three replicas.
//!
//! `cluster-cost` writes with Java's producer.

use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::sample::Sample;
use crate::turns::{Pair, Role, sync_disk};
use crate::{Options, load, mb_s};

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::clusters(options, &[Role::Baseline]), Loads::java());
    pair.create_topic("few", 6);
    pair.create_topic("many", 200);
    // Three compilers share the machine, so the warming is long.
    pair.warm(23_000, |side, length| java.run::<2>("flood", side, "many", length));
    let [written] = pair.measure(1_500, |side, length| [mb_s(java.run("flood", side, "many", length))]);
    report.beside_kafka("writing to 200 partitions with 3 replicas, MB/s", &written, Better::Higher);
    if options.tune {
        return;
    }
    let turn = |_| {
        sync_disk();
        pair.ottla().cost(|| load::flood(pair.ottla(), "few", options.time(700)))[1]
    };
    let cpu: Sample = (0..options.turns()).map(turn).collect();
    report.row("writing 3 replicas with librdkafka, CPU s/GB of all brokers", &cpu, "-");
}
