//! Administrative requests as they are sent, and how their responses are handled.

use bytes::Bytes;
use ottla_client_sdk::{Client, ConfigChange, Election, Error, NewPartitions, Resource, TopicPartition};
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_protocol::generated::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsResponse, DescribeLogDirsResult};
use ottla_protocol::generated::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};

use crate::descriptions::{self, operations};
use crate::mock_broker::{BROKER, BrokerState, Call, MockBroker, TOPIC, records};

/// The administrative APIs that are served, with their versions.
pub const SERVED: [(ApiKey, i16, i16); 7] = [
    (ApiKey::CreatePartitions, 0, 3),
    (ApiKey::DeleteRecords, 0, 2),
    (ApiKey::DescribeCluster, 0, 2),
    (ApiKey::DescribeLogDirs, 1, 4),
    (ApiKey::ElectLeaders, 0, 2),
    (ApiKey::IncrementalAlterConfigs, 0, 1),
    (ApiKey::UpdateFeatures, 0, 2),
];

/// Response of a cluster that accepts everything except elections. Records each request as text.
pub fn answer(call: &mut Call, state: &mut BrokerState) -> Bytes {
    match call.api {
        ApiKey::CreatePartitions => {
            let request: CreatePartitionsRequest = call.read();
            let topic = &request.topics[0];
            let brokers = topic.assignments.iter().flatten().map(|assigned| &assigned.broker_ids);
            let brokers: Vec<_> = brokers.collect();
            let only = request.validate_only;
            state
                .asked
                .push(format!("{} up to {} at {brokers:?}, only asks: {only}", topic.name, topic.count));
            let results = vec![CreatePartitionsTopicResult::default()];
            call.frame(&CreatePartitionsResponse { results, ..Default::default() })
        }
        ApiKey::DeleteRecords => {
            let request: DeleteRecordsRequest = call.read();
            let low_watermark = request.topics[0].partitions[0].offset;
            state.asked.push(format!("records before {low_watermark}"));
            let partitions = vec![DeleteRecordsPartitionResult { low_watermark, ..Default::default() }];
            let topics = vec![DeleteRecordsTopicResult { partitions, ..Default::default() }];
            call.frame(&DeleteRecordsResponse { topics, ..Default::default() })
        }
        ApiKey::DescribeCluster => describe_cluster(call),
        ApiKey::DescribeLogDirs => {
            let known = DescribeLogDirsResult { total_bytes: 100, usable_bytes: 40, ..Default::default() };
            let error_code = ErrorCode::KafkaStorageError.code();
            let results = vec![known, DescribeLogDirsResult { error_code, ..Default::default() }];
            call.frame(&DescribeLogDirsResponse { results, ..Default::default() })
        }
        ApiKey::ElectLeaders => {
            let request: ElectLeadersRequest = call.read();
            let (error_code, topic) = (ErrorCode::PreferredLeaderNotAvailable.code(), TOPIC.into());
            assert_eq!(request.topic_partitions, None, "all are asked for");
            let partition_result = vec![PartitionResult { error_code, ..Default::default() }];
            let replica_election_results =
                vec![ReplicaElectionResult { topic, partition_result, ..Default::default() }];
            call.frame(&ElectLeadersResponse { replica_election_results, ..Default::default() })
        }
        ApiKey::IncrementalAlterConfigs => {
            let request: IncrementalAlterConfigsRequest = call.read();
            state.asked.push(format!("configs, only asks: {}", request.validate_only));
            let responses = vec![AlterConfigsResourceResponse::default()];
            call.frame(&IncrementalAlterConfigsResponse { responses, ..Default::default() })
        }
        ApiKey::UpdateFeatures => {
            let request: UpdateFeaturesRequest = call.read();
            state.asked.push(format!("feature, only asks: {}", request.validate_only));
            call.frame(&UpdateFeaturesResponse::default())
        }
        _ => descriptions::answer(call, state),
    }
}

/// Three brokers, of which two are fenced.
fn describe_cluster(call: &mut Call) -> Bytes {
    let request: DescribeClusterRequest = call.read();
    let brokers = [(3, true), (1, false), (2, true)].map(|(broker_id, is_fenced)| DescribeClusterBroker {
        broker_id,
        is_fenced,
        host: "db".into(),
        port: 9092,
        ..Default::default()
    });
    let told = brokers.into_iter().filter(|broker| request.include_fenced_brokers || !broker.is_fenced);
    call.frame(&DescribeClusterResponse {
        brokers: told.collect(),
        cluster_authorized_operations: operations(request.include_cluster_authorized_operations),
        ..Default::default()
    })
}

#[tokio::test]
async fn changes_can_be_asked_about_first() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let topic = Resource::Topic(TOPIC.to_owned());
    let change = [ConfigChange::Reset("retention.ms".to_owned())];
    admin.validate_configs(&topic, &change).await.unwrap();
    admin.alter_configs(&topic, &change).await.unwrap();
    admin.validate_feature("f", 2).await.unwrap();
    admin.upgrade_feature("f", 2).await.unwrap();
    let new = NewPartitions::up_to(TOPIC, 3).assignments([vec![1, 2], vec![2, 1]]);
    admin.add_partitions(&new.clone().validate_only(true)).await.unwrap();
    admin.add_partitions(&new).await.unwrap();
    admin.create_partitions(TOPIC, 4).await.unwrap();
    let asked = [
        "configs, only asks: true",
        "configs, only asks: false",
        "feature, only asks: true",
        "feature, only asks: false",
        "played up to 3 at [[1, 2], [2, 1]], only asks: true",
        "played up to 3 at [[1, 2], [2, 1]], only asks: false",
        "played up to 4 at [], only asks: false",
    ];
    assert_eq!(broker.state().asked, asked);
}

#[tokio::test]
async fn an_election_that_fails_names_the_broker_that_should_lead() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
    let elected = admin.elect_leaders(Election::Preferred, None).await.unwrap();
    let refused = elected[&TopicPartition::new(TOPIC, 0)].as_ref().unwrap_err().to_string();
    assert!(refused.ends_with(&format!("is not elected (broker {BROKER})")), "{refused}");
}

#[tokio::test]
async fn brokers_that_do_not_serve_are_told_where_it_is_known() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let fenced = client.admin().list_fenced_brokers().await.unwrap();
    assert_eq!(fenced.iter().map(|broker| broker.id).collect::<Vec<_>>(), [2, 3]);
    assert_eq!(fenced[0].address(), "db:9092");

    let mut old = BrokerState::new(Vec::new());
    old.served
        .iter_mut()
        .filter(|served| served.0 == ApiKey::DescribeCluster)
        .for_each(|served| served.2 = 1);
    let broker = MockBroker::start(old);
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let refused = client.admin().list_fenced_brokers().await.unwrap_err();
    assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
}

#[tokio::test]
async fn directories_tell_the_size_of_their_volumes_or_that_they_are_offline() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let directories = client.admin().describe_log_directories().await.unwrap();
    let sizes: Vec<_> =
        directories.iter().map(|one| (one.total_bytes, one.usable_bytes, one.error)).collect();
    assert_eq!(sizes, [(Some(100), Some(40), None), (None, None, Some(ErrorCode::KafkaStorageError))]);
}

#[tokio::test]
async fn a_broker_that_has_died_keeps_no_list_from_coming() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    broker.state().names_dead = true;
    let directories = client.admin().describe_log_directories().await.unwrap();
    assert_eq!(directories.iter().map(|one| one.broker).collect::<Vec<_>>(), [BROKER; 2]);
}

#[tokio::test]
async fn records_that_come_while_all_are_deleted_stay() {
    let mut state = BrokerState::new(records(0..10, 0, "old"));
    state.coming = records(10..11, 0, "new");
    state.lost = Some(ApiKey::DeleteRecords);
    let broker = MockBroker::start(state);
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let place = TopicPartition::new(TOPIC, 0);
    assert_eq!(client.admin().delete_records(&place, -1).await.unwrap(), 10);
    assert_eq!(broker.state().asked, ["records before -1", "records before 10"]);
}
