//! What a client hears if its request to the controller is refused as a whole, or nobody decides it.

use std::collections::BTreeSet;

use ottla_controller::quota_result;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::generated::alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_protocol::generated::alter_configs::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
};
use ottla_protocol::generated::alter_copies::AlterCopiesRequest;
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::generated::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::generated::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::generated::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_protocol::generated::describe_quorum::DescribeQuorumRequest;
use ottla_protocol::generated::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::generated::incremental_alter_configs::{
    self, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::generated::update_features::UpdateFeaturesRequest;
use ottla_protocol::wire::Str;

use crate::leader_request::LeaderRequest;

/// A request for which a response can be made without the controller.
pub trait ErrorResponse: LeaderRequest {
    /// Whether it requests nothing.
    fn is_empty(&self) -> bool {
        false
    }

    /// How long the client waits for the response, in ms; 0 if the request does not say.
    fn timeout_ms(&self) -> i32 {
        0
    }

    /// The response in which everything requested has failed, with the reason.
    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> Self::Response;
}

/// Requests whose response has one error for everything.
macro_rules! with_one_error {
    ($($request:ident $(within $timeout:ident)?,)*) => {$(
        impl ErrorResponse for $request {
            $(fn timeout_ms(&self) -> i32 {
                self.$timeout
            })?

            fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> Self::Response {
                Self::Response { error_code: code.code(), error_message, ..Default::default() }
            }
        }
    )*};
}

with_one_error! {
    AddRaftVoterRequest within timeout_ms,
    AlterCopiesRequest,
    AlterPartitionReassignmentsRequest within timeout_ms,
    DescribeQuorumRequest,
    ListPartitionReassignmentsRequest within timeout_ms,
    RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
    UpdateFeaturesRequest within timeout_ms,
}

impl ErrorResponse for AlterClientQuotasRequest {
    fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> AlterClientQuotasResponse {
        let entries = self.entries.iter().map(|entry| quota_result(entry, code, error_message.clone()));
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    }
}

impl ErrorResponse for AlterConfigsRequest {
    fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> AlterConfigsResponse {
        let responses = self.resources.iter().map(|resource| AlterConfigsResourceResponse {
            error_code: code.code(),
            error_message: error_message.clone(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        });
        AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }
}

impl ErrorResponse for AlterUserScramCredentialsRequest {
    fn error_response(
        &self,
        code: ErrorCode,
        error_message: Option<Str>,
    ) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|change| &change.name);
        let users: BTreeSet<&Str> =
            deleted.chain(self.upsertions.iter().map(|change| &change.name)).collect();
        let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: code.code(),
            error_message: error_message.clone(),
            ..Default::default()
        });
        AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    }
}

impl ErrorResponse for CreateAclsRequest {
    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> CreateAclsResponse {
        let failed = AclCreationResult { error_code: code.code(), error_message, ..Default::default() };
        CreateAclsResponse { results: vec![failed; self.creations.len()], ..Default::default() }
    }
}

impl ErrorResponse for CreatePartitionsRequest {
    fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> CreatePartitionsResponse {
        let results = self.topics.iter().map(|topic| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: code.code(),
            error_message: error_message.clone(),
            ..Default::default()
        });
        CreatePartitionsResponse { results: results.collect(), ..Default::default() }
    }
}

impl ErrorResponse for CreateTopicsRequest {
    fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> CreateTopicsResponse {
        let topics = self.topics.iter().map(|topic| CreatableTopicResult {
            name: topic.name.clone(),
            error_code: code.code(),
            error_message: error_message.clone(),
            ..Default::default()
        });
        CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
    }
}

impl ErrorResponse for DeleteAclsRequest {
    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> DeleteAclsResponse {
        let failed = DeleteAclsFilterResult { error_code: code.code(), error_message, ..Default::default() };
        DeleteAclsResponse { filter_results: vec![failed; self.filters.len()], ..Default::default() }
    }
}

impl ErrorResponse for DeleteTopicsRequest {
    fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> DeleteTopicsResponse {
        let responses = self.topics.iter().map(|topic| DeletableTopicResult {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            error_code: code.code(),
            error_message: error_message.clone(),
            ..Default::default()
        });
        DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
    }
}

impl ErrorResponse for ElectLeadersRequest {
    fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> ElectLeadersResponse {
        // Version 0 has no other place for an error.
        let named = self.topic_partitions.iter().flatten().map(|topic| {
            let partition_result = topic.partitions.iter().map(|&partition_id| PartitionResult {
                partition_id,
                error_code: code.code(),
                error_message: error_message.clone(),
                ..Default::default()
            });
            ReplicaElectionResult {
                topic: topic.topic.clone(),
                partition_result: partition_result.collect(),
                ..Default::default()
            }
        });
        ElectLeadersResponse {
            error_code: code.code(),
            replica_election_results: named.collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for IncrementalAlterConfigsRequest {
    fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    fn error_response(&self, code: ErrorCode, error_message: Option<Str>) -> IncrementalAlterConfigsResponse {
        let responses =
            self.resources.iter().map(|resource| incremental_alter_configs::AlterConfigsResourceResponse {
                error_code: code.code(),
                error_message: error_message.clone(),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                ..Default::default()
            });
        IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }
}
