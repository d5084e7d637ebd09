//! How long records take from Java's producer to Java's consumer at a steady rate (`Steady.java`), also while a cluster is
//! restarted node by node, or has a slow disk.
//!
//! `steady` and `cluster-steady` send 3,000 records/s over 24 partitions from Java's producer (`linger.ms=1`)
//! to Java's consumer. A record's latency begins when it was due to be sent. In the rolling restart, each
//! turn restarts one node and ends two seconds after the ISRs are full again.
//!
//! `straggler` runs the steady load on three nodes, and has strace delay each sync of one node by 200 ms. It
//! measures from ten seconds after the delay begins. Kafka does not sync for a write, but strace also stops
//! that node briefly at each other system call.

use std::time::Duration;

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wait_until;
use ottla_integration_tests::wire::Connection;

use crate::Options;
use crate::load::PATIENCE;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::slow_sync::Tracer;
use crate::starvation::Waits;
use crate::turns::{Measured, Pair, Role, Side, sync_disk};

const PARTITIONS: i32 = 24;
const TOPIC: &str = "steady";
const TURN_MS: u64 = 2_000;
/// Between a node's return to the ISRs and the end of its turn.
const REST_MS: u64 = 2_000;
/// The time that a cluster gets to route around a slow node.
const SETTLE: Duration = Duration::from_secs(10);

pub fn single(options: &Options, report: &mut Report) {
    percentiles(&Pair::single(options, &[Role::SlowSync]), &mut Loads::calm_java(), 15_000, "", report);
}

pub fn cluster(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::clusters(options), Loads::calm_java());
    // Three compilers share the machine.
    percentiles(&pair, &mut java, 30_000, " with 3 replicas", report);
    if options.with_kafka {
        rolling(options, pair, &mut java, report);
    }
}

/// Each sync of one node takes 200 ms. The turns of a side follow each other, since an idle node soon counts as recovered.
pub fn straggler(options: &Options, report: &mut Report) {
    const NAME: &str = "producer to consumer while 1 of 3 nodes has a slow disk, p99, ms";
    let (pair, mut java) = (Pair::clusters(options), Loads::calm_java());
    pair.create_topic(TOPIC, PARTITIONS);
    pair.warm_further(30_000, |side, length| turn(&mut java, side, TOPIC, length));
    let mut p99s = Measured::default();
    for side in pair.sides().iter().rev() {
        sync_disk();
        let mut tracer = Tracer::attach(side.pids[2]);
        turn(&mut java, side, TOPIC, SETTLE);
        if tracer.as_mut().is_none_or(Tracer::has_ended) {
            return report.row(NAME, &"-", "skipped: needs strace, and the permission to trace");
        }
        for _ in 0..options.turns() {
            let before = Waits::of(&pair.kafka_nodes);
            let [_, p99, _] = turn(&mut java, side, TOPIC, options.time(TURN_MS));
            p99s.add(side.role, p99, Waits::of(&pair.kafka_nodes).threads_since(&before));
        }
    }
    report.beside_kafka(NAME, &p99s, Better::Lower);
}

/// The median, the 99th percentile and the maximum of the records' milliseconds, in a turn of this length.
fn turn(java: &mut Loads, side: &Side, topic: &str, length: Duration) -> [f64; 3] {
    during(java, side, topic, || let_pass(length))
}

fn during(java: &mut Loads, side: &Side, topic: &str, work: impl FnOnce()) -> [f64; 3] {
    let [] = java.run("steady-begin 3000", side, topic, Duration::ZERO);
    work();
    java.run("steady-end", side, topic, Duration::ZERO)
}

fn percentiles(pair: &Pair, java: &mut Loads, warm_ms: u64, replicas: &str, report: &mut Report) {
    pair.create_topic(TOPIC, PARTITIONS);
    pair.warm_further(warm_ms, |side, length| turn(java, side, TOPIC, length));
    let [p50, p99] = pair.measure(TURN_MS, |side, length| {
        let [p50, p99, _] = turn(java, side, TOPIC, length);
        [p50, p99]
    });
    for (name, figures) in [("p50", p50), ("p99", p99)] {
        let name = format!("producer to consumer at a steady rate{replicas}, {name}, ms");
        report.beside_kafka(&name, &figures, Better::Lower);
    }
}

/// Each turn restarts the next node.
fn rolling(options: &Options, mut pair: Pair, java: &mut Loads, report: &mut Report) {
    // The restarts leave it cold.
    pair.shares_kafka = false;
    pair.clusters.truncate(1);
    let (mut p99s, mut longests) = (Measured::default(), Measured::default());
    // Ottla first, so that it does not share the cores with the compilers of new JVMs.
    for side in [pair.ottla().clone(), pair.kafka().clone()] {
        sync_disk();
        for index in 0..options.turns() {
            let before = Waits::of(&pair.kafka_nodes);
            let [_, p99, longest] = during(java, &side, TOPIC, || {
                if side.role == Role::Kafka {
                    pair.kafka_nodes[index].restart();
                } else {
                    let node = &mut pair.clusters[0].brokers[index];
                    node.stop();
                    node.start();
                    node.wait_ready();
                }
                await_full_isrs(&side);
                let_pass(options.time(REST_MS));
            });
            let waiting = Waits::of(&pair.kafka_nodes).threads_since(&before);
            p99s.add(side.role, p99, waiting);
            longests.add(side.role, longest, waiting);
        }
    }
    for (name, figures) in [("p99", p99s), ("longest wait", longests)] {
        let name = format!("producer to consumer while 1 of 3 nodes restarts, {name}, ms");
        report.beside_kafka(&name, &figures, Better::Lower);
    }
}

fn await_full_isrs(side: &Side) {
    let mut connection = Connection::open(side.address);
    wait_until(PATIENCE, "full ISRs", || {
        // Asking more often would be a load of its own.
        let_pass(Duration::from_millis(200));
        let partitions = connection.metadata(TOPIC).topics.remove(0).partitions;
        let full = partitions.iter().filter(|partition| partition.isr_nodes.len() == side.nodes());
        (full.count() == PARTITIONS as usize).then_some(())
    });
}
