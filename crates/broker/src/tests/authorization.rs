//! Tests of cases that are hard to produce with a running broker: unusual certificates, and metadata that arrives late.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_broker_clients::metrics::budgets::Budgets;
use ottla_broker_clients::observations::Observations;
use ottla_broker_clients::security::authorization::*;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::StaticSettings;
use ottla_cluster::acl::{CLUSTER_NAME, Operation, Principal, ResourceType};
use ottla_cluster::acl::{PatternType, Permission};
use ottla_cluster::image::MetadataDelta;
use ottla_cluster::image::MetadataImage;
use ottla_process::audit::principal_of;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::generated::describe_groups::DescribeGroupsRequest;
use ottla_protocol::generated::explain_groups::{
    ExplainGroupsRequest, ExplainGroupsResponse, ExplainedGroup, ExplainedPartition,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::generated::records::AccessControlEntryRecord;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_transport::server::ConnectionInfo;

use crate::api::guard::{Guarded, Verdict};
use crate::api::table;

const AMONG_OTHERS: [&str; 3] = [
    "process.roles=broker",
    "controller.quorum.bootstrap.servers=a:1",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
];

/// A connection with this principal, as the transport reports it.
fn connection(principal: Option<&str>) -> ConnectionInfo {
    connection_on("TEST", principal)
}

fn connection_on(listener: &str, principal: Option<&str>) -> ConnectionInfo {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let connection = ConnectionInfo::new(1, address, address, listener.into());
    if let Some(principal) = principal {
        assert!(connection.set_principal(principal.to_owned()));
    }
    connection
}

#[test]
fn a_certificate_without_a_subject_does_not_make_its_holder_anonymous() {
    assert_eq!(principal_of(&connection(None)), Principal::anonymous());
    assert_eq!(principal_of(&connection(Some("User:CN=a:b"))).as_str(), "User:CN=a:b");
    assert_eq!(principal_of(&connection(Some("User:"))).as_str(), "User:");
}

/// Access control with an authorizer and these settings.
fn authorization(more: &[&str]) -> Authorization {
    Authorization::new(&config(more), Observations::new(0, &Budgets::default()))
}

fn config(more: &[&str]) -> BrokerConfig {
    let rules = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings: Vec<String> = [rules].iter().chain(more).map(ToString::to_string).collect();
    BrokerConfig::from_settings(StaticSettings::gather(None, [], &settings).unwrap()).unwrap()
}

/// Metadata in which eve has these rights.
fn allowing(rights: &[(Operation, ResourceType, &str)]) -> Arc<MetadataImage> {
    allowing_from("*", rights)
}

fn allowing_from(host: &str, rights: &[(Operation, ResourceType, &str)]) -> Arc<MetadataImage> {
    let mut image = MetadataImage::default();
    for (number, (operation, kind, name)) in (1..).zip(rights) {
        let record = AccessControlEntryRecord {
            id: Uuid([number; 16]),
            resource_type: kind.code(),
            resource_name: (*name).into(),
            pattern_type: PatternType::Literal.code(),
            principal: "User:eve".into(),
            host: host.into(),
            operation: operation.code(),
            permission_type: Permission::Allow.code(),
            ..Default::default()
        };
        image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
    }
    Arc::new(image)
}

#[test]
fn a_broker_without_rules_has_no_place_in_a_cluster_with_entries() {
    let (open, entries) = (BrokerConfig::from_settings(StaticSettings::default()).unwrap(), allowing(&[]));
    check_entries(&open, &entries).unwrap();
    let entries = allowing(&[(Operation::Read, ResourceType::Topic, "orders")]);
    let refused = check_entries(&open, &entries).unwrap_err().to_string();
    assert!(refused.contains("set authorizer.class.name=org.apache.kafka."), "{refused}");
    check_entries(&config(&[]), &entries).unwrap();
}

#[test]
fn brokers_need_a_right_as_soon_as_there_are_others() {
    let may = |config: &BrokerConfig| {
        let image = allowing(&[(Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)]);
        ["eve", "bob"].map(|user| may_be_broker(config, image.acls(), &Principal::user(user)))
    };
    assert_eq!(may(&config(&AMONG_OTHERS)), [true, false]);
    assert_eq!(may(&config(&[])), [true, true]);
}

#[test]
fn brokers_may_have_names_of_their_own() {
    let image = allowing(&[(Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)]);
    let may = |more: &[&str]| {
        let config = config(&[&["super.users=User:broker-2"][..], more].concat());
        ["broker-2", "eve", "bob"].map(|user| may_be_another_broker(&config, image.acls(), user))
    };
    assert_eq!(may(&AMONG_OTHERS), [true, true, false]);
    assert_eq!(may(&[]), [false; 3], "there is no other broker");
}

#[test]
fn brokers_may_have_their_right_for_their_own_hosts_alone() {
    let config = config(&AMONG_OTHERS);
    for (host, user, may) in [
        ("10.0.0.1", "eve", true),
        ("10.0.0.1", "bob", false),
        ("10.0.0.0/24", "eve", true),
        ("db1", "eve", false),
    ] {
        let image = allowing_from(host, &[(Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)]);
        assert_eq!(may_be_broker(&config, image.acls(), &Principal::user(user)), may, "{user}");
        assert_eq!(may_be_another_broker(&config, image.acls(), user), may, "{user}");
    }
}

#[test]
fn that_everybody_may_do_everything_makes_nobody_a_broker() {
    let may = |setting: &str, listener: &str| {
        let (authorization, eve) = (authorization(&[setting]), connection_on(listener, Some("User:eve")));
        let access = authorization
            .access(
                &eve,
                ApiKey::OffsetForLeaderEpoch,
                table::rights(ApiKey::OffsetForLeaderEpoch),
                Arc::default,
            )
            .unwrap();
        assert_ne!(access.is_broker(), Some(true));
        let may = |api| authorization.may_replicate(&eve, api, Arc::default);
        assert_eq!(may(ApiKey::Fetch), may(ApiKey::ReportDurable));
        (access.may(ResourceType::Topic, "t"), may(ApiKey::Fetch))
    };
    let open = "allow.everyone.if.no.acl.found=true";
    assert_eq!(may(open, "TEST"), (true, false));
    assert_eq!(may(open, "PLAINTEXT"), (true, true), "brokers use this listener, too");
    assert_eq!(may("allow.everyone.if.no.acl.found=false", "PLAINTEXT"), (false, false));
}

#[test]
fn a_topic_that_this_broker_does_not_know_yet_is_not_deleted_by_its_id() {
    let authorization = authorization(&[]);
    let eve = connection(Some("User:eve"));
    let access = authorization
        .access(&eve, ApiKey::DeleteTopics, table::rights(ApiKey::DeleteTopics), Arc::default)
        .unwrap();
    let topics = vec![DeleteTopicState { topic_id: Uuid([7; 16]), ..Default::default() }];
    let mut request = DeleteTopicsRequest { topics, ..Default::default() };
    let Verdict::Refused(answer) = request.guard(&access, 6) else {
        panic!("forwarded to the controller, which may know the topic");
    };
    assert_eq!(answer.responses[0].error_code, ErrorCode::UnknownTopicId.code());
}

#[test]
fn an_entry_about_the_cluster_lets_its_user_delete_every_topic() {
    let authorization = authorization(&["allow.everyone.if.no.acl.found=true"]);
    let deletes = |rights: &[(Operation, ResourceType, &str)]| {
        let eve = connection(Some("User:eve"));
        let access = authorization
            .access(&eve, ApiKey::DeleteTopics, table::rights(ApiKey::DeleteTopics), || allowing(rights))
            .unwrap();
        let topics = vec![DeleteTopicState { name: Some("orders".into()), ..Default::default() }];
        let mut request = DeleteTopicsRequest { topics, ..Default::default() };
        matches!(request.guard(&access, 6), Verdict::Allowed)
    };
    let read = (Operation::Read, ResourceType::Topic, "orders");
    assert!(!deletes(&[read]), "the topic's own entries count");
    assert!(deletes(&[read, (Operation::All, ResourceType::Cluster, CLUSTER_NAME)]));
}

#[test]
fn who_may_do_everything_reaches_no_topic_by_an_id_that_is_not_known_yet() {
    let authorization = authorization(&["allow.everyone.if.no.acl.found=true"]);
    let eve = connection(Some("User:eve"));
    let access = |api| authorization.access(&eve, api, table::rights(api), Arc::default).unwrap();
    let (topic_id, unknown) = (Uuid([7; 16]), ErrorCode::UnknownTopicId.code());

    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
    let mut request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
    let Verdict::Refused(answer) = request.guard(&access(ApiKey::OffsetCommit), 10) else {
        panic!("passed to the handler, which may know the topic");
    };
    assert_eq!(answer.topics[0].partitions[0].error_code, unknown);

    let topics = Some(vec![MetadataRequestTopic { topic_id, ..Default::default() }]);
    let mut request = MetadataRequest { topics, ..Default::default() };
    let Verdict::PartlyAllowed(rest) = request.guard(&access(ApiKey::Metadata), 12) else {
        panic!("everybody may see the brokers");
    };
    assert!(request.topics.unwrap().is_empty(), "passed to the handler, which may know the topic");
    let mut answer = MetadataResponse::default();
    rest(&mut answer);
    assert_eq!(answer.topics[0].error_code, unknown);
}

/// Otherwise the controller would get an empty request, or `__consumer_offsets` would be created: both may take long.
#[test]
fn a_request_of_which_nothing_is_left_is_answered_at_once() {
    let authorization = authorization(&[]);
    let eve = connection(Some("User:eve"));
    let access = |api| authorization.access(&eve, api, table::rights(api), Arc::default).unwrap();
    let mut topics = CreateTopicsRequest { topics: vec![CreatableTopic::default()], ..Default::default() };
    assert!(matches!(topics.guard(&access(ApiKey::CreateTopics), 7), Verdict::Refused(_)));
    let mut groups = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    assert!(matches!(groups.guard(&access(ApiKey::DescribeGroups), 5), Verdict::Refused(_)));
    let groups = vec![OffsetFetchRequestGroup::default()];
    let mut offsets = OffsetFetchRequest { groups, ..Default::default() };
    assert!(matches!(offsets.guard(&access(ApiKey::OffsetFetch), 8), Verdict::Refused(_)));
}

#[test]
fn a_group_is_explained_without_the_topics_that_may_not_be_seen() {
    let see = |kind, name| (Operation::Describe, kind, name);
    let image = allowing(&[see(ResourceType::Group, "g"), see(ResourceType::Topic, "orders")]);
    let (authorization, eve) = (authorization(&[]), connection(Some("User:eve")));
    let access = authorization
        .access(&eve, ApiKey::ExplainGroups, table::rights(ApiKey::ExplainGroups), || image)
        .unwrap();
    let mut request = ExplainGroupsRequest { group_ids: vec!["g".into()], ..Default::default() };
    let Verdict::PartlyAllowed(rest) = request.guard(&access, 1) else { panic!("she may see the group") };
    let partition = |topic: &str| ExplainedPartition { topic: topic.into(), ..Default::default() };
    let partitions = ["accounts", "orders", "orders", "wages"].map(partition).to_vec();
    let groups = vec![ExplainedGroup { partitions, ..Default::default() }];
    let mut answer = ExplainGroupsResponse { groups, ..Default::default() };
    rest(&mut answer);
    assert_eq!(answer.groups[0].partitions, ["orders", "orders"].map(partition));
}

/// There is little memory for batches of future topics.
#[test]
fn who_may_write_to_no_topic_has_none_of_their_batches_remembered() {
    let produce = |may_write: bool| {
        let authorization = authorization(&[&format!("allow.everyone.if.no.acl.found={may_write}")]);
        let eve = connection(Some("User:eve"));
        let access = authorization
            .access(&eve, ApiKey::Produce, table::rights(ApiKey::Produce), Arc::default)
            .unwrap();
        let partition_data = vec![PartitionProduceData::default()];
        let topic = TopicProduceData { topic_id: Uuid([7; 16]), partition_data, ..Default::default() };
        ProduceRequest { topic_data: vec![topic], ..Default::default() }.guard(&access, 13)
    };
    let Verdict::Refused(answer) = produce(false) else { panic!("passed to the handler") };
    let partition = &answer.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, ErrorCode::UnknownTopicId.code());
    assert!(matches!(produce(true), Verdict::Allowed), "the topic may have been created a moment ago");
}

#[test]
fn nothing_is_kept_of_a_request_whose_connection_ended_before_it() {
    let (authorization, eve) = (authorization(&[]), connection(Some("User:eve")));
    let ask =
        || drop(authorization.access(&eve, ApiKey::Metadata, table::rights(ApiKey::Metadata), Arc::default));
    ask();
    assert_eq!(authorization.client_count(), 1);
    eve.set_over();
    authorization.closed(&eve);
    ask();
    assert_eq!(authorization.client_count(), 0);
}
