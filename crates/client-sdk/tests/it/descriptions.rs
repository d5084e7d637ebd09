//! Descriptions that brokers return only on request, and only in newer versions.

use bytes::Bytes;
use ottla_client_sdk::{
    Client, CommittedOffset, ConfigSource, Error, ErrorCode, Isolation, Operation, Position, Resource,
    TopicPartition,
};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::consumer_group_describe::{
    self as newer, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use ottla_protocol::generated::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use ottla_protocol::generated::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};

use crate::changes;
use crate::mock_broker::{BrokerState, Call, MockBroker, TOPIC, records};

/// The APIs, with the versions that are served.
pub const SERVED: [(ApiKey, i16, i16); 4] = [
    (ApiKey::ConsumerGroupDescribe, 0, 1),
    (ApiKey::DescribeConfigs, 1, 4),
    (ApiKey::DescribeGroups, 0, 5),
    (ApiKey::DescribeTopicPartitions, 0, 0),
];

/// A group with the new consumer protocol.
const NEWER: &str = "newer";

/// Allows everybody to read and describe everything.
pub fn operations(asked: bool) -> i32 {
    if asked { (1 << 3) | (1 << 8) } else { i32::MIN }
}

/// The response about a topic with one setting, about a group, or about one partition of a topic.
pub fn answer(call: &mut Call, state: &mut BrokerState) -> Bytes {
    match call.api {
        ApiKey::ConsumerGroupDescribe => {
            let request: ConsumerGroupDescribeRequest = call.read();
            let groups = vec![newer_group(request.group_ids[0].as_str())];
            call.frame(&ConsumerGroupDescribeResponse { groups, ..Default::default() })
        }
        ApiKey::DescribeConfigs => {
            let request: DescribeConfigsRequest = call.read();
            state.config_requests += 1;
            let limit = state.request_bytes_max.map(|bytes| DescribeConfigsResourceResult {
                name: "socket.request.max.bytes".into(),
                value: Some(bytes.to_string().as_str().into()),
                ..Default::default()
            });
            let configs = [key(&request)].into_iter().chain(limit).collect();
            let results = vec![DescribeConfigsResult { configs, ..Default::default() }];
            call.frame(&DescribeConfigsResponse { results, ..Default::default() })
        }
        ApiKey::DescribeGroups => {
            let request: DescribeGroupsRequest = call.read();
            let authorized_operations = operations(request.include_authorized_operations);
            let group_state = if request.groups[0].as_str() == NEWER { "Dead" } else { "Stable" };
            state.group.descriptions += 1;
            let member_assignment = state.group.assignment.clone();
            let group = DescribedGroup {
                authorized_operations,
                group_state: group_state.into(),
                members: vec![DescribedGroupMember { member_assignment, ..Default::default() }],
                ..Default::default()
            };
            call.frame(&DescribeGroupsResponse { groups: vec![group], ..Default::default() })
        }
        ApiKey::DescribeTopicPartitions => {
            let request: DescribeTopicPartitionsRequest = call.read();
            call.frame(&one_of_two_partitions(&request))
        }
        _ => changes::answer(call, state),
    }
}

/// A group in which one member has the topic's first partition.
fn newer_group(id: &str) -> newer::DescribedGroup {
    if id != NEWER {
        let error_code = ErrorCode::GroupIdNotFound.code();
        return newer::DescribedGroup { error_code, ..Default::default() };
    }
    let topic =
        newer::TopicPartitions { topic_name: TOPIC.into(), partitions: vec![0], ..Default::default() };
    let assignment = newer::Assignment { topic_partitions: vec![topic], ..Default::default() };
    let member = newer::Member { client_id: "app".into(), assignment, ..Default::default() };
    newer::DescribedGroup {
        group_state: "Reconciling".into(),
        assignor_name: "uniform".into(),
        members: vec![member],
        ..Default::default()
    }
}

/// The partition at the cursor. The first one has no list of last known eligible leaders.
fn one_of_two_partitions(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let index = request.cursor.as_ref().map_or(0, |cursor| cursor.partition_index);
    let next = Cursor { topic_name: TOPIC.into(), partition_index: 1, ..Default::default() };
    let partition = DescribeTopicPartitionsResponsePartition {
        partition_index: index,
        eligible_leader_replicas: Some(vec![index + 2]),
        last_known_elr: (index == 1).then(|| vec![4]),
        ..Default::default()
    };
    DescribeTopicPartitionsResponse {
        topics: vec![DescribeTopicPartitionsResponseTopic {
            partitions: vec![partition],
            ..Default::default()
        }],
        next_cursor: (index == 0).then_some(next),
        ..Default::default()
    }
}

/// A setting of the topic, which the broker's configuration file sets by another name.
fn key(request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let places = [("retention.ms", "5", 1), ("log.retention.ms", "7", 4)];
    let synonyms = places.map(|(name, value, source)| DescribeConfigsSynonym {
        name: name.into(),
        value: Some(value.into()),
        source,
        ..Default::default()
    });
    DescribeConfigsResourceResult {
        name: "retention.ms".into(),
        value: Some("5".into()),
        config_source: 1,
        synonyms: if request.include_synonyms { synonyms.into() } else { Vec::new() },
        documentation: request.include_documentation.then(|| "How long records stay.".into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn keys_are_explained() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let topic = Resource::Topic(TOPIC.to_owned());
    let plain = admin.describe_configs(&topic).await.unwrap().remove(0);
    assert!(plain.is_set_here && plain.synonyms.is_empty() && plain.documentation.is_none(), "{plain:?}");
    let explained = admin.explain_configs(&topic).await.unwrap().remove(0);
    assert_eq!(explained.documentation.as_deref(), Some("How long records stay."));
    let places = explained.synonyms.iter().map(|one| (one.key.as_str(), one.value.as_deref(), one.source));
    let known = [
        ("retention.ms", Some("5"), ConfigSource::Topic),
        ("log.retention.ms", Some("7"), ConfigSource::File),
    ];
    assert_eq!(places.collect::<Vec<_>>(), known);
}

#[tokio::test]
async fn a_client_learns_what_it_may_do() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let known = [Operation::Read, Operation::Describe];
    assert_eq!(admin.topic_authorized_operations(TOPIC).await.unwrap(), known);
    assert_eq!(admin.group_authorized_operations("readers").await.unwrap(), known);
    assert_eq!(admin.cluster_authorized_operations().await.unwrap(), known);
}

#[tokio::test]
async fn groups_of_the_newer_protocol_are_described_where_brokers_have_it() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let group = admin.describe_group(NEWER).await.unwrap();
    assert_eq!((group.state.as_str(), group.assignor.as_str()), ("Reconciling", "uniform"));
    assert_eq!(group.members[0].partitions, [TopicPartition::new(TOPIC, 0)]);
    assert_eq!(admin.describe_group("classic").await.unwrap().state, "Stable");

    broker.state().served.retain(|(api, ..)| *api != ApiKey::ConsumerGroupDescribe);
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let absent = admin.describe_group(NEWER).await.unwrap_err();
    assert_eq!(absent.code(), Some(ErrorCode::GroupIdNotFound), "{absent}");
}

#[tokio::test]
async fn what_is_kept_beside_an_offset_is_written_and_read() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let place = TopicPartition::new(TOPIC, 0);
    let committed = CommittedOffset::new(3, "up to noon");
    admin.alter_committed_offsets("readers", &[(place.clone(), committed.clone())]).await.unwrap();
    assert_eq!(admin.describe_committed_offsets("readers").await.unwrap()[&place], committed);
    admin.set_committed_offsets("readers", &[(place.clone(), 2)]).await.unwrap();
    let bare = CommittedOffset::new(2, "");
    assert_eq!(admin.describe_committed_offsets("readers").await.unwrap()[&place], bare);
}

#[tokio::test]
async fn the_highest_timestamp_is_found() {
    let place = TopicPartition::new(TOPIC, 0);
    for (batches, offset) in [(records(0..10, 0, "old"), 9), (Vec::new(), 0)] {
        let broker = MockBroker::start(BrokerState::new(batches));
        let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
        let wanted = [(place.clone(), Position::MaxTimestamp)];
        let found = admin.find_offsets(&wanted, Isolation::Uncommitted).await.unwrap();
        assert_eq!(found[&place].offset, offset);
    }
}

#[tokio::test]
async fn eligible_replicas_are_told_of_all_partitions() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let found = admin.list_eligible_replicas(TOPIC).await.unwrap();
    let told = found.into_iter().map(|(index, one)| (index, one.eligible, one.last_eligible));
    assert_eq!(told.collect::<Vec<_>>(), [(0, vec![2], vec![]), (1, vec![3], vec![4])]);
}

#[tokio::test]
async fn old_brokers_are_not_asked_for_what_they_do_not_know() {
    let mut old = BrokerState::new(Vec::new());
    old.served.retain(|(api, ..)| *api != ApiKey::DescribeTopicPartitions);
    for (api, _, last) in &mut old.served {
        match api {
            ApiKey::DescribeConfigs => *last = 2,
            ApiKey::ListOffsets => *last = 6,
            _ => {}
        }
    }
    let broker = MockBroker::start(old);
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let topic = Resource::Topic(TOPIC.to_owned());
    assert_eq!(admin.describe_configs(&topic).await.unwrap().len(), 1);
    let refused = admin.explain_configs(&topic).await.unwrap_err();
    assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
    let wanted = [(TopicPartition::new(TOPIC, 0), Position::MaxTimestamp)];
    let refused = admin.find_offsets(&wanted, Isolation::Uncommitted).await.unwrap_err();
    assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
    let refused = admin.list_eligible_replicas(TOPIC).await.unwrap_err();
    assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
}
