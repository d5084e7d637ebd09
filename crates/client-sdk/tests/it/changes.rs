//! Changes that can only be made once. If the response is lost, the retry gets an error, which shows that the change
//! was made.

use bytes::Bytes;
use ottla_client_sdk::{
    Client, Error, ErrorCode, GroupMember, NewTopic, ScramMechanism, TopicPartition, Uuid,
};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::add_raft_voter::AddRaftVoterResponse;
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::generated::create_topics::{CreatableTopicResult, CreateTopicsResponse};
use ottla_protocol::generated::delete_groups::{DeletableGroupResult, DeleteGroupsResponse};
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterResponse;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerResponse;

use crate::mock_broker::{BrokerState, Call, MockBroker, TOPIC};

/// The APIs of these changes, with the versions that are served.
pub const SERVED: [(ApiKey, i16, i16); 7] = [
    (ApiKey::AddRaftVoter, 0, 1),
    (ApiKey::AlterPartitionReassignments, 0, 1),
    (ApiKey::AlterUserScramCredentials, 0, 0),
    (ApiKey::CreateTopics, 2, 7),
    (ApiKey::DeleteGroups, 0, 2),
    (ApiKey::RemoveRaftVoter, 0, 0),
    (ApiKey::UnregisterBroker, 0, 0),
];

/// Response of a cluster that makes each change once, and refuses to repeat it.
pub fn answer(call: &mut Call, state: &mut BrokerState) -> Bytes {
    let is_made = state.made.contains(&call.api);
    state.made.push(call.api);
    let unless_made = |error: ErrorCode| if is_made { error.code() } else { ErrorCode::None.code() };
    match call.api {
        ApiKey::AddRaftVoter => {
            let error_code = unless_made(ErrorCode::DuplicateVoter);
            call.frame(&AddRaftVoterResponse { error_code, ..Default::default() })
        }
        ApiKey::AlterPartitionReassignments => {
            let request: AlterPartitionReassignmentsRequest = call.read();
            let partitions = request.topics[0].partitions.iter().map(|partition| {
                // The topic has one partition.
                let error_code = match partition.partition_index {
                    0 => unless_made(ErrorCode::NoReassignmentInProgress),
                    _ => ErrorCode::UnknownTopicOrPartition.code(),
                };
                ReassignablePartitionResponse { error_code, ..Default::default() }
            });
            let topic = ReassignableTopicResponse { partitions: partitions.collect(), ..Default::default() };
            call.frame(&AlterPartitionReassignmentsResponse { responses: vec![topic], ..Default::default() })
        }
        ApiKey::AlterUserScramCredentials => {
            let error_code = unless_made(ErrorCode::ResourceNotFound);
            let results = vec![AlterUserScramCredentialsResult { error_code, ..Default::default() }];
            call.frame(&AlterUserScramCredentialsResponse { results, ..Default::default() })
        }
        ApiKey::CreateTopics => {
            let (error_code, error_message, changed_nothing) = match state.undecided.take() {
                Some((code, message, changed_nothing)) => {
                    (code.code(), Some(message.into()), changed_nothing)
                }
                None => (unless_made(ErrorCode::TopicAlreadyExists), None, false),
            };
            let topics = vec![CreatableTopicResult { error_code, error_message, ..Default::default() }];
            call.frame(&CreateTopicsResponse { topics, changed_nothing, ..Default::default() })
        }
        ApiKey::DeleteGroups => {
            let error_code = unless_made(ErrorCode::GroupIdNotFound);
            let results = vec![DeletableGroupResult { error_code, ..Default::default() }];
            call.frame(&DeleteGroupsResponse { results, ..Default::default() })
        }
        ApiKey::RemoveRaftVoter => {
            let error_code = unless_made(ErrorCode::VoterNotFound);
            call.frame(&RemoveRaftVoterResponse { error_code, ..Default::default() })
        }
        ApiKey::UnregisterBroker => {
            let error_code = unless_made(ErrorCode::BrokerIdNotRegistered);
            call.frame(&UnregisterBrokerResponse { error_code, ..Default::default() })
        }
        other => panic!("{other:?} is not served"),
    }
}

/// Makes a change whose response is lost, and then makes it again.
async fn make_twice(
    broker: &MockBroker,
    api: ApiKey,
    made: ErrorCode,
    change: impl AsyncFn() -> Result<(), Error>,
) {
    broker.state().lost = Some(api);
    change().await.unwrap();
    let again = change().await.unwrap_err();
    assert_eq!(again.code(), Some(made), "{api:?}: {again}");
}

#[tokio::test]
async fn a_change_whose_answer_was_lost_is_made() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let admin = client.admin();

    let topic = NewTopic::new("new");
    let create = async || admin.create_topic(&topic).await;
    make_twice(&broker, ApiKey::CreateTopics, ErrorCode::TopicAlreadyExists, create).await;
    let moving = [TopicPartition::new(TOPIC, 0)];
    let cancel = async || admin.cancel_reassignments(&moving).await;
    let made = ErrorCode::NoReassignmentInProgress;
    make_twice(&broker, ApiKey::AlterPartitionReassignments, made, cancel).await;

    let delete = async || admin.delete_group("g").await;
    make_twice(&broker, ApiKey::DeleteGroups, ErrorCode::GroupIdNotFound, delete).await;
    let member = GroupMember::default();
    let remove = async || admin.remove_member("g", &member).await;
    make_twice(&broker, ApiKey::LeaveGroup, ErrorCode::UnknownMemberId, remove).await;

    let add = async || admin.add_voter(4, Uuid::ZERO, "CONTROLLER", "db4", 9093).await;
    make_twice(&broker, ApiKey::AddRaftVoter, ErrorCode::DuplicateVoter, add).await;
    let remove = async || admin.remove_voter(4, Uuid::ZERO).await;
    make_twice(&broker, ApiKey::RemoveRaftVoter, ErrorCode::VoterNotFound, remove).await;
    let unregister = async || admin.unregister_broker(4).await;
    make_twice(&broker, ApiKey::UnregisterBroker, ErrorCode::BrokerIdNotRegistered, unregister).await;

    let delete = async || admin.delete_password("alice", ScramMechanism::Sha512).await;
    make_twice(&broker, ApiKey::AlterUserScramCredentials, ErrorCode::ResourceNotFound, delete).await;
}

#[tokio::test]
async fn a_topic_that_was_made_before_the_controller_changed_is_ones_own() {
    let new = || NewTopic::new("new");
    let refused = Some(ErrorCode::TopicAlreadyExists);
    // Brokers without a quorum report that nothing was done. Then the existing topic is another client's.
    let cases = [(new(), true, None), (new(), false, refused), (new().validate_only(true), true, refused)];
    for (topic, has_quorum, expected) in cases {
        let mut state = BrokerState::new(Vec::new());
        state.undecided = Some((ErrorCode::NotController, "another one leads", false));
        state.served.extend(has_quorum.then_some((ApiKey::DescribeQuorum, 0, 2)));
        let broker = MockBroker::start(state);
        let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
        let created = admin.create_topic(&topic).await;
        assert_eq!(created.err().and_then(|error| error.code()), expected, "{topic:?}, {has_quorum}");
    }
}

#[tokio::test]
async fn a_topic_is_anothers_when_the_try_before_has_changed_nothing() {
    let refused = Some(ErrorCode::TopicAlreadyExists);
    let of_older_brokers = "no leader; this request has changed nothing";
    for (message, changed_nothing, expected) in
        [("no leader", false, None), ("no leader", true, refused), (of_older_brokers, false, refused)]
    {
        let mut state = BrokerState::new(Vec::new());
        state.undecided = Some((ErrorCode::RequestTimedOut, message, changed_nothing));
        let broker = MockBroker::start(state);
        let admin = Client::connect(&broker.address.to_string()).await.unwrap().admin();
        let created = admin.create_topic(&NewTopic::new("new")).await;
        assert_eq!(created.err().and_then(|error| error.code()), expected, "{message}, {changed_nothing}");
    }
}

#[tokio::test]
async fn a_change_that_was_made_hides_no_other_refusal() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    broker.state().lost = Some(ApiKey::AlterPartitionReassignments);
    let partitions = [0, 1].map(|index| TopicPartition::new(TOPIC, index));
    let refused = client.admin().cancel_reassignments(&partitions).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::UnknownTopicOrPartition), "{refused}");
}
