//! How long the others pause when one of 200 members joins a consumer group, and how fast a share group works off a queue.
//!
//! `groups` sets both brokers to a heartbeat interval of 500 ms and to assignment without delay. The share
//! consumers accept a backlog of records of 200 bytes in 4 partitions. The group of 200 uses franz-go and the
//! consumer protocol on 400 partitions. For the gap, each partition gets a record every 100 ms, so a gap of
//! 100 ms means no pause; partitions that move are left out.

use std::time::Duration;

use ottla_integration_tests::{Broker, groups};

use crate::Options;
use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};

/// Two for each member of `joins.go`.
const CROWD_PARTITIONS: i32 = 400;
const QUEUE_PARTITIONS: i32 = 4;
/// The records in each partition of the queue.
const QUEUE_RECORDS: u64 = 400_000;

pub fn figures(options: &Options, report: &mut Report) {
    let mut pair = Pair::beside(options, Broker::start_with(&groups::PROMPT));
    // Its groups would keep it busy.
    pair.shares_kafka = false;
    queue(options, &pair, report);
    joins(&pair, report);
}

fn queue(options: &Options, pair: &Pair<'_>, report: &mut Report) {
    let (mut java, records) = (Loads::java(), options.scaled(QUEUE_RECORDS));
    pair.create_topic("queue", QUEUE_PARTITIONS);
    pair.warm(0, |side, length| java.run::<0>(&format!("fill {records}"), side, "queue", length));
    let mut work = |side: &Side, length| java.run(&format!("queue 8 {records}"), side, "queue", length);
    pair.warm(8_000, &mut work);
    let [rate] = pair.measure(1_000, work);
    report.beside_kafka("a queue with 8 share consumers, acknowledged records/s", &rate, Better::Higher);
}

fn joins(pair: &Pair<'_>, report: &mut Report) {
    let mut franz = Loads::joins();
    pair.create_topic("crowd", CROWD_PARTITIONS);
    let mut join = |side: &Side, length| {
        let [] = franz.run("gather", side, "crowd", Duration::ZERO);
        franz.run("pause", side, "crowd", length)
    };
    pair.warm(5_000, &mut join);
    let [pause] = pair.measure(1_000, join);
    let name = "a consumer joins a group of 200: longest gap between the others' records, ms";
    report.beside_kafka(name, &pause, Better::Lower);
}
