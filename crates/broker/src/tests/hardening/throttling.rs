//! Clients that exceed their quotas. Most quotas here are so low that a pause outlasts the test, unless the quota is removed.

use std::time::{Duration, Instant};

use ottla_broker_clients::metrics::exposition;
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::append_batches::AppendBatchesResponse;
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::share_fetch::ShareFetchResponse;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::sasl::SaslLogin;
use ottla_protocol::wire::{Message, Records};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::{Client, ClientOptions};
use tokio::task::JoinSet;

use crate::tests::copies::plain;
use crate::tests::hardening::rights::{self, allow};
use crate::tests::hardening::support::{NONE, TestBroker, batch, code, until, versions_for};
use crate::tests::share::{ShareConsumer, acquired, initialize};

const MINUTE_MS: i32 = 60_000;

/// With the topic `t`, and bursts of one second.
async fn started() -> TestBroker {
    let settings = [
        "log.dirs=/data",
        "quota.window.num=2",
        "controller.quota.window.num=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let broker = TestBroker::start_with(&FaultyFiles::new(), &settings).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    broker
}

/// Sets a quota, or removes it. A name of `None` is the default.
pub async fn set(
    broker: &TestBroker,
    (entity_type, name): (&str, Option<&str>),
    key: &str,
    value: Option<f64>,
) {
    let entity = RequestEntityData {
        entity_type: entity_type.into(),
        entity_name: name.map(Into::into),
        ..Default::default()
    };
    let op = OpData {
        key: key.into(),
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
        ..Default::default()
    };
    let entries = vec![RequestEntryData { entity: vec![entity], ops: vec![op], ..Default::default() }];
    let request = AlterClientQuotasRequest { entries, ..Default::default() };
    let response: AlterClientQuotasResponse = broker.client.call(&request, 1).await.unwrap();
    assert_eq!(response.entries[0].error_code, NONE, "{:?}", response.entries[0].error_message);
}

pub async fn connect(broker: &TestBroker, client_id: &str) -> Client {
    let options = ClientOptions { client_id: Some(client_id.to_owned()), ..ClientOptions::default() };
    Client::connect_with(broker.broker.addresses()[0], options).await.unwrap()
}

/// Sends a request on a new connection, which is not muted.
async fn ask<R: Message>(broker: &TestBroker, client_id: &str, request: &impl Message, version: i16) -> R {
    connect(broker, client_id).await.call(request, version).await.unwrap()
}

/// One batch of about 2 KB.
pub fn produce(acks: i16) -> ProduceRequest {
    let data = PartitionProduceData { records: Records::Bytes(batch(100).into()), ..Default::default() };
    let topic = TopicProduceData { name: "t".into(), partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() }
}

fn fetch(fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics,
        ..Default::default()
    }
}

fn bytes(response: &FetchResponse) -> usize {
    response.responses[0].partitions[0].records.size_bytes()
}

fn has_metric(broker: &TestBroker, line: &str) -> bool {
    exposition::text(&broker.shell.metrics).lines().any(|shown| shown == line)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_is_answered_at_once_and_its_pipelined_requests_wait_until_the_quota_is_removed() {
    let (broker, entity) = (started().await, ("client-id", Some("greedy")));
    set(&broker, entity, "producer_byte_rate", Some(1.0)).await;
    let (mut clients, mut pending) = (Vec::new(), Vec::new());
    for acks in [-1, 0] {
        let (client, body) = (connect(&broker, "greedy").await, produce(acks).encode(12).unwrap());
        for _ in 0..3 {
            pending.extend(client.send_pieces(ApiKey::Produce, 12, &[&body], acks != 0).await.unwrap());
        }
        clients.push(client);
    }
    let first = ProduceResponse::decode(pending.remove(0).await.unwrap().slice(5..), 12).unwrap();
    assert!(first.throttle_time_ms > MINUTE_MS, "{first:?}");
    until("one batch of each", || async { broker.bounds("t").await.1 >= 200 }).await;
    let other: ProduceResponse = ask(&broker, "other", &produce(-1), 12).await;
    assert_eq!((other.throttle_time_ms, broker.bounds("t").await.1), (0, 300));
    assert!(has_metric(&broker, r#"ottla_throttled_requests_total{quota="producer_byte_rate"} 2"#));

    set(&broker, entity, "producer_byte_rate", None).await;
    for response in pending {
        assert_eq!(
            ProduceResponse::decode(response.await.unwrap().slice(5..), 12).unwrap().throttle_time_ms,
            0
        );
    }
    until("all batches", || async { broker.bounds("t").await.1 == 700 }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connections_of_a_user_hold_its_rate_together_although_they_ignore_throttle_times() {
    let (broker, mut producers) = (started().await, JoinSet::new());
    let rate = 20 * batch(100).len();
    set(&broker, ("user", None), "producer_byte_rate", Some(rate as f64)).await;
    let began = Instant::now();
    for number in 0..4 {
        let client = connect(&broker, &format!("producer-{number}")).await;
        producers.spawn(async move {
            for _ in 0..11 {
                client.call::<_, ProduceResponse>(&produce(1), 12).await.unwrap();
            }
        });
    }
    producers.join_all().await;
    // Of 44 batches, 20 are the burst, and nobody waits after its last.
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_in_debt_get_no_records_and_short_pauses_and_their_sessions_go_on() {
    let (broker, entity) = (started().await, ("client-id", Some("greedy")));
    let (topic_id, size) = (broker.topic_id("t").await, batch(100).len());
    initialize(&broker.client, topic_id, 1, 0).await;
    for _ in 0..3 {
        assert_eq!(broker.produce("t", batch(100), -1).await.0, NONE);
    }
    set(&broker, entity, "consumer_byte_rate", Some(1.0)).await;
    let first: FetchResponse = ask(&broker, "greedy", &fetch(0, 0), 12).await;
    assert!(bytes(&first) == size && (0..=1000).contains(&first.throttle_time_ms), "{first:?}");

    let consumer = connect(&broker, "greedy").await;
    let opening = FetchRequest { session_epoch: 0, ..fetch(100, MINUTE_MS) };
    let withheld: FetchResponse = consumer.call(&opening, 12).await.unwrap();
    assert!(bytes(&withheld) == 0 && (0..=1000).contains(&withheld.throttle_time_ms), "{withheld:?}");
    let mut sharing = ShareConsumer::new(connect(&broker, "greedy").await, "member", topic_id);
    let request = sharing.request(1000, MINUTE_MS);
    let shared: ShareFetchResponse = sharing.client.call(&request, 2).await.unwrap();
    assert!(acquired(&shared.responses[0].partitions[0]).is_empty() && shared.throttle_time_ms <= 1000);
    assert!(has_metric(&broker, r#"ottla_throttled_requests_total{quota="consumer_byte_rate"} 3"#));

    set(&broker, entity, "consumer_byte_rate", Some(1e9)).await;
    let next =
        FetchRequest { session_id: withheld.session_id, session_epoch: 1, topics: Vec::new(), ..opening };
    let second: FetchResponse = consumer.call(&next, 12).await.unwrap();
    assert_eq!((bytes(&second), second.throttle_time_ms), (2 * size, 0));
    let request = sharing.request(1000, 20_000);
    let shared: ShareFetchResponse = sharing.client.call(&request, 2).await.unwrap();
    assert_eq!(acquired(&shared.responses[0].partitions[0]), [(0..300, 1)], "nothing was locked before");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_in_debt_joins_the_line_and_is_served_after_another_has_passed_it() {
    let (broker, entity, size) = (started().await, ("client-id", Some("greedy")), batch(100).len());
    assert_eq!(broker.produce("t", batch(100), -1).await.0, NONE);
    let fetched = async |client: &Client| bytes(&client.call(&fetch(0, 0), 12).await.unwrap());
    set(&broker, entity, "consumer_byte_rate", Some(1.0)).await;
    let (passing, waiting) = (connect(&broker, "greedy").await, connect(&broker, "greedy").await);
    assert_eq!((fetched(&passing).await, fetched(&waiting).await), (size, 0));

    // A new rate forgives the debt and keeps the line. One batch is a debt of many minutes again.
    set(&broker, entity, "consumer_byte_rate", Some(2.0)).await;
    assert_eq!((fetched(&passing).await, fetched(&waiting).await), (size, size));
    assert_eq!(fetched(&connect(&broker, "greedy").await).await, 0, "it was not in the line");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_quota_allows_its_whole_burst_in_one_response() {
    let (broker, size) = (started().await, batch(100).len());
    for _ in 0..10 {
        assert_eq!(broker.produce("t", batch(100), -1).await.0, NONE);
    }
    set(&broker, ("client-id", None), "consumer_byte_rate", Some(8.0 * size as f64)).await;
    let response: FetchResponse = ask(&broker, "any", &fetch(0, 0), 12).await;
    assert_eq!((bytes(&response) / size, response.throttle_time_ms), (8, 0));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_time_is_charged_for_work_and_not_for_waiting() {
    let broker = started().await;
    set(&broker, ("client-id", Some("busy")), "request_percentage", Some(1e-6)).await;
    let versions = versions_for("test", "1");
    ask::<ApiVersionsResponse>(&broker, "busy", &versions, 3).await;
    let told = async || ask::<ApiVersionsResponse>(&broker, "busy", &versions, 3).await.throttle_time_ms;
    until("a throttle", || async { (1..=1000).contains(&told().await) }).await;
    assert!(told().await <= 1000, "a pause is one window at most");

    // The burst is 300 ms of work.
    set(&broker, ("client-id", Some("waiting")), "request_percentage", Some(30.0)).await;
    let consumer = connect(&broker, "waiting").await;
    consumer.call::<_, FetchResponse>(&fetch(0, 600), 12).await.unwrap();
    assert_eq!(consumer.call::<_, FetchResponse>(&fetch(0, 0), 12).await.unwrap().throttle_time_ms, 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_those_who_may_replicate_are_exempt_as_brokers() {
    let broker = rights::started(&[]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    allow(&broker, "alice", Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster").await;
    set(&broker, ("user", None), "producer_byte_rate", Some(1.0)).await;
    for (user, client_id, is_throttled) in [
        ("eve", "broker-2-fetcher", true),
        ("alice", "broker-2-fetcher", false),
        ("admin", "broker-2-fetcher", false),
        ("admin", "broker-tool-1", true),
    ] {
        let (login, client_id) = (Some(SaslLogin::plain(user, "x")), Some(client_id.to_owned()));
        let options = ClientOptions { client_id, login, ..ClientOptions::default() };
        let client = Client::connect_with(broker.broker.addresses()[1], options).await.unwrap();
        let response: ProduceResponse = client.call(&produce(1), 12).await.unwrap();
        assert_eq!(response.throttle_time_ms > 0, is_throttled, "{user}");
    }
    broker.stop().await;
}

/// At 0.001 partitions per second, the debt in whole partitions.
fn debt(response: &impl Message) -> i32 {
    (response.throttle_time_ms() + 500_000) / 1_000_000
}

#[tokio::test(flavor = "multi_thread")]
async fn mutations_in_debt_are_refused_in_new_versions_and_charged_in_old_ones() {
    let (broker, exceeded) = (started().await, code(ErrorCode::ThrottlingQuotaExceeded));
    set(&broker, ("client-id", Some("admin")), "controller_mutation_rate", Some(0.001)).await;
    let create = async |topics: &[(&str, i32, i16)], validate_only, version| {
        let topics = topics.iter().map(|&(name, num_partitions, replication_factor)| CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor,
            ..Default::default()
        });
        let request = CreateTopicsRequest { topics: topics.collect(), validate_only, ..Default::default() };
        let response: CreateTopicsResponse = ask(&broker, "admin", &request, version).await;
        (response.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>(), debt(&response))
    };
    assert_eq!(create(&[("a", 5, 1)], true, 7).await, (vec![NONE], 0));
    assert_eq!(create(&[("a", 5, 3)], false, 7).await, (vec![code(ErrorCode::InvalidReplicationFactor)], 0));
    assert_eq!(create(&[("a", 2, 1), ("b", 1, 1)], false, 7).await, (vec![NONE, exceeded], 2));
    assert_eq!(create(&[("a", 2, 1)], false, 7).await, (vec![code(ErrorCode::TopicAlreadyExists)], 2));
    assert_eq!(create(&[("b", -1, 1)], false, 5).await, (vec![NONE], 3));

    let topics = vec![CreatePartitionsTopic { name: "a".into(), count: 4, ..Default::default() }];
    let grow = CreatePartitionsRequest { topics, ..Default::default() };
    for (version, expected) in [(3, (exceeded, 3)), (2, (NONE, 5))] {
        let response: CreatePartitionsResponse = ask(&broker, "admin", &grow, version).await;
        assert_eq!((response.results[0].error_code, debt(&response)), expected);
    }
    let delete = DeleteTopicsRequest { topic_names: vec!["a".into()], ..Default::default() };
    for (version, expected) in [(5, (exceeded, 5)), (4, (NONE, 9))] {
        let response: DeleteTopicsResponse = ask(&broker, "admin", &delete, version).await;
        assert_eq!((response.responses[0].error_code, debt(&response)), expected);
    }

    set(&broker, ("client-id", Some("user")), "controller_mutation_rate", Some(0.001)).await;
    let topics =
        ["c", "d"].map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let used = MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let response: MetadataResponse = ask(&broker, "user", &used, 12).await;
    let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
    assert_eq!((codes, response.throttle_time_ms), (vec![NONE, code(ErrorCode::UnknownTopicOrPartition)], 0));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_connects_at_its_own_rate_or_the_default() {
    let broker = started().await;
    let all_are_served = async || {
        for _ in 0..10 {
            let client = connect(&broker, "any").await;
            if client.call::<_, ApiVersionsResponse>(&versions_for("test", "1"), 3).await.is_err() {
                return false;
            }
        }
        true
    };
    set(&broker, ("ip", None), "connection_creation_rate", Some(1.0)).await;
    until("a refusal", || async { !all_are_served().await }).await;
    set(&broker, ("ip", Some("127.0.0.1")), "connection_creation_rate", Some(100_000.0)).await;
    until("no refusals", &all_are_served).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_do_not_count_as_produced_bytes() {
    let broker = started().await;
    let request = broker.claim("t").await.request(0, &[plain(0)]);
    set(&broker, ("client-id", Some("copier")), "producer_byte_rate", Some(1.0)).await;
    let response: AppendBatchesResponse = ask(&broker, "copier", &request, 0).await;
    assert_eq!((response.error_code, response.log_end_offset, response.throttle_time_ms), (NONE, 1, 0));
    broker.stop().await;
}
