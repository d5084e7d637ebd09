//! The requests that the controller decides, with one implementation each: how a request is decided, and how it may be forwarded. The
//! same table serves a broker in this process, brokers on the network, and coordinators that forward requests to their leader.

use ottla_cluster::features::FAULTS_FEATURE;
use ottla_controller::{
    Context, Controller, DirectoryAssignment, NEXT_IN_SYNC, Outcome, SoftState, list_partition_reassignments,
};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ottla_protocol::generated::alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_protocol::generated::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse};
use ottla_protocol::generated::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::generated::alter_tiers::{AlterTiersRequest, AlterTiersResponse};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_protocol::generated::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ResponseDirectoryData, ResponsePartitionData,
    ResponseTopicData,
};
use ottla_protocol::generated::auto_create_topics::{
    AutoCreateTopicsRequest, AutoCreateTopicsResponse, AutoCreatedTopic,
};
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::generated::create_acls::{CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_protocol::generated::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::generated::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::generated::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Message;

use crate::error_response::ErrorResponse as _;
use crate::raft::is_alone;
use crate::raft::local_node::LocalNode;

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This process.
    Process,
    /// A connection to a controller listener of this process, by its number.
    Connection(u64),
}

/// How a request is queued and forwarded.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether its group ends with it. Its decision uses the entry's index as a unique number, such as a broker's epoch, so that an entry
    /// can contain only one such request.
    pub(crate) ends_group: bool,
    /// Whether it may use the reserved space of a full disk, because it frees space, or is needed before space can be freed.
    pub(crate) frees_space: bool,
    /// Whether it may be sent again when its outcome is unknown: deciding it twice has the same effect as once, or the second response
    /// says that it was decided before.
    pub(crate) may_repeat: bool,
    /// Whether it shows that a broker is alive. Such requests have their own connection and a short timeout.
    pub(crate) is_heartbeat: bool,
    /// Whether the leader may take long for it. It then uses a connection of its own, which ends when the caller gives up: that tells the
    /// leader to stop.
    pub(crate) may_wait: bool,
}

impl Rules {
    pub(crate) const NONE: Self = Self {
        ends_group: false,
        frees_space: false,
        may_repeat: false,
        is_heartbeat: false,
        may_wait: false,
    };
}

/// The inputs of a decision.
pub struct DecisionScope<'a> {
    /// The controller with its working copy.
    pub(crate) controller: Controller<'a>,
    /// The entry's index and random numbers.
    pub(crate) context: Context<'a>,
    /// What the controller knows of the brokers.
    pub(crate) soft_state: &'a mut SoftState,
    /// Monotonic milliseconds.
    pub(crate) now_ms: i64,
    /// The broker in this process, until its first heartbeat.
    pub(crate) local_broker: &'a mut Option<LocalBroker>,
    /// This node's view of the quorum.
    pub(crate) local_node: &'a LocalNode,
}

impl DecisionScope<'_> {
    /// Whether the quorum and the cluster consist of this node alone, which runs that broker.
    pub(crate) fn is_alone_with(&self, broker: BrokerId) -> bool {
        let members = self.local_node.view().members;
        is_alone(members.membership(), self.local_node.me)
            && self.controller.image().brokers().all(|other| other.id == broker)
    }
}

/// A broker in this process that was alone in the cluster when it registered. It serves immediately, but may take long to recover its
/// logs before it sends heartbeats. Until the first one it counts as alive while this process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalBroker {
    pub(crate) id: BrokerId,
    pub(crate) epoch: i64,
}

/// A request that the controller decides.
pub trait ControllerRequest: Message + Clone + Send + Sync + 'static {
    /// The response.
    type Response: Message + Send + 'static;
    /// How it is queued and forwarded.
    const RULES: Rules = Rules::NONE;

    /// Decides it on the working copy.
    fn decide(&self, scope: &mut DecisionScope<'_>, origin: Origin) -> Outcome<Self::Response>;

    /// The request, if it is a broker's heartbeat.
    fn as_heartbeat(&self) -> Option<&BrokerHeartbeatRequest> {
        None
    }
}

impl ControllerRequest for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<CreateTopicsResponse> {
        scope.controller.create_topics(self, &mut scope.context)
    }
}

impl ControllerRequest for AutoCreateTopicsRequest {
    type Response = AutoCreateTopicsResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AutoCreateTopicsResponse> {
        let Outcome { records, response } = scope.controller.auto_create_topics(self, &mut scope.context);
        let topics = response.topics.into_iter().map(|topic| AutoCreatedTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            error_code: topic.error_code,
            error_message: topic.error_message,
            num_partitions: topic.num_partitions,
            replication_factor: topic.replication_factor,
            ..AutoCreatedTopic::default()
        });
        let topics = topics.collect();
        Outcome { records, response: AutoCreateTopicsResponse { topics, ..Default::default() } }
    }
}

impl ControllerRequest for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;
    const RULES: Rules = Rules { frees_space: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<DeleteTopicsResponse> {
        scope.controller.delete_topics(self)
    }
}

impl ControllerRequest for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<CreatePartitionsResponse> {
        scope.controller.create_partitions(self, &mut scope.context)
    }
}

impl ControllerRequest for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;
    // A shorter retention frees space on a full disk. Appending an existing item to a list changes nothing.
    const RULES: Rules = Rules { frees_space: true, may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<IncrementalAlterConfigsResponse> {
        scope.controller.incremental_alter_configs(self)
    }
}

impl ControllerRequest for AlterConfigsRequest {
    type Response = AlterConfigsResponse;
    const RULES: Rules = Rules { frees_space: true, may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterConfigsResponse> {
        scope.controller.alter_configs(self)
    }
}

impl ControllerRequest for AllocateProducerIdsRequest {
    type Response = AllocateProducerIdsResponse;
    // A block of ids that nobody receives is no loss.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AllocateProducerIdsResponse> {
        scope.controller.allocate_producer_ids(self, &mut scope.context)
    }
}

impl ControllerRequest for BrokerRegistrationRequest {
    type Response = BrokerRegistrationResponse;
    // A broker that cannot register does not start, and cannot delete anything to free space. A process that registers again gets its
    // present epoch.
    const RULES: Rules = Rules { ends_group: true, frees_space: true, may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, origin: Origin) -> Outcome<BrokerRegistrationResponse> {
        let id = BrokerId(self.broker_id);
        if origin == Origin::Process && scope.is_alone_with(id) {
            let outcome = scope.controller.register_broker(self, &scope.context);
            let epoch = outcome.response.broker_epoch;
            // With another epoch, this process was registered already: it sends heartbeats by now, or was noted here when it got that
            // epoch.
            if epoch == scope.context.index {
                *scope.local_broker = Some(LocalBroker { id, epoch });
            }
            return outcome;
        }
        if origin == Origin::Process {
            // The broker is in this process, and no other process can have its id, so that the broker's previous process has ended.
            scope.soft_state.handle_gone(id, scope.now_ms);
        }
        scope.controller.admit_broker(self, scope.soft_state, scope.now_ms, &scope.context)
    }
}

impl ControllerRequest for BrokerHeartbeatRequest {
    type Response = BrokerHeartbeatResponse;
    const RULES: Rules = Rules { frees_space: true, may_repeat: true, is_heartbeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, origin: Origin) -> Outcome<BrokerHeartbeatResponse> {
        let id = BrokerId(self.broker_id);
        let was_serving = scope.controller.image().broker(id).is_some_and(|it| !it.fenced);
        let outcome = scope.controller.broker_heartbeat(self, scope.soft_state, scope.now_ms, &scope.context);
        if outcome.response.error_code != ErrorCode::None.code() {
            return outcome;
        }
        if was_serving
            && outcome.response.is_fenced
            && !outcome.response.is_caught_up
            && self.is_feed_interrupted
        {
            tracing::warn!(
                "fencing broker {id}: its metadata is behind, and it cannot fetch any from a coordinator"
            );
        }
        scope.local_node.note_broker(id, self.current_metadata_offset.saturating_add(1), scope.context.index);
        if let Origin::Connection(connection) = origin {
            scope.soft_state.handle_connected(id, self.broker_epoch, connection);
        }
        if scope.local_broker.is_some_and(|local_broker| local_broker.id == id) {
            *scope.local_broker = None;
        }
        outcome
    }

    fn as_heartbeat(&self) -> Option<&BrokerHeartbeatRequest> {
        Some(self)
    }
}

impl ControllerRequest for UnregisterBrokerRequest {
    type Response = UnregisterBrokerResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<UnregisterBrokerResponse> {
        scope.controller.unregister_broker(self, scope.soft_state)
    }
}

impl ControllerRequest for AlterUserScramCredentialsRequest {
    type Response = AlterUserScramCredentialsResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterUserScramCredentialsResponse> {
        scope.controller.alter_user_scram_credentials(self)
    }
}

impl ControllerRequest for AlterClientQuotasRequest {
    type Response = AlterClientQuotasResponse;
    // Removing a quota that is not set counts as success.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterClientQuotasResponse> {
        scope.controller.alter_client_quotas(self)
    }
}

impl ControllerRequest for AlterCopiesRequest {
    type Response = AlterCopiesResponse;
    // A second claim or sealing skips an epoch that nobody has received. The other actions change nothing the second time.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterCopiesResponse> {
        scope.controller.alter_copies(self, &mut scope.context)
    }
}

impl ControllerRequest for CreateAclsRequest {
    type Response = CreateAclsResponse;
    // An entry that exists already counts as success.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<CreateAclsResponse> {
        scope.controller.create_acls(self, &mut scope.context)
    }
}

impl ControllerRequest for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<DeleteAclsResponse> {
        scope.controller.delete_acls(self)
    }
}

impl ControllerRequest for AlterPartitionRequest {
    type Response = AlterPartitionResponse;
    // If it was decided already, the partition has a new epoch, and the second request is refused.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterPartitionResponse> {
        scope.controller.alter_partition(self)
    }
}

impl ControllerRequest for AlterTiersRequest {
    type Response = AlterTiersResponse;
    // Only a committed upload lets a full disk remove segments.
    const RULES: Rules = Rules { may_repeat: true, frees_space: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AlterTiersResponse> {
        scope.controller.alter_tiers(self)
    }
}

impl ControllerRequest for ElectLeadersRequest {
    type Response = ElectLeadersResponse;

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<ElectLeadersResponse> {
        if self.election_type == NEXT_IN_SYNC
            && !scope
                .controller
                .image()
                .brokers()
                .any(|it| !it.fenced && it.features.contains_key(FAULTS_FEATURE))
        {
            let why = "faults are off: no broker has registered with ottla.faults.enable=true";
            let response = self.error_response(ErrorCode::PolicyViolation, Some(why.into()));
            return Outcome { records: Vec::new(), response };
        }
        scope.controller.elect_leaders(self)
    }
}

impl ControllerRequest for AlterPartitionReassignmentsRequest {
    type Response = AlterPartitionReassignmentsResponse;
    // Requesting the same reassignment again does not change it. Cancelling it twice returns that there is none in progress.
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(
        &self,
        scope: &mut DecisionScope<'_>,
        _: Origin,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        scope.controller.alter_partition_reassignments(self)
    }
}

impl ControllerRequest for ListPartitionReassignmentsRequest {
    type Response = ListPartitionReassignmentsResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(
        &self,
        scope: &mut DecisionScope<'_>,
        _: Origin,
    ) -> Outcome<ListPartitionReassignmentsResponse> {
        let response = list_partition_reassignments(scope.controller.image(), self);
        Outcome { records: Vec::new(), response }
    }
}

impl ControllerRequest for UpdateFeaturesRequest {
    type Response = UpdateFeaturesResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<UpdateFeaturesResponse> {
        scope.controller.update_features(self, &scope.local_node.features_of_others())
    }
}

impl ControllerRequest for AssignReplicasToDirsRequest {
    type Response = AssignReplicasToDirsResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    fn decide(&self, scope: &mut DecisionScope<'_>, _: Origin) -> Outcome<AssignReplicasToDirsResponse> {
        let mut assignments = Vec::new();
        for directory in &self.directories {
            for topic in &directory.topics {
                let partitions = topic.partitions.iter().map(|partition| DirectoryAssignment {
                    topic: topic.topic_id,
                    partition: partition.partition_index,
                    directory: directory.id,
                });
                assignments.extend(partitions);
            }
        }
        let id = BrokerId(self.broker_id);
        let Outcome { records, response } =
            scope.controller.assign_directories(id, self.broker_epoch, &assignments);
        Outcome { records, response: assigned(self, response) }
    }
}

/// The response in the structure of the request; `results` are in its order. An error that concerns the broker itself is returned once,
/// for the whole request.
fn assigned(request: &AssignReplicasToDirsRequest, results: Vec<ErrorCode>) -> AssignReplicasToDirsResponse {
    let of_broker = [ErrorCode::StaleBrokerEpoch, ErrorCode::BrokerIdNotRegistered];
    if let Some(error) = results.first().filter(|error| of_broker.contains(error)) {
        return AssignReplicasToDirsResponse { error_code: error.code(), ..Default::default() };
    }
    let mut results = results.into_iter();
    let mut next = || results.next().map_or(ErrorCode::UnknownServerError.code(), ErrorCode::code);
    let mut directories = Vec::with_capacity(request.directories.len());
    for directory in &request.directories {
        let mut topics = Vec::with_capacity(directory.topics.len());
        for topic in &directory.topics {
            let partitions = topic.partitions.iter().map(|partition| ResponsePartitionData {
                partition_index: partition.partition_index,
                error_code: next(),
                ..ResponsePartitionData::default()
            });
            let partitions = partitions.collect();
            topics.push(ResponseTopicData { topic_id: topic.topic_id, partitions, ..Default::default() });
        }
        directories.push(ResponseDirectoryData { id: directory.id, topics, ..Default::default() });
    }
    AssignReplicasToDirsResponse { directories, ..Default::default() }
}

#[cfg(test)]
mod tests;
