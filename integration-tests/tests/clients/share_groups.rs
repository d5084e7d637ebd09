//! Share groups (KIP-932) with the share consumers of Java's client, librdkafka and franz-go.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_integration_tests::program::Program;
use ottla_integration_tests::s3::S3Server;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, Node, clients, groups, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::Value;

use crate::cluster::history::{History, PARTITIONS, TOPIC};
use crate::rd::{self, Record};
use crate::relay;

const GROUP: &str = "workers";
const WAIT_MAX: Duration = Duration::from_secs(90);
/// The broker in the workers' zone.
const ENTRY: i32 = 1;

/// One delivery of a record, as `Worker.java` describes it.
#[derive(Debug)]
struct Delivery {
    worker: usize,
    count: i64,
    decision: String,
    is_confirmed: bool,
    got_s: f64,
    committed_s: f64,
}

impl Delivery {
    fn is_final(&self) -> bool {
        self.is_confirmed && self.decision != "release"
    }
}

/// The members of the group, and their deliveries by partition and offset.
struct Workers {
    programs: Vec<Program>,
    deliveries: BTreeMap<(i64, i64), Vec<Delivery>>,
}

impl Workers {
    fn start(commands: impl IntoIterator<Item = Command>, bootstrap: &str, topic: &str) -> Workers {
        // The zone only matters for a relayed topic.
        let arguments = [bootstrap, GROUP, topic, &relay::client_id(ENTRY)];
        let start = |mut command: Command| Program::start(command.args(arguments));
        Workers { programs: commands.into_iter().map(start).collect(), deliveries: BTreeMap::new() }
    }

    /// Takes in new deliveries. Returns the workers and partitions of those that are final.
    fn read(&mut self) -> Vec<(usize, i64)> {
        let mut finished = Vec::new();
        for (worker, program) in self.programs.iter_mut().enumerate() {
            assert!(program.is_running(), "worker {worker} has ended");
            for line in program.lines.try_iter() {
                let poll: Value = serde_json::from_str(&line).expect("JSON");
                for record in poll["records"].as_array().expect("a list") {
                    let [partition, offset, count] =
                        [0, 1, 2].map(|at| record[at].as_i64().expect("a number"));
                    let delivery = Delivery {
                        worker,
                        count,
                        decision: record[3].as_str().expect("a decision").to_owned(),
                        is_confirmed: record[4] == true,
                        got_s: poll["got_at"].as_f64().expect("a time"),
                        committed_s: poll["at"].as_f64().expect("a time"),
                    };
                    finished.extend(delivery.is_final().then_some((worker, partition)));
                    self.deliveries.entry((partition, offset)).or_default().push(delivery);
                }
            }
        }
        finished
    }

    /// Waits until each worker has finished another record, and one of each partition is finished.
    fn wait_for_progress(&mut self) {
        self.read();
        let mut workers: BTreeSet<usize> = (0..self.programs.len()).collect();
        let mut partitions: BTreeSet<i64> = (0..PARTITIONS.into()).collect();
        wait_until(WAIT_MAX, "acknowledgements of each worker and partition", || {
            for (worker, partition) in self.read() {
                workers.remove(&worker);
                partitions.remove(&partition);
            }
            (workers.is_empty() && partitions.is_empty()).then_some(())
        });
    }

    /// The first record below these ends that no worker has accepted. The reply to an acknowledgement may be lost.
    fn first_unaccepted(&self, ends: &[i64]) -> Option<(i64, i64)> {
        let mut records =
            (0..).zip(ends).flat_map(|(partition, end)| (0..*end).map(move |at| (partition, at)));
        records.find(|record| {
            !self.deliveries.get(record).is_some_and(|all| all.iter().any(|one| one.decision == "accept"))
        })
    }

    /// A late worker may report a record that it had fetched before another one finished it, but cannot finish it, too.
    fn assert_none_came_again(&self) {
        for (record, all) in &self.deliveries {
            let finals = || all.iter().filter(|one| one.is_final());
            if let Some(again) = finals().find(|later| finals().any(|one| one.committed_s < later.got_s)) {
                panic!("{record:?} came again, to worker {}: {all:?}", again.worker);
            }
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let open = self.deliveries.iter().filter(|(_, all)| !all.iter().any(Delivery::is_final));
            eprintln!("--- of {} records, the first without a confirmed end ---", self.deliveries.len());
            open.take(20).for_each(|(record, all)| eprintln!("{record:?}: {all:?}"));
        }
    }
}

#[test]
fn whichever_broker_is_killed_no_acknowledged_record_comes_again_and_none_is_lost() {
    work_while_brokers_are_killed(prepare_cluster().begin(), |_| ());
}

#[test]
fn through_an_entry_of_a_relayed_topic_no_acknowledged_record_comes_again_and_none_is_lost() {
    let server = S3Server::start();
    work_while_brokers_are_killed(relay::begin_in_zones(prepare_cluster(), &server), |cluster| {
        relay::switch(cluster, TOPIC, true);
        relay::await_entry(cluster, TOPIC, ENTRY);
    });
}

fn prepare_cluster() -> Cluster {
    let settings = [
        ("default.replication.factor", "3"),
        ("offsets.topic.num.partitions", "3"),
        ("share.coordinator.state.topic.num.partitions", "3"),
        // Deliveries that a kill interrupts must not use up a record's attempts.
        ("group.share.delivery.count.limit", "10"),
    ];
    Cluster::prepare_combined(&[&groups::PROMPT[..], &settings].concat())
}

fn work_while_brokers_are_killed(mut cluster: Cluster, configure_topic: impl FnOnce(&Cluster)) {
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    connection.configure_group(GROUP, &[("share.auto.offset.reset", "earliest")]);
    let history = History::begin_at(&cluster.bootstrap(), TOPIC, Duration::from_millis(20));
    configure_topic(&cluster);
    let commands = [clients::java("Worker"), clients::python_command("worker.py"), clients::franz("worker")];
    let mut workers = Workers::start(commands, &cluster.bootstrap(), TOPIC);
    workers.wait_for_progress();
    for broker in &mut cluster.brokers {
        broker.kill();
        history.wait_for_progress();
        workers.wait_for_progress();
        broker.start();
        broker.wait_in_sync();
    }
    workers.wait_for_progress();
    let written = history.end();

    let lag = |broker: &Node| Connection::open(broker.socket_address()).share_lag(GROUP);
    wait_until(WAIT_MAX, "a lag of 0", || (cluster.brokers.iter().find_map(lag)? == 0).then_some(()));
    let consumer: BaseConsumer = rd::config_at(&cluster.bootstrap(), &[]).create().expect("settings");
    let end = |partition| {
        wait_until(WAIT_MAX, "an end", || consumer.fetch_watermarks(TOPIC, partition, rd::TIMEOUT).ok()).1
    };
    let ends: Vec<i64> = (0..PARTITIONS).map(end).collect();
    // The group is done, and each worker reports within the time limit of its commit.
    let reported = Instant::now() + Duration::from_secs(30);
    let lost = wait_until(WAIT_MAX, "the last reports", || {
        workers.read();
        let lost = workers.first_unaccepted(&ends);
        (lost.is_none() || Instant::now() > reported).then_some(lost)
    });
    assert_eq!(lost, None, "lost, after {:?}", lost.and_then(|record| workers.deliveries.get(&record)));
    workers.assert_none_came_again();
    eprintln!("{written} records, {} deliveries", workers.deliveries.values().map(Vec::len).sum::<usize>());
}

#[test]
fn rejected_and_exhausted_records_become_dead_letters() {
    let broker = Broker::start_with(&groups::PROMPT);
    rd::create_topic(&broker, "jobs", 1, &[]);
    rd::create_topic(&broker, "dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", "3"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let mut connection = Connection::open(broker.address());
    connection.configure_group(GROUP, &settings);
    let jobs = ["first", "reject", "second", "release", "third"].map(|value| Record {
        partition: 0,
        key: Some(format!("key of {value}").into_bytes()),
        value: Some(value.into()),
        headers: Vec::new(),
        timestamp_ms: 1_700_000_000_000,
    });
    assert!(rd::send_all(&broker, &[], "jobs", &jobs).iter().all(Result::is_ok));

    let mut workers = Workers::start([clients::java("Worker")], &broker.bootstrap(), "jobs");
    wait_until(WAIT_MAX, "all jobs to be finished", || {
        workers.read();
        let count: usize = workers.deliveries.values().map(Vec::len).sum();
        (count >= 7 && connection.share_lag(GROUP)? == 0).then_some(())
    });
    let counts = workers.deliveries.values().map(|all| all.iter().map(|one| one.count).collect::<Vec<_>>());
    assert_eq!(counts.collect::<Vec<_>>(), [&[1][..], &[1], &[1], &[1, 2, 3], &[1]]);

    assert_eq!(rd::watermarks(&broker, "dlq.jobs", 0), (0, 2));
    let mut letters = rd::read(&broker, "dlq.jobs", 0, 0, 2);
    letters.sort_by(|(_, one), (_, other)| one.value.cmp(&other.value));
    for ((_, letter), (offset, count)) in letters.iter().zip([(1, "1"), (3, "3")]) {
        assert_eq!((&letter.key, &letter.value), (&jobs[offset].key, &jobs[offset].value));
        let offset = offset.to_string();
        let expected = [
            ("topic", "jobs"),
            ("partition", "0"),
            ("offset", &offset),
            ("group", GROUP),
            ("delivery.count", count),
        ];
        for (name, value) in expected {
            let header = (format!("__dlq.errors.{name}"), Some(value.into()));
            assert!(letter.headers.contains(&header), "{name}: {letter:?}");
        }
    }
}
