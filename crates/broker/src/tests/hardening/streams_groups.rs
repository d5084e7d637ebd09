//! Streams groups on a whole broker: their internal topics, and the rights that they need.

use ottla_cluster::acl::CLUSTER_NAME;
use ottla_cluster::acl::Operation::{Create, Describe, Read};
use ottla_cluster::acl::ResourceType::{Cluster, Group, Topic};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::{
    KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo, Topology,
};
use ottla_transport::client::Client;

use crate::tests::hardening::rights::{allow, log_in, started};
use crate::tests::hardening::support::{NONE, TestBroker, code, until};

/// A broker with the topic `in`, on which the group `app` can be asked.
async fn broker() -> TestBroker {
    let broker = started(&[
        "group.streams.initial.rebalance.delay.ms=0",
        "group.streams.assignment.interval.ms=0",
        "auto.create.topics.enable=false",
    ])
    .await;
    broker.create("in", 3, &[]).await;
    let is_loaded =
        || async { describe(&broker.client).await.error_code == code(ErrorCode::GroupIdNotFound) };
    until("the group's shard", is_loaded).await;
    broker
}

/// Joins `app`, whose topology reads `in` and has the changelog `log`.
fn join(replication_factor: i16) -> StreamsGroupHeartbeatRequest {
    let compact = KeyValue { key: "cleanup.policy".into(), value: "compact".into(), ..Default::default() };
    let changelog = TopicInfo {
        name: "log".into(),
        replication_factor,
        topic_configs: vec![compact],
        ..Default::default()
    };
    let part = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["in".into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "m".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![part], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

async fn beat(client: &Client, request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
    client.call(&request, 1).await.unwrap()
}

async fn describe(client: &Client) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest { group_ids: vec!["app".into()], ..Default::default() };
    let mut response: StreamsGroupDescribeResponse = client.call(&request, 1).await.unwrap();
    response.groups.remove(0)
}

fn details(response: &StreamsGroupHeartbeatResponse) -> Vec<&str> {
    assert_eq!(response.error_code, NONE, "{response:?}");
    response.status.iter().flatten().map(|status| status.status_detail.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_are_created_with_their_settings_and_then_tasks_are_assigned() {
    let broker = broker().await;
    let first = beat(&broker.client, join(0)).await;
    assert_eq!(details(&first), ["Internal topics are missing: log"]);
    assert_eq!(first.active_tasks, Some(Vec::new()));
    assert_eq!(describe(&broker.client).await.group_state, "NotReady");

    let second = beat(&broker.client, join(0)).await;
    assert_eq!(details(&second), [""; 0]);
    assert_eq!(second.active_tasks.unwrap()[0].partitions, [0, 1, 2]);
    let group = describe(&broker.client).await;
    assert_eq!(group.group_state, "Stable");
    assert_eq!(group.topology.unwrap().subtopologies.unwrap()[0].state_changelog_topics[0].partitions, 3);

    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: "log".into(),
        configuration_keys: Some(vec!["cleanup.policy".into()]),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let configs: DescribeConfigsResponse = broker.client.call(&request, 4).await.unwrap();
    assert_eq!(configs.results[0].configs[0].value.as_deref(), Some("compact"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_told_why_a_topic_cannot_be_created() {
    let broker = broker().await;
    let response = beat(&broker.client, join(3)).await;
    let detail = details(&response)[0];
    assert!(detail.starts_with("Internal topics are missing: log; Creation failed: log ("), "{detail}");
    assert!(detail.contains("replication factor"), "{detail}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_needs_to_see_all_topics_and_creates_only_what_it_may() {
    for (kind, name) in [(Topic, "log"), (Cluster, CLUSTER_NAME)] {
        let broker = broker().await;
        let alice = log_in(&broker, "alice").await;
        allow(&broker, "alice", Read, Group, "app").await;
        allow(&broker, "alice", Describe, Topic, "in").await;
        assert_eq!(beat(&alice, join(0)).await.error_code, code(ErrorCode::TopicAuthorizationFailed));
        assert_eq!(describe(&broker.client).await.error_code, code(ErrorCode::GroupIdNotFound));

        allow(&broker, "alice", Describe, Topic, "log").await;
        for _ in 0..2 {
            let refused = "Internal topics are missing: log; Unauthorized to CREATE on topics log.";
            assert_eq!(details(&beat(&alice, join(0)).await), [refused]);
        }
        allow(&broker, "alice", Create, kind, name).await;
        assert_eq!(details(&beat(&alice, join(0)).await), ["Internal topics are missing: log"]);
        assert_eq!(details(&beat(&alice, join(0)).await), [""; 0]);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_only_to_those_who_see_all_of_its_topics() {
    let broker = broker().await;
    beat(&broker.client, join(0)).await;
    let eve = log_in(&broker, "eve").await;
    allow(&broker, "eve", Describe, Group, "app").await;
    allow(&broker, "eve", Describe, Topic, "in").await;
    let hidden = describe(&eve).await;
    assert_eq!(hidden.error_code, code(ErrorCode::TopicAuthorizationFailed));
    assert_eq!((hidden.topology, hidden.members), (None, Vec::new()));
    allow(&broker, "eve", Describe, Topic, "log").await;
    assert_eq!(describe(&eve).await.members.len(), 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_an_earlier_topology_needs_to_see_the_topics_of_the_group() {
    let broker = broker().await;
    // The changelog cannot be created, so that every reply names it.
    let mut current = join(3);
    current.topology.as_mut().unwrap().epoch = 1;
    beat(&broker.client, current).await;
    let eve = log_in(&broker, "eve").await;
    allow(&broker, "eve", Read, Group, "app").await;
    allow(&broker, "eve", Describe, Topic, "in").await;
    let mut earlier = StreamsGroupHeartbeatRequest { member_id: "e".into(), ..join(0) };
    earlier.topology.as_mut().unwrap().subtopologies[0].state_changelog_topics.clear();
    let refused = beat(&eve, earlier.clone()).await;
    assert_eq!(refused.error_code, code(ErrorCode::TopicAuthorizationFailed));
    assert!(!format!("{refused:?}").contains("missing"), "{refused:?}");

    allow(&broker, "eve", Describe, Topic, "log").await;
    assert!(details(&beat(&eve, earlier).await)[1].contains("missing: log"));
    broker.stop().await;
}
