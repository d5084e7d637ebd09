//! Measures how long writes are interrupted when the leader of their partition is killed or hangs, also if brokers are
//! the coordinators, and whether failover takes longer for a thousand leaders than for ten.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, wait_until};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition,
};
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rustix::process::Signal;

use crate::Options;
use crate::report::Report;

const PATIENCE: Duration = Duration::from_secs(60);
const KILLS: usize = 12;
const PAUSES: usize = 3;
const COMBINED_KILLS: usize = 5;

/// The interruptions of writes, and the time until ten and a thousand new leaders accept writes.
pub fn figures(options: &Options, _: &mut Report) {
    let mut cluster = Cluster::start(&[]);
    create(&cluster, "gap", 1);
    let writer = Writer::start(&cluster, "gap", 0);
    let kills = if options.quick { 2 } else { KILLS };
    let killed = gaps(&mut cluster, &writer, kills, kill);
    let pauses = if options.quick { 1 } else { PAUSES };
    let paused = gaps(&mut cluster, &writer, pauses, |cluster, leader| {
        cluster.brokers[leader].signal(Signal::STOP);
    });
    writer.stop();
    let what = format!("gap after kill -9 of the leader, p50 / p99 / max of {kills}");
    println!("  {what}: {}", shown(&killed));
    let what = format!("gap after SIGSTOP of the leader, p50 / p99 / max of {pauses}");
    println!("  {what}: {}", shown(&paused));
    // Each of the three brokers leads a third.
    for (topic, partitions) in [("few", 30), ("many", 3_000)] {
        lose_a_third(&mut cluster, topic, partitions);
    }
    drop(cluster);
    lose_combined(options);
}

/// The median, the 99th percentile and the maximum of sorted values.
fn shown(gaps: &[Duration]) -> String {
    let at = |share: f64| gaps[((gaps.len() - 1) as f64 * share).round() as usize].as_secs_f64();
    format!("{:.2} / {:.2} / {:.2} s", at(0.5), at(0.99), at(1.0))
}

fn kill(cluster: &mut Cluster, node: usize) {
    cluster.brokers[node].kill();
}

/// Creates a topic with three replicas of each partition.
fn create(cluster: &Cluster, topic: &str, partitions: i32) {
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    connection.create_replicated_topic(topic, partitions, 3, &[]);
}

/// The interruptions if each broker is also a coordinator, for the leader of the quorum and for others.
fn lose_combined(options: &Options) {
    let mut cluster = Cluster::combined(&[("default.replication.factor", "3"), ("min.insync.replicas", "2")]);
    let kills = if options.quick { 1 } else { COMBINED_KILLS };
    for (leads_quorum, which) in [(false, "does not lead"), (true, "leads")] {
        let one = |number: usize| {
            let topic = format!("combined-{leads_quorum}-{number}");
            // Each node leads one of the partitions.
            create(&cluster, &topic, 3);
            let controller = i32::try_from(cluster.controller() + 1).expect("a small number");
            let partition = wait_until(PATIENCE, "a leader that is known", || {
                let is_chosen = |partition: &MetadataResponsePartition| {
                    partition.leader_id > 0 && (partition.leader_id == controller) == leads_quorum
                };
                Some(partitions(&cluster, 0, &topic).into_iter().find(is_chosen)?.partition_index)
            });
            let writer = Writer::start(&cluster, &topic, partition);
            let gap = gaps(&mut cluster, &writer, 1, kill);
            writer.stop();
            gap
        };
        let mut gaps: Vec<Duration> = (0..kills).flat_map(one).collect();
        gaps.sort();
        let what = format!(
            "gap after kill -9 of a leader that is a coordinator and {which} the quorum, p50 / p99 / max of {kills}"
        );
        println!("  {what}: {}", shown(&gaps));
    }
}

/// The interruptions that `strike` causes at the partition's leader, shortest first.
fn gaps(
    cluster: &mut Cluster,
    writer: &Writer,
    count: usize,
    strike: impl Fn(&mut Cluster, usize),
) -> Vec<Duration> {
    let mut gaps: Vec<Duration> = (0..count)
        .map(|_| {
            let leader = settled_leader(cluster, writer);
            writer.reset();
            strike(cluster, leader);
            let gap = writer.gap_after(Instant::now());
            let node = &mut cluster.brokers[leader];
            if node.runs() {
                node.signal(Signal::CONT);
            } else {
                node.start();
            }
            node.wait_ready();
            gap
        })
        .collect();
    gaps.sort();
    gaps
}

fn partitions(cluster: &Cluster, from: usize, topic: &str) -> Vec<MetadataResponsePartition> {
    let asked = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![asked]), ..Default::default() };
    let mut connection = Connection::open(cluster.brokers[from].socket_address());
    let reply: MetadataResponse = connection.ask(&request, 12);
    reply.topics.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// Index of the broker that leads the writer's partition, once all replicas are in sync.
fn settled_leader(cluster: &Cluster, writer: &Writer) -> usize {
    wait_until(PATIENCE, "a full ISR", || {
        let mut partitions = partitions(cluster, 0, &writer.topic).into_iter();
        let partition = partitions.find(|partition| partition.partition_index == writer.partition)?;
        let leader = usize::try_from(partition.leader_id).ok()?.checked_sub(1)?;
        (partition.isr_nodes.len() == 3).then_some(leader)
    })
}

/// Kills a broker that leads a third of a new topic's partitions.
fn lose_a_third(cluster: &mut Cluster, topic: &str, count: i32) {
    create(cluster, topic, count);
    let producer = producer(cluster, Deliveries::default());
    let send = |partition: i32| {
        let record = BaseRecord::<(), [u8]>::to(topic).partition(partition).payload(b"one");
        producer.send(record).map_err(|(error, _)| error).expect("room in the queue");
    };
    (0..count).for_each(send);
    producer.flush(PATIENCE).expect("every partition takes a write");
    let led = |partition: &MetadataResponsePartition| partition.leader_id == 3;
    let lost: Vec<i32> = wait_until(PATIENCE, "full ISRs", || {
        let partitions = partitions(cluster, 0, topic);
        let is_full = partitions.iter().all(|partition| partition.isr_nodes.len() == 3);
        is_full.then(|| partitions.iter().filter(|p| led(p)).map(|p| p.partition_index).collect())
    });
    let began = Instant::now();
    lost.iter().copied().for_each(send);
    producer.flush(PATIENCE).expect("every partition takes a write");
    let undisturbed = began.elapsed().as_secs_f64();
    cluster.brokers[2].kill();
    let began = Instant::now();
    lost.iter().copied().for_each(send);
    wait_until(PATIENCE, "leaders for all partitions", || {
        let partitions = partitions(cluster, 0, topic);
        partitions.iter().all(|partition| partition.leader_id >= 0 && !led(partition)).then_some(())
    });
    let elected = began.elapsed().as_secs_f64();
    producer.flush(PATIENCE).expect("every partition takes a write again");
    let written = began.elapsed().as_secs_f64();
    let what = format!("{} leaders killed with their broker: all partitions have others after", lost.len());
    println!("  {what}: {elected:.2} s");
    println!("  all of them have taken a write after: {written:.2} s, {undisturbed:.2} s without a failure");
    cluster.brokers[2].start();
    cluster.brokers[2].wait_ready();
}

/// The time of the last acknowledgement, and the longest time between two.
#[derive(Debug)]
struct Progress {
    last: Instant,
    longest: Duration,
}

impl Default for Progress {
    fn default() -> Self {
        Self { last: Instant::now(), longest: Duration::ZERO }
    }
}

#[derive(Clone, Default)]
struct Deliveries(Arc<Mutex<Progress>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            panic!("a record is refused: {error}");
        }
        let mut progress = self.0.lock().expect("no panic while held");
        progress.longest = progress.longest.max(progress.last.elapsed());
        progress.last = Instant::now();
    }
}

fn producer(cluster: &Cluster, deliveries: Deliveries) -> BaseProducer<Deliveries> {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.bootstrap())
        .set("enable.idempotence", "true")
        .set("log_level", "0");
    // These settings only concern the client, which by default waits for a minute for an answer that never comes.
    config.set("socket.timeout.ms", "3000").set("request.timeout.ms", "2000");
    config.set("topic.metadata.refresh.interval.ms", "1000");
    config.create_with_context(deliveries).expect("settings that librdkafka knows")
}

/// Writes a record every few milliseconds until it is stopped.
struct Writer {
    topic: String,
    partition: i32,
    deliveries: Deliveries,
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    fn start(cluster: &Cluster, topic: &str, partition: i32) -> Self {
        let (deliveries, stopping) = (Deliveries::default(), Arc::<AtomicBool>::default());
        let (producer, stop) = (producer(cluster, deliveries.clone()), stopping.clone());
        let (topic, name) = (topic.to_owned(), topic.to_owned());
        let thread = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let record = BaseRecord::<(), [u8]>::to(&name).partition(partition).payload(b"one");
                producer.send(record).map_err(|(error, _)| error).expect("room in the queue");
                producer.poll(Duration::from_millis(5));
            }
            producer.flush(PATIENCE).expect("every record meets its fate");
        });
        wait_until(PATIENCE, "a first acknowledgement, before which the client is not ready", || {
            let progress = deliveries.0.lock().expect("no panic while held");
            (!progress.longest.is_zero()).then_some(())
        });
        Self { topic, partition, deliveries, stopping, thread }
    }

    fn reset(&self) {
        *self.deliveries.0.lock().expect("no panic while held") = Progress::default();
    }

    /// The longest time without an acknowledgement after `since`. Returns once writes have continued for a second.
    fn gap_after(&self, since: Instant) -> Duration {
        const CALM: Duration = Duration::from_secs(1);
        wait_until(PATIENCE, "an acknowledgement", || {
            let progress = self.deliveries.0.lock().expect("no panic while held");
            let goes_on = progress.last.saturating_duration_since(since) > progress.longest + CALM;
            goes_on.then_some(progress.longest)
        })
    }

    fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.thread.join().expect("the writer ends");
    }
}
