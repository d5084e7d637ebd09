//! What ExplainClients tells of consumers, and to whom.

use ottla_broker_clients::limits::OBSERVED_REFUSALS_MAX;
use ottla_cluster::acl::Operation::{Describe, Read};
use ottla_cluster::acl::{CLUSTER_NAME, ResourceType};
use ottla_protocol::generated::ErrorCode::{
    GroupAuthorizationFailed, OffsetOutOfRange, TopicAuthorizationFailed, UnknownTopicOrPartition,
};
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::explain_clients::{
    ExplainClientsRequest, ExplainClientsResponse, ExplainedConnection, WantedClient,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::limits::EXPLAINED_CLIENTS_MAX;
use crate::tests::hardening::rights::{allow, log_in, started};
use crate::tests::hardening::support::{NONE, TestBroker, batch, list_offsets, until, versions_for};
use crate::tests::hardening::throttling::{connect, set};

/// About the group `g`, and these client ids on this host.
async fn explain(client: &Client, client_ids: &[&str]) -> ExplainClientsResponse {
    let wanted = |id: &&str| WantedClient {
        client_id: (*id).into(),
        client_host: "/127.0.0.1".into(),
        ..Default::default()
    };
    let clients = client_ids.iter().map(wanted).collect();
    client
        .call(&ExplainClientsRequest { group_id: "g".into(), clients, ..Default::default() }, 0)
        .await
        .unwrap()
}

/// The only connection that [`explain`] returns.
async fn only(client: &Client, client_ids: &[&str]) -> ExplainedConnection {
    let mut response = explain(client, client_ids).await;
    assert_eq!((response.error_code, response.incomplete, response.connections.len()), (NONE, false, 1));
    response.connections.remove(0)
}

fn refusals(connection: &ExplainedConnection) -> Vec<(Option<&str>, i16, i16)> {
    connection.refusals.iter().map(|it| (it.topic.as_deref(), it.api_key, it.error_code)).collect()
}

fn refusal(topic: Option<&str>, api: ApiKey, code: ErrorCode) -> (Option<&str>, i16, i16) {
    (topic, api.code(), code.code())
}

async fn look_for_group(client: &Client, group_id: &str) {
    let request = FindCoordinatorRequest { key: group_id.into(), ..Default::default() };
    let _: FindCoordinatorResponse = client.call(&request, 3).await.unwrap();
}

async fn look_for_topic(client: &Client, name: &str) {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let _: MetadataResponse = client.call(&request, 12).await.unwrap();
}

/// Opens a session, and reads committed records of partition 0.
async fn fetch(client: &Client, topic: &str, fetch_offset: i64) -> FetchResponse {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let request = FetchRequest { isolation_level: 1, session_epoch: 0, topics, ..Default::default() };
    client.call(&request, 12).await.unwrap()
}

async fn with_records() -> TestBroker {
    let broker = TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data", "quota.window.num=2"]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(10), -1).await, (NONE, 0));
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_found_by_its_group_with_the_topics_that_are_still_missing() {
    let broker = with_records().await;
    let (reader, other) = (connect(&broker, "reader").await, connect(&broker, "other").await);
    let _: ApiVersionsResponse = reader.call(&versions_for("kcat", "1.7"), 3).await.unwrap();
    look_for_group(&reader, "g").await;
    look_for_group(&other, "h").await;
    for topic in ["t", "ordres", "late", "ordres"] {
        look_for_topic(&reader, topic).await;
    }
    broker.create("late", 1, &[]).await;
    let seen = only(&broker.client, &[]).await;
    assert_eq!((&*seen.client_id, &*seen.software_name, &*seen.software_version), ("reader", "kcat", "1.7"));
    assert_eq!((seen.closed_age_ms, seen.fetch_age_ms, seen.other_group), (-1, -1, false));
    assert_eq!(refusals(&seen), [refusal(Some("ordres"), ApiKey::Metadata, UnknownTopicOrPartition)]);

    drop(reader);
    until("it is closed", || async { only(&broker.client, &[]).await.closed_age_ms >= 0 }).await;
    let both = explain(&broker.client, &["other"]).await.connections;
    let stranger = both.iter().find(|it| it.client_id == "other").unwrap();
    assert_eq!((both.len(), stranger.group_age_ms, stranger.other_group), (2, -1, true));

    for number in 0..=OBSERVED_REFUSALS_MAX {
        look_for_topic(&other, &format!("missing-{number}")).await;
    }
    assert!(explain(&broker.client, &["other"]).await.incomplete);
    assert!(!explain(&broker.client, &[]).await.incomplete, "other clients are not affected");
    assert!(explain(&broker.client, &["nobody"; EXPLAINED_CLIENTS_MAX + 1]).await.incomplete);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_show_where_a_consumer_began_and_that_an_idle_session_fetches() {
    let broker = with_records().await;
    let reader = connect(&broker, "reader").await;
    let position = async || only(&broker.client, &["reader"]).await.positions.remove(0);
    assert_eq!(list_offsets(&reader, "t", -1).await.offset, 10);
    let session_id = fetch(&reader, "t", 10).await.session_id;
    let seen = position().await;
    assert_eq!((&*seen.topic, seen.isolation_level, seen.out_of_range_offset), ("t", 1, -1));
    assert_eq!((seen.listed_end_offset, seen.first_offset, seen.offset), (10, 10, 10));

    let epoch = std::cell::Cell::new(0);
    until("a request without partitions counts", || async {
        epoch.set(epoch.get() + 1);
        let request = FetchRequest { session_id, session_epoch: epoch.get(), ..Default::default() };
        let response: FetchResponse = reader.call(&request, 12).await.unwrap();
        assert_eq!((response.error_code, response.responses.len()), (NONE, 0));
        let seen = position().await;
        seen.age_ms < seen.first_age_ms
    })
    .await;

    let beyond = fetch(&reader, "t", 99).await;
    assert_eq!(beyond.responses[0].partitions[0].error_code, OffsetOutOfRange.code());
    assert_eq!(position().await.out_of_range_offset, 99);
    until("the position moves", || async {
        fetch(&reader, "t", 3).await;
        position().await.offset == 3
    })
    .await;
    assert_eq!(position().await.first_offset, 10);

    broker.delete("t").await;
    assert!(only(&broker.client, &["reader"]).await.positions.is_empty());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_consumer_shows_with_its_quota() {
    let broker = with_records().await;
    set(&broker, ("client-id", Some("reader")), "consumer_byte_rate", Some(1.0)).await;
    let reader = connect(&broker, "reader").await;
    let throttle_time_ms = fetch(&reader, "t", 0).await.throttle_time_ms;
    let seen = only(&broker.client, &["reader"]).await;
    assert!(throttle_time_ms > 0 && seen.throttle_ms >= throttle_time_ms - 1 && seen.throttle_age_ms >= 0);
    assert_eq!(seen.quota, "consumer_byte_rate");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_name_only_what_the_caller_may_describe() {
    let broker = started(&[]).await;
    for topic in ["open", "closed", "secret", "hidden"] {
        broker.create(topic, 1, &[]).await;
    }
    allow(&broker, "eve", Read, ResourceType::Topic, "open").await;
    allow(&broker, "eve", Describe, ResourceType::Topic, "absent").await;
    let (eve, alice) = (log_in(&broker, "eve").await, log_in(&broker, "alice").await);
    look_for_group(&eve, "another").await;
    let heartbeat = HeartbeatRequest { group_id: "g".into(), ..Default::default() };
    let _: HeartbeatResponse = eve.call(&heartbeat, 4).await.unwrap();
    for topic in ["open", "closed"] {
        fetch(&eve, topic, 0).await;
    }
    for topic in ["secret", "hidden", "absent"] {
        look_for_topic(&eve, topic).await;
    }
    let of_group = refusal(None, ApiKey::Heartbeat, GroupAuthorizationFailed);
    let of_fetch = refusal(Some("closed"), ApiKey::Fetch, TopicAuthorizationFailed);
    let of_metadata = |topic| refusal(topic, ApiKey::Metadata, TopicAuthorizationFailed);
    let missing = refusal(Some("absent"), ApiKey::Metadata, UnknownTopicOrPartition);
    let seen = only(&broker.client, &[]).await;
    let all = [of_group, of_fetch, of_metadata(Some("secret")), of_metadata(Some("hidden")), missing];
    assert_eq!(refusals(&seen), all);
    assert_eq!((seen.principal.as_deref(), seen.positions.len()), (Some("User:eve"), 1));

    let refused = explain(&alice, &[]).await;
    assert_eq!((refused.error_code, refused.connections.len()), (GroupAuthorizationFailed.code(), 0));
    allow(&broker, "alice", Describe, ResourceType::Group, "g").await;
    allow(&broker, "alice", Describe, ResourceType::Topic, "closed").await;
    let seen = only(&alice, &[]).await;
    assert_eq!(refusals(&seen), [of_group, of_fetch, of_metadata(None)]);
    assert_eq!((seen.principal.as_deref(), seen.positions.len()), (None, 0));
    allow(&broker, "alice", Describe, ResourceType::Cluster, CLUSTER_NAME).await;
    assert_eq!(only(&alice, &[]).await.principal.as_deref(), Some("User:eve"));
    broker.stop().await;
}
