//! Access control entries on a controller listener.

use ottla_cluster::acl::Operation::{All, Alter, AlterConfigs, Describe};
use ottla_cluster::acl::{CLUSTER_NAME, ResourceType};
use ottla_coordinator::LeaderRequest;
use ottla_protocol::generated::ErrorCode::{
    ClusterAuthorizationFailed, GroupAuthorizationFailed, SecurityDisabled, TopicAuthorizationFailed,
};
use ottla_protocol::generated::{
    add_raft_voter, alter_partition_reassignments, create_acls, delete_acls, describe_acls, describe_cluster,
    describe_configs, describe_quorum, elect_leaders, forward, incremental_alter_configs,
    list_partition_reassignments, remove_raft_voter, unregister_broker, update_features,
};
use ottla_protocol::sasl::{SaslLogin, SaslMechanism};
use ottla_protocol::wire::Message;
use ottla_transport::client::{Client, ClientOptions};

use crate::tests::hardening::rights::{self, allow, disallow};
use crate::tests::hardening::support::{NONE, TestBroker, code};

/// A node with both roles, and a connection of alice to its controller listener.
async fn started() -> (TestBroker, Client) {
    let broker = rights::started(&[
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=PlainLoginModule required username=\"node\" password=\"y\" user_alice=\"x\";",
        "allow.everyone.if.no.acl.found=true",
    ])
    .await;
    let login =
        SaslLogin { mechanism: SaslMechanism::Plain, user: "alice".to_owned(), password: "x".to_owned() };
    let alice = connect(&broker, Some(login)).await;
    (broker, alice)
}

async fn connect(broker: &TestBroker, login: Option<SaslLogin>) -> Client {
    let address: std::net::SocketAddr = broker.coordinator().await.parse().unwrap();
    Client::connect_with(address, ClientOptions { login, ..ClientOptions::default() }).await.unwrap()
}

async fn codes<Q: Message, R: Message>(client: &Client, request: Q) -> Vec<i16> {
    let response: R = client.call(&request, Q::VERSIONS.1).await.unwrap();
    let mut codes = Vec::new();
    response.error_codes(&mut |code| codes.push(code));
    codes
}

async fn ask<Q: LeaderRequest>(client: &Client, request: Q) -> Vec<i16> {
    codes::<Q, Q::Response>(client, request).await
}

async fn list_acls(client: &Client) -> Vec<i16> {
    codes::<_, describe_acls::DescribeAclsResponse>(client, describe_acls::DescribeAclsRequest::default())
        .await
}

/// Which of the requests that describe, and of those that alter the cluster, are allowed.
async fn allowed(client: &Client) -> ([bool; 4], [bool; 8]) {
    let controllers = describe_cluster::DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    let describing = [
        list_acls(client).await,
        codes::<_, describe_cluster::DescribeClusterResponse>(client, controllers).await,
        ask(client, describe_quorum::DescribeQuorumRequest::default()).await,
        ask(client, list_partition_reassignments::ListPartitionReassignmentsRequest::default()).await,
    ];
    let (creations, filters) =
        (vec![create_acls::AclCreation::default()], vec![delete_acls::DeleteAclsFilter::default()]);
    let altering = [
        ask(client, create_acls::CreateAclsRequest { creations, ..Default::default() }).await,
        ask(client, delete_acls::DeleteAclsRequest { filters, ..Default::default() }).await,
        ask(client, add_raft_voter::AddRaftVoterRequest::default()).await,
        ask(client, alter_partition_reassignments::AlterPartitionReassignmentsRequest::default()).await,
        ask(client, elect_leaders::ElectLeadersRequest::default()).await,
        ask(client, remove_raft_voter::RemoveRaftVoterRequest::default()).await,
        ask(client, unregister_broker::UnregisterBrokerRequest::default()).await,
        ask(client, update_features::UpdateFeaturesRequest::default()).await,
    ];
    let is_allowed = |codes: Vec<i16>| !codes.contains(&code(ClusterAuthorizationFailed));
    (describing.map(is_allowed), altering.map(is_allowed))
}

#[tokio::test(flavor = "multi_thread")]
async fn administration_needs_the_same_rights_as_at_a_broker() {
    let (broker, alice) = started().await;
    assert_eq!(allowed(&alice).await, ([false; 4], [false; 8]));
    allow(&broker, "alice", Describe, ResourceType::Cluster, CLUSTER_NAME).await;
    assert_eq!(allowed(&alice).await, ([true; 4], [false; 8]));
    allow(&broker, "alice", Alter, ResourceType::Cluster, CLUSTER_NAME).await;
    assert_eq!(allowed(&alice).await, ([true; 4], [true; 8]));
    disallow(&broker, "alice").await;
    assert_eq!(allowed(&alice).await, ([false; 4], [false; 8]));

    allow(&broker, "alice", All, ResourceType::Cluster, CLUSTER_NAME).await;
    let forwarded = alice.call::<_, forward::ForwardResponse>(&forward::ForwardRequest::default(), 0).await;
    assert!(forwarded.is_err(), "no entry makes her a node");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_need_rights_to_their_resources() {
    let (broker, alice) = started().await;
    assert_eq!(broker.create("hers", 1, &[]).await, NONE);
    allow(&broker, "alice", AlterConfigs, ResourceType::Topic, "hers").await;
    let asked = [(2, "hers"), (2, "other"), (32, "hers"), (4, ""), (8, "1")];
    let of_cluster = code(ClusterAuthorizationFailed);
    let expected =
        [NONE, code(TopicAuthorizationFailed), code(GroupAuthorizationFailed), of_cluster, of_cluster];

    let resources = asked.map(|(resource_type, name)| describe_configs::DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        ..Default::default()
    });
    let request =
        describe_configs::DescribeConfigsRequest { resources: resources.into(), ..Default::default() };
    assert_eq!(codes::<_, describe_configs::DescribeConfigsResponse>(&alice, request).await, expected);
    let resources = asked.map(|(resource_type, name)| incremental_alter_configs::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        ..Default::default()
    });
    let request = incremental_alter_configs::IncrementalAlterConfigsRequest {
        resources: resources.into(),
        ..Default::default()
    };
    assert_eq!(ask(&alice, request).await, expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_authorizer_there_are_no_entries() {
    let broker = TestBroker::combined(1, "").await;
    assert_eq!(list_acls(&connect(&broker, None).await).await, [code(SecurityDisabled)]);
    broker.stop().await;
}
