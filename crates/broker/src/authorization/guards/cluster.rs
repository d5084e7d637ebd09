//! Guards for requests about the cluster, which are either allowed or refused as a whole.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_cluster::acl::ResourceType;
use ottla_cluster::changes::Changes;
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::generated::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::generated::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::generated::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::generated::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_protocol::wire::Str;

use crate::authorization::Access;
use crate::authorization::guard::{Guarded, Verdict, code, refusal, text};
use crate::handlers::alter_replica_log_dirs;

const CLUSTER: ResourceType = ResourceType::Cluster;

/// Requests whose response has a single error code, mostly with a text.
macro_rules! whole {
    ($($request:ty => $response:ident { $($text:ident)? },)*) => {$(
        impl Guarded for $request {
            type Response = $response;

            fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<$response> {
                if access.may_cluster() {
                    return Verdict::Allowed;
                }
                Verdict::Refused($response {
                    error_code: code(CLUSTER),
                    $($text: text(CLUSTER),)?
                    ..Default::default()
                })
            }
        }
    )*};
}

whole! {
    AddRaftVoterRequest => AddRaftVoterResponse { error_message },
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse { error_message },
    DescribeAclsRequest => DescribeAclsResponse { error_message },
    DescribeClientQuotasRequest => DescribeClientQuotasResponse { error_message },
    DescribeLogDirsRequest => DescribeLogDirsResponse {},
    DescribeQuorumRequest => DescribeQuorumResponse { error_message },
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse { error_message },
    ListConfigResourcesRequest => ListConfigResourcesResponse {},
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse { error_message },
    RemoveRaftVoterRequest => RemoveRaftVoterResponse { error_message },
    UnregisterBrokerRequest => UnregisterBrokerResponse { error_message },
    UpdateFeaturesRequest => UpdateFeaturesResponse { error_message },
}

impl Guarded for AlterReplicaLogDirsRequest {
    type Response = AlterReplicaLogDirsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AlterReplicaLogDirsResponse> {
        if access.may_cluster() {
            return Verdict::Allowed;
        }
        Verdict::Refused(alter_replica_log_dirs::respond(self, |_, _, _| refusal(CLUSTER).0))
    }
}

impl Guarded for DescribeClusterRequest {
    type Response = DescribeClusterResponse;

    /// The brokers' addresses are not secret, since every client needs them.
    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeClusterResponse> {
        if !self.include_cluster_authorized_operations {
            return Verdict::Allowed;
        }
        let access = access.clone();
        Verdict::PartlyAllowed(Box::new(move |response| {
            response.cluster_authorized_operations = access.cluster_operations();
        }))
    }
}

impl Guarded for ElectLeadersRequest {
    type Response = ElectLeadersResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ElectLeadersResponse> {
        if access.may_cluster() {
            return Verdict::Allowed;
        }
        // Version 0 has no other place for the error.
        let named = self.topic_partitions.take().into_iter().flatten();
        let refused = named.map(|topic| ReplicaElectionResult {
            partition_result: topic
                .partitions
                .iter()
                .map(|&partition_id| PartitionResult {
                    partition_id,
                    error_code: code(CLUSTER),
                    error_message: text(CLUSTER),
                    ..Default::default()
                })
                .collect(),
            topic: topic.topic,
            ..Default::default()
        });
        Verdict::Refused(ElectLeadersResponse {
            error_code: code(CLUSTER),
            replica_election_results: refused.collect(),
            ..Default::default()
        })
    }
}

impl Guarded for AlterUserScramCredentialsRequest {
    type Response = AlterUserScramCredentialsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<AlterUserScramCredentialsResponse> {
        if access.may_cluster() {
            return Verdict::Allowed;
        }
        let deleted = self.deletions.iter().map(|change| change.name.clone());
        let users: BTreeSet<Str> =
            deleted.chain(self.upsertions.iter().map(|change| change.name.clone())).collect();
        let refused = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user,
            error_code: code(CLUSTER),
            error_message: text(CLUSTER),
            ..Default::default()
        });
        Verdict::Refused(AlterUserScramCredentialsResponse {
            results: refused.collect(),
            ..Default::default()
        })
    }

    fn changes(&self) -> Option<Vec<String>> {
        Changes::changes(self)
    }
}

impl Guarded for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<CreateAclsResponse> {
        if access.may_cluster() {
            return Verdict::Allowed;
        }
        let refused = self.creations.iter().map(|_| AclCreationResult {
            error_code: code(CLUSTER),
            error_message: text(CLUSTER),
            ..Default::default()
        });
        Verdict::Refused(CreateAclsResponse { results: refused.collect(), ..Default::default() })
    }

    fn changes(&self) -> Option<Vec<String>> {
        Changes::changes(self)
    }
}

impl Guarded for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DeleteAclsResponse> {
        if access.may_cluster() {
            return Verdict::Allowed;
        }
        let refused = self.filters.iter().map(|_| DeleteAclsFilterResult {
            error_code: code(CLUSTER),
            error_message: text(CLUSTER),
            ..Default::default()
        });
        Verdict::Refused(DeleteAclsResponse { filter_results: refused.collect(), ..Default::default() })
    }

    fn changes(&self) -> Option<Vec<String>> {
        Changes::changes(self)
    }
}
