//! Forward: requests that brokers and other coordinators pass on to the controller.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_process::audit::{Changes, ClientIdentity, PendingChange};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::generated::allocate_producer_ids::AllocateProducerIdsRequest;
use ottla_protocol::generated::alter_client_quotas::AlterClientQuotasRequest;
use ottla_protocol::generated::alter_configs::AlterConfigsRequest;
use ottla_protocol::generated::alter_copies::AlterCopiesRequest;
use ottla_protocol::generated::alter_partition::AlterPartitionRequest;
use ottla_protocol::generated::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::generated::alter_tiers::AlterTiersRequest;
use ottla_protocol::generated::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::generated::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::generated::create_acls::CreateAclsRequest;
use ottla_protocol::generated::create_partitions::CreatePartitionsRequest;
use ottla_protocol::generated::create_topics::CreateTopicsRequest;
use ottla_protocol::generated::delete_acls::DeleteAclsRequest;
use ottla_protocol::generated::delete_topics::DeleteTopicsRequest;
use ottla_protocol::generated::describe_quorum::DescribeQuorumRequest;
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::generated::forward::{ForwardRequest, ForwardResponse};
use ottla_protocol::generated::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::generated::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::generated::update_features::UpdateFeaturesRequest;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::{Message, Str};

use super::ServerState;
use crate::controller_request::Origin;
use crate::error::RequestError;
use crate::leader_request::{LeaderRequest, answer_here};
use crate::leadership::Leadership;
use crate::remote::Failure;

/// The broker of each control connection. There are at most as many entries as connections.
#[derive(Debug, Default)]
pub(super) struct ControlConnections(Mutex<BTreeMap<u64, BrokerId>>);

impl ControlConnections {
    fn note(&self, connection: u64, broker: BrokerId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(connection, broker);
    }

    fn forget(&self, connection: u64) -> Option<BrokerId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&connection)
    }
}

/// A connection has ended. The driver is notified if it was a broker's control connection.
pub(super) fn closed(state: &ServerState, connection: u64) {
    if let Some(broker) = state.control.forget(connection) {
        state.driver.closed_connections.note(broker, connection);
    }
}

/// The result of a forwarded request: its response, or the reason why it failed.
type Done = Result<ForwardResponse, (Failure, String)>;

/// Handles Forward.
pub(super) async fn forward(
    state: Arc<ServerState>,
    connection: u64,
    identity: ClientIdentity,
    request: ForwardRequest,
) -> ForwardResponse {
    let own = state.local_node.cluster_id().borrow().clone();
    let asked = request.cluster_id.as_deref();
    let done = match (asked, own.as_deref()) {
        (Some(asked), Some(own)) if asked != own => {
            Err((Failure::OtherCluster, format!("this is a coordinator of cluster {own}, not of {asked}")))
        }
        (_, None) => Err((Failure::NotLeader, "this coordinator belongs to no cluster yet".to_owned())),
        (_, Some(_)) => decide(&state, connection, identity, request).await,
    };
    let mut response = done.unwrap_or_else(|(failure, text)| ForwardResponse {
        failure: failure as i8,
        error_message: Some(Str::from(text)),
        ..ForwardResponse::default()
    });
    let leadership = Leadership::told_by(&state.local_node);
    response.leader_epoch = leadership.term;
    if let Some(leader) = leadership.leader {
        response.leader_id = leader.id;
        response.leader_host = Str::from(leader.host);
        response.leader_port = leader.port;
    }
    response
}

/// One match on the API key; requests that are not listed do not concern the controller.
async fn decide(
    state: &ServerState,
    connection: u64,
    identity: ClientIdentity,
    request: ForwardRequest,
) -> Done {
    let from = (state, connection, request, identity);
    match ApiKey::from_i16(from.2.request_api_key) {
        Some(ApiKey::CreateTopics) => ask::<CreateTopicsRequest>(from).await,
        Some(ApiKey::AutoCreateTopics) => ask::<AutoCreateTopicsRequest>(from).await,
        Some(ApiKey::DeleteTopics) => ask::<DeleteTopicsRequest>(from).await,
        Some(ApiKey::CreatePartitions) => ask::<CreatePartitionsRequest>(from).await,
        Some(ApiKey::IncrementalAlterConfigs) => ask::<IncrementalAlterConfigsRequest>(from).await,
        Some(ApiKey::AlterConfigs) => ask::<AlterConfigsRequest>(from).await,
        Some(ApiKey::AllocateProducerIds) => ask::<AllocateProducerIdsRequest>(from).await,
        Some(ApiKey::BrokerRegistration) => ask::<BrokerRegistrationRequest>(from).await,
        Some(ApiKey::BrokerHeartbeat) => ask::<BrokerHeartbeatRequest>(from).await,
        Some(ApiKey::UnregisterBroker) => ask::<UnregisterBrokerRequest>(from).await,
        Some(ApiKey::AlterPartition) => ask::<AlterPartitionRequest>(from).await,
        Some(ApiKey::AlterTiers) => ask::<AlterTiersRequest>(from).await,
        Some(ApiKey::AlterUserScramCredentials) => ask::<AlterUserScramCredentialsRequest>(from).await,
        Some(ApiKey::AlterClientQuotas) => ask::<AlterClientQuotasRequest>(from).await,
        Some(ApiKey::AlterCopies) => ask::<AlterCopiesRequest>(from).await,
        Some(ApiKey::CreateAcls) => ask::<CreateAclsRequest>(from).await,
        Some(ApiKey::DeleteAcls) => ask::<DeleteAclsRequest>(from).await,
        Some(ApiKey::ElectLeaders) => ask::<ElectLeadersRequest>(from).await,
        Some(ApiKey::AlterPartitionReassignments) => ask::<AlterPartitionReassignmentsRequest>(from).await,
        Some(ApiKey::ListPartitionReassignments) => ask::<ListPartitionReassignmentsRequest>(from).await,
        Some(ApiKey::DescribeQuorum) => ask::<DescribeQuorumRequest>(from).await,
        Some(ApiKey::AddRaftVoter) => ask::<AddRaftVoterRequest>(from).await,
        Some(ApiKey::RemoveRaftVoter) => ask::<RemoveRaftVoterRequest>(from).await,
        Some(ApiKey::UpdateFeatures) => ask::<UpdateFeaturesRequest>(from).await,
        Some(ApiKey::AssignReplicasToDirs) => ask::<AssignReplicasToDirsRequest>(from).await,
        other => {
            let name =
                other.map_or_else(|| format!("API {}", from.2.request_api_key), |key| key.name().to_owned());
            Err((Failure::Unreadable, format!("the controller does not handle {name}")))
        }
    }
}

async fn ask<Q: LeaderRequest>(
    (state, connection, request, identity): (&ServerState, u64, ForwardRequest, ClientIdentity),
) -> Done {
    let version = request.request_api_version;
    if !(Q::VERSIONS.0..=Q::VERSIONS.1).contains(&version) {
        return Err((Failure::Unreadable, format!("{} version {version} is not known", Q::NAME)));
    }
    let decoded = Q::decode(request.request_body, version)
        .map_err(|error| (Failure::Unreadable, format!("{}: {error}", Q::NAME)))?;
    let heartbeat = decoded.as_heartbeat().cloned();
    if let Some(heartbeat) = &heartbeat {
        // This happens before the request is decided, since the connection may end right afterwards.
        state.control.note(connection, BrokerId(heartbeat.broker_id));
    }
    // The forwarding broker writes the event to the audit topic.
    let change = Changes::of(&decoded, &|| Arc::new(state.driver.published.image()))
        .zip(ApiKey::from_i16(request.request_api_key))
        .map(|(changes, api)| PendingChange::new(&state.admission.audit, identity, api, changes).log_only());
    let asked = answer_here(decoded, &state.driver, Origin::Connection(connection)).await;
    if let (Some(heartbeat), Err(RequestError::NotLeader)) = (&heartbeat, &asked) {
        state.local_node.searching.note(heartbeat);
    }
    if let Some(change) = change {
        match &asked {
            Ok(committed) => change.answered(&committed.response),
            // The error itself says that the outcome is unknown.
            Err(RequestError::LeadershipLost | RequestError::Fenced(_)) => drop(change),
            Err(_) => change.cancel(),
        }
    }
    let committed = asked.map_err(|error| (Failure::of(&error), error.to_string()))?;
    let response_body =
        committed.response.encode(version).map_err(|error| (Failure::Unwritable, error.to_string()))?;
    Ok(ForwardResponse { index: committed.index, response_body, ..ForwardResponse::default() })
}
