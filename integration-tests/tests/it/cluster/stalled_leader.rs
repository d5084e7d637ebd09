//! A leader is stopped with SIGSTOP, and finds a write with `acks=1` waiting when it resumes.

use std::time::Duration;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::TIMEOUT;
use ottla_integration_tests::process::is_stopped;
use ottla_integration_tests::requests::{Topic, produce_request};
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::ProduceResponse;
use rustix::process::Signal;

const VERSION: i16 = 9;
/// Longer than a lease.
const STALL: Duration = Duration::from_millis(1500);
const STALLED: &str = "this process was stalled";

fn leader_according_to(broker: &Node) -> Option<usize> {
    let response = Connection::open(broker.socket_address()).metadata("t");
    usize::try_from(response.topics[0].partitions.first()?.leader_id - 1).ok()
}

fn record() -> Vec<u8> {
    Batch::of(&[b"v"], 0).encode()
}

/// Creates a topic on all brokers. Returns it, the index of its leader, and a connection to that.
fn create(cluster: &Cluster) -> (Topic, usize, Connection) {
    let topic = Connection::open(cluster.brokers[0].socket_address()).create_replicated_topic("t", 1, 3, &[]);
    let leader = wait_until(TIMEOUT, "a leader", || leader_according_to(&cluster.brokers[0]));
    let mut connection = Connection::open(cluster.brokers[leader].socket_address());
    wait_until(TIMEOUT, "a write", || {
        (connection.produce(&topic, &record(), VERSION).error_code == 0).then_some(())
    });
    (topic, leader, connection)
}

/// Stops `nodes`, sends a write, calls `meanwhile` and resumes them. Returns the error code of the write.
fn write_during_stall(
    nodes: &[&Node],
    connection: &mut Connection,
    topic: &Topic,
    meanwhile: impl FnOnce(),
) -> i16 {
    for node in nodes {
        node.signal(Signal::STOP);
        wait_until(TIMEOUT, "the process to stop", || is_stopped(node.pid()).then_some(()));
    }
    let sent = connection.send_typed(&produce_request(topic, &record(), 1, VERSION), VERSION);
    meanwhile();
    nodes.iter().for_each(|node| node.signal(Signal::CONT));
    let response: ProduceResponse = connection.reply_to(sent, VERSION);
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_leader_that_was_replaced_during_a_stall_does_not_acknowledge() {
    let cluster = Cluster::combined(&[]);
    let (topic, leader, mut connection) = create(&cluster);
    let other = &cluster.brokers[(leader + 1) % 3];
    let code = write_during_stall(&[&cluster.brokers[leader]], &mut connection, &topic, || {
        wait_until(TIMEOUT, "another leader", || leader_according_to(other).filter(|now| *now != leader));
    });
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn a_stalled_leader_continues_if_the_quorum_is_lost() {
    let mut cluster = Cluster::start(&[]);
    let (topic, leader, mut connection) = create(&cluster);
    cluster.coordinators.iter_mut().for_each(Node::kill);
    let leader = &cluster.brokers[leader];
    assert_eq!(write_during_stall(&[leader], &mut connection, &topic, || let_pass(STALL)), 0);
    wait_until(TIMEOUT, "the stall to be logged", || leader.log_text().contains(STALLED).then_some(()));
}

#[test]
fn a_leader_continues_if_all_nodes_were_stalled_together() {
    // A busy machine must not get the leader fenced while the nodes resume.
    let cluster = Cluster::combined(&[("broker.session.timeout.ms", "60000")]);
    let (topic, _, mut connection) = create(&cluster);
    let nodes: Vec<_> = cluster.brokers.iter().collect();
    assert_eq!(write_during_stall(&nodes, &mut connection, &topic, || let_pass(STALL)), 0);
}
