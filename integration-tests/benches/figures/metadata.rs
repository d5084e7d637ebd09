//! Very many partitions in a cluster: three real coordinators, 100 simulated brokers, and a real one without replicas.
//!
//! `metadata` runs three coordinators, one real broker without replicas, and 100 simulated brokers, which
//! send heartbeats and fetch only the failover's entry. Topics have 100 partitions, three replicas and no
//! records. Moving leaders is timed from the request to fence a broker until all other brokers have the
//! change. A coordinator is replaced by an empty one. 100,000 partitions are too few to cause a snapshot.

use std::fs;
use std::time::Instant;

use ottla_integration_tests::cluster::Node;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, process, wait_until};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::load::PATIENCE;
use crate::process::mib;
use crate::report::{Report, count, number};
use crate::sample::Sample;
use crate::simulated_broker::{SimulatedBroker, await_entry};
use crate::turns::sync_disk;
use crate::{Options, ms};

const BROKERS: u8 = 100;
/// Above the ids of the real nodes.
const FIRST_ID: u8 = 110;
/// So each broker leads one partition of each topic.
const TOPIC_PARTITIONS: u64 = BROKERS as u64;
const REQUEST_TOPICS: usize = 50;

pub fn figures(options: &Options, report: &mut Report) {
    let sizes = [options.partitions, 10 * options.partitions];
    let [small, large] = sizes.map(measure);
    for ((what, small), (_, large)) in small.into_iter().zip(large) {
        let name = format!("{} partitions in a cluster: {what}", count(sizes[1]));
        report.row(&name, &Sample::once(large), &format!("{}: with {}", number(small), count(sizes[0])));
    }
}

fn measure(partitions: u64) -> Vec<(&'static str, f64)> {
    sync_disk();
    let mut cluster = Cluster::prepare(&[("ottla.partitions.max", &i32::MAX.to_string())]);
    cluster.coordinators.iter_mut().for_each(Node::start);
    cluster.coordinators.iter().for_each(Node::wait_in_sync);
    let (runtime, running) = (Runtime::new().expect("a runtime"), watch::Sender::new(()));
    let join = |id| {
        let broker = runtime.block_on(SimulatedBroker::join(cluster.quorum_address(), id));
        (broker.clone(), runtime.spawn(broker.stay_alive(running.subscribe())))
    };
    let mut brokers: Vec<_> = (FIRST_ID..FIRST_ID + BROKERS).map(join).collect();
    let (victim, heartbeats) = brokers.pop().expect("there are brokers");

    let mut figures = vec![("creating them, s", seconds(|| runtime.block_on(create(&victim, partitions))))];
    let controller = cluster.controller();
    let pid = cluster.coordinators[controller].pid();
    figures.push(("the controller's memory (RSS), MiB", mib(process::rss_bytes(pid))));

    let real = &mut cluster.brokers[0];
    figures.push(("a broker's start, s", start(real)));
    figures.push(("that broker's peak memory, MiB", mib(process::rss_peak_bytes(real.pid()))));

    heartbeats.abort();
    figures.push(("moving a dead broker's leaders, ms", failover_ms(&cluster, &runtime, &victim)));

    figures.push(("the last snapshot, MiB", mib(snapshot_bytes(&cluster.coordinators[controller]))));
    let follower = &mut cluster.coordinators[(controller + 1) % 3];
    follower.kill();
    fs::remove_dir_all(follower.directory()).expect("its directory is removed");
    figures.push(("replacing a coordinator, s", start(follower)));
    figures.push(("the controller's peak memory, MiB", mib(process::rss_peak_bytes(pid))));

    drop(running);
    let slowest = brokers.into_iter().map(|(_, task)| runtime.block_on(task).expect("it has stayed alive"));
    figures.push(("the slowest heartbeat meanwhile, ms", ms(slowest.max().expect("there are brokers"))));
    figures
}

async fn create(asking: &SimulatedBroker, partitions: u64) {
    let topic = |number| CreatableTopic {
        name: format!("topic-{number}").into(),
        num_partitions: TOPIC_PARTITIONS as i32,
        replication_factor: 3,
        ..CreatableTopic::default()
    };
    let topics: Vec<_> = (0..partitions.div_ceil(TOPIC_PARTITIONS)).map(topic).collect();
    for some in topics.chunks(REQUEST_TOPICS) {
        let request = CreateTopicsRequest { topics: some.to_vec(), ..CreateTopicsRequest::default() };
        for topic in asking.coordinators.create_topics(request).await.expect("a decision").response.topics {
            assert_eq!(topic.error_code, 0, "{:?}", topic.error_message);
        }
    }
}

/// From the wish to be fenced, which the controller handles like the end of a session, until all other simulated brokers have the
/// change, and the real one tells it to clients.
fn failover_ms(cluster: &Cluster, runtime: &Runtime, victim: &SimulatedBroker) -> f64 {
    let controller = cluster.coordinators[cluster.controller()].socket_address();
    let next = runtime.block_on(victim.heartbeat(false)) + 1;
    let feeds: Vec<_> = (1..BROKERS).map(|_| await_entry(controller, next)).collect();
    let mut client = Connection::open(cluster.brokers[0].socket_address());
    let mut is_in_sync = || {
        let partitions = client.metadata("topic-0").topics.remove(0).partitions;
        partitions.iter().any(|partition| partition.isr_nodes.contains(&victim.id))
    };
    assert!(is_in_sync(), "the broker has had replicas");
    let began = Instant::now();
    runtime.block_on(victim.heartbeat(true));
    for records in feeds {
        assert!(records() > 1, "the entry changes partitions");
    }
    wait_until(PATIENCE, "the new leaders", || (!is_in_sync()).then_some(()));
    ms(began.elapsed())
}

/// Returns the seconds until the node is in sync.
fn start(node: &mut Node) -> f64 {
    seconds(|| {
        node.start();
        node.wait_in_sync();
    })
}

/// 0 if its log is too short for one.
fn snapshot_bytes(coordinator: &Node) -> u64 {
    let files = fs::read_dir(coordinator.directory().join("__cluster_metadata-0")).expect("a metadata log");
    let snapshots =
        files.flatten().filter(|file| file.path().extension().is_some_and(|it| it == "checkpoint"));
    snapshots.filter_map(|file| Some(file.metadata().ok()?.len())).max().unwrap_or(0)
}

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}
