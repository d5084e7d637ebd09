//! Rules of faults on one broker: what each action does, what the conditions choose, and what is refused.

use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_services::limits::{FAULT_DELAY_MAX, FAULT_NAME_BYTES_MAX, FAULT_RULES_MAX};
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_controller::NEXT_IN_SYNC;
use ottla_protocol::field_values::fault_operation::{ADD, CLEAR, LIST};
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::manage_faults::{FaultRule, ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::{Message as _, Records};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientOptions};

use crate::tests::hardening::support::{NONE, TestBroker, batch, code, numbered, until, versions_for};
use crate::tests::hardening::{errors, rights};

const INJECTED: ErrorCode = ErrorCode::NotEnoughReplicas;

pub async fn started() -> TestBroker {
    TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data", "ottla.faults.enable=true"]).await
}

pub async fn connect(broker: &TestBroker, client_id: &str) -> Client {
    let options = ClientOptions { client_id: Some(client_id.to_owned()), ..ClientOptions::default() };
    Client::connect_with(broker.broker.addresses()[0], options).await.unwrap()
}

pub fn error(code: ErrorCode) -> FaultRule {
    FaultRule { action: "error".into(), error: Some(code.name().into()), ..Default::default() }
}

fn on(api: &str, action: &str) -> FaultRule {
    FaultRule { api: Some(api.into()), action: action.into(), ..Default::default() }
}

fn longest_delay(api: &str) -> FaultRule {
    FaultRule { delay_ms: FAULT_DELAY_MAX.as_millis().try_into().unwrap(), ..on(api, "delay") }
}

pub async fn try_add(client: &Client, rule: FaultRule) -> ManageFaultsResponse {
    let request = ManageFaultsRequest { operation: ADD, rule: Some(rule), ..Default::default() };
    client.call(&request, 0).await.unwrap()
}

pub async fn add(client: &Client, rule: FaultRule) {
    assert_eq!(try_add(client, rule).await.error_message, None);
}

/// Returns the hits of the rules in the response.
pub async fn manage(client: &Client, operation: i8) -> Vec<i64> {
    let request = ManageFaultsRequest { operation, ..Default::default() };
    let response: ManageFaultsResponse = client.call(&request, 0).await.unwrap();
    assert_eq!(response.error_message, None);
    response.rules.iter().map(|rule| rule.hits).collect()
}

async fn with_topics() -> TestBroker {
    let broker = started().await;
    assert_eq!([broker.create("a", 1, &[]).await, broker.create("b", 1, &[]).await], [NONE; 2]);
    broker
}

/// One record for each topic, in version 13, which names them by id.
async fn records(broker: &TestBroker, topics: &[&str], acks: i16) -> ProduceRequest {
    let mut request = ProduceRequest { acks, timeout_ms: 10_000, ..Default::default() };
    for topic in topics {
        let records = Records::Bytes(batch(1).into());
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        let topic_id = broker.topic_id(topic).await;
        request.topic_data.push(TopicProduceData { topic_id, partition_data, ..Default::default() });
    }
    request
}

fn stored(broker: &TestBroker) -> [i64; 2] {
    let state = broker.broker.state();
    ["a", "b"].map(|topic| {
        let partition = state.partitions.partition_by_name(&state.image(), topic, 0).unwrap();
        partition.with_open_log(|log| log.end_offset().0).unwrap_or(0)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_hits_its_topic_so_many_times_and_says_where_it_comes_from() {
    let broker = with_topics().await;
    add(
        &broker.client,
        FaultRule {
            api: Some("PRODUCE".into()),
            topic: Some("a".into()),
            after: 1,
            times: 2,
            ..error(INJECTED)
        },
    )
    .await;
    let mut told = Vec::new();
    for topics in [&["b"][..], &["a"], &["a"], &["b", "a"], &["a"]] {
        let response: ProduceResponse =
            broker.client.call(&records(&broker, topics, -1).await, 13).await.unwrap();
        for answer in response.responses.iter().map(|topic| &topic.partition_responses[0]) {
            let is_said = answer.error_message.as_ref().is_some_and(|it| it.contains("fault rule 1"));
            assert_eq!(is_said, answer.error_code != NONE);
            told.push(answer.error_code);
        }
    }
    assert_eq!(told, [NONE, NONE, code(INJECTED), NONE, code(INJECTED), NONE]);
    assert_eq!((stored(&broker), manage(&broker.client, LIST).await), ([2, 2], vec![2]));
    assert_eq!(broker.shell.metrics.fault_hits.get(), 2);
    let [remembered] = &errors::all(&broker.client).await[..] else { panic!("not one error") };
    assert_eq!((&*remembered.topic, remembered.count), ("a", 2));
    assert!(remembered.reason.contains("fault rule 1"), "{remembered:?}");
    broker.stop().await;
}

/// A partition takes any sequence from a producer that it does not know, and would never miss the refused batch.
#[tokio::test(flavor = "multi_thread")]
async fn no_batch_of_a_new_producer_overtakes_one_that_got_an_error() {
    let broker = with_topics().await;
    for (topic, named) in [("a", Some("a".into())), ("b", None)] {
        let rule = FaultRule { api: Some("produce".into()), topic: named, times: 1, ..error(INJECTED) };
        add(&broker.client, rule).await;
        let mut told = Vec::new();
        for sequence in [0, 1, 0, 1] {
            told.push(broker.produce(topic, numbered(sequence), -1).await);
        }
        let behind = code(ErrorCode::NotLeaderOrFollower);
        assert_eq!(told, [(code(INJECTED), -1), (behind, -1), (NONE, 0), (NONE, 1)], "{topic}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_of_all_topics_fails_as_a_whole_or_is_not_hit() {
    let broker = with_topics().await;
    add(&broker.client, FaultRule { api: Some("metadata".into()), ..error(INJECTED) }).await;
    let request = MetadataRequest { topics: None, ..Default::default() };
    for (version, expected) in [(12, (NONE, true)), (13, (code(INJECTED), false))] {
        let response: MetadataResponse = broker.client.call(&request, version).await.unwrap();
        assert_eq!((response.error_code, !response.topics.is_empty()), expected, "{version}");
    }
    assert_eq!(manage(&broker.client, LIST).await, [1]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_closes_after_the_earlier_responses() {
    let broker = with_topics().await;
    let (to_a, to_b) = (records(&broker, &["a"], -1).await, records(&broker, &["b"], -1).await);
    for (action, expected) in [("disconnect", [0, 1]), ("lose-response", [1, 2])] {
        add(&broker.client, FaultRule { topic: Some("a".into()), times: 1, ..on("produce", action) }).await;
        let (client, mut pending) = (connect(&broker, "app").await, Vec::new());
        for request in [&to_b, &to_a] {
            pending.push(client.send(ApiKey::Produce, 13, &request.encode(13).unwrap()).await.unwrap());
        }
        let mut answered = Vec::new();
        for response in pending {
            answered.push(response.await.is_ok());
        }
        assert_eq!((answered, stored(&broker)), (vec![true, false], expected), "{action}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_acknowledgements_an_error_closes_the_connection() {
    let broker = with_topics().await;
    add(
        &broker.client,
        FaultRule { api: Some("produce".into()), topic: Some("a".into()), ..error(INJECTED) },
    )
    .await;
    for (topics, expected) in [(&["a"][..], [0, 0]), (&["a", "b"], [0, 1])] {
        let (client, body) =
            (connect(&broker, "app").await, records(&broker, topics, 0).await.encode(13).unwrap());
        client.send_one_way(ApiKey::Produce, 13, &body).await.unwrap();
        until("the end of the connection", || async { client.closed().is_some() }).await;
        assert_eq!(stored(&broker), expected);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_holds_its_connection_until_the_rule_is_removed_or_the_broker_stops() {
    let broker = with_topics().await;
    let slow =
        FaultRule { client_id: Some("slow".into()), topic: Some("a".into()), ..longest_delay("produce") };
    add(&broker.client, slow.clone()).await;
    let client = connect(&broker, "slow").await;
    let (to_a, to_b) = (records(&broker, &["a"], -1).await, records(&broker, &["b"], -1).await);
    let first = client.send(ApiKey::Produce, 13, &to_a.encode(13).unwrap()).await.unwrap();
    let second = client.send(ApiKey::Produce, 13, &to_b.encode(13).unwrap()).await.unwrap();
    until("a hit", || async { manage(&broker.client, LIST).await == [1] }).await;
    assert_eq!(broker.produce("a", batch(1), -1).await, (NONE, 0));
    assert_eq!(stored(&broker), [1, 0]);
    manage(&broker.client, CLEAR).await;
    assert!(first.await.is_ok() && second.await.is_ok());
    assert_eq!(stored(&broker), [2, 1]);

    add(&broker.client, slow).await;
    let last = client.send(ApiKey::Produce, 13, &to_a.encode(13).unwrap()).await.unwrap();
    until("a hit", || async { manage(&broker.client, LIST).await == [1] }).await;
    broker.stop().await;
    assert!(last.await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_fails_alone_in_a_fetch_session_and_in_metadata() {
    let broker = with_topics().await;
    let mut request = FetchRequest { max_bytes: 1 << 20, session_epoch: 0, ..Default::default() };
    for topic in ["a", "b"] {
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        request.topics.push(FetchTopic {
            topic_id: broker.topic_id(topic).await,
            partitions,
            ..Default::default()
        });
    }
    let opened: FetchResponse = broker.client.call(&request, 16).await.unwrap();
    broker.produce("b", batch(1), -1).await;
    add(&broker.client, FaultRule { topic: Some("a".into()), ..error(INJECTED) }).await;
    let next =
        FetchRequest { session_id: opened.session_id, session_epoch: 1, topics: Vec::new(), ..request };
    let response: FetchResponse = broker.client.call(&next, 16).await.unwrap();
    let partitions = response.responses.iter().map(|topic| &topic.partitions[0]);
    let told: Vec<_> = partitions.map(|it| (it.error_code, it.high_watermark)).collect();
    assert_eq!((response.error_code, told), (NONE, vec![(code(INJECTED), -1), (NONE, 1)]));

    let topics =
        ["a", "b"].map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request = MetadataRequest { topics: Some(topics.into()), ..Default::default() };
    let response: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    let told: Vec<_> = response.topics.iter().map(|it| (it.name.as_deref(), it.error_code)).collect();
    assert_eq!((response.brokers.len(), told), (1, vec![(Some("b"), NONE), (Some("a"), code(INJECTED))]));
    let remembered = errors::all(&broker.client).await;
    assert_eq!(
        remembered.iter().filter(|it| it.reason.contains("fault rule 1")).count(),
        2,
        "{remembered:?}"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_transactional_ids_are_told_apart() {
    let broker = started().await;
    add(&broker.client, FaultRule { group: Some("x".into()), ..error(INJECTED) }).await;
    add(&broker.client, FaultRule { transactional_id: Some("y".into()), ..error(INJECTED) }).await;
    let mut is_hit = Vec::new();
    for name in ["x", "y"] {
        let request = HeartbeatRequest { group_id: name.into(), ..Default::default() };
        let heartbeat: HeartbeatResponse = broker.client.call(&request, 4).await.unwrap();
        let request = InitProducerIdRequest { transactional_id: Some(name.into()), ..Default::default() };
        let init: InitProducerIdResponse = broker.client.call(&request, 4).await.unwrap();
        is_hit.push([heartbeat.error_code, init.error_code].map(|told| told == code(INJECTED)));
    }
    assert_eq!(is_hit, [[true, false], [false, true]]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_for_all_requests_lets_faults_be_managed() {
    let broker = started().await;
    add(&broker.client, FaultRule { action: "disconnect".into(), ..Default::default() }).await;
    for (client_id, is_served) in [("app", false), ("ottla-faults", true)] {
        let client = connect(&broker, client_id).await;
        let answer = client.call::<_, ApiVersionsResponse>(&versions_for("tests", "1"), 3).await;
        assert_eq!(answer.is_ok(), is_served);
    }
    assert_eq!(manage(&broker.client, CLEAR).await, [1]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_cannot_hit_or_exceed_a_limit_are_refused() {
    let broker = started().await;
    let disconnect = || on("produce", "disconnect");
    for (rule, why) in [
        (on("produce", "explode"), "is no action"),
        (on("prodcue", "disconnect"), "is no API"),
        (on("raft-vote", "disconnect"), "do not serve raft-vote"),
        (on("report-durable", "disconnect"), "between nodes"),
        (on("produce", "error"), "name the error"),
        (error(ErrorCode::None), "is no error"),
        (on("produce", "delay"), "a delay lasts"),
        (FaultRule { delay_ms: i64::MAX, ..on("produce", "delay") }, "a delay lasts"),
        (FaultRule { delay_ms: 1, ..disconnect() }, "takes no delay"),
        (FaultRule { times: 0, ..disconnect() }, "at least 1"),
        (FaultRule { after: -1, ..disconnect() }, "negative"),
        (FaultRule { group: Some("g".into()), ..on("fetch", "disconnect") }, "name no group"),
        (FaultRule { topic: Some("x".repeat(FAULT_NAME_BYTES_MAX + 1).into()), ..disconnect() }, "at most"),
    ] {
        let refused = try_add(&broker.client, rule).await;
        assert_eq!(refused.error_code, code(ErrorCode::InvalidRequest), "{why}");
        assert!(refused.error_message.as_ref().unwrap().contains(why), "{refused:?}");
    }
    for _ in 0..FAULT_RULES_MAX {
        add(&broker.client, disconnect()).await;
    }
    assert_eq!(try_add(&broker.client, disconnect()).await.error_code, code(ErrorCode::PolicyViolation));
    assert_eq!(broker.shell.metrics.refusals.count(BudgetKind::FaultRules), 2);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_marked_as_forwarded_needs_alter_too() {
    let broker = rights::started(&["ottla.faults.enable=true"]).await;
    let eve = rights::log_in(&broker, "eve").await;
    let rule = Some(on("produce", "disconnect"));
    let request = ManageFaultsRequest { operation: ADD, rule, forwarded: true, ..Default::default() };
    for (right, expected) in [
        (Operation::ClusterAction, (code(ErrorCode::ClusterAuthorizationFailed), 0)),
        (Operation::Alter, (NONE, 1)),
    ] {
        rights::allow(&broker, "eve", right, ResourceType::Cluster, "kafka-cluster").await;
        let response: ManageFaultsResponse = eve.call(&request, 0).await.unwrap();
        assert_eq!((response.error_code, manage(&broker.client, LIST).await.len()), expected);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_moves_leaders_only_for_brokers_and_with_faults_on() {
    let request = ElectLeadersRequest { election_type: NEXT_IN_SYNC, ..Default::default() };
    let broker = TestBroker::combined(1, "").await;
    let controller = Client::connect(broker.coordinator().await).await.unwrap();
    let direct: ElectLeadersResponse = controller.call(&request, 2).await.unwrap();
    assert_eq!(direct.error_code, code(ErrorCode::InvalidRequest));
    for (broker, expected) in [(broker, code(ErrorCode::PolicyViolation)), (started().await, NONE)] {
        assert_eq!(broker.broker.state().controller.decide(&request).await.error_code, expected);
        broker.stop().await;
    }
}
