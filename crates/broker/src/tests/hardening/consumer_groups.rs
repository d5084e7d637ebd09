//! Consumer groups (KIP-848) in a whole broker: settings, rights, regular expressions, and what the other APIs show of them.

use std::collections::BTreeSet;

use ottla_cluster::acl::Operation::{Describe, Read};
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_protocol::generated::ErrorCode::{
    GroupIdNotFound, GroupMaxSizeReached, InconsistentGroupProtocol, InvalidConfig, InvalidRegularExpression,
    StaleMemberEpoch, TopicAuthorizationFailed, UnsupportedAssignor, UnsupportedVersion,
};
use ottla_protocol::generated::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, RequestTopicPartitions,
};
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_transport::client::Client;

use crate::tests::hardening::group_requests::join;
use crate::tests::hardening::rights::{self, allow, disallow, log_in};
use crate::tests::hardening::support::{NONE, TestBroker, code, until};

const GROUP: &str = "g";

async fn started(overrides: &[&str]) -> TestBroker {
    let broker = rights::started(&[&["group.consumer.assignment.interval.ms=0"], overrides].concat()).await;
    for topic in ["orders", "orders-secret", "other"] {
        assert_eq!(broker.create(topic, 2, &[]).await, NONE);
    }
    assert_eq!(broker.find_coordinator(GROUP, 0).await.error_code, NONE);
    until("the shard is loaded", || async { broker.group_state(GROUP).await == "Dead" }).await;
    broker
}

pub fn joining(member: &str, topics: &[&str], regex: Option<&str>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).into()).collect()),
        subscribed_topic_regex: regex.map(Into::into),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// The heartbeat after this response, which confirms its assignment.
fn staying(last: &ConsumerGroupHeartbeatResponse) -> ConsumerGroupHeartbeatRequest {
    let member_id = last.member_id.clone().unwrap();
    let topic_partitions = last.assignment.as_ref().map(|assignment| {
        let owned = assignment.topic_partitions.iter().map(|topic| RequestTopicPartitions {
            topic_id: topic.topic_id,
            partitions: topic.partitions.clone(),
            ..Default::default()
        });
        owned.collect()
    });
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id,
        member_epoch: last.member_epoch,
        topic_partitions,
        ..Default::default()
    }
}

async fn send(client: &Client, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    client.call(request, 1).await.unwrap()
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> BTreeSet<Uuid> {
    assert_eq!(response.error_code, NONE, "{response:?}");
    response.assignment.iter().flat_map(|all| &all.topic_partitions).map(|topic| topic.topic_id).collect()
}

/// Sends heartbeats until one is answered with an assignment of these topics.
async fn until_assigned(
    client: &Client,
    last: &ConsumerGroupHeartbeatResponse,
    topics: &[Uuid],
) -> ConsumerGroupHeartbeatResponse {
    let last = std::sync::Mutex::new(last.clone());
    until("the topics are assigned", || async {
        let request = staying(&last.lock().unwrap());
        let response = send(client, &request).await;
        let is_done = assigned(&response) == topics.iter().copied().collect();
        *last.lock().unwrap() = response;
        is_done
    })
    .await;
    last.into_inner().unwrap()
}

async fn describe(client: &Client) -> DescribedGroup {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into(); 2], ..Default::default() };
    let mut response: ConsumerGroupDescribeResponse = client.call(&request, 1).await.unwrap();
    assert_eq!(response.groups.len(), 1);
    response.groups.remove(0)
}

async fn configure_group(broker: &TestBroker, name: &str, value: &str) -> i16 {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resource = AlterConfigsResource {
        resource_type: 32,
        resource_name: GROUP.into(),
        configs,
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
    response.responses[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_group_is_listed_and_described_as_one() {
    let broker = started(&[]).await;
    let client = &broker.client;
    assert_eq!(describe(client).await.error_code, code(GroupIdNotFound));
    // In version 0 the coordinator chooses the member id.
    let joined: ConsumerGroupHeartbeatResponse =
        client.call(&joining("", &["orders"], None), 0).await.unwrap();
    assert_eq!(assigned(&joined), [broker.topic_id("orders").await].into());
    let group = describe(client).await;
    assert_eq!((&*group.group_state, &*group.assignor_name), ("Stable", "uniform"));
    assert_eq!(Some(&group.members[0].member_id), joined.member_id.as_ref().filter(|id| !id.is_empty()));
    for (of_type, count) in [("Consumer", 1), ("classic", 0)] {
        let request = ListGroupsRequest { types_filter: vec![of_type.into()], ..Default::default() };
        assert_eq!(client.call::<_, ListGroupsResponse>(&request, 5).await.unwrap().groups.len(), count);
    }
    let request = DescribeGroupsRequest { groups: vec![GROUP.into()], ..Default::default() };
    let classic: DescribeGroupsResponse = client.call(&request, 6).await.unwrap();
    assert_eq!(classic.groups[0].error_code, code(GroupIdNotFound));
    for (member_epoch, expected) in
        [(joined.member_epoch, NONE), (joined.member_epoch - 1, code(StaleMemberEpoch))]
    {
        let member_id = joined.member_id.clone();
        let group =
            OffsetFetchRequestGroup { group_id: GROUP.into(), member_id, member_epoch, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let fetched: OffsetFetchResponse = client.call(&request, 9).await.unwrap();
        assert_eq!(fetched.groups[0].error_code, expected);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regular_expression_matches_what_its_member_may_describe() {
    let broker = started(&[]).await;
    allow(&broker, "alice", Read, Group, GROUP).await;
    for topic in ["orders", "orders-new", "other"] {
        allow(&broker, "alice", Describe, Topic, topic).await;
    }
    let alice = log_in(&broker, "alice").await;
    assert_eq!(
        send(&alice, &joining("a", &[], Some("ord("))).await.error_code,
        code(InvalidRegularExpression)
    );
    let joined = send(&alice, &joining("a", &[], Some("orders.*|the"))).await;
    let mut topics = vec![broker.topic_id("orders").await];
    assert_eq!(assigned(&joined), topics.iter().copied().collect());

    assert_eq!(broker.create("orders-new", 1, &[]).await, NONE);
    topics.push(broker.topic_id("orders-new").await);
    let last = until_assigned(&alice, &joined, &topics).await;
    allow(&broker, "alice", Describe, Topic, "orders-secret").await;
    topics.push(broker.topic_id("orders-secret").await);
    let last = until_assigned(&alice, &last, &topics).await;

    disallow(&broker, "alice").await;
    allow(&broker, "alice", Read, Group, GROUP).await;
    allow(&broker, "alice", Describe, Topic, "orders").await;
    until_assigned(&alice, &last, &topics[..1]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_learns_of_topics_through_the_rights_of_another_member() {
    let broker = started(&[]).await;
    allow(&broker, "eve", Read, Group, GROUP).await;
    let eve = log_in(&broker, "eve").await;
    assert_eq!(send(&eve, &joining("e", &["orders"], None)).await.error_code, code(TopicAuthorizationFailed));
    let joined = send(&broker.client, &joining("a", &[], Some("orders.*"))).await;
    assert_eq!(assigned(&joined).len(), 2);
    assert_eq!(describe(&eve).await.error_code, code(TopicAuthorizationFailed));

    let waiting = send(&eve, &joining("e", &[], Some("orders.*"))).await;
    assert_eq!(assigned(&waiting), [].into());
    let leaving = ConsumerGroupHeartbeatRequest { member_epoch: -1, ..staying(&joined) };
    assert_eq!(send(&broker.client, &leaving).await.error_code, NONE);
    let refused = send(&eve, &staying(&waiting)).await;
    assert_eq!((refused.error_code, refused.assignment), (code(TopicAuthorizationFailed), None));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_broker_and_of_the_group_take_effect() {
    let broker = started(&[
        "group.consumer.assignors=range",
        "group.consumer.max.size=1",
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=700",
    ])
    .await;
    let client = &broker.client;
    let uniform = ConsumerGroupHeartbeatRequest {
        server_assignor: Some("uniform".into()),
        ..joining("a", &["orders"], None)
    };
    assert_eq!(send(client, &uniform).await.error_code, code(UnsupportedAssignor));
    let joined = send(client, &joining("a", &["orders"], None)).await;
    assert_eq!((joined.heartbeat_interval_ms, &*describe(client).await.assignor_name), (700, "range"));
    assert_eq!(send(client, &joining("b", &["orders"], None)).await.error_code, code(GroupMaxSizeReached));

    assert_eq!(configure_group(&broker, "consumer.heartbeat.interval.ms", "99").await, code(InvalidConfig));
    assert_eq!(configure_group(&broker, "consumer.heartbeat.interval.ms", "100").await, NONE);
    assert_eq!(send(client, &staying(&joined)).await.heartbeat_interval_ms, 100);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_assignment_interval_can_be_changed_while_the_broker_runs() {
    let broker = started(&["group.consumer.max.assignment.interval.ms=600000"]).await;
    broker.configure("", "group.consumer.assignment.interval.ms", "600000").await;
    for member in ["a", "b"] {
        assert_eq!(send(&broker.client, &joining(member, &["orders"], None)).await.error_code, NONE);
    }
    assert_eq!(describe(&broker.client).await.group_state, "Assigning");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_protocol_can_be_turned_off() {
    let broker = started(&["group.coordinator.rebalance.protocols=classic"]).await;
    assert_eq!(
        send(&broker.client, &joining("a", &["orders"], None)).await.error_code,
        code(UnsupportedVersion)
    );
    assert_eq!(describe(&broker.client).await.error_code, code(UnsupportedVersion));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_member_may_join_with_empty_metadata() {
    let broker = started(&[]).await;
    assert_eq!(send(&broker.client, &joining("a", &["orders"], None)).await.error_code, NONE);
    for (metadata, expected) in [("", NONE), ("x", code(InconsistentGroupProtocol))] {
        let mut request = join(GROUP, "", 10_000);
        request.protocols[0].metadata = metadata.into();
        let response: JoinGroupResponse = broker.client.call(&request, 3).await.unwrap();
        assert_eq!(response.error_code, expected);
    }
    broker.stop().await;
}
