//! Kafka Streams, Kafka Connect and a copy loop in librdkafka process records exactly once while brokers are killed. Each writes 0, 1, 2
//! and so on to every partition of a topic of its own, where a reader of committed records has to find just that.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use ottla_client_sdk::partition_of_key;
use ottla_integration_tests::{Cluster, clients, verdict, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::rd::{TIMEOUT, config_at};

const INPUT: &str = "input";
const OUTPUTS: [&str; 3] = ["by-streams", "by-connect", "by-librdkafka"];
const PARTITIONS: i32 = 3;
const WAIT_MAX: Duration = Duration::from_secs(120);
/// A copy loop that gives no sign of life for this long is replaced.
const STALL_MAX: Duration = Duration::from_secs(20);

/// Ends the test's programs and threads when it is dropped, also by a failure.
struct Workers<'a> {
    programs: Vec<Child>,
    is_over: &'a AtomicBool,
}

impl Drop for Workers<'_> {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for child in &mut self.programs {
            // It may already have ended.
            child.kill().ok();
            child.wait().ok();
        }
    }
}

/// Reads the committed records of all outputs.
struct Reader {
    consumer: BaseConsumer,
    next: BTreeMap<(String, i32), u64>,
}

impl Reader {
    fn start(bootstrap: &str) -> Self {
        let settings =
            [("group.id", "unused"), ("enable.auto.commit", "false"), ("isolation.level", "read_committed")];
        let consumer: BaseConsumer = config_at(bootstrap, &settings).create().expect("settings");
        let (mut assignment, mut next) = (TopicPartitionList::new(), BTreeMap::new());
        for (topic, partition) in
            OUTPUTS.iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)))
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
        verdict::remembered(|| {
            self.read();
            for (place, before) in self.next.clone() {
                wait_until(WAIT_MAX, &format!("records in {place:?}"), || {
                    self.read();
                    (self.next[&place] >= before + 50).then_some(())
                });
            }
        });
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

#[test]
fn every_record_counts_once_whichever_broker_is_killed() {
    let mut cluster = Cluster::combined(&[
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.num.partitions", "3"),
    ]);
    let bootstrap = cluster.bootstrap();
    for topic in OUTPUTS.into_iter().chain([INPUT]) {
        super::history::create_topic_of(&bootstrap, topic, PARTITIONS);
    }
    let state = tempfile::tempdir_in(ottla_integration_tests::work_directory()).expect("a directory");
    let start = |program, arguments: &[&str]| {
        clients::java(program).arg(&bootstrap).args(arguments).stdin(Stdio::piped()).spawn().expect("java")
    };
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let programs = vec![
            start("Counting", &[INPUT, OUTPUTS[0], state.path().to_str().expect("UTF-8")]),
            start("Numbers", &[OUTPUTS[1], &PARTITIONS.to_string()]),
        ];
        let mut workers = Workers { programs, is_over: &is_over };
        scope.spawn(|| feed(&bootstrap, &is_over));
        scope.spawn(|| supervise_copying(&bootstrap, &is_over));
        let mut reader = Reader::start(&bootstrap);
        reader.wait_for_progress();
        for index in 0..3 {
            cluster.brokers[index].kill();
            reader.wait_for_progress();
            cluster.brokers[index].start();
            cluster.brokers[index].wait_in_sync();
        }
        // Connect's tasks and Streams' store have to go on from what their transactions have stored.
        writeln!(workers.programs[1].stdin.as_mut().expect("it runs")).expect("it runs");
        workers.programs[0].kill().expect("own child");
        workers
            .programs
            .push(start("Counting", &[INPUT, OUTPUTS[0], state.path().join("new").to_str().expect("UTF-8")]));
        reader.wait_for_progress();
        reader.wait_for_progress();
        println!("{:?}", reader.next);
    });
}
