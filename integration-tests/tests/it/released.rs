//! A cluster of the last release becomes one of this version. `scripts/released` builds that release and runs these tests.

use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Cluster, Node, broker, wait_until};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use crate::cluster::history::{self, History, PARTITIONS, TOPIC};
use crate::cluster::members::Member;
use crate::containers::readers::Readers;
use crate::rd::TIMEOUT;
use crate::upgrade::{assert_serves_transactions, finalize, set_quota, transactional_producer};

/// Asks with a heartbeat that is invalid in any case.
fn serves_consumer_groups(broker: &Node) -> bool {
    let request = ConsumerGroupHeartbeatRequest { group_id: "probe".into(), ..Default::default() };
    let reply: ConsumerGroupHeartbeatResponse = Connection::open(broker.socket_address()).ask(&request, 1);
    reply.error_code != ErrorCode::UnsupportedVersion.code()
}

#[test]
fn a_cluster_is_upgraded_node_by_node_under_load() {
    let (released, present) = (broker::released(), broker::programs());
    let mut cluster = Cluster::prepare(&[
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "5"),
        ("transaction.state.log.num.partitions", "5"),
    ]);
    cluster.nodes().for_each(|node| node.use_programs(&released));
    let mut cluster = cluster.begin();
    let bootstrap = cluster.bootstrap();
    let history = History::begin(&cluster);
    let readers = Readers::join(&bootstrap, TOPIC, &[TOPIC.to_owned()]);
    let mut member = Member::join(&bootstrap, TOPIC);
    member.read_and_commit(PARTITIONS);
    let committed = member.leave();
    let replace = |cluster: &mut Cluster, index: usize, programs| {
        let node = cluster.nodes().nth(index).expect("six nodes");
        node.stop();
        node.use_programs(programs);
        node.start();
        node.wait_in_sync();
        history.wait_for_full_isrs();
        history.wait_for_progress();
        readers.wait_for_progress();
    };
    (0..5).for_each(|index| replace(&mut cluster, index, &present));
    let upgraded = cluster.brokers[0].address();
    assert!(transactional_producer(&upgraded).is_err(), "a replica would not know transactions");
    assert!(!serves_consumer_groups(&cluster.brokers[0]), "a replica would not know their records");
    assert!(set_quota(&upgraded).is_err(), "a node could not apply the record");
    // Until the level is finalized there is a way back.
    replace(&mut cluster, 4, &released);
    replace(&mut cluster, 5, &present);
    let refusal = finalize(&upgraded).expect_err("a broker is not upgraded");
    assert!(refusal.contains("Broker 2 only supports versions 1-3"), "{refusal}");
    replace(&mut cluster, 4, &present);

    finalize(&upgraded).expect("all nodes are upgraded");
    history::create_topic(&bootstrap, "orders");
    assert_serves_transactions(&bootstrap, "orders");
    wait_until(TIMEOUT, "all brokers to know the level", || {
        cluster.brokers.iter().all(serves_consumer_groups).then_some(())
    });
    set_quota(&upgraded).expect("a quota");
    let mut member = Member::resume(&bootstrap, TOPIC, committed);
    member.read_and_commit(PARTITIONS);

    let node = &mut cluster.brokers[2];
    node.stop();
    node.use_programs(&released);
    node.start();
    assert!(node.wait_refused().contains("too old"), "{}", node.log_text());
    node.use_programs(&present);
    node.start();
    node.wait_in_sync();
    history.wait_for_progress();
    member.check();
    history.end();
    readers.end();
}
