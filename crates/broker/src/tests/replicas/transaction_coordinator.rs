//! Transactional ids move with the leader of their partition.

use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::{Partitions, Producer, Reply, Request, State, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;

use crate::tests::replicas::cluster::{Cluster, Node};
use crate::tests::replicas::support::until;

const PRODUCER: Producer = Producer { id: ProducerId(7), epoch: 0 };

pub async fn ask(node: &Node, request: Request) -> Reply {
    node.state.transactions.ask(&node.state.image(), request).ready().await
}

pub fn init() -> Request {
    Request::Init {
        transactional_id: "x".into(),
        owner: "alice".into(),
        timeout_ms: 600_000,
        current: None,
        spare_id: Some(PRODUCER.id),
    }
}

fn add(topic: &str) -> Request {
    let partitions = Partitions::from([(topic.into(), [0].into())]);
    Request::AddPartitions {
        transactional_id: "x".into(),
        producer: PRODUCER,
        partitions,
        version: TransactionVersion::V1,
    }
}

/// The state of the id, once the node has loaded it.
pub async fn loaded(node: &Node) -> Option<State> {
    let state = || {
        let shard = node.state.transactions.shard_of(&node.state.image(), "x")?;
        shard.read(|machine| machine.describe("x").map(|view| view.state))
    };
    until("the ids to be loaded", || state().is_ok()).await;
    state().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_there_on_the_next_leader() {
    let mut cluster = Cluster::start(2).await;
    cluster.metadata.create("t", 1, &[]);
    cluster.create(TRANSACTIONS_TOPIC, &[]).await;
    let leader = cluster.leader(TRANSACTIONS_TOPIC);
    let (dying, next) = (leader.id, 3 - leader.id);
    assert_eq!(loaded(leader).await, None);
    assert_eq!(ask(leader, init()).await, Reply::Producer(PRODUCER));
    assert_eq!(ask(leader, add("absent")).await, Reply::Refused(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(ask(leader, add("t")).await, Reply::Done);
    assert_eq!(ask(&cluster.nodes[&next], add("t")).await, Reply::Refused(ErrorCode::NotCoordinator));
    cluster.kill(dying).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&next]]);
    let state = loaded(&cluster.nodes[&next]).await;
    assert_eq!(state, Some(State::Ongoing));
    cluster.stop().await;
}
