//! Very many partitions on one broker, and the same for another build.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::{Topic, produce_request};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, process, wait_until};
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceResponse};

use crate::Options;
use crate::load::now_ms;
use crate::process::mib;
use crate::report::{Better, Report, count};
use crate::sample::Sample;
use crate::turns::sync_disk;

const TOPIC_PARTITIONS: u64 = 1_000;
pub const PATIENCE: Duration = Duration::from_secs(600);

pub fn figures(options: &Options, report: &mut Report) {
    let name = |what: &str| format!("{} partitions: {what}", count(options.partitions));
    let mut own = HashMap::new();
    for broker in options.builds() {
        let stopped = measure(broker, options.partitions, |what, figure| {
            let (name, figure) = (name(what), Sample::once(figure));
            if let Some(own) = own.get(&name) {
                report.beside_baseline(&name, own, &figure, Better::Lower);
            } else {
                report.row(&name, &figure, "-");
                own.insert(name, figure);
            }
        });
        // Removing its files can take minutes.
        options.kept.remove_last(stopped);
    }
}

fn measure(broker: BrokerOptions, partitions: u64, mut tell: impl FnMut(&str, f64)) -> Broker {
    sync_disk();
    let mut broker = broker.ready_max(PATIENCE).start();
    let mut connection = Connection::open(broker.address());
    let create = |first: u64| {
        let count = i32::try_from(TOPIC_PARTITIONS.min(partitions - first)).expect("a small count");
        (connection.create_topic(&format!("from-{first}"), count, &[]), count)
    };
    let topics: Vec<_> = (0..partitions).step_by(TOPIC_PARTITIONS as usize).map(create).collect();
    tell("the first record to each, s", round(&broker, &topics));
    tell("one more record to each, s", round(&broker, &topics));
    tell("memory (RSS), MiB", mib(process::rss_bytes(broker.pid())));

    broker.kill();
    let began = Instant::now();
    broker.start();
    // An answer to Metadata does not prove that the partitions are open.
    round(&broker, &topics.iter().map(|(topic, _)| (topic.clone(), 1)).collect::<Vec<_>>());
    tell("start after `kill -9`, until each topic has taken a write, s", began.elapsed().as_secs_f64());

    round(&broker, &topics);
    let began = Instant::now();
    broker.signal(rustix::process::Signal::TERM);
    assert!(broker.wait_for_end(PATIENCE).success(), "the broker stops cleanly");
    tell("clean stop after a record to each, s", began.elapsed().as_secs_f64());
    broker
}

/// Writes a record of 100 bytes with acks=all to this many partitions of each topic, one request after the other.
/// Returns the seconds that were spent waiting for the broker.
pub fn round(broker: &Broker, topics: &[(Topic, i32)]) -> f64 {
    let mut connection = Connection::open(broker.address());
    let batch = Batch::of(&[&[b'x'; 100]], now_ms()).encode();
    let mut waited = Duration::ZERO;
    for (topic, count) in topics {
        let mut request = produce_request(topic, &batch, -1, 9);
        let first = request.topic_data[0].partition_data.remove(0);
        let mut left: Vec<i32> = (0..*count).collect();
        wait_until(PATIENCE, "every partition to take a write", || {
            let data = left.iter().map(|&index| PartitionProduceData { index, ..first.clone() });
            request.topic_data[0].partition_data = data.collect();
            let correlation = connection.send_typed(&request, 9);
            let began = Instant::now();
            connection.stream().peek(&mut [0]).expect("a reply");
            waited += began.elapsed();
            let reply: ProduceResponse = connection.reply_to(correlation, 9);
            let refused = reply.responses[0].partition_responses.iter().filter(|one| one.error_code != 0);
            left = refused.map(|one| one.index).collect();
            left.is_empty().then_some(())
        });
    }
    waited.as_secs_f64()
}
