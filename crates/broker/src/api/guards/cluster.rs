//! Guards for requests about the cluster, which are either allowed or refused as a whole.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_cluster::acl::ResourceType;
use ottla_coordinator::{ErrorResponse as _, LeaderRequest};
use ottla_protocol::generated::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::generated::alter_client_quotas::AlterClientQuotasRequest;
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::generated::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::generated::create_acls::CreateAclsRequest;
use ottla_protocol::generated::delete_acls::DeleteAclsRequest;
use ottla_protocol::generated::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::generated::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::generated::describe_quorum::DescribeQuorumRequest;
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::generated::manage_tiers::{ManageTiersRequest, ManageTiersResponse};
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::generated::update_features::UpdateFeaturesRequest;

use crate::api::cluster::alter_replica_log_dirs;
use crate::api::guard::{Guarded, Verdict, code, refusal, text};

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
    AppendBatchesRequest => AppendBatchesResponse { error_message },
    DescribeAclsRequest => DescribeAclsResponse { error_message },
    DescribeClientQuotasRequest => DescribeClientQuotasResponse { error_message },
    DescribeLogDirsRequest => DescribeLogDirsResponse {},
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse { error_message },
    ListConfigResourcesRequest => ListConfigResourcesResponse {},
    ManageFaultsRequest => ManageFaultsResponse { error_message },
    ManageTiersRequest => ManageTiersResponse { error_message },
}

/// Requests to the controller, which are refused with their error response.
macro_rules! forwarded {
    ($($request:ty,)*) => {$(
        impl Guarded for $request {
            type Response = <Self as LeaderRequest>::Response;

            fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
                if access.may_cluster() {
                    return Verdict::Allowed;
                }
                Verdict::Refused(self.error_response(refusal(CLUSTER).0, text(CLUSTER)))
            }
        }
    )*};
}

forwarded! {
    AddRaftVoterRequest,
    AlterClientQuotasRequest,
    AlterPartitionReassignmentsRequest,
    AlterUserScramCredentialsRequest,
    CreateAclsRequest,
    DeleteAclsRequest,
    DescribeQuorumRequest,
    ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
    UpdateFeaturesRequest,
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
