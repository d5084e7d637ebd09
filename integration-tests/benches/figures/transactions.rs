//! Transactions beside Apache Kafka. One process of Java's client (`Commits.java`) measures both brokers in turns, so that
//! the client is equally warm for both.

use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, clients};

use crate::report::Report;
use crate::{Options, median};

const PARTITIONS: i32 = 10;
/// For Kafka's compiler.
const WARM_MS: u64 = 20_000;
const TURN_MS: u64 = 2_000;
const ROUNDS: usize = 5;

struct Load {
    what: &'static str,
    /// The beginning of a line for `Commits.java`.
    command: &'static str,
    topic: &'static str,
    decimals: usize,
}

const ONE: Load = Load { what: "commits a second, 1 producer", command: "rate 1", topic: "one", decimals: 0 };
const MANY: Load =
    Load { what: "commits a second, 50 producers", command: "rate 50", topic: "many", decimals: 0 };
const DELAY: Load = Load {
    what: "ms from the call of commit to a `read_committed` consumer, p50",
    command: "delay",
    topic: "delay",
    decimals: 2,
};
const LOADS: [Load; 3] = [ONE, MANY, DELAY];

/// Measures commits a second, and how soon a commit is read.
pub fn figures(options: &Options, report: &mut Report) {
    println!("transactions, beside Kafka");
    let (ottla, kafka) = (Broker::start_default(), Kafka::start(&[]));
    let brokers = [ottla.address(), kafka.address()];
    for address in brokers {
        for load in LOADS {
            Connection::open(address).create_topic(load.topic, PARTITIONS, &[]);
        }
    }
    let line = |load: &Load, who: usize, ms: u64| {
        format!("{} {} {} {}\n", load.command, brokers[who], load.topic, options.scaled(ms))
    };
    let mut lines = Vec::new();
    for who in [0, 1] {
        lines.extend([line(&MANY, who, WARM_MS), line(&DELAY, who, TURN_MS)]);
    }
    let warming = lines.len();
    let mut turns = Vec::new();
    for round in 0..if options.quick { 1 } else { ROUNDS } {
        for index in 0..LOADS.len() {
            turns.extend([(index, round % 2), (index, 1 - round % 2)]);
        }
    }
    lines.extend(turns.iter().map(|&(index, who)| line(&LOADS[index], who, TURN_MS)));

    let said = clients::run_java("Commits", &[], &lines.concat());
    assert_eq!(said.lines().count(), lines.len(), "{said}");
    let mut measured = LOADS.map(|_| [Vec::new(), Vec::new()]);
    for ((index, who), figure) in turns.into_iter().zip(said.lines().skip(warming)) {
        measured[index][who].push(figure.parse().expect("a number"));
    }
    report.transactions_begin();
    for (load, figures) in LOADS.iter().zip(measured) {
        report.beside_kafka(load.what, figures.map(median), load.decimals);
    }
}
