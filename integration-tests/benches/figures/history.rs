//! What the history of the last hour costs, against the same broker without one.
//!
//! `history` compares a broker with one that has `ottla.history.bytes.max=0`. Both get the same requests in
//! alternation, in turns of five seconds, with ready batches of one record of 100 bytes; a request has one
//! batch for each partition. For the memory, each partition gets a record every five seconds, for a minute.
//! The history grows for an hour; a unit test of the broker simulates that hour, and checks that 10,000 busy
//! partitions fit into 32 MiB.

use std::time::{Duration, Instant};

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, process};

use crate::Options;
use crate::batches::Flood;
use crate::process::mib;
use crate::report::{Report, count, number};
use crate::sample::Sample;
use crate::scale::{PATIENCE, round};
use crate::turns::sync_disk;

const VALUE: [u8; 100] = [b'x'; 100];
const TOPIC_PARTITIONS: i32 = 1_000;
/// Of the history.
const INTERVAL: Duration = Duration::from_secs(5);

pub fn figures(options: &Options, report: &mut Report) {
    cpu(options, report);
    memory(options, report);
}

/// With the history, and without.
fn brokers() -> [Broker; 2] {
    let with = || BrokerOptions::default().ready_max(PATIENCE);
    [with().start(), with().set("ottla.history.bytes.max", 0).start()]
}

fn cpu(options: &Options, report: &mut Report) {
    let brokers = brokers();
    let (topic, partitions) = ("many", TOPIC_PARTITIONS);
    let flood = Flood { topic, partitions, request_partitions: 1_000, batch_records: 1, value: &VALUE };
    // The difference is far smaller than that between two turns. So both brokers get the same requests at the same time.
    let turn = |length| {
        sync_disk();
        let cpu_s = || brokers.each_ref().map(|broker| process::cpu_s(broker.pid()));
        let before = cpu_s();
        flood.run_on_both(brokers.each_ref().map(|broker| Connection::open(broker.address())), length);
        let after = cpu_s();
        100.0 * (after[0] - before[0]) / (after[1] - before[1])
    };
    for broker in &brokers {
        Connection::open(broker.address()).create_topic(topic, partitions, &[]);
    }
    turn(options.time(2_000));
    let percent: Sample = (0..options.turns()).map(|_| turn(options.time(5_000))).collect();
    let name = "batches of 1 record to 1,000 partitions: broker CPU with the history, % of that without";
    report.row(name, &percent, "without the history: 100");
}

fn memory(options: &Options, report: &mut Report) {
    let (brokers, topic_count) = (brokers(), options.scaled(10));
    let topics = brokers.each_ref().map(|broker| {
        let mut connection = Connection::open(broker.address());
        let create =
            |index| (connection.create_topic(&format!("t{index}"), TOPIC_PARTITIONS, &[]), TOPIC_PARTITIONS);
        (0..topic_count).map(create).collect::<Vec<_>>()
    });
    for _ in 0..options.scaled(12) {
        let began = Instant::now();
        for (broker, topics) in brokers.iter().zip(&topics) {
            round(broker, topics);
        }
        let_pass(INTERVAL.saturating_sub(began.elapsed()));
    }
    let [with, without] = brokers.each_ref().map(|broker| mib(process::rss_bytes(broker.pid())));
    let metrics = brokers[0].metrics();
    let used = metrics.lines().find_map(|line| line.strip_prefix("ottla_budget_used{budget=\"history\"} "));
    let used = mib(used.expect("the history has a budget").parse().expect("a number"));
    let name =
        format!("{} active partitions", count(topic_count * u64::from(TOPIC_PARTITIONS.unsigned_abs())));
    report.row(&format!("{name}: the history after a minute, MiB"), &Sample::once(used), "");
    let without = format!("without the history: {}", number(without));
    report.row(&format!("{name}: memory (RSS), MiB"), &Sample::once(with), &without);
    for mut broker in brokers {
        broker.kill();
        options.kept.remove_last(broker);
    }
}
