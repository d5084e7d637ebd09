//! Kafka Streams, Kafka Connect and copy loops in librdkafka and Java process records exactly once while brokers are killed. Each
//! writes 0, 1, 2 and so on to every partition of a topic of its own, where a reader of committed records has to find just that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use ottla_client_sdk::partition_of_key;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::s3::S3Server;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, cli, clients, groups, repeat_until, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use serde_json::Value;
use tempfile::TempDir;

use crate::rd::{TIMEOUT, config_at};
use crate::relay::{self, Ballast, Traffic};

const INPUT: &str = "input";
const OUTPUTS: [&str; 3] = ["by-streams", "by-connect", "by-librdkafka"];
const CHANGELOG: &str = "counting-last-changelog";
const PARTITIONS: i32 = 3;
const WAIT_MAX: Duration = Duration::from_secs(120);
/// A copy loop that gives no sign of life for this long is replaced.
const STALL_MAX: Duration = Duration::from_secs(20);

/// Ends the test's threads when it is dropped, also by a failure.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Reads the committed records of all outputs.
struct Reader {
    consumer: BaseConsumer,
    next: BTreeMap<(String, i32), u64>,
}

impl Reader {
    fn start(bootstrap: &str, outputs: &[&str]) -> Self {
        let settings =
            [("group.id", "unused"), ("enable.auto.commit", "false"), ("isolation.level", "read_committed")];
        let consumer: BaseConsumer = config_at(bootstrap, &settings).create().expect("settings");
        let (mut assignment, mut next) = (TopicPartitionList::new(), BTreeMap::new());
        for (topic, partition) in
            outputs.iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)))
        {
            assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("an offset");
            next.insert(((*topic).to_owned(), partition), 0);
        }
        consumer.assign(&assignment).expect("an assignment");
        Self { consumer, next }
    }

    fn read(&mut self) {
        // Errors say that a broker is gone; librdkafka goes on by itself.
        while let Some(Ok(record)) = self.consumer.poll(Duration::ZERO) {
            let place = (record.topic().to_owned(), record.partition());
            let (next, value) =
                (self.next[&place], String::from_utf8_lossy(record.payload().unwrap_or_default()));
            assert_eq!(value, next.to_string(), "{place:?} at offset {}", record.offset());
            self.next.insert(place, next + 1);
        }
    }

    /// Waits for several more transactions in every partition.
    fn wait_for_progress(&mut self) {
        self.read();
        for (place, before) in self.next.clone() {
            repeat_until(WAIT_MAX, &format!("records in {place:?}"), || {
                self.read();
                (self.next[&place] >= before + 50).then_some(())
            });
        }
    }
}

/// Writes the input, at most 50 numbers a second to each partition.
fn feed(bootstrap: &str, is_over: &AtomicBool) {
    let producer: BaseProducer =
        config_at(bootstrap, &[("enable.idempotence", "true")]).create().expect("settings");
    // Streams writes by key.
    let key_of = |partition| {
        ('a'..='z').map(String::from).find(|key| partition_of_key(key.as_bytes(), PARTITIONS) == partition)
    };
    let keys: Vec<String> =
        (0..PARTITIONS).map(|partition| key_of(partition).expect("a key for each partition")).collect();
    for number in (0u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        for (partition, key) in (0..).zip(&keys) {
            let value = number.to_string();
            producer
                .send(BaseRecord::to(INPUT).partition(partition).key(key).payload(&value))
                .expect("room in the queue");
        }
        producer.poll(Duration::from_millis(20));
    }
}

/// Replaces the copy loop when it fails or stalls; the next producer fences it. Its thread is not joined: if the group's coordinator dies
/// during `send_offsets_to_transaction`, librdkafka may never return, whatever the timeout.
fn supervise_copying(bootstrap: &str, is_over: &AtomicBool) {
    while !is_over.load(Ordering::Relaxed) {
        let (bootstrap, (alive, signs)) = (bootstrap.to_owned(), mpsc::channel());
        std::thread::spawn(move || {
            copy(&bootstrap, &alive).inspect_err(|error| eprintln!("the copy loop ends: {error}"))
        });
        while !is_over.load(Ordering::Relaxed) && signs.recv_timeout(STALL_MAX).is_ok() {}
    }
}

/// Copies the input until an error, or until nobody listens. Aborts every third transaction after its records and offsets are written.
fn copy(bootstrap: &str, alive: &mpsc::Sender<()>) -> KafkaResult<()> {
    let producer: BaseProducer = config_at(bootstrap, &[("transactional.id", "copy")]).create()?;
    producer.init_transactions(TIMEOUT)?;
    let settings = [("group.id", "copy"), ("enable.auto.commit", "false"), ("auto.offset.reset", "earliest")];
    while alive.send(()).is_ok() {
        // A new consumer begins at the committed offsets.
        let consumer: BaseConsumer = config_at(bootstrap, &settings).create()?;
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_range(INPUT, 0, PARTITIONS - 1);
        consumer.assign(&assignment)?;
        for is_commit in [true, true, false] {
            producer.begin_transaction()?;
            let mut ends = BTreeMap::new();
            let polled = (0..60).filter_map(|_| consumer.poll(Duration::from_millis(10))?.ok());
            for record in polled.chain(std::iter::from_fn(|| consumer.poll(Duration::ZERO)?.ok())) {
                let copy = BaseRecord::<[u8], _>::to(OUTPUTS[2]).partition(record.partition());
                producer
                    .send(copy.payload(record.payload().expect("a value")))
                    .map_err(|(error, _)| error)?;
                ends.insert(record.partition(), record.offset() + 1);
            }
            let mut offsets = TopicPartitionList::new();
            for (partition, end) in ends {
                offsets.add_partition_offset(INPUT, partition, Offset::Offset(end))?;
            }
            producer.send_offsets_to_transaction(
                &offsets,
                &consumer.group_metadata().expect("a group"),
                TIMEOUT,
            )?;
            producer.flush(TIMEOUT)?;
            if is_commit {
                producer.commit_transaction(TIMEOUT)?
            } else {
                producer.abort_transaction(TIMEOUT)?
            }
        }
    }
    Ok(())
}

/// Three brokers with the input and these outputs.
fn cluster(outputs: &[&str]) -> Cluster {
    with_topics(prepare_cluster().begin(), outputs)
}

fn prepare_cluster() -> Cluster {
    let settings = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.num.partitions", "3"),
        // For members that are killed, or cannot leave because their coordinator is.
        ("group.consumer.session.timeout.ms", "10000"),
        ("group.consumer.min.session.timeout.ms", "10000"),
        ("group.streams.session.timeout.ms", "10000"),
        ("group.streams.min.session.timeout.ms", "10000"),
        ("group.streams.num.standby.replicas", "1"),
    ];
    Cluster::prepare_combined(&[&groups::PROMPT[..], &settings].concat())
}

fn with_topics(cluster: Cluster, outputs: &[&str]) -> Cluster {
    for topic in outputs.iter().chain(&[INPUT]) {
        super::history::create_topic_of(&cluster.bootstrap(), topic, PARTITIONS);
    }
    cluster
}

/// Runs a test while the input is written.
fn with_input(bootstrap: &str, test: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(&is_over);
        scope.spawn(|| feed(bootstrap, &is_over));
        test();
    });
}

fn kill_each_broker(cluster: &mut Cluster, reader: &mut Reader) {
    reader.wait_for_progress();
    for broker in &mut cluster.brokers {
        broker.kill();
        reader.wait_for_progress();
        broker.start();
        broker.wait_in_sync();
    }
}

/// Healthy applications must not be reported as a problem. On a busy machine they can really stall for a
/// while, so each command is repeated until it reports none.
fn expect_no_problems(cluster: &Cluster, groups: &[&str], topics: &[&str]) {
    let of_groups = groups.iter().map(|&group| vec!["group", "why", group]);
    let of_topics = topics.iter().map(|&topic| vec!["topic", "why", topic]);
    for arguments in of_groups.chain(of_topics).chain([vec!["health"]]) {
        wait_until(WAIT_MAX, &format!("ottla {arguments:?} to report no problem"), || {
            let output = cli::run(cluster, &[&arguments[..], &["--output", "json"]].concat());
            let report = cli::text(&output.stdout);
            let mut rows = report.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
            if output.status.success() && !rows.any(|row| row["hint"] == false || row["is_stuck"] == true) {
                return Some(());
            }
            eprintln!("ottla {arguments:?}: {report}{}", cli::text(&output.stderr));
            None
        });
    }
}

/// An instance of Kafka Streams without local state.
fn counting(bootstrap: &str, settings: &[&str]) -> (Program, TempDir) {
    let state = tempfile::tempdir_in(ottla_integration_tests::work_directory()).expect("a directory");
    let mut command = clients::java("Counting");
    (Program::start(command.args([bootstrap, INPUT, OUTPUTS[0]]).arg(state.path()).args(settings)), state)
}

#[test]
fn every_record_counts_once_whichever_broker_is_killed() {
    let mut cluster = cluster(&OUTPUTS);
    let bootstrap = cluster.bootstrap();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(&is_over);
        let streams = counting(&bootstrap, &["session.timeout.ms=10000"]);
        let mut connect =
            Program::start(clients::java("Numbers").args([&bootstrap, OUTPUTS[1], &PARTITIONS.to_string()]));
        scope.spawn(|| feed(&bootstrap, &is_over));
        scope.spawn(|| supervise_copying(&bootstrap, &is_over));
        let mut reader = Reader::start(&bootstrap, &OUTPUTS);
        reader.wait_for_progress();
        expect_no_problems(&cluster, &["counting", "numbers"], &[INPUT, CHANGELOG, OUTPUTS[0], OUTPUTS[1]]);
        kill_each_broker(&mut cluster, &mut reader);
        // Connect's tasks and Streams' store have to go on from what their transactions have stored.
        connect.write_line("");
        drop(streams);
        let _streams = counting(&bootstrap, &["session.timeout.ms=10000"]);
        reader.wait_for_progress();
        reader.wait_for_progress();
        println!("{:?}", reader.next);
    });
}

#[test]
fn on_relayed_topics_streams_counts_every_record_once_whichever_broker_is_killed() {
    const ENTRY: i32 = 1;
    let server = S3Server::start();
    let mut cluster = with_topics(relay::begin_in_zones(prepare_cluster(), &server), &OUTPUTS[..1]);
    for topic in [INPUT, OUTPUTS[0]] {
        relay::switch(&cluster, topic, true);
        relay::await_entry(&cluster, topic, ENTRY);
    }
    let _ballast = Ballast::start(&cluster, ENTRY);
    let bootstrap = cluster.bootstrap();
    let client_id = format!("client.id={}", relay::client_id(ENTRY));
    let settings = ["session.timeout.ms=10000", "topic.ottla.relay.enable=true", &client_id];
    let await_relayed = |cluster: &Cluster, reader: &mut Reader, is_relayed: fn(Traffic) -> bool| {
        for topic in [OUTPUTS[0], CHANGELOG] {
            let before = Traffic::of(cluster, topic);
            wait_until(WAIT_MAX, &format!("records of {topic} in the bucket"), || {
                reader.read();
                let traffic = Traffic::of(cluster, topic).since(before);
                is_relayed(traffic).then_some(())
            });
        }
    };
    with_input(&bootstrap, || {
        let streams = counting(&bootstrap, &settings);
        let mut reader = Reader::start(&bootstrap, &OUTPUTS[..1]);
        await_relayed(&cluster, &mut reader, |it| it.relayed_by_producers > 0 && it.relayed_to_followers > 0);
        kill_each_broker(&mut cluster, &mut reader);
        // The next instance restores its store through the entry.
        drop(streams);
        let _streams = counting(&bootstrap, &settings);
        // After the kills, the entry may lead all partitions of a topic, and then forwards nothing.
        await_relayed(&cluster, &mut reader, |it| it.relayed_to_followers > 0);
        reader.wait_for_progress();
        reader.wait_for_progress();
    });
}

#[test]
fn with_the_consumer_protocol_every_record_counts_once_while_partitions_move_and_brokers_are_killed() {
    let mut cluster = cluster(&["copied"]);
    let bootstrap = cluster.bootstrap();
    with_input(&bootstrap, || {
        let _copy = Program::start(clients::java("Copy").args([&bootstrap, INPUT, "copied"]));
        let mut reader = Reader::start(&bootstrap, &["copied"]);
        kill_each_broker(&mut cluster, &mut reader);
        wait_until(WAIT_MAX, "several joins and leaves", || {
            let describe =
                |broker: &Node| Connection::open(broker.socket_address()).describe_consumer_group("copy");
            cluster.brokers.iter().map(describe).find(|group| group.error_code == 0 && group.group_epoch >= 8)
        });
        reader.wait_for_progress();
    });
}

#[test]
fn with_the_streams_protocol_a_standby_task_takes_over_and_every_record_counts_once() {
    let mut cluster = cluster(&OUTPUTS[..1]);
    let bootstrap = cluster.bootstrap();
    with_input(&bootstrap, || {
        let [killed, (survivor, _state)] =
            [(); 2].map(|()| counting(&bootstrap, &["group.protocol=streams"]));
        let mut reader = Reader::start(&bootstrap, &OUTPUTS[..1]);
        let await_line = |start: &str| {
            let found = || survivor.lines.try_iter().find(|line| line.starts_with(start));
            wait_until(WAIT_MAX, &format!("a task to be {start}"), found);
        };
        reader.wait_for_progress();
        await_line("standby");
        expect_no_problems(&cluster, &["counting"], &[CHANGELOG]);
        reader.wait_for_progress();
        survivor.lines.try_iter().for_each(drop);
        drop(killed);
        // The next coordinator knows the members and their tasks only from the log.
        let is_coordinator = |broker: &&mut Node| {
            Connection::open(broker.socket_address()).committed("counting", INPUT, 1).is_ok()
        };
        cluster.brokers.iter_mut().find(is_coordinator).expect("a coordinator").kill();
        await_line("promoted");
        reader.wait_for_progress();
        reader.wait_for_progress();
    });
}
