//! How close a concurrent consumer comes to the rate that its limit and its handler's time allow.

use std::time::{Duration, Instant};

use ottla_client_sdk::{ConsumerRecord, Order, Record, StartAt};
use ottla_integration_tests::sdk;
use tokio::sync::mpsc;

use super::create_topic;
use crate::Options;
use crate::report::Report;
use crate::sample::Sample;

const TOPIC: &str = "keyed";
const HANDLER_TIME: Duration = Duration::from_millis(10);
const LIMIT: usize = 500;
const KEYS: u32 = 10_000;
const RECORDS: u64 = 150_000;

pub fn figures(options: &Options, report: &mut Report, bootstrap: &str) {
    let records = options.scaled(RECORDS) as usize;
    create_topic(bootstrap, TOPIC);
    sdk::run(fill(bootstrap, records));
    let ideal = HANDLER_TIME.mul_f64(records as f64 / LIMIT as f64);
    let times =
        (0..options.turns()).map(|turn| sdk::run(handle(bootstrap, &format!("turn-{turn}"), records)));
    let percent: Sample = times.map(|time| 100.0 * ideal.div_duration_f64(time)).collect();
    report.beside_clients("500 handlers of 10 ms in order by key, % of 50,000 records/s", &[percent]);
}

async fn fill(bootstrap: &str, records: usize) {
    let producer = sdk::client(bootstrap).await.producer().start().await.expect("a producer");
    for index in 0..records {
        // Keys in rotation would never have to wait for themselves.
        let key = (crc_fast::crc32_iscsi(&index.to_be_bytes()) % KEYS).to_string();
        drop(producer.send(Record::to(TOPIC).key(&key).value(&[b'x'; 100])).await.expect("queued"));
    }
    producer.close().await.expect("closed");
}

/// The time from the start of the first handler to the end of the last.
async fn handle(bootstrap: &str, group: &str, records: usize) -> Duration {
    let (sender, mut receiver) = mpsc::channel(records);
    let handler = move |record: ConsumerRecord| {
        let sender = sender.clone();
        async move {
            let began = Instant::now();
            tokio::time::sleep(HANDLER_TIME).await;
            sender.try_send((record.offset(), began)).expect("room for every record");
            Ok(())
        }
    };
    let member = sdk::client(bootstrap).await.consumer().start_at(StartAt::Beginning).group(group);
    let consumer =
        member.subscribe([TOPIC]).concurrent(LIMIT).order(Order::Key).start(handler).expect("a consumer");
    let mut handled = Vec::with_capacity(records);
    while handled.len() < records {
        handled.push(receiver.recv().await.expect("the consumer runs"));
    }
    let ended = Instant::now();
    consumer.close().await.expect("closed");
    handled.sort_unstable();
    assert!(handled.iter().map(|(offset, _)| *offset).eq(0..records as i64), "each record is handled once");
    ended - handled.iter().map(|(_, began)| *began).min().expect("there are records")
}
