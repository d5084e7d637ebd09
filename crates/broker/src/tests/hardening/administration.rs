//! Requests of administrators, in every version that is served.

use ottla_cluster::topic_name::METADATA_TOPIC;
use ottla_protocol::generated::ErrorCode::{
    BrokerIdNotRegistered, ElectionNotNeeded, InvalidConfig, InvalidReplicaAssignment, InvalidRequest,
    InvalidTopicException, InvalidUpdateVersion, MismatchedEndpointType, NoReassignmentInProgress,
    RebootstrapRequired, UnknownTopicOrPartition, UnsupportedEndpointType,
};
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, RequestPartitionData, RequestTopicData,
};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, TopicPartitions};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ottla_protocol::wire::Message as _;
use ottla_storage::files::faulty::FaultyFiles;

use crate::tests::hardening::support::{NONE, TestBroker, code, until, versions_for};

async fn started() -> TestBroker {
    let broker = TestBroker::start(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_are_elected_by_request() {
    let broker = started().await;
    for version in 0..=2 {
        let named = |topic: &str| TopicPartitions {
            topic: topic.into(),
            partitions: vec![0, 7],
            ..Default::default()
        };
        let topic_partitions = Some(vec![named("t"), named("u")]);
        let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
        let response: ElectLeadersResponse = broker.client.call(&request, version).await.unwrap();
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        let codes: Vec<_> = results.map(|result| result.error_code).collect();
        let unknown = code(UnknownTopicOrPartition);
        assert_eq!(codes, [code(ElectionNotNeeded), unknown, unknown, unknown], "version {version}");
        let all = ElectLeadersRequest::default();
        let response: ElectLeadersResponse = broker.client.call(&all, version).await.unwrap();
        assert_eq!((response.error_code, response.replica_election_results.len()), (NONE, 0));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_moved_by_request() {
    let broker = started().await;
    for version in 0..=1 {
        let to = |partition_index, replicas| ReassignablePartition {
            partition_index,
            replicas,
            ..Default::default()
        };
        let partitions = vec![to(0, Some(vec![1])), to(1, Some(vec![1, 2])), to(1, None), to(9, None)];
        let topic = ReassignableTopic { name: "t".into(), partitions, ..Default::default() };
        let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
        let response: AlterPartitionReassignmentsResponse =
            broker.client.call(&request, version).await.unwrap();
        assert_eq!(response.error_code, NONE);
        let codes: Vec<_> = response.responses[0].partitions.iter().map(|p| p.error_code).collect();
        let expected = [
            NONE,
            code(InvalidReplicaAssignment),
            code(NoReassignmentInProgress),
            code(UnknownTopicOrPartition),
        ];
        assert_eq!(codes, expected, "version {version}");
    }
    let request = ListPartitionReassignmentsRequest::default();
    let response: ListPartitionReassignmentsResponse = broker.client.call(&request, 0).await.unwrap();
    assert_eq!((response.error_code, response.topics.len()), (NONE, 0));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_expects_another_broker_is_told_to_bootstrap_again() {
    let broker = started().await;
    let metadata: MetadataResponse = broker.client.call(&MetadataRequest::default(), 12).await.unwrap();
    let (cluster, node) = (metadata.cluster_id.as_deref(), metadata.brokers[0].node_id);
    for (cluster_id, node_id, expected) in [
        (cluster, node, NONE),
        (None, -1, NONE),
        (cluster, node + 1, code(RebootstrapRequired)),
        (Some("another"), node, code(RebootstrapRequired)),
        (cluster, -1, code(InvalidRequest)),
        (None, node, code(InvalidRequest)),
    ] {
        let mut request = versions_for("a", "1");
        (request.cluster_id, request.node_id) = (cluster_id.map(Into::into), node_id);
        let shown: ApiVersionsResponse = broker.client.call(&request, 5).await.unwrap();
        assert_eq!(shown.error_code, expected, "{cluster_id:?} {node_id}");
        assert_eq!(shown.api_keys.is_empty(), expected != NONE);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_says_what_software_it_is() {
    let broker = started().await;
    let named = [("a", "1"), ("apache-kafka-java", "4.3.0-rc1"), ("A.b-c", "0")];
    let unnamed = [("", ""), ("a", ""), ("", "1"), ("a b", "1"), ("-a", "1"), ("a", "1."), ("a_b", "1")];
    let named = named.map(|software| (software, NONE)).into_iter();
    for ((name, its_version), refusal) in named.chain(unnamed.map(|one| (one, code(InvalidRequest)))) {
        for version in 0..=5 {
            let request = versions_for(name, its_version);
            let shown: ApiVersionsResponse = broker.client.call(&request, version).await.unwrap();
            // Before version 3 it could not.
            let expected = if version < 3 { NONE } else { refusal };
            assert_eq!(shown.error_code, expected, "{name:?} {its_version:?} in version {version}");
            assert_eq!(shown.api_keys.is_empty(), expected != NONE);
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn features_are_shown_and_finalized() {
    let broker = started().await;
    let shown: ApiVersionsResponse = broker.client.call(&versions_for("tests", "1"), 3).await.unwrap();
    let supported: Vec<_> =
        shown.supported_features.iter().map(|f| (f.name.as_str(), f.min_version, f.max_version)).collect();
    assert_eq!(supported, [("ottla.version", 13, 14), ("metadata.version", 7, 33)]);
    let finalized: Vec<_> =
        shown.finalized_features.iter().map(|f| (f.name.as_str(), f.max_version_level)).collect();
    assert_eq!(
        finalized,
        [
            ("ottla.version", 14),
            ("eligible.leader.replicas.version", 1),
            ("group.version", 1),
            ("kraft.version", 1),
            ("metadata.version", 33),
            ("share.version", 2),
            ("streams.version", 1),
            ("transaction.version", 2)
        ]
    );
    assert!(shown.finalized_features_epoch >= 0);
    for version in 0..=2 {
        for (level, expected) in [(14, NONE), (15, code(InvalidUpdateVersion))] {
            let update = FeatureUpdateKey {
                feature: "ottla.version".into(),
                max_version_level: level,
                ..Default::default()
            };
            let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
            let response: UpdateFeaturesResponse = broker.client.call(&request, version).await.unwrap();
            assert_eq!(response.error_code, expected, "version {version} level {level}");
            assert_eq!(response.error_message.is_some(), expected != NONE);
            assert_eq!(response.results.len(), usize::from(version < 2 && expected == NONE));
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_and_resources_are_listed() {
    let broker = started().await;
    let request = UnregisterBrokerRequest { broker_id: 7, ..Default::default() };
    let response: UnregisterBrokerResponse = broker.client.call(&request, 0).await.unwrap();
    assert_eq!(response.error_code, code(BrokerIdNotRegistered));

    for (endpoint_type, expected) in
        [(1, NONE), (2, code(MismatchedEndpointType)), (3, code(UnsupportedEndpointType))]
    {
        let request =
            DescribeClusterRequest { endpoint_type, include_fenced_brokers: true, ..Default::default() };
        let response: DescribeClusterResponse = broker.client.call(&request, 2).await.unwrap();
        assert_eq!(response.error_code, expected);
        let brokers: Vec<_> = response.brokers.iter().map(|b| (b.broker_id, b.is_fenced)).collect();
        assert_eq!(brokers, if expected == NONE { vec![(1, false)] } else { Vec::new() });
    }

    let listed = |resource_types: &[i8], version| {
        let request =
            ListConfigResourcesRequest { resource_types: resource_types.to_vec(), ..Default::default() };
        let client = &broker.client;
        async move {
            let response: ListConfigResourcesResponse = client.call(&request, version).await.unwrap();
            assert_eq!(response.error_code, NONE);
            let names =
                response.config_resources.iter().map(|r| (r.resource_type, r.resource_name.to_string()));
            names.collect::<Vec<_>>()
        }
    };
    assert_eq!(listed(&[], 0).await, []);
    assert_eq!(listed(&[], 1).await, [(4, "1".to_owned()), (2, "t".to_owned()), (8, "1".to_owned())]);
    assert_eq!(listed(&[2], 1).await, [(2, "t".to_owned())]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quorum_is_shown_and_stays_odd() {
    let broker = started().await;
    for version in 0..=2 {
        let partition = RequestPartitionData { partition_index: 0, ..Default::default() };
        let name = METADATA_TOPIC.into();
        let topic = RequestTopicData { topic_name: name, partitions: vec![partition], ..Default::default() };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let response: DescribeQuorumResponse = broker.client.call(&request, version).await.unwrap();
        assert_eq!(response.error_code, NONE);
        let shown = &response.topics[0].partitions[0];
        let voters: Vec<_> = shown.current_voters.iter().map(|voter| voter.replica_id).collect();
        assert_eq!((shown.error_code, shown.leader_id, voters), (NONE, 1, vec![1]), "version {version}");
        let directory = shown.current_voters[0].replica_directory_id;
        assert_eq!(directory.is_zero(), version < 2);
        assert!(shown.high_watermark > 0 && shown.observers.is_empty());
    }
    // The only voter cannot go, and nobody can be added at no address.
    let request = RemoveRaftVoterRequest { voter_id: 1, ..Default::default() };
    let response: RemoveRaftVoterResponse = broker.client.call(&request, 0).await.unwrap();
    assert_ne!(response.error_code, NONE);
    for version in 0..=1 {
        let request = AddRaftVoterRequest { voter_id: 2, timeout_ms: 100, ..Default::default() };
        let response: AddRaftVoterResponse = broker.client.call(&request, version).await.unwrap();
        assert_ne!(response.error_code, NONE, "version {version}");
    }
    broker.stop().await;
}

/// The second only listens, since the number of voters stays odd.
#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_the_second_may_be_stopped_and_the_first_may_not() {
    let first = TestBroker::combined(1, "").await;
    let second = TestBroker::combined(2, &first.coordinator().await).await;
    until("the first can do alone", || async { first.shell.health.out_of_sync().is_none() }).await;
    let why = second.shell.health.out_of_sync().unwrap_or_default();
    assert!(why.contains("does not vote yet"), "{why:?}");
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_about_a_very_long_name_is_told() {
    let broker = started().await;
    // As long as a name can be in the versions before the flexible ones.
    let name = "n".repeat(i16::MAX as usize);
    let config = AlterableConfig { name: name.as_str().into(), ..Default::default() };
    let resource = AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    for version in 0..=1 {
        let response: IncrementalAlterConfigsResponse = broker.client.call(&request, version).await.unwrap();
        let answer = &response.responses[0];
        let text = answer.error_message.as_deref().unwrap();
        assert_eq!(answer.error_code, code(InvalidConfig), "{text}");
        assert!(text.starts_with("Unknown topic config name: nnn") && text.len() < 3000, "{text}");
    }
    broker.stop().await;
}

/// Each time a key could be opened that costs much.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_named_twice_does_not_look_at_its_listeners() {
    let broker = started().await;
    let config =
        AlterableConfig { name: "listeners".into(), value: Some("nonsense".into()), ..Default::default() };
    let named = |name: &&str| AlterConfigsResource {
        resource_type: 4,
        resource_name: (*name).into(),
        configs: vec![config.clone()],
        ..Default::default()
    };
    for (names, told) in
        [(&["1"][..], InvalidConfig), (&["1", "1"], InvalidRequest), (&["1", "01"], InvalidRequest)]
    {
        let resources = names.iter().map(named).collect();
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let response: IncrementalAlterConfigsResponse = broker.client.call(&request, 1).await.unwrap();
        let codes: Vec<_> = response.responses.iter().map(|answer| answer.error_code).collect();
        assert_eq!(codes, vec![code(told); names.len()], "{names:?}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_transactions_gets_no_topic_because_somebody_asks_for_it() {
    let broker = started().await;
    let named = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = ["mine", "__consumer_offsets", "__transaction_state", "__share_group_state"].map(named);
    let request = MetadataRequest {
        topics: Some(topics.to_vec()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let response: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
    let unknown = code(UnknownTopicOrPartition);
    assert_eq!(codes, [NONE, NONE, unknown, unknown]);
    let leaders: Vec<_> = response.topics[0].partitions.iter().map(|it| it.leader_id).collect();
    assert_eq!(leaders, [response.brokers[0].node_id], "the response that creates a topic already has it");
    broker.stop().await;
}

/// Java's consumer throws at what the controller says of them, and other clients give up.
#[tokio::test(flavor = "multi_thread")]
async fn topics_that_cannot_be_made_on_first_use_are_unknown() {
    let broker =
        TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data", "default.replication.factor=2"])
            .await;
    assert_eq!(broker.create("a.b", 1, &[]).await, NONE);
    let named = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(["a.b", "wide", "a_b", "a b"].map(named).to_vec()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let response: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
    let unknown = code(UnknownTopicOrPartition);
    assert_eq!(codes, [NONE, unknown, unknown, code(InvalidTopicException)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_described_by_every_list_of_keys_and_all_of_them_by_an_empty_one() {
    let broker = started().await;
    let asked = |keys: Option<&[&str]>| DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).into()).collect()),
        ..Default::default()
    };
    let lists: [Option<&[&str]>; 4] = [None, Some(&[]), Some(&["flush.ms"]), Some(&["segment.ms"])];
    let mut names: Vec<Vec<String>> = Vec::new();
    for keys in lists {
        let request = DescribeConfigsRequest { resources: vec![asked(keys)], ..Default::default() };
        let response: DescribeConfigsResponse = broker.client.call(&request, 4).await.unwrap();
        names.push(response.results[0].configs.iter().map(|config| config.name.to_string()).collect());
    }
    assert!(names[0].len() > 2 && names[0] == names[1], "{names:?}");
    assert_eq!(names[2..], [["flush.ms"], ["segment.ms"]]);
    broker.stop().await;
}

/// Otherwise a request of some kilobytes would have the broker use all memory.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_named_many_times_is_told_once() {
    let broker = started().await;
    let named = MetadataRequestTopic { name: Some("t".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![named; 100]), ..Default::default() };
    let response: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(response.topics.len(), 1);
    let by_id = |number: usize| MetadataRequestTopic {
        topic_id: response.topics[0].topic_id,
        name: Some(number.to_string().into()),
        ..Default::default()
    };
    let request = MetadataRequest { topics: Some((0..100).map(by_id).collect()), ..Default::default() };
    let response: MetadataResponse = broker.client.call(&request, 12).await.unwrap();
    assert_eq!(response.topics.len(), 1, "beside an id a name says nothing");
    let resource = |number: usize| DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: Some(vec!["flush.ms".into(), "flush.ms".into(), number.to_string().into()]),
        ..Default::default()
    };
    let resources = (0..100).map(resource).collect();
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let response: DescribeConfigsResponse = broker.client.call(&request, 4).await.unwrap();
    assert_eq!((response.results.len(), response.results[0].configs.len()), (1, 1));
    let asked =
        |partition_index| ListOffsetsPartition { partition_index, timestamp: 0, ..Default::default() };
    let partitions = vec![asked(0), asked(1), asked(0)];
    let topic = ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let response: ListOffsetsResponse = broker.client.call(&request, 9).await.unwrap();
    let codes: Vec<_> = response.topics[0].partitions.iter().map(|answer| answer.error_code).collect();
    assert_eq!(codes, [code(InvalidRequest), NONE, code(InvalidRequest)]);
    broker.stop().await;
}

/// Groups have settings whether or not they exist: a few bytes ask for thousands.
#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_a_reply_is_to_be_asked_for_again() {
    let broker = started().await;
    let resource = |number: usize| DescribeConfigsResource {
        resource_type: 32,
        resource_name: number.to_string().into(),
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: (0..50_000).map(resource).collect(),
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };
    let response: DescribeConfigsResponse = broker.client.call(&request, 4).await.unwrap();
    let described = response.results.partition_point(|result| result.error_code == NONE);
    assert!(described > 1_000, "{described} of them");
    let rest = &response.results[described..];
    assert_eq!(described + rest.len(), 50_000);
    for refused in rest {
        assert_eq!((refused.error_code, refused.configs.len()), (code(InvalidRequest), 0));
    }
    assert!(response.encode(4).unwrap().len() < 40 << 20);
    broker.stop().await;
}
