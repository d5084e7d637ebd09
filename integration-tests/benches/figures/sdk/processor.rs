//! The CPU time of an exactly-once count by key, beside Kafka Streams.

use std::cell::Cell;
use std::process::Command;

use ottla_client_sdk::{Client, Record};
use ottla_integration_tests::program::Program;
use ottla_integration_tests::sdk::{self, processor};
use ottla_integration_tests::{clients, work_directory};
use tokio::sync::Notify;

use super::work::Stopwatch;
use crate::Options;
use crate::load::PATIENCE;
use crate::report::Report;
use crate::sample::Sample;

const TOPIC: &str = "counted";
const KEYS: u32 = 10_000;
const RECORDS: u64 = 6_000_000;
/// The default of Kafka Streams.
const CACHE_BYTES: u64 = 10 << 20;

pub fn figures(options: &Options, report: &mut Report, bootstrap: &str) {
    let records = options.scaled(RECORDS);
    sdk::run(async { fill(&sdk::client(bootstrap).await, records).await });
    let turn = |turn: usize| {
        let own = sdk::run(async { count(&sdk::client(bootstrap).await, turn, records).await });
        let [plain, cached] =
            [0, CACHE_BYTES].map(|cache_bytes| streams(bootstrap, turn, records, cache_bytes));
        [(records / 2) as f64 / 1e3 / own, plain / own, cached / own]
    };
    let turns: Vec<_> = (0..options.turns()).map(turn).collect();
    let units =
        ["1,000 records per CPU second", "ratio to Kafka Streams", "ratio to Kafka Streams with its cache"];
    for (unit, sample) in units.into_iter().zip(Sample::columns(&turns)) {
        report.beside_clients(&format!("counting by key exactly once, {unit}"), &[sample]);
    }
}

async fn fill(client: &Client, records: u64) {
    processor::create_topics(client, TOPIC, 6).await;
    let producer = client.producer().start().await.expect("a producer");
    for index in 0..records {
        let key = (crc_fast::crc32_iscsi(&index.to_be_bytes()) % KEYS).to_string();
        drop(producer.send(Record::to(TOPIC).key(&key).value(&[b'x'; 100])).await.expect("queued"));
    }
    producer.close().await.expect("closed");
}

/// The CPU seconds for the second half of the records.
async fn count(client: &Client, turn: usize, records: u64) -> f64 {
    let (handled, stopwatch, done) = (Cell::new(0), Cell::new(None), Notify::new());
    let options = client.consumer().group(&format!("counting-{turn}")).subscribe([TOPIC]).processor();
    let running = options.start(async |record, state, output| {
        handled.set(handled.get() + 1);
        if handled.get() == records / 2 {
            stopwatch.set(Some(Stopwatch::start()));
        } else if handled.get() == records {
            done.notify_one();
        }
        processor::count(record, state, output)
    });
    running.expect("valid options").run_until(done.notified()).await.expect("a clean stop");
    let cost = stopwatch.take().expect("it was started").stop();
    if turn == 0 {
        assert_eq!(processor::counts(client, TOPIC).await.values().sum::<u64>(), records);
    }
    cost.cpu_seconds
}

fn streams(bootstrap: &str, turn: usize, records: u64, cache_bytes: u64) -> f64 {
    let state = tempfile::tempdir_in(work_directory()).expect("a directory");
    let mut command = Command::new("java");
    command.args(["-Xms1g", "-Xmx1g", "-cp", &clients::java_class_path(), "CountCost", bootstrap, TOPIC]);
    command
        .arg(format!("streams-{turn}-{cache_bytes}"))
        .arg(state.path())
        .args([records, cache_bytes].map(|it| it.to_string()));
    let line =
        Program::start(&mut command).lines.recv_timeout(PATIENCE).expect("Kafka Streams ends its turn");
    line.parse().expect("seconds")
}
