//! Changes of leaders, replicas, nodes, features, the bucket and injected faults.

use ottla_cluster::acl::ResourceType;
use ottla_protocol::field_values::{election_type, fault_event, fault_operation, tier_operation};
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::generated::manage_tiers::{ManageTiersRequest, ManageTiersResponse};
use ottla_protocol::generated::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::generated::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::generated::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::{Auditable, Changes, Key, Resource, cut, group, list, result_name, topic};

impl Auditable for ElectLeadersRequest {
    type Response = ElectLeadersResponse;

    fn describe(&self, changes: &mut Changes) {
        let kind = match self.election_type {
            election_type::PREFERRED => "preferred",
            election_type::UNCLEAN => "unclean",
            _ => "other",
        };
        let Some(topics) = &self.topic_partitions else {
            return changes.add(Resource::cluster(), format_args!("elect {kind} leaders for all partitions"));
        };
        for asked in topics {
            let partitions = list(asked.partitions.iter());
            changes
                .add(topic(&asked.topic), format_args!("elect {kind} leaders for partitions {partitions}"));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.replica_election_results {
            if let Some(of_all) = changes.results.get_mut(&Key::Resource(Resource::cluster())) {
                of_all.extend(result.partition_result.iter().map(|it| result_name(it.error_code)));
            }
            changes.result(topic(&result.topic), result.partition_result.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for AlterPartitionReassignmentsRequest {
    type Response = AlterPartitionReassignmentsResponse;

    fn describe(&self, changes: &mut Changes) {
        for asked in &self.topics {
            let moves = asked.partitions.iter().map(|it| match &it.replicas {
                Some(replicas) => format!("{}=[{}]", it.partition_index, list(replicas.iter())),
                None => format!("{}=cancel", it.partition_index),
            });
            changes.add(topic(&asked.name), format_args!("reassign partitions {}", list(moves)));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.responses {
            changes.result(topic(&result.name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for AlterReplicaLogDirsRequest {
    type Response = AlterReplicaLogDirsResponse;

    fn describe(&self, changes: &mut Changes) {
        for directory in &self.dirs {
            for asked in &directory.topics {
                let (partitions, path) = (list(asked.partitions.iter()), cut(&directory.path));
                changes.add(topic(&asked.name), format_args!("move partitions {partitions} to {path:?}"));
            }
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.results {
            changes.result(topic(&result.topic_name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for UpdateFeaturesRequest {
    type Response = UpdateFeaturesResponse;

    fn describe(&self, changes: &mut Changes) {
        for update in self.feature_updates.iter().filter(|_| !self.validate_only) {
            changes.add(
                Resource::new("Feature", &update.feature),
                format_args!("set the level to {}", update.max_version_level),
            );
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.results {
            changes.result(Resource::new("Feature", &result.feature), [result.error_code]);
        }
    }
}

impl Auditable for UnregisterBrokerRequest {
    type Response = UnregisterBrokerResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(Resource::new("Broker", &self.broker_id.to_string()), "unregister");
    }
}

impl Auditable for AddRaftVoterRequest {
    type Response = AddRaftVoterResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(Resource::new("Voter", &self.voter_id.to_string()), "add to the quorum");
    }
}

impl Auditable for RemoveRaftVoterRequest {
    type Response = RemoveRaftVoterResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(Resource::new("Voter", &self.voter_id.to_string()), "remove from the quorum");
    }
}

impl Auditable for ManageTiersRequest {
    type Response = ManageTiersResponse;

    fn describe(&self, changes: &mut Changes) {
        match self.operation {
            tier_operation::CLAIM => changes.add(Resource::cluster(), "claim the bucket"),
            tier_operation::REPAIR => changes.add(
                topic(&self.topic),
                format_args!("repair partition {} in the bucket", self.partition_index),
            ),
            _ => {}
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        if !response.pending {
            changes.overall_result(response.error_code);
        }
    }
}

impl Auditable for ManageFaultsRequest {
    type Response = ManageFaultsResponse;

    fn describe(&self, changes: &mut Changes) {
        match (self.operation, &self.rule, &self.event) {
            (fault_operation::ADD, Some(rule), _) => {
                let target = rule.topic.as_deref().map(topic).or_else(|| rule.group.as_deref().map(group));
                let (action, api) = (cut(&rule.action), cut(rule.api.as_deref().unwrap_or("any")));
                changes.add(
                    target.unwrap_or_else(Resource::cluster),
                    format_args!("add the fault {action:?} for the API {api:?}"),
                );
            }
            (fault_operation::REMOVE, ..) => changes
                .add(Resource::cluster(), format_args!("remove the faults {}", list(self.rule_ids.iter()))),
            (fault_operation::CLEAR, ..) => changes.add(Resource::cluster(), "remove all faults"),
            (fault_operation::EVENT, _, Some(event)) => {
                let kind = match event.kind.as_str() {
                    fault_event::MOVE_LEADER => ResourceType::Topic,
                    fault_event::FENCE => ResourceType::TransactionalId,
                    _ => ResourceType::Group,
                };
                changes.add(
                    Resource::of(kind, &event.target),
                    format_args!("start the fault event {:?}", cut(&event.kind)),
                );
            }
            (fault_operation::STORE, ..) => changes.add(Resource::cluster(), "replace all faults"),
            _ => {}
        }
    }
}
