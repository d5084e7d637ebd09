//! A switch from a real Kafka. It takes seconds to start, so that one test has all that is checked with it.

use std::collections::BTreeMap;
use std::process::Stdio;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::{ClusterAddress, command};
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, clients, wait_until, work_directory};
use rdkafka::producer::{BaseProducer, BaseRecord};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::logs::{Log, assert_same, committed, logs};
use super::writers::{Writer, await_sent};
use super::{
    AUTHORIZER, Report, Running, SMALL, SUPER_USER, WAIT_MAX, broker, column, ottla, parse, positions,
    produce, topic_names, words,
};
use crate::rd::config_at;

const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const KAFKA_SETTINGS: [(&str, &str); 7] = [
    AUTHORIZER,
    SUPER_USER,
    ("log.retention.hours", "-1"),
    ("log.cleaner.backoff.ms", "200"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("log.initial.task.delay.ms", "0"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
];
/// The topics that do not change while the application runs.
const QUIET: [&str; 4] = ["compacted", "emptied", "trimmed", "unused"];
/// Records of this time are gone at once where Ottla's default of retention applies.
const LONG_AGO_MS: i64 = 1_500_000_000_000;

/// Writes the numbers from `first` on, for each key.
fn feed(at: &impl ClusterAddress, first: u64) -> Writer {
    let settings = [("enable.idempotence", "true"), ("linger.ms", "20")];
    let producer: BaseProducer = config_at(&at.addresses(), &settings).create().expect("settings");
    Writer::start(first, move |number| {
        for key in KEYS {
            let value = number.to_string();
            producer.send(BaseRecord::to("input").key(key).payload(&value)).expect("room in the queue");
        }
        await_sent(&producer);
    })
}

/// An instance of Kafka Streams without local state.
fn application(at: &impl ClusterAddress) -> (Program, TempDir) {
    let state = tempfile::tempdir_in(work_directory()).expect("a directory");
    let mut command = clients::java("Counting");
    command.args([&at.addresses(), "input", "output"]).arg(state.path());
    command.args(["repartition=true", "repartition.purge.interval.ms=1000", "commit.interval.ms=500"]);
    (Program::start(&mut command), state)
}

/// Reads the committed output from its beginning, where each key has to have 0, 1, 2 and so on.
struct Output {
    consumer: Program,
    next: BTreeMap<String, u64>,
}

impl Output {
    fn read(at: &impl ClusterAddress) -> Self {
        let mut command = command(at, &words("consume output --from beginning --follow --output json"));
        let next = KEYS.iter().map(|key| ((*key).to_owned(), 0)).collect();
        Self { consumer: Program::start(command.stderr(Stdio::inherit())), next }
    }

    fn await_count(&mut self, count: u64) {
        wait_until(WAIT_MAX, &format!("{count} records of each key"), || {
            for record in self.consumer.lines.try_iter().map(parse) {
                let next = self.next.get_mut(record["key"].as_str().expect("a key")).expect("a known key");
                assert_eq!(record["value"], next.to_string(), "{record}");
                *next += 1;
            }
            self.next.values().all(|next| *next >= count).then_some(())
        });
    }

    /// Waits for a few more transactions.
    fn await_more(&mut self) {
        for _ in 0..3 {
            self.await_count(self.next.values().max().expect("keys") + 1);
        }
    }
}

/// Makes the quiet topics, users, rights, quotas and groups.
fn furnish(kafka: &Kafka) {
    let at = &kafka.address().to_string();
    ottla(at, "topic create emptied unused --partitions 1");
    ottla(
        at,
        "topic create trimmed --partitions 2 --config remote.copy.lag.ms=1000 --config internal.segment.bytes=1048576",
    );
    for (partition, compression) in ["zstd", "gzip"].iter().enumerate() {
        let options = format!(
            "--partition {partition} --compression {compression} --timestamp {LONG_AGO_MS} --allow-expired"
        );
        produce(at, &format!("trimmed {options}"), &"old\n".repeat(20));
        produce(at, &format!("trimmed {options}"), &"newer\n".repeat(20));
    }
    ottla(at, "topic purge trimmed --partitions 1 --before 25 --yes");
    produce(at, "emptied", "1\n2\n3\n");
    ottla(at, "topic purge emptied --yes");

    // Batches are a minute apart, so that each begins a segment. The cleaner leaves the last one alone.
    let settings =
        [("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
    let mut connection = Connection::open(kafka.address());
    let topic = connection.create_topic("compacted", 1, &settings);
    for (minute, keys) in (0..).zip(["aa", "bab", "cc", "cad", "e"]) {
        let pairs: Vec<_> = keys.as_bytes().chunks(1).map(|key| (Some(key), &b"value"[..])).collect();
        let batch = Batch::of_keyed(&pairs, LONG_AGO_MS + minute * 60_000).encode();
        wait_until(WAIT_MAX, "a leader", || {
            (connection.produce(&topic, &batch, 9).error_code == 0).then_some(())
        });
    }

    let password = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&password, "secret").expect("a file");
    ottla(at, &format!("user create alice --new-password-file {}", password.path().display()));
    ottla(at, "acl add alice --allow read --topic trim* --group readers");
    ottla(at, "acl add bob --deny write --topic input --host 10.0.0.7");
    ottla(at, "quota set alice --produce 10MiB");
    ottla(at, "quota set --default-user --client-id backup --fetch 1MiB");
    ottla(at, "group reset readers --topic trimmed --to 30");
    ottla(at, "group reset workers --share --topic trimmed --to 33");

    let is_compacted = || column(&committed(at, "compacted"), "offset") == [4, 7, 8, 9, 10];
    wait_until(WAIT_MAX, "Kafka's cleaner", || is_compacted().then_some(()));
}

/// Rights, quotas, and the positions of the groups without members.
fn belongings(at: &impl ClusterAddress) -> Vec<Vec<Value>> {
    let sorted = |line| {
        let mut rows = ottla(at, line);
        rows.sort_by_key(Value::to_string);
        rows
    };
    vec![sorted("acl list"), sorted("quota list"), positions(at, "readers"), positions(at, "workers")]
}

/// All that is checked to stay as it is on the source.
fn state(at: &impl ClusterAddress) -> (Vec<Vec<Value>>, Vec<Vec<Log>>) {
    let mut rows = belongings(at);
    rows.extend([topic_names(at), column(&ottla(at, "group list"), "group")]);
    rows.extend(QUIET.map(|topic| ottla(at, &format!("config describe topic {topic}"))));
    (rows, QUIET.iter().map(|topic| logs(at, topic)).collect())
}

fn assert_all_arrived(kafka: &String, target: &Broker, report: &Report) {
    let topics = topic_names(kafka);
    assert_eq!(topics, topic_names(target));
    for ending in ["-changelog", "-repartition"] {
        assert!(topics.iter().filter_map(Value::as_str).any(|name| name.ends_with(ending)), "{topics:?}");
    }
    for topic in topics.iter().filter_map(Value::as_str) {
        assert_same(kafka, target, topic);
        for key in ["retention.ms", "cleanup.policy", "segment.ms", "message.timestamp.type"] {
            let line = format!("config describe topic {topic} {key}");
            assert_eq!(
                column(&ottla(kafka, &line), "value"),
                column(&ottla(target, &line), "value"),
                "{line}"
            );
        }
    }
    assert_eq!(ottla(target, "config describe topic trimmed retention.ms")[0]["value"], "-1");
    assert_eq!(committed(kafka, "compacted"), committed(target, "compacted"));
    assert_eq!(belongings(kafka), belongings(target));
    assert_eq!(
        json!([positions(target, "readers"), positions(target, "workers")]),
        json!([[30, 30], [33, 33]])
    );
    assert_eq!(ottla(target, "group describe workers")[0]["group_type"], "share");
    report.assert_note("alice");
    report.assert_note("internal.segment.bytes");
}

/// `ottla table` with Kafka as the source. The topic `output` was written in transactions.
fn assert_tables_are_exact(kafka: &String) {
    let lake = tempfile::tempdir_in(work_directory()).expect("a directory");
    for topic in ["input", "output"] {
        let arguments = format!("{topic} --value-type binary --to {}", lake.path().display());
        ottla(kafka, &format!("table sync {arguments} --once"));
        let records = ottla(kafka, &format!("consume {topic}")).len();
        assert_eq!(ottla(kafka, &format!("table verify {arguments}"))[0]["matched"], records);
    }
}

#[test]
fn kafka_streams_goes_on_exactly_once_and_everything_else_arrives() {
    let node = Kafka::start_briefly(&[&SMALL[..], &KAFKA_SETTINGS].concat());
    let kafka = &node.address().to_string();
    let target = broker(&[AUTHORIZER, SUPER_USER, ("log.retention.check.interval.ms", "100")]);
    ottla(kafka, "topic create input output --partitions 3");
    let streams = application(kafka);
    furnish(&node);
    let input = feed(kafka, 0);
    let mut output = Output::read(kafka);
    output.await_more();
    let before = state(kafka);

    let mut follower = Running::start(kafka, &target, "--follow");
    follower.await_progress("the first round", |row| row["stage"] == "following");
    output.await_more();
    // Almost always, the application dies with a transaction open, which Kafka aborts after ten seconds.
    wait_until(WAIT_MAX, "a transaction", || ottla(kafka, "transaction list --state ongoing").pop());
    drop((streams, output));
    input.await_more(10);
    let written = input.stop();
    let report = Running::start(kafka, &target, "--finish").await_success();
    follower.await_success();

    assert_all_arrived(kafka, &target, &report);
    assert_eq!(before, state(kafka), "the source is only read");
    assert_tables_are_exact(kafka);
    drop(node);

    let _streams = application(&target);
    let input = feed(&target, written);
    let mut output = Output::read(&target);
    output.await_count(written + 20);
    output.await_count(input.stop());
}
