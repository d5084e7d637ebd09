//! A standby: how far it is behind a source under load, and how long its promotion takes.
//!
//! `standby` mirrors 8 partitions from one Ottla to another. It first finds the source's top rate with
//! librdkafka and no mirror, and then writes at half of that. Every 100 ms it reads the source's end offsets,
//! and takes the time until the standby has reached them. Then it times the whole command
//! `ottla migrate --promote` for 1,000 partitions with a record each. Both brokers, the mirror and the load
//! share the machine.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ottla_client_sdk::{Client, Isolation, Position, TopicPartition};
use ottla_integration_tests::cli::{Mirror, rows, said, said_with};
use ottla_integration_tests::{Broker, sdk, wait_until};

use crate::Options;
use crate::load::{self, PATIENCE};
use crate::report::Report;
use crate::sample::Sample;
use crate::turns::{Side, sync_disk};

const PARTITIONS: i32 = 8;
const PROMOTED_PARTITIONS: u64 = 1000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn figures(options: &Options, report: &mut Report) {
    let turns: Vec<_> = (0..options.turns()).map(|_| follow(options)).collect();
    let [top, written, median, worst] = Sample::columns(&turns);
    report.row(
        "standby: the source's rate while it is mirrored, MB/s",
        &written,
        &format!("{top}: its top rate alone"),
    );
    report.row("standby: behind by, median, ms", &median, &format!("{worst}: the most"));
    let seconds: Sample =
        (0..options.turns()).map(|_| promote(options.scaled(PROMOTED_PARTITIONS))).collect();
    report.row("standby: promoting 1,000 partitions, s", &seconds, "-");
}

/// The top rate, the rate that was written, and the median and the highest delay.
fn follow(options: &Options) -> [f64; 4] {
    let (source, standby) = (Broker::start_default(), Broker::start_default());
    let side = Side::of(&source);
    let [alone, mirrored] = ["alone", "mirrored"].map(|name| side.topic(name));
    said(&source, &["topic", "create", &alone, &mirrored, "--partitions", &PARTITIONS.to_string()]);
    let [bytes, seconds] = load::flood(&side, "alone", options.time(3000));
    let top = bytes / seconds;
    let _mirror = Mirror::start(&source, &standby, &["--topic", &mirrored]);
    wait_until(PATIENCE, "the copy", || (!rows(&standby, &["topic", "list"]).is_empty()).then_some(()));
    sync_disk();
    let length = options.time(10_000);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| load::paced(&side, "mirrored", length, top / 2.0));
        let delays = sdk::run(delays_ms([&source, &standby], &mirrored, length));
        let [bytes, seconds] = writer.join().expect("the load");
        [top / 1e6, bytes / seconds / 1e6, delays.median(), delays.0.iter().copied().fold(0.0, f64::max)]
    })
}

/// For ends of the source that are read during this time, how long the standby takes to reach them.
async fn delays_ms([source, standby]: [&Broker; 2], topic: &str, length: Duration) -> Sample {
    let (source, standby) = (sdk::client(&source.bootstrap()).await, sdk::client(&standby.bootstrap()).await);
    // Only leaders that a client knows already are asked for their ends.
    for client in [&source, &standby] {
        client.topic(topic).await.expect("the topic");
    }
    let wanted: Vec<_> =
        (0..PARTITIONS).map(|index| (TopicPartition::new(topic, index), Position::End)).collect();
    let ends = async |client: &Client| {
        let found =
            ottla_client_sdk::internals::find_offsets_once(client, &wanted, Isolation::Uncommitted).await;
        found
            .into_iter()
            .map(|(place, found)| Some((place, found.ok()?.offset)))
            .collect::<Option<std::collections::BTreeMap<_, _>>>()
    };
    let (began, mut sampled) = (Instant::now(), Instant::now());
    let (mut waiting, mut delays) = (VecDeque::new(), Vec::new());
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    while began.elapsed() < length || !waiting.is_empty() {
        assert!(began.elapsed() < length + PATIENCE, "the standby does not catch up");
        polls.tick().await;
        if began.elapsed() < length && sampled.elapsed() >= SAMPLE_INTERVAL {
            sampled = Instant::now();
            waiting.extend(ends(&source).await.map(|ends| (sampled, ends)));
        }
        let Some(reached) = ends(&standby).await else { continue };
        while let Some((at, _)) =
            waiting.pop_front_if(|(_, ends)| ends.iter().all(|(place, end)| reached[place] >= *end))
        {
            delays.push(at.elapsed().as_secs_f64() * 1e3);
        }
    }
    delays.into_iter().collect()
}

/// The seconds of the whole command.
fn promote(partitions: u64) -> f64 {
    let (mut source, standby) = (Broker::start_default(), Broker::start_default());
    said(&source, &["topic", "create", "t", "--partitions", &partitions.to_string()]);
    let records: String =
        (0..partitions).map(|index| format!("{{\"partition\":{index},\"value\":\"v\"}}\n")).collect();
    said_with(&source, &["produce", "t", "--json"], records.as_bytes());
    let _mirror = Mirror::start(&source, &standby, &[]);
    wait_until(PATIENCE, "a complete round", || {
        let output = ottla_integration_tests::cli::run(&standby, &["migrate", "--promote", "--dry-run"]);
        String::from_utf8_lossy(&output.stdout).contains(" old: ").then_some(())
    });
    source.kill();
    sync_disk();
    let began = Instant::now();
    said(&standby, &["migrate", "--promote", "--yes"]);
    began.elapsed().as_secs_f64()
}
