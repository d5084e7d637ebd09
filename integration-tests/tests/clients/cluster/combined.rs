//! Nodes that are broker and coordinator at once: one that grows into three, and three from the start.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cluster::NodeKind;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, wait_until};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, RequestPartitionData, RequestTopicData,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::history::{History, PARTITIONS, TOPIC, wait_for_full_isrs};
use super::members::Member;

const WAIT: Duration = Duration::from_secs(60);

fn connect(node: &Node) -> Connection {
    Connection::open(node.address().parse().expect("an address"))
}

/// Waits until these nodes vote, and no others.
fn wait_for_voters(node: &Node, ids: &[i32]) {
    let partitions = vec![RequestPartitionData::default()];
    let topic =
        RequestTopicData { topic_name: "__cluster_metadata".into(), partitions, ..Default::default() };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let mut connection = connect(node);
    wait_until(WAIT, &format!("{ids:?} to vote"), || {
        let reply: DescribeQuorumResponse = connection.ask(&request, 2);
        let voters = reply.topics.first()?.partitions.first()?.current_voters.iter();
        voters.map(|voter| voter.replica_id).eq(ids.iter().copied()).then_some(())
    });
}

/// Assigns three replicas to every partition of the topic, with the first one in rotation.
fn spread(node: &Node) {
    let partitions = (0..PARTITIONS).map(|partition_index| ReassignablePartition {
        partition_index,
        replicas: Some((0..3).map(|slot| (partition_index + slot) % 3 + 1).collect()),
        ..Default::default()
    });
    let topic =
        ReassignableTopic { name: TOPIC.into(), partitions: partitions.collect(), ..Default::default() };
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: 30_000,
        allow_replication_factor_change: true,
        topics: vec![topic],
        ..Default::default()
    };
    let reply: AlterPartitionReassignmentsResponse = connect(node).ask(&request, 1);
    let mut answers = reply.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(reply.error_code == 0 && answers.all(|answer| answer.error_code == 0), "{reply:?}");
}

/// Makes the first broker listen at these addresses while it runs, or, without any, where its command line says.
/// Returns the error code.
fn listen(first: &Node, listeners: Option<&str>) -> i16 {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let config = AlterableConfig {
        name: "listeners".into(),
        config_operation: if listeners.is_some() { SET } else { DELETE },
        value: listeners.map(Into::into),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let reply: IncrementalAlterConfigsResponse = connect(first).ask(&request, 1);
    reply.responses[0].error_code
}

/// The procedure of `docs/operate/one-to-three.md`: a process that was started alone gets a listener for other nodes, and need not
/// be restarted for that.
#[test]
fn one_process_with_the_defaults_grows_into_three() {
    let mut cluster = Cluster::with_defaults();
    grows_into_three(&mut cluster, |cluster| {
        let first = &cluster.brokers[0];
        let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", first.address(), cluster.quorum_address());
        assert_eq!(listen(first, Some(&listeners)), 0, "{listeners}");
    });
    assert_ne!(listen(&cluster.brokers[0], None), 0, "the others look for it there");

    cluster.brokers[0].stop();
    let _taken = TcpListener::bind(cluster.quorum_address()).expect("nobody is there now");
    cluster.brokers[0].start();
    let said = cluster.brokers[0].wait_refused();
    let last = said.lines().last().unwrap_or_default();
    assert!(last.contains("other nodes connect to this one") && last.contains("is already in use"), "{said}");
}

#[test]
fn one_process_with_a_listener_for_others_grows_into_three() {
    grows_into_three(&mut Cluster::single_node(&[]), |_| ());
}

#[test]
fn a_node_that_is_not_to_join_by_itself_leaves_the_votes_to_later_ones() {
    let mut cluster = Cluster::single_node(&[]);
    let servers = format!("controller.quorum.bootstrap.servers={}", cluster.quorum_address());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{}", free_port());
    // Candidates for voters are taken in ascending order of their ids.
    let settings = [&*servers, &*listeners, "node.id=0", "controller.quorum.auto.join.enable=false"];
    let mut listening = cluster.extra_node(NodeKind::Broker, &settings);
    listening.start();
    listening.wait_ready();
    cluster.add_broker();
    cluster.add_broker();
    wait_for_voters(&cluster.brokers[0], &[1, 2, 3]);
}

fn grows_into_three(cluster: &mut Cluster, open: fn(&Cluster)) {
    let first = cluster.bootstrap();
    connect(&cluster.brokers[0]).create_topic(TOPIC, PARTITIONS, &[]);
    let history = History::begin_on(&first, TOPIC, Duration::from_millis(5));
    let mut member = Member::join(&first, TOPIC);
    member.read_and_commit(PARTITIONS);

    open(cluster);
    cluster.add_broker();
    cluster.add_broker();
    wait_for_voters(&cluster.brokers[0], &[1, 2, 3]);
    spread(&cluster.brokers[0]);
    history.wait_for_full_isrs();
    // The controller spreads the partitions of groups by itself, and makes all three brokers lead some.
    let leaders = wait_for_full_isrs(&first, "__consumer_offsets");
    assert_eq!(leaders.len(), 50);
    wait_until(WAIT, "all brokers to lead groups", || {
        let leaders = wait_for_full_isrs(&first, "__consumer_offsets");
        (leaders.into_iter().collect::<BTreeSet<_>>().len() == 3).then_some(())
    });
    cluster.brokers.iter().for_each(Node::wait_in_sync);
    history.wait_for_progress();
    member.read_and_commit(PARTITIONS);
    let log = cluster.brokers[0].log_text();
    assert_eq!(log.matches("ottla-broker starts").count(), 1, "it has run all the while");
    the_first_comes_back(cluster, &history, &mut member);
    member.check();
    history.end();
}

/// The first node must be one of three now, even if it is started with the options from when it was alone.
fn the_first_comes_back(cluster: &mut Cluster, history: &History, member: &mut Member) {
    let ends: [fn(&mut Node); 2] = [Node::stop, Node::kill];
    for end in ends {
        end(&mut cluster.brokers[0]);
        history.wait_for_progress();
        member.check();
        member.read_and_commit(PARTITIONS);
        cluster.brokers[0].start();
        cluster.brokers[0].wait_ready();
        cluster.brokers[0].wait_in_sync();
        history.wait_for_full_isrs();
    }
    // A leader is elected by a majority, which requires the first node.
    cluster.brokers[1].kill();
    history.wait_for_progress();
    cluster.brokers[1].start();
    cluster.brokers[1].wait_ready();
    history.wait_for_full_isrs();
}

#[test]
fn whichever_of_three_combined_nodes_is_killed_the_others_go_on() {
    let settings = [("default.replication.factor", "3"), ("min.insync.replicas", "2")];
    let mut cluster = Cluster::combined(&settings);
    for node in &cluster.brokers {
        let told = ["has_leader", "voters"].map(|name| node.metric(&format!("ottla_quorum_{name}")));
        assert_eq!(told, [Some(1), Some(3)], "{}", node.name);
    }
    let history = History::begin(&cluster);
    let mut member = Member::join(&cluster.bootstrap(), TOPIC);
    member.read_and_commit(PARTITIONS);
    for broker in &mut cluster.brokers {
        broker.kill();
        history.wait_for_progress();
        member.check();
        member.read_and_commit(PARTITIONS);
        broker.start();
        broker.wait_ready();
        history.wait_for_full_isrs();
    }
    for broker in &mut cluster.brokers {
        broker.stop();
        broker.start();
        broker.wait_ready();
        history.wait_for_full_isrs();
        history.wait_for_progress();
    }
    member.check();
    history.end();
}
