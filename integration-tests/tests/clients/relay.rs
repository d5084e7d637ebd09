//! Relayed topics on three brokers in three zones, with an S3 server, and with clients that only state their zone in their client id.
//! The tests of share groups and Kafka Streams have relayed variants, which use the helpers here.

use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use ottla_client_sdk::{Client, NewTopic};
use ottla_integration_tests::program::Program;
use ottla_integration_tests::s3::{BUCKET, S3Server};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, cli, clients, groups, wait_until};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord};

use crate::rd;

const WAIT_MAX: Duration = Duration::from_secs(90);
/// What a command of `Commands.java` writes to each of the three partitions.
const RECORDS: u64 = 20;
/// The bytes of the values that one such command writes to one partition.
const BATCH_BYTES: u64 = RECORDS * 1000;

/// Starts a prepared cluster with broker N in `zone-N`, and with the bucket of this server.
pub fn begin_in_zones(mut cluster: Cluster, server: &S3Server) -> Cluster {
    for (id, broker) in (1..).zip(&mut cluster.brokers) {
        broker.set(&format!("broker.rack=zone-{id}"));
        broker.set(&format!("ottla.relay.storage=s3://{BUCKET}/relay"));
        server.variables().iter().for_each(|(name, value)| broker.environment(name, value));
        broker.environment("NO_PROXY", "127.0.0.1");
    }
    cluster.begin()
}

/// The client id of a client in the zone of this broker.
pub fn client_id(broker: i32) -> String {
    format!("test,az=zone-{broker}")
}

pub fn switch(cluster: &Cluster, topic: &str, is_relayed: bool) {
    cli::said(cluster, &["config", "set", "topic", topic, &format!("ottla.relay.enable={is_relayed}")]);
}

/// Waits until Metadata names this broker as the leader of all partitions to a client in its zone.
pub fn await_entry(cluster: &Cluster, topic: &str, entry: i32) {
    let config = rd::config_at(&cluster.bootstrap(), &[("client.id", &client_id(entry))]);
    let client: BaseConsumer = config.create().expect("settings");
    wait_until(WAIT_MAX, &format!("broker {entry} as the entry of {topic}"), || {
        let metadata = client.fetch_metadata(Some(topic), rd::TIMEOUT).ok()?;
        let partitions = metadata.topics()[0].partitions();
        (!partitions.is_empty() && partitions.iter().all(|it| it.leader() == entry)).then_some(())
    });
}

/// A topic's bytes between zones, according to the metrics of the running brokers.
#[derive(Clone, Copy, Debug)]
pub struct Traffic {
    pub relayed_by_producers: u64,
    pub relayed_to_followers: u64,
    crossed_by_producers: u64,
    crossed: u64,
}

impl Traffic {
    pub fn of(cluster: &Cluster, topic: &str) -> Traffic {
        let running = cluster.brokers.iter().filter(|broker| broker.runs());
        let metrics: String = running.map(|broker| broker.metrics()).collect();
        let series = format!("ottla_topic_zone_bytes_total{{topic=\"{topic}\",");
        let sum = |cause: &str, route: &str| {
            let labels = format!("{series}cause=\"{cause}\",route=\"{route}\"}} ");
            metrics.lines().filter_map(|line| line.strip_prefix(&labels)?.parse::<u64>().ok()).sum()
        };
        Traffic {
            relayed_by_producers: sum("producers", "relayed"),
            relayed_to_followers: sum("replication", "relayed"),
            crossed_by_producers: sum("producers", "crossed"),
            crossed: ["producers", "replication", "consumers"].map(|it| sum(it, "crossed")).iter().sum(),
        }
    }

    pub fn since(self, before: Traffic) -> Traffic {
        Traffic {
            relayed_by_producers: self.relayed_by_producers - before.relayed_by_producers,
            relayed_to_followers: self.relayed_to_followers - before.relayed_to_followers,
            crossed_by_producers: self.crossed_by_producers - before.crossed_by_producers,
            crossed: self.crossed - before.crossed,
        }
    }
}

/// Writes about 2 MB/s to a relayed topic from one zone until it is dropped. Light traffic would bypass the bucket; beside this load, the
/// few records of a test share its objects.
pub struct Ballast {
    _running: mpsc::Sender<()>,
}

impl Ballast {
    pub fn start(cluster: &Cluster, entry: i32) -> Ballast {
        create_topic(cluster, "ballast", entry);
        let settings = [("client.id", &*client_id(entry)), ("queue.buffering.max.kbytes", "8192")];
        let config = rd::config_at(&cluster.bootstrap(), &settings);
        let producer: BaseProducer = config.create().expect("settings");
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            let value = vec![0; 200_000];
            while ended.try_recv() == Err(TryRecvError::Empty) {
                // The queue may be full while a broker is down.
                producer.send(BaseRecord::<(), _>::to("ballast").payload(&value)).ok();
                producer.poll(Duration::from_millis(100));
            }
        });
        Ballast { _running: running }
    }
}

/// A relayed topic with one partition led by each broker. The entry has to forward the requests for partition 0.
fn create_topic(cluster: &Cluster, name: &str, entry: i32) {
    let replicas = |partition: i32| Vec::from_iter((0..3).map(|place| (entry + partition + place) % 3 + 1));
    let topic = NewTopic::new(name).assignments([0, 1, 2].map(replicas));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = Client::connect(&cluster.bootstrap()).await.expect("a client");
        client.admin().create_topic(&topic).await.expect("a topic");
    });
    switch(cluster, name, true);
}

/// A program with the commands of `Commands.java`.
struct Application {
    /// Also the name of its topic.
    name: &'static str,
    program: Program,
    /// By partition, the offset and the number that its consumer has to get next.
    next: [(u64, u64); 3],
    results: Vec<String>,
}

impl Application {
    /// Takes in its output. A rebalance may repeat offsets, but each number must have only one.
    fn read(&mut self) {
        for line in self.program.lines.try_iter() {
            if let Some(result) = line.strip_prefix("done") {
                self.results.push(result.trim().to_owned());
                continue;
            }
            let numbers: Vec<u64> = line.split(' ').skip(1).flat_map(str::parse).collect();
            let [partition, offset, number] = numbers[..] else { panic!("{}: {line}", self.name) };
            let next = &mut self.next[partition as usize];
            if offset >= next.0 {
                assert_eq!(number, next.1, "{}: {line}", self.name);
                *next = (offset + 1, number + 1);
            }
        }
        assert!(self.program.is_running(), "{} has ended", self.name);
    }
}

/// One application for each client, all in one zone. They run the same commands at the same time.
struct Applications {
    all: Vec<Application>,
    /// The number of committed records in each partition.
    written: u64,
}

impl Applications {
    fn start(cluster: &Cluster, entry: i32) -> Applications {
        let installed = |program: &str, script: Option<&str>| {
            let mut command = Command::new(clients::root().join(".venv").join(program));
            // Cargo's library path has the librdkafka that the tests link.
            command.env_remove("LD_LIBRARY_PATH").args(script.map(|path| clients::root().join(path)));
            command
        };
        let python = Some("integration-tests/clients/commands.py");
        let commands = [
            ("java", clients::java("Commands")),
            ("franz-go", clients::franz("commands")),
            ("librdkafka", installed("bin/python", python)),
            ("librdkafka-2-6", installed("librdkafka-2.6/bin/python", python)),
            ("sarama", installed("ecosystem/sarama/commands", None)),
            ("kafkajs", installed("ecosystem/kafkajs/node", Some(".venv/ecosystem/kafkajs/commands.mjs"))),
        ];
        let start = |(name, mut command): (&'static str, Command)| {
            create_topic(cluster, name, entry);
            await_entry(cluster, name, entry);
            let program = Program::start(command.args([&cluster.bootstrap(), &client_id(entry), name]));
            Application { name, program, next: [(0, 0); 3], results: Vec::new() }
        };
        Applications { all: commands.into_iter().map(start).collect(), written: 0 }
    }

    /// Runs a command in the first `count` applications, which must all have this result.
    fn expect(&mut self, count: usize, command: &str, expected: &str) {
        self.all[..count].iter_mut().for_each(|it| it.program.write_line(command));
        for it in &mut self.all[..count] {
            let result = wait_until(WAIT_MAX, &format!("{} to run `{command}`", it.name), || {
                it.read();
                it.results.pop()
            });
            assert_eq!(result, expected, "{}: {command}", it.name);
        }
    }

    /// Each writes idempotently, aborts a transaction and commits one, and reads exactly the committed records. `meanwhile` runs
    /// while they write.
    fn exchange(&mut self, meanwhile: impl FnOnce()) {
        let (first, second) = (self.written, self.written + RECORDS);
        self.written += 2 * RECORDS;
        let commands = [format!("write {first}"), format!("abort {second}"), format!("commit {second}")];
        self.all.iter_mut().for_each(|it| it.program.write_line(&commands.join("\n")));
        meanwhile();
        for it in &mut self.all {
            wait_until(WAIT_MAX, &format!("{} to write and read from {first} on", it.name), || {
                it.read();
                let has_read = it.next.iter().all(|(_, number)| *number == self.written);
                (has_read && it.results.len() == commands.len()).then(|| it.results.clear())
            });
        }
    }

    /// Repeats exchanges until each application has had one whose traffic meets the condition.
    fn exchange_until(&mut self, cluster: &Cluster, what: &str, condition: impl Fn(Traffic) -> bool) {
        let mut open: Vec<_> = self.all.iter().map(|it| it.name).collect();
        wait_until(WAIT_MAX, what, || {
            let before: Vec<_> = open.iter().map(|topic| (*topic, Traffic::of(cluster, topic))).collect();
            self.exchange(|| ());
            open.clear();
            for (topic, before) in before {
                let traffic = Traffic::of(cluster, topic).since(before);
                if !condition(traffic) {
                    eprintln!("waiting for {what}: {topic} has {traffic:?}");
                    open.push(topic);
                }
            }
            open.is_empty().then_some(())
        });
    }

    /// In an exchange, three commands write to two partitions with a leader in another zone, and to three with two followers each.
    /// Only the markers may cross zones.
    fn exchange_until_relayed(&mut self, cluster: &Cluster) {
        self.exchange_until(cluster, "all records to go through the bucket", |traffic| {
            traffic.relayed_by_producers >= 3 * 2 * BATCH_BYTES
                && traffic.relayed_to_followers >= 3 * 3 * 2 * BATCH_BYTES
                && traffic.crossed < BATCH_BYTES
        });
    }
}

/// A broker that coordinates neither groups nor transactions, since kafkajs does not look for a new coordinator.
fn choose_entry(cluster: &Cluster) -> i32 {
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    let coordinators = [0, 1].map(|key_type| {
        let request = FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
        wait_until(WAIT_MAX, "a coordinator", || {
            let response: FindCoordinatorResponse = connection.ask(&request, 2);
            (response.error_code == 0).then_some(response.node_id)
        })
    });
    (1..=3).find(|id| !coordinators.contains(id)).expect("three brokers")
}

#[test]
fn clients_write_through_their_entry_and_follow_when_it_changes() {
    let server = S3Server::start();
    let settings = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let prepared = Cluster::prepare_combined(&[&groups::PROMPT[..], &settings].concat());
    let mut cluster = begin_in_zones(prepared, &server);
    let entry = choose_entry(&cluster);
    let _ballast = Ballast::start(&cluster, entry);
    let mut applications = Applications::start(&cluster, entry);
    let topics: Vec<_> = applications.all.iter().map(|it| it.name).collect();
    applications.exchange_until_relayed(&cluster);

    // The last record of a partition is followed by its marker.
    let (count, end) = (topics.len(), applications.all[0].next[0].0 + 1);
    applications.expect(count, "offsets", &format!("0 {end}"));
    applications.expect(count, "seek 7", "7");
    applications.expect(count, "delete 5", "");
    applications.expect(count, "offsets", &format!("5 {end}"));
    applications.expect(count, "seek 2", "5");
    applications.expect(count, "seek 1000000", "5");
    // Only Java's client and franz-go have this request.
    applications.expect(2, "producers", "2");

    applications.exchange(|| topics.iter().for_each(|topic| switch(&cluster, topic, false)));
    applications.exchange_until(&cluster, "all records to go directly", |traffic| {
        traffic.crossed_by_producers >= 3 * 2 * BATCH_BYTES
            && traffic.relayed_by_producers + traffic.relayed_to_followers == 0
    });
    applications.exchange(|| topics.iter().for_each(|topic| switch(&cluster, topic, true)));
    applications.exchange_until_relayed(&cluster);

    let broker = &mut cluster.brokers[entry as usize - 1];
    applications.exchange(|| broker.stop());
    applications.exchange(|| ());
    applications.exchange(|| broker.start());
    broker.wait_in_sync();
    applications.exchange_until_relayed(&cluster);
}
