//! Requests of administrators, and those between brokers.

use ottla_protocol::generated::ErrorCode::{
    BrokerIdNotRegistered, ElectionNotNeeded, IllegalSaslState, NoReassignmentInProgress, ResourceNotFound,
    SecurityDisabled,
};
use ottla_protocol::generated::act_for_client::{ActForClientRequest, ActForClientResponse};
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
};
use ottla_protocol::generated::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::generated::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, RequestPartitionData, RequestTopicData,
};
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, TopicPartitions};
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::generated::load_relay_object::{LoadRelayObjectRequest, LoadRelayObjectResponse};
use ottla_protocol::generated::reach_broker::{ReachBrokerRequest, ReachBrokerResponse};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::generated::report_durable::ReportDurableRequest;
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use super::*;

pub(super) fn administration(fixture: &mut Fixture, topic: &Topic) {
    // A follower's report has no reply. The next request on the connection is answered.
    fixture.connection.send_typed(&ReportDurableRequest::default(), 0);
    let report = ApiKey::ReportDurable.code();
    fixture.tried.insert(report, fixture.advertised[&report]);
    partitions(fixture, topic);
    fixture.each(
        |_| ReachBrokerRequest { broker_id: 1, ..Default::default() },
        |version, reply: ReachBrokerResponse| assert_eq!(reply.error_code, 0, "{version}"),
    );
    // This broker has neither a bucket nor a relayed topic.
    fixture.each(
        |_| LoadRelayObjectRequest::default(),
        |version, reply: LoadRelayObjectResponse| {
            assert!(reply.error_message.is_some_and(|why| why.contains("no bucket")), "{version}");
        },
    );
    fixture.each(
        |_| ActForClientRequest { address: "127.0.0.1:1".into(), ..Default::default() },
        |version, reply: ActForClientResponse| {
            assert_eq!(
                reply.error_code,
                ottla_protocol::generated::ErrorCode::InvalidRequest.code(),
                "{version}"
            );
        },
    );
    fixture.each(
        |_| UnregisterBrokerRequest { broker_id: 77, ..Default::default() },
        |version, reply: UnregisterBrokerResponse| {
            assert_eq!(reply.error_code, BrokerIdNotRegistered.code(), "{version}");
        },
    );
    fixture.each(
        |_| ListConfigResourcesRequest::default(),
        |version, reply: ListConfigResourcesResponse| assert_eq!(reply.error_code, 0, "{version}"),
    );
    fixture.each(
        |_| {
            let update = FeatureUpdateKey {
                feature: "ottla.version".into(),
                max_version_level: 14,
                ..Default::default()
            };
            UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() }
        },
        |version, reply: UpdateFeaturesResponse| assert_eq!(reply.error_code, 0, "{version}"),
    );
    quorum(fixture);
    users(fixture);
    rights(fixture);
    quotas(fixture);
}

fn quotas(fixture: &mut Fixture) {
    fixture.each(
        |version| {
            let user = RequestEntityData {
                entity_type: "user".into(),
                entity_name: Some(format!("of-{version}").into()),
                ..Default::default()
            };
            let set = OpData { key: "request_percentage".into(), value: 2.5, ..Default::default() };
            let entry = RequestEntryData { entity: vec![user], ops: vec![set], ..Default::default() };
            AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }
        },
        |version, reply: AlterClientQuotasResponse| assert_eq!(reply.entries[0].error_code, 0, "{version}"),
    );
    fixture.each(
        |_| DescribeClientQuotasRequest::default(),
        |version, reply: DescribeClientQuotasResponse| {
            let values: Vec<f64> =
                reply.entries.iter().flatten().map(|entry| entry.values[0].value).collect();
            assert_eq!(values, [2.5, 2.5], "{version}");
        },
    );
}

/// The listener is open: there is nothing to log in to.
fn users(fixture: &mut Fixture) {
    fixture.each(
        |_| SaslHandshakeRequest { mechanism: "PLAIN".into() },
        |version, reply: SaslHandshakeResponse| {
            assert_eq!(reply.error_code, IllegalSaslState.code(), "{version}");
        },
    );
    fixture.each(
        |_| SaslAuthenticateRequest::default(),
        |version, reply: SaslAuthenticateResponse| {
            assert_eq!(reply.error_code, IllegalSaslState.code(), "{version}");
        },
    );
    fixture.each(
        |_| DescribeUserScramCredentialsRequest::default(),
        |_, reply: DescribeUserScramCredentialsResponse| assert!(reply.results.is_empty()),
    );
    fixture.each(
        |_| {
            let nobody =
                ScramCredentialDeletion { name: "nobody".into(), mechanism: 1, ..Default::default() };
            AlterUserScramCredentialsRequest { deletions: vec![nobody], ..Default::default() }
        },
        |_, reply: AlterUserScramCredentialsResponse| {
            assert_eq!(reply.results[0].error_code, ResourceNotFound.code());
        },
    );
}

/// The broker has no authorizer, so there are no access control entries.
fn rights(fixture: &mut Fixture) {
    fixture.each(
        |_| DescribeAclsRequest {
            resource_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        },
        |version, reply: DescribeAclsResponse| {
            assert_eq!(reply.error_code, SecurityDisabled.code(), "{version}");
        },
    );
    fixture.each(
        |_| {
            let read = AclCreation {
                resource_type: 2,
                resource_name: "versions".into(),
                principal: "User:anna".into(),
                host: "*".into(),
                operation: 3,
                permission_type: 3,
                ..Default::default()
            };
            CreateAclsRequest { creations: vec![read], ..Default::default() }
        },
        |version, reply: CreateAclsResponse| {
            assert_eq!(reply.results[0].error_code, SecurityDisabled.code(), "{version}");
        },
    );
    fixture.each(
        |_| {
            let all = DeleteAclsFilter {
                resource_type_filter: 1,
                operation: 1,
                permission_type: 1,
                ..Default::default()
            };
            DeleteAclsRequest { filters: vec![all], ..Default::default() }
        },
        |version, reply: DeleteAclsResponse| {
            assert_eq!(reply.filter_results[0].error_code, SecurityDisabled.code(), "{version}");
        },
    );
}

fn partitions(fixture: &mut Fixture, topic: &Topic) {
    fixture.each(
        |_| {
            let name = topic.name.as_str().into();
            let asked = TopicPartitions { topic: name, partitions: vec![0], ..Default::default() };
            ElectLeadersRequest { topic_partitions: Some(vec![asked]), ..Default::default() }
        },
        |version, reply: ElectLeadersResponse| {
            let result = &reply.replica_election_results[0].partition_result[0];
            assert_eq!(result.error_code, ElectionNotNeeded.code(), "{version}");
        },
    );
    fixture.each(
        |_| {
            let partition =
                ReassignablePartition { partition_index: 0, replicas: None, ..Default::default() };
            let name = topic.name.as_str().into();
            let asked = ReassignableTopic { name, partitions: vec![partition], ..Default::default() };
            AlterPartitionReassignmentsRequest { topics: vec![asked], ..Default::default() }
        },
        |version, reply: AlterPartitionReassignmentsResponse| {
            let code = reply.responses[0].partitions[0].error_code;
            assert_eq!(code, NoReassignmentInProgress.code(), "{version}");
        },
    );
    fixture.each(
        |_| ListPartitionReassignmentsRequest::default(),
        |version, reply: ListPartitionReassignmentsResponse| {
            assert_eq!((reply.error_code, reply.topics.len()), (0, 0), "{version}");
        },
    );
}

fn quorum(fixture: &mut Fixture) {
    fixture.each(
        |_| {
            let partition = RequestPartitionData { partition_index: 0, ..Default::default() };
            let topic_name = "__cluster_metadata".into();
            let asked = RequestTopicData { topic_name, partitions: vec![partition], ..Default::default() };
            DescribeQuorumRequest { topics: vec![asked], ..Default::default() }
        },
        |version, reply: DescribeQuorumResponse| {
            let shown = &reply.topics[0].partitions[0];
            assert_eq!((shown.error_code, shown.current_voters.len()), (0, 1), "{version}");
        },
    );
    // A voter without an address cannot be added, and the only voter cannot be removed.
    fixture.each(
        |_| AddRaftVoterRequest { voter_id: 2, timeout_ms: 100, ..Default::default() },
        |version, reply: AddRaftVoterResponse| assert_ne!(reply.error_code, 0, "{version}"),
    );
    fixture.each(
        |_| RemoveRaftVoterRequest { voter_id: 1, ..Default::default() },
        |version, reply: RemoveRaftVoterResponse| assert_ne!(reply.error_code, 0, "{version}"),
    );
}
