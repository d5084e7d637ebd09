//! Brokers ask each other about transactions where they have to log in, and have only the rights that they are given.

use ottla_cluster::acl::CLUSTER_NAME;
use ottla_cluster::acl::Operation::{ClusterAction, Write};
use ottla_cluster::acl::ResourceType::{Cluster, Topic, TransactionalId};
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::ids::ProducerId;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::hardening::rights::{allow, log_in};
use crate::tests::hardening::support::{NONE, TestBroker, until};
use crate::tests::transactions::{TestProducer, assert_log, known, until_ok};

const SECURED: [&str; 10] = [
    "log.dirs=/data",
    "inter.broker.listener.name=SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=broker password=x user_broker=x user_alice=x;",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
];
const LISTENERS: &str = "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0";

async fn started(own: &[&str]) -> TestBroker {
    TestBroker::start_with(&FaultyFiles::new(), &[&SECURED, own].concat()).await
}

pub async fn init(coordinator: &Client) -> TestProducer {
    let request = InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: "id".into(), key_type: 1, ..Default::default() };
    let producer = until_ok(|| async {
        // This has the coordinator's topic created.
        coordinator.call::<_, FindCoordinatorResponse>(&find, 3).await.unwrap();
        let response: InitProducerIdResponse = coordinator.call(&request, 5).await.unwrap();
        let producer = Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
        if response.error_code == NONE { Ok(producer) } else { Err(known(response.error_code)) }
    });
    TestProducer { id: "id".into(), producer: producer.await, version: TransactionVersion::V2 }
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_verify_and_write_markers_with_their_own_login_and_rights() {
    let first = started(&["node.id=1", &format!("{LISTENERS},CONTROLLER://127.0.0.1:0")]).await;
    // While it is alone, so that it is the coordinator.
    let producer = init(&first.client).await;
    let quorum = format!("controller.quorum.bootstrap.servers={}", first.coordinator().await);
    let second = started(&["node.id=2", "process.roles=broker", LISTENERS, &quorum]).await;
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { broker_ids: vec![2], ..Default::default() }],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let response: CreateTopicsResponse = second.client.call(&request, 7).await.unwrap();
    assert_eq!(response.topics[0].error_code, NONE);
    let (coordinator, leader) = (log_in(&first, "alice").await, log_in(&second, "alice").await);

    allow(&second, "alice", Write, Topic, "t").await;
    assert_eq!(producer.produce(&leader, "t", 0, "a").await, ErrorCode::TransactionalIdAuthorizationFailed);
    allow(&second, "alice", Write, TransactionalId, "id").await;
    until("the topic", || async { first.partition_metadata("t", 0).await.leader_id == 2 }).await;
    assert_eq!(
        producer.produce(&leader, "t", 0, "a").await,
        ErrorCode::NotEnoughReplicas,
        "brokers have no right"
    );
    allow(&first, "broker", ClusterAction, Cluster, CLUSTER_NAME).await;
    producer.send(&coordinator, &leader, "t", 0, "a").await;
    producer.end(&coordinator, true).await;
    assert_log(&second.client, "t", &["a", "COMMIT"]).await;
    second.stop().await;
    first.stop().await;
}
