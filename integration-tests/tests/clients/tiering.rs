//! Tiered storage with a cluster, an S3 server that is killed under load, and the clients of librdkafka and Java.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use ottla_integration_tests::broker::built;
use ottla_integration_tests::s3::{BUCKET, S3Server, SECRET};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, clients, repeat_until, wait_until, work_directory};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::Producer as _;
use rdkafka::{Message as _, Offset, TopicPartitionList};

use crate::rd::{self, Record, TrackedProducer};

const WAIT_MAX: Duration = Duration::from_secs(120);
const TOPIC: &str = "events";
const PARTITIONS: [i32; 2] = [0, 1];
const SEGMENT_BYTES: u64 = 1 << 20;
/// A transaction has a quarter of a segment in each partition, so that segments end within transactions.
const TRANSACTION_RECORDS: usize = 28;
const VALUE_BYTES: usize = 20_000;
const LAG: &str = "ottla_remote_upload_lag_bytes";
const COMMITTED: &str = "read_committed";
const LEVELS: [&str; 2] = [COMMITTED, "read_uncommitted"];

/// Records with their offsets, by partition.
type Logs = [Vec<(i64, Record)>; PARTITIONS.len()];

#[test]
fn a_store_that_is_down_delays_only_its_readers_and_restores_the_topic_by_itself() {
    let mut server = S3Server::start();
    let place = format!("s3://{BUCKET}/tiers");
    let cluster = start_cluster(&server, &place);
    let bootstrap = cluster.bootstrap();
    let lag =
        || cluster.brokers.iter().map(|broker| broker.metric(LAG).expect(LAG)).sum::<i64>().unsigned_abs();
    let mut load = Load::begin(&bootstrap);
    load.until("the first segments to leave all disks", || {
        let mut directories = cluster.brokers.iter().map(|broker| broker.directory());
        // A new partition may have no files yet.
        let has_left = |directory: &Path, index: i32| {
            let mut files =
                directory.join(format!("{TOPIC}-{index}")).read_dir().into_iter().flatten().flatten();
            files.any(|file| file.path().extension().is_some_and(|it| it == "log"))
                && !has_first_segment(directory, TOPIC, index)
        };
        directories.all(|directory| PARTITIONS.iter().all(|index| has_left(directory, *index)))
    });
    let described = ottla(&server, &bootstrap, &format!("topic describe {TOPIC}")).expect("a description");
    assert!(described.to_lowercase().contains("local"), "{described}");

    // Nobody has read the old records yet, so no broker has them in memory.
    server.kill();
    let mut readers = LEVELS.map(|level| Reader::begin(&bootstrap, level));
    load.until("the lag to rise", || {
        readers.iter_mut().for_each(Reader::poll);
        lag() > 4 * SEGMENT_BYTES
    });
    wait_until(WAIT_MAX, "the doctor to name the bucket", || {
        let (Ok(said) | Err(said)) = ottla(&server, &bootstrap, "doctor");
        assert!(!said.contains(SECRET), "{said}");
        said.contains(&place).then_some(())
    });
    assert!(readers.iter().all(|reader| reader.logs.iter().all(Vec::is_empty)), "records were skipped");

    server.start_again();
    load.until("the readers to go on", || {
        readers.iter_mut().for_each(Reader::poll);
        readers.iter().all(|reader| reader.logs.iter().all(|log| !log.is_empty()))
    });
    let written = load.end();
    wait_until(WAIT_MAX, "the lag to fall", || (lag() == 0).then_some(()));
    for (reader, level) in readers.into_iter().zip(LEVELS) {
        assert_same(&reader.finish(), &visible(&written, level), level);
    }
    assert_java_reads(&bootstrap, &visible(&written, COMMITTED)[0]);

    let backups = tempfile::tempdir_in(work_directory()).expect("a directory");
    let backups = backups.path().display();
    ottla(&server, &bootstrap, &format!("backup {backups}")).expect("a backup");
    assert!(cluster.brokers.iter().all(|broker| !broker.log_text().contains(SECRET)));
    drop(cluster);
    for (source, missing_max) in [(backups.to_string(), 0), (place, SEGMENT_BYTES as usize / VALUE_BYTES)] {
        let target = Broker::start_default();
        ottla(&server, &target.bootstrap(), &format!("restore {source}")).expect("a restore");
        for level in LEVELS {
            let restored = Reader::begin(&target.bootstrap(), level).finish();
            let mut expected = visible(&written, level);
            // The bucket lacks the segment that was not closed.
            for (expected, restored) in expected.iter_mut().zip(&restored) {
                expected.truncate(restored.len().max(expected.len() - missing_max));
            }
            assert_same(&restored, &expected, &format!("{source}, {level}"));
        }
    }
}

/// Whether a data directory has the segment with the partition's first offset.
pub fn has_first_segment(directory: &Path, topic: &str, partition: i32) -> bool {
    directory.join(format!("{topic}-{partition}/{:020}.log", 0)).exists()
}

/// With the topic.
fn start_cluster(server: &S3Server, place: &str) -> Cluster {
    let mut cluster = Cluster::prepare(&[
        ("remote.log.storage.system.enable", "true"),
        ("ottla.remote.storage", place),
        ("remote.log.manager.task.interval.ms", "200"),
        ("log.retention.check.interval.ms", "200"),
        ("transaction.state.log.num.partitions", "1"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    for node in cluster.nodes() {
        server.variables().iter().for_each(|(name, value)| node.environment(name, value));
        node.environment("NO_PROXY", "127.0.0.1");
    }
    let cluster = cluster.begin();
    let segment_bytes = SEGMENT_BYTES.to_string();
    let settings = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", &segment_bytes),
        ("local.retention.bytes", "1"),
    ];
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    connection.create_replicated_topic(TOPIC, PARTITIONS.len() as i32, 3, &settings);
    cluster
}

/// Returns all that it prints. Its environment has only the server's variables.
fn ottla(server: &S3Server, bootstrap: &str, words: &str) -> Result<String, String> {
    let mut command = Command::new(built("ottla"));
    command.args(["--bootstrap", bootstrap]).args(words.split(' '));
    let output = command.env_clear().env("OTTLA_CONFIG", "/dev/null").envs(server.variables()).output();
    let output = output.expect("it starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(said) } else { Err(said) }
}

/// Transactions, of which every third is aborted. The keys say which.
struct Load {
    producer: TrackedProducer,
    sent: Vec<Record>,
}

impl Load {
    fn begin(bootstrap: &str) -> Load {
        let settings = [("transactional.id", "load"), ("batch.num.messages", "3"), ("max.in.flight", "1")];
        let producer = TrackedProducer::at(bootstrap, &settings);
        producer.client().init_transactions(WAIT_MAX).expect("a producer id");
        Load { producer, sent: Vec::new() }
    }

    /// Writes one transaction after the other until the condition holds.
    fn until(&mut self, what: &str, mut holds: impl FnMut() -> bool) {
        wait_until(WAIT_MAX, what, || {
            self.transact();
            holds().then_some(())
        });
    }

    fn transact(&mut self) {
        let is_aborted = self.sent.len() / TRANSACTION_RECORDS % 3 == 1;
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
        self.producer.client().begin_transaction().expect("a transaction");
        for partition in PARTITIONS.into_iter().cycle().take(TRANSACTION_RECORDS) {
            let record = Record {
                partition,
                key: is_aborted.then(|| b"aborted".to_vec()),
                value: Some(format!("{:10}", self.sent.len()).repeat(VALUE_BYTES / 10).into_bytes()),
                headers: Vec::new(),
                timestamp_ms: i64::try_from(now.as_millis()).expect("it fits"),
            };
            self.producer.send(TOPIC, &record);
            self.sent.push(record);
        }
        let client = self.producer.client();
        // An abort would discard what is not sent yet.
        client.flush(WAIT_MAX).expect("acknowledgements");
        let ended =
            if is_aborted { client.abort_transaction(WAIT_MAX) } else { client.commit_transaction(WAIT_MAX) };
        ended.expect("the transaction ends");
    }

    fn end(self) -> Logs {
        let mut logs = Logs::default();
        for (result, record) in self.producer.finish().into_iter().zip(self.sent) {
            logs[record.partition as usize].push((result.expect("no write fails"), record));
        }
        logs
    }
}

fn visible(written: &Logs, level: &str) -> Logs {
    let is_visible = |(_, record): &&(i64, Record)| level != COMMITTED || record.key.is_none();
    written.each_ref().map(|log| log.iter().filter(is_visible).cloned().collect())
}

/// Does not print the values, which are large.
#[track_caller]
fn assert_same(read: &Logs, expected: &Logs, what: &str) {
    let offsets = |logs: &Logs| logs.each_ref().map(|log| log.iter().map(|(at, _)| *at).collect::<Vec<_>>());
    assert_eq!(offsets(read), offsets(expected), "{what}");
    assert!(read == expected, "{what}: other records at these offsets");
}

/// Reads all partitions from offset 0. Any error fails the test, OFFSET_OUT_OF_RANGE too.
struct Reader {
    consumer: BaseConsumer,
    logs: Logs,
}

impl Reader {
    fn begin(bootstrap: &str, level: &str) -> Reader {
        let settings = [
            ("group.id", "unused"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "error"),
            ("check.crcs", "true"),
            ("fetch.wait.max.ms", "100"),
            ("isolation.level", level),
        ];
        let consumer: BaseConsumer = rd::config_at(bootstrap, &settings).create().expect("known settings");
        let mut assignment = TopicPartitionList::new();
        for partition in PARTITIONS {
            assignment.add_partition_offset(TOPIC, partition, Offset::Offset(0)).expect("a valid offset");
        }
        consumer.assign(&assignment).expect("an assignment");
        Reader { consumer, logs: Logs::default() }
    }

    /// Takes what has arrived.
    fn poll(&mut self) {
        while let Some(next) = self.consumer.poll(Duration::from_millis(5)) {
            let message = next.unwrap_or_else(|error| panic!("a reader got {error}"));
            self.logs[message.partition() as usize].push((message.offset(), rd::own(&message)));
        }
    }

    /// Reads to the present end. The position also passes markers and aborted records.
    fn finish(mut self) -> Logs {
        for partition in PARTITIONS {
            let (start, end) = self.consumer.fetch_watermarks(TOPIC, partition, WAIT_MAX).expect("offsets");
            assert_eq!(start, 0, "clients are told the start of the log, not the local one");
            repeat_until(WAIT_MAX, "the end of the log", || {
                self.poll();
                let positions = self.consumer.position().expect("positions");
                let position = positions.find_partition(TOPIC, partition)?.offset().to_raw()?;
                (position >= end).then_some(())
            });
        }
        self.logs
    }
}

/// Java's client filters aborted transactions by code of its own.
fn assert_java_reads(bootstrap: &str, committed: &[(i64, Record)]) {
    let words = format!(
        "--bootstrap-server {bootstrap} --topic {TOPIC} --partition 0 --offset earliest --isolation-level {COMMITTED} \
         --max-messages {} --timeout-ms 60000 --formatter-property print.offset=true --formatter-property print.value=false",
        committed.len()
    );
    let words: Vec<&str> = words.split(' ').collect();
    let said = clients::run_java("org.apache.kafka.tools.consumer.ConsoleConsumer", &words, "");
    let offsets = said.lines().filter_map(|line| line.strip_prefix("Offset:")?.trim().parse().ok());
    assert_eq!(offsets.collect::<Vec<i64>>(), committed.iter().map(|(at, _)| *at).collect::<Vec<_>>());
}
