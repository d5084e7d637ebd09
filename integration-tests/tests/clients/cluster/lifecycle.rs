//! How brokers and coordinators start and stop, and how failed ones are distinguished from busy ones.

use std::fs;
use std::io::Read as _;
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::Topic;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::records::HEADER_BYTES;

use super::history::{History, create_topic};

const WAIT: Duration = Duration::from_secs(60);
/// Minimum time during which the processors are busy; several session timeouts of a broker.
const BUSY: Duration = Duration::from_secs(12);

/// Ends the load on the processors when it is dropped, even if the test fails.
struct ClearOnDrop<'a>(&'a AtomicBool);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

fn unregister(asked: &Node, broker_id: i32) {
    let mut connection = Connection::open(asked.address().parse().expect("an address"));
    let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
    let reply: UnregisterBrokerResponse = connection.ask(&request, 0);
    assert_eq!(reply.error_code, 0, "{:?}", reply.error_message);
}

/// Even if no client reads the damaged record.
#[test]
fn what_a_disk_has_spoilt_comes_back_from_another_replica() {
    let mut cluster = Cluster::start(&[("ottla.scrub.interval.ms", "1000")]);
    let address = |node: &Node| node.address().parse().expect("an address");
    let mut connections: Vec<_> =
        cluster.brokers.iter().map(|node| Connection::open(address(node))).collect();
    let topic = connections[0].create_replicated_topic("old", 1, 3, &[]);
    for i in 0..20 {
        let batch = Batch::of(&[format!("value {i}").as_bytes()], 1_700_000_000_000).encode();
        wait_until(WAIT, "the leader to take it", || {
            let mut answers = connections.iter_mut().map(|asked| asked.produce(&topic, &batch, 9));
            answers.any(|answer| answer.error_code == 0).then_some(())
        });
    }
    let log = |node: &Node| node.directory().join("old-0/00000000000000000000.log");
    let read = |node: &Node| fs::read(log(node)).unwrap_or_default();
    let whole = wait_until(WAIT, "three equal logs", || {
        let whole = read(&cluster.brokers[0]);
        let is_everywhere = cluster.brokers.iter().all(|node| read(node) == whole);
        (whole.len() > 20 * HEADER_BYTES && is_everywhere).then_some(whole)
    });
    // One of them is the leader.
    for node in &cluster.brokers {
        let file = fs::File::options().write(true).open(log(node)).expect("the log");
        file.write_all_at(&[whole[70] ^ 1], 70).expect("damage");
        wait_until(WAIT, "the log to be whole again", || (read(node) == whole).then_some(()));
    }
    cluster.brokers[0].stop();
    let mark = cluster.brokers[0].directory().join(".kafka_cleanshutdown");
    assert!(mark.exists(), "nothing is left for the next start to look at");
}

#[test]
fn a_broker_that_was_unregistered_comes_back() {
    let mut cluster = Cluster::start(&[]);
    let history = History::begin(&cluster);
    // Once while the broker is stopped, and once while it serves. In the latter case it registers again by itself.
    cluster.brokers[2].stop();
    unregister(&cluster.brokers[0], 3);
    wait_until(WAIT, "two brokers", || {
        (cluster.brokers[0].metric("ottla_cluster_brokers") == Some(2)).then_some(())
    });
    history.wait_for_progress();
    cluster.brokers[2].set("controlled.shutdown.enable=false");
    cluster.brokers[2].start();
    cluster.brokers[2].wait_ready();
    history.wait_for_full_isrs();

    // It leads nothing since its restart. A broker that leads has to be stopped first.
    unregister(&cluster.brokers[0], 3);
    wait_until(WAIT, "it to register anew", || {
        cluster.brokers[2].log_text().contains("registering anew").then_some(())
    });
    history.wait_for_full_isrs();
    cluster.brokers[2].wait_ready();
    history.wait_for_progress();

    // Its first stop was controlled, and moved its leaderships. Now that is turned off, and the other nodes have to
    // notice.
    cluster.brokers[2].stop();
    assert_eq!(cluster.brokers[2].log_text().matches("other brokers lead now").count(), 1);
    history.wait_for_progress();
    history.end();
}

#[test]
fn who_comes_to_a_broker_that_waits_for_its_cluster_is_sent_away() {
    let mut cluster = Cluster::prepare(&[]);
    cluster.brokers[0].start();
    let address = cluster.brokers[0].socket_address();
    let mut early = wait_until(WAIT, "its port", || TcpStream::connect(address).ok());
    early.set_read_timeout(Some(WAIT)).expect("a limit above zero");
    assert_eq!(early.read(&mut [0]).expect("an end, not silence"), 0);
    cluster.coordinators.iter_mut().for_each(Node::start);
    cluster.brokers[0].wait_ready();
    assert_eq!(Connection::open(address).metadata("none").brokers.len(), 1);
}

#[test]
fn brokers_that_are_busy_are_not_taken_for_dead() {
    let mut cluster = Cluster::start(&[]);
    let history = History::begin(&cluster);
    let is_busy = AtomicBool::new(true);
    std::thread::scope(|scope| {
        let threads = 3 * std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
        for _ in 0..threads {
            scope.spawn(|| {
                while is_busy.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let _busy = ClearOnDrop(&is_busy);
        let began = Instant::now();
        cluster.brokers[1].kill();
        // The others take over its partitions, and continue for several session timeouts.
        while began.elapsed() < BUSY {
            history.wait_for_progress();
        }
    });
    let said: String = cluster.coordinators.iter().map(Node::log_text).collect();
    for healthy in [1, 3] {
        assert!(!said.contains(&format!("broker {healthy} is fenced")), "broker {healthy} lived:\n{said}");
    }
    cluster.brokers[1].start();
    cluster.brokers[1].wait_ready();
    history.wait_for_full_isrs();
    history.end();
}

#[test]
fn coordinators_say_who_leads_and_whether_anybody_does() {
    let mut cluster = Cluster::start(&[]);
    let bootstrap = cluster.bootstrap();
    // After a controlled stop, another coordinator leads before the old leader has ended.
    let leader = cluster.controller();
    cluster.coordinators[leader].stop();
    let said = cluster.coordinators[leader].log_text();
    assert!(said.contains("transferred the leadership of the metadata quorum"), "{said}");
    create_topic(&bootstrap, "after-a-stop");
    cluster.coordinators[leader].start();
    cluster.coordinators[leader].wait_ready();
    // After a crash, the others have to notice.
    let leader = cluster.controller();
    let began = Instant::now();
    cluster.coordinators[leader].kill();
    create_topic(&bootstrap, "after-a-crash");
    println!("{:?} from the crash of the leading coordinator to the next topic", began.elapsed());
    let leader = cluster.controller();
    cluster.coordinators[leader].kill();
    let left = cluster.coordinators.iter().position(|node| node.health().is_some()).expect("one of three");
    wait_until(WAIT, "the last coordinator to miss the others", || {
        let (status, text) = cluster.coordinators[left].health()?;
        (status == 503 && text.contains("no leader")).then_some(())
    });
    assert_eq!(cluster.coordinators[left].metric("ottla_quorum_has_leader"), Some(0));
    for node in cluster.coordinators.iter_mut().filter(|node| !node.is_started()) {
        node.start();
    }
    cluster.coordinators[left].wait_ready();
    create_topic(&bootstrap, "after-all");
}

/// The running broker that knows itself as the leader of partition 0, and its epoch. Others may learn of that before it does.
fn leader(cluster: &Cluster, topic: &Topic) -> (usize, i32) {
    wait_until(WAIT, "a leader", || {
        let mut running = cluster.brokers.iter().enumerate().filter(|(_, broker)| broker.is_started());
        running.find_map(|(index, broker)| {
            let metadata = Connection::open(broker.socket_address()).metadata(&topic.name);
            let partition = metadata.topics.first()?.partitions.first()?;
            (usize::try_from(partition.leader_id) == Ok(index + 1)).then_some((index, partition.leader_epoch))
        })
    })
}

#[test]
fn who_leads_next_knows_where_earlier_epochs_ended() {
    let mut cluster = Cluster::start(&[]);
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    let topic = connection.create_replicated_topic("epochs", 1, 3, &[]);
    let batch = Batch::of(&[b"a", b"b", b"c"], 1_700_000_000_000).encode();
    let (first, old) = leader(&cluster, &topic);
    let mut connection = Connection::open(cluster.brokers[first].socket_address());
    assert_eq!(connection.produce(&topic, &batch, 9).error_code, 0);
    cluster.brokers[first].kill();

    let (second, new) = leader(&cluster, &topic);
    assert!(new > old, "{new} follows {old}");
    let mut connection = Connection::open(cluster.brokers[second].socket_address());
    wait_until(WAIT, "the next leader to know that it leads", || {
        (connection.produce(&topic, &batch, 9).error_code == 0).then_some(())
    });
    let mut ask = |leader_epoch, current_leader_epoch| {
        let partition = OffsetForLeaderPartition {
            partition: 0,
            current_leader_epoch,
            leader_epoch,
            ..Default::default()
        };
        let asked = OffsetForLeaderTopic {
            topic: topic.name.as_str().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetForLeaderEpochRequest { topics: vec![asked], ..Default::default() };
        let reply: OffsetForLeaderEpochResponse = connection.ask(&request, 4);
        let end = &reply.topics[0].partitions[0];
        (end.error_code, end.leader_epoch, end.end_offset)
    };
    assert_eq!(ask(old, new), (0, old, 3));
    assert_eq!(ask(new, new), (0, new, 6));
    assert_eq!(ask(new + 1, new), (0, -1, -1), "nobody has led in it");
    assert_eq!(ask(old, old), (ErrorCode::FencedLeaderEpoch.code(), -1, -1));
    assert_eq!(ask(old, new + 1), (ErrorCode::UnknownLeaderEpoch.code(), -1, -1));
}
