//! The audit topic, and the events that handlers record themselves. The matrix of permissions checks the other rows of the table.

use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::records::{Batch, DecompressLimit};
use ottla_protocol::sasl::{SaslLogin, SaslMechanism};
use ottla_protocol::wire::Records;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientOptions};
use serde_json::{Value, json};

use super::registry::http;
use super::rights::{allow, log_in, started};
use super::support::{NONE, TestBroker, batch, code, until};

pub const ENABLE: &str = "ottla.audit.topic.enable=true";

/// The events in the topic, after its leader has written all of its own.
pub async fn events(leader: &TestBroker) -> Vec<Value> {
    let state = leader.broker.state();
    state.authorization.audit.flush();
    let queue = state.authorization.audit.queue().unwrap();
    until("an empty queue", || async {
        queue.queued() == 0 && state.image().topic_by_name(AUDIT_TOPIC).is_some()
    })
    .await;
    let (mut events, end) = (Vec::new(), leader.bounds(AUDIT_TOPIC).await.1);
    while (events.len() as i64) < end {
        let Records::Bytes(bytes) = leader.fetch(AUDIT_TOPIC, events.len() as i64).await.records else {
            panic!("no records")
        };
        let batch = Batch::parse(&bytes).unwrap();
        let mut records = batch.records(DecompressLimit::STORED).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            events.push(serde_json::from_slice(record.value.unwrap()).unwrap());
        }
    }
    events
}

pub async fn changes(leader: &TestBroker, api: &str) -> Vec<Value> {
    events(leader).await.into_iter().filter(|it| it["event"] == "change" && it["api"] == api).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_can_neither_forge_nor_erase_events() {
    let broker = started(&[ENABLE, "super.users=User:ANONYMOUS"]).await;
    allow(&broker, "eve", Operation::All, ResourceType::Topic, "*").await;
    assert_eq!(changes(&broker, "CreateAcls").await.len(), 1);
    let login =
        SaslLogin { mechanism: SaslMechanism::Plain, user: "eve".to_owned(), password: "x".to_owned() };
    let options = ClientOptions {
        login: Some(login),
        client_id: Some("broker-2-producer".to_owned()),
        ..Default::default()
    };
    let client = Client::connect_with(broker.broker.addresses()[1], options).await.unwrap();
    let eve = TestBroker { client, ..broker };
    assert_eq!(eve.produce(AUDIT_TOPIC, batch(1), -1).await.0, code(ErrorCode::InvalidTopicException));
    assert_eq!(eve.delete(AUDIT_TOPIC).await, code(ErrorCode::TopicDeletionDisabled));
    assert_eq!(eve.delete_records(AUDIT_TOPIC, -1).await.0, code(ErrorCode::PolicyViolation));
    for name in [AUDIT_TOPIC, "__ottla.audit"] {
        assert_eq!(eve.create(name, 1, &[]).await, code(ErrorCode::InvalidRequest));
    }
    assert_eq!(limit_batches(&eve, "1").await, code(ErrorCode::ClusterAuthorizationFailed));
    eve.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn side_effects_and_authentications_are_audited_but_ordinary_traffic_is_not() {
    let broker = started(&[ENABLE]).await;
    let [_, _, client] =
        [log_in(&broker, "admin").await, log_in(&broker, "admin").await, log_in(&broker, "admin").await];
    let topics = Some(vec![MetadataRequestTopic { name: Some("t".into()), ..Default::default() }]);
    for _ in 0..2 {
        let request =
            MetadataRequest { topics: topics.clone(), allow_auto_topic_creation: true, ..Default::default() };
        client.call::<_, MetadataResponse>(&request, 12).await.unwrap();
    }
    assert_eq!(broker.produce("t", batch(1), -1).await.0, NONE);
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), ..Default::default() }];
    let of_member = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: 1,
        topics,
        ..Default::default()
    };
    client.call::<_, OffsetCommitResponse>(&of_member, 8).await.unwrap();

    let find = FindCoordinatorRequest { key: "pay".into(), key_type: 1, ..Default::default() };
    client.call::<_, FindCoordinatorResponse>(&find, 3).await.unwrap();
    let request = InitProducerIdRequest {
        transactional_id: Some("pay".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let init = || async { client.call::<_, InitProducerIdResponse>(&request, 4).await.unwrap() };
    until("the coordinator", || async { init().await.error_code == NONE }).await;
    let InitProducerIdResponse { producer_id, producer_epoch, .. } = init().await;
    let begin = AddOffsetsToTxnRequest {
        transactional_id: "pay".into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(client.call::<_, AddOffsetsToTxnResponse>(&begin, 3).await.unwrap().error_code, NONE);
    init().await;

    let summary: Value =
        events(&broker).await.iter().map(|it| json!([it["details"], it["result"], it["count"]])).collect();
    let expected = json!([
        ["PLAIN on the listener SASL_PLAINTEXT", "OK", 1],
        ["topic \"t\": create", "OK", null],
        ["transactional id \"pay\": abort the open transaction", "OK", null],
        ["PLAIN on the listener SASL_PLAINTEXT", "OK", 2],
    ]);
    assert_eq!(summary, expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_wait_for_the_topic_also_during_a_restart_and_their_loss_in_a_crash_is_recorded() {
    let (files, settings) = (FaultyFiles::new(), ["log.dirs=/data", ENABLE]);
    let mut broker = TestBroker::start_with(&files, &settings).await;
    events(&broker).await;
    assert_eq!(limit_batches(&broker, "1").await, code(ErrorCode::PolicyViolation));
    broker.configure(AUDIT_TOPIC, "ottla.deletion.protection", "false").await;
    let has_backlog = || files.exists("/data/.ottla-audit-backlog".as_ref()).unwrap();
    for (end, creations, losses) in [("none", 1, 0), ("crash", 1, 1), ("stop", 2, 1)] {
        assert_eq!(limit_batches(&broker, "1").await, NONE);
        assert_eq!(broker.create(end, 1, &[]).await, NONE);
        until("a failed write", || async { has_backlog() }).await;
        if end != "none" {
            if end == "crash" {
                broker.broker.kill().await
            } else {
                broker.stop().await
            }
            broker = TestBroker::start_with(&files, &settings).await;
        }
        assert_eq!(limit_batches(&broker, "2097152").await, NONE);
        assert_eq!(changes(&broker, "CreateTopics").await.len(), creations, "{end}");
        assert_eq!(events(&broker).await.iter().filter(|it| it["event"] == "lost").count(), losses, "{end}");
        until("the file's removal", || async { !has_backlog() }).await;
    }
    broker.stop().await;
}

async fn limit_batches(broker: &TestBroker, bytes: &str) -> i16 {
    let configs = vec![AlterableConfig {
        name: "max.message.bytes".into(),
        value: Some(bytes.into()),
        ..Default::default()
    }];
    let resource = AlterConfigsResource {
        resource_type: 2,
        resource_name: AUDIT_TOPIC.into(),
        configs,
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    broker.client.call::<_, IncrementalAlterConfigsResponse>(&request, 1).await.unwrap().responses[0]
        .error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_a_controller_listener_reach_the_topic_once() {
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let settings = ["log.dirs=/data", "controller.listener.names=CONTROLLER", listeners, ENABLE];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    let controller = Client::connect(&*broker.coordinator().await).await.unwrap();
    for broker_id in [8, 9] {
        let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
        controller.call::<_, UnregisterBrokerResponse>(&request, 0).await.unwrap();
        let details = format!("broker \"{broker_id}\": unregister");
        until("its event", || async { events(&broker).await.iter().any(|it| it["details"] == details) })
            .await;
    }
    assert_eq!(events(&broker).await.len(), 2);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_malformed_credentials_are_audited() {
    let broker = started(&[ENABLE, "ottla.registry.listener=127.0.0.1:0"]).await;
    let stranger = Client::connect(broker.broker.addresses()[1]).await.unwrap();
    assert!(stranger.call::<_, MetadataResponse>(&MetadataRequest::default(), 12).await.is_err());
    assert_eq!(http(&broker, "GET /subjects", "", "").await.0, 401);
    for value in ["Basic secret", "Bearer secret", "secret"] {
        let header = format!("Authorization: {value}\r\n");
        assert_eq!(http(&broker, "GET /subjects", &header, "").await.0, 401);
    }
    let events = events(&broker).await;
    let failed = events.iter().filter(|it| it["event"] == "authentication_failed");
    let mechanisms: Vec<_> = failed.filter_map(|it| it["details"].as_str()?.split(" on ").next()).collect();
    assert_eq!(mechanisms, ["SASL", "HTTP Basic", "HTTP Bearer", "HTTP"]);
    assert!(!json!(events).to_string().contains("secret"));
    broker.stop().await;
}
