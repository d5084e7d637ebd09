//! Writes with three replicas.

use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::sample::Sample;
use crate::turns::{Pair, Role, sync_disk};
use crate::{Options, load};

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::clusters(options, &[Role::Baseline]), Loads::java());
    // Three compilers share the machine, so the first warming is long.
    for (topic, partitions, warm_ms) in [("few", 6, 20_000), ("many", 200, 3_000)] {
        pair.create_topic(topic, partitions);
        pair.warm(warm_ms, |side, length| java.run::<2>("flood", side, topic, length));
        let [written, _] =
            pair.measure(1_500, |side, length| side.cost(|| java.run("flood", side, topic, length)));
        let name = format!("writing to {partitions} partitions with 3 replicas, MB/s");
        report.beside_kafka(&name, &written, Better::Higher);
    }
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
