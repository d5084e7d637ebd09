//! How long records take from Java's producer to Java's consumer at a steady rate (`Steady.java`), also while a cluster is
//! restarted node by node.

use std::time::Duration;

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wait_until;
use ottla_integration_tests::wire::Connection;

use crate::Options;
use crate::load::PATIENCE;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Pair, Side, sync_disk};

pub const PARTITIONS: i32 = 24;
const TOPIC: &str = "steady";
const TURN_MS: u64 = 5_000;
/// Between a node's return to the ISRs and the stop of the next one.
const REST_MS: u64 = 3_000;

pub fn single(options: &Options, report: &mut Report) {
    percentiles(&Pair::single(options), &mut Loads::calm_java(), 15_000, "1 node", report);
}

pub fn cluster(options: &Options, report: &mut Report) {
    let (mut pair, mut java) = (Pair::clusters(options), Loads::calm_java());
    // Three compilers share the machine.
    percentiles(&pair, &mut java, 30_000, "3 replicas", report);

    let sides = [pair.ottla().clone(), pair.kafka().clone()];
    let (ottla, kafka) = &mut pair.processes;
    let own = rolling(options, &mut java, &sides[0], |index| {
        let node = &mut ottla.brokers[index];
        node.stop();
        node.start();
        node.wait_ready();
    });
    let kafkas = rolling(options, &mut java, &sides[1], |index| kafka[index].restart());
    for (figure, name) in [(1, "p99"), (2, "longest wait")] {
        let name = format!("steady, rolling restart of 3 nodes: {name}, ms");
        report.beside_kafka(&name, [own[figure], kafkas[figure]], Better::Lower);
    }
}

/// The median, the 99th percentile and the maximum of the records' milliseconds, in a turn of this length.
pub fn turn(java: &mut Loads, side: &Side, topic: &str, length: Duration) -> [f64; 3] {
    during(java, side, topic, || let_pass(length))
}

fn during(java: &mut Loads, side: &Side, topic: &str, work: impl FnOnce()) -> [f64; 3] {
    let [] = java.run("steady-begin", side, topic, Duration::ZERO);
    work();
    java.run("steady-end", side, topic, Duration::ZERO)
}

fn percentiles<P>(pair: &Pair<P>, java: &mut Loads, warm_ms: u64, nodes: &str, report: &mut Report) {
    pair.create_topic(TOPIC, PARTITIONS);
    pair.warm(warm_ms, |side, length| turn(java, side, TOPIC, length));
    let [p50, p99, _] = pair.measure(TURN_MS, |side, length| turn(java, side, TOPIC, length));
    for (name, figures) in [("p50", p50), ("p99", p99)] {
        let name = format!("steady, {nodes}: producer to consumer, {name}, ms");
        report.beside_kafka(&name, figures, Better::Lower);
    }
}

/// The figures of [`turn`], while each node is restarted as soon as the one before it is in sync again.
fn rolling(options: &Options, java: &mut Loads, side: &Side, mut restart: impl FnMut(usize)) -> [f64; 3] {
    sync_disk();
    during(java, side, TOPIC, || {
        for index in 0..side.nodes() {
            restart(index);
            let mut connection = Connection::open(side.address);
            wait_until(PATIENCE, "full ISRs", || {
                // Asking more often would be a load of its own.
                let_pass(Duration::from_millis(200));
                let partitions = connection.metadata(TOPIC).topics.remove(0).partitions;
                let full = partitions.iter().filter(|partition| partition.isr_nodes.len() == side.nodes());
                (full.count() == PARTITIONS as usize).then_some(())
            });
            let_pass(options.time(REST_MS));
        }
    })
}
