//! AlterPartitionReassignments: moves partitions to other brokers, or cancels that (KIP-455).

use std::sync::Arc;

use ottla_cluster::image::{MetadataRecord, PartitionImage, TopicImage};
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::generated::records::PartitionChangeRecord;

use super::partition_change::Election;
use super::placement::validate_replicas;
use super::quota::RequestBudget;
use super::reassignment::{Reassignment, Revert, is_in_progress, revert, start};
use super::{Controller, Outcome, Refusal, code_and_message};

impl Controller<'_> {
    /// Begins, replaces or (without replicas) cancels the reassignment of each partition independently. New replicas are added to the old
    /// ones, which are removed when the new ones are in sync.
    pub fn alter_partition_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        let keep_factor = !request.allow_replication_factor_change;
        let (mut records, mut budget): (Vec<MetadataRecord>, _) = (Vec::new(), RequestBudget::default());
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for asked in &topic.partitions {
                let partition_index = asked.partition_index;
                let mut answer = ReassignablePartitionResponse {
                    partition_index,
                    ..ReassignablePartitionResponse::default()
                };
                let record = self.reassign(&topic.name, asked, keep_factor);
                match record.and_then(|record| budget.charge(record.into_iter().map(Into::into).collect())) {
                    Ok(record) => {
                        self.apply_records(&record);
                        records.extend(record);
                    }
                    Err(refusal) => (answer.error_code, answer.error_message) = code_and_message(refusal),
                }
                partitions.push(answer);
            }
            responses.push(ReassignableTopicResponse {
                name: topic.name.detached(),
                partitions,
                ..ReassignableTopicResponse::default()
            });
        }
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses,
            ..AlterPartitionReassignmentsResponse::default()
        };
        Outcome { records, response }
    }

    fn reassign(
        &self,
        name: &str,
        asked: &ReassignablePartition,
        keep_factor: bool,
    ) -> Result<Option<PartitionChangeRecord>, Refusal> {
        let number = asked.partition_index;
        let unknown = |what: String| (ErrorCode::UnknownTopicOrPartition, what);
        let topic = self.image.topic_by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = topic
            .partition(number)
            .ok_or_else(|| unknown(format!("Unable to find partition {name}:{number}.")))?;
        match &asked.replicas {
            None => self.cancel(topic, number, partition),
            Some(replicas) => {
                let target = validate_replicas(&self.image, replicas, &partition.replicas)?;
                // For a partition that is being reassigned, the replicas of the target count.
                let factor = partition.replicas.iter().filter(|id| !partition.removing.contains(id)).count();
                if keep_factor && target.len() != factor {
                    let text = format!("The replication factor is changed from {factor} to {}", target.len());
                    return Err((ErrorCode::InvalidReplicationFactor, text));
                }
                let mut change = self.change_of(topic, number, partition);
                change.set_election(self.election_for(topic));
                change.set_replicas(start(partition, &target));
                let replicas_reduced = topic.gains_replicas && target.len() < factor;
                Ok(change.record().map(|record| PartitionChangeRecord { replicas_reduced, ..record }))
            }
        }
    }

    fn cancel(
        &self,
        topic: &Arc<TopicImage>,
        number: i32,
        partition: &PartitionImage,
    ) -> Result<Option<PartitionChangeRecord>, Refusal> {
        if !is_in_progress(partition) {
            let text = "No partition reassignment is in progress.".to_owned();
            return Err((ErrorCode::NoReassignmentInProgress, text));
        }
        let reverted = revert(partition).ok_or_else(|| {
            let text = "Invalid replica assignment: addingReplicas contains all replicas.".to_owned();
            (ErrorCode::InvalidReplicaAssignment, text)
        })?;
        let (is_unclean, allows_unclean) = (reverted.isr.is_empty(), self.allows_unclean(&topic.name));
        if is_unclean && !allows_unclean {
            let text = format!(
                "Unable to revert partition assignment for {}:{number} because it would require an unclean leader \
                 election.",
                topic.name
            );
            return Err((ErrorCode::InvalidReplicaAssignment, text));
        }
        let mut change = self.change_of(topic, number, partition);
        let (Revert { mut replicas, mut isr }, leader) = (reverted, partition.leader);
        let awaits_handover = !replicas.contains(&leader) && change.can_hand_over();
        // With an empty ISR the election chooses a leader outside of it, and makes that one the only member.
        change.set_election(if is_unclean { Election::Unclean } else { self.election_for(topic) });
        let moves_back = if allows_unclean && !awaits_handover {
            // Without a leader to elect, the ISR would be left with replicas that the partition no longer has.
            !partition.isr.iter().any(|id| replicas.contains(id))
                && !replicas.iter().any(|id| change.can_lead(*id))
        } else {
            change.needs_others_than(&replicas) && !planted(Bug::CancelDropsEligible)
        };
        if moves_back {
            // The partition moves back: new replicas that have everything go when the old ones have caught up.
            change.set_replicas(start(partition, &replicas));
        } else {
            // A new replica that leads is removed by its handover. The other new ones are removed now.
            let leaving = if awaits_handover { vec![leader] } else { Vec::new() };
            replicas.extend(&leaving);
            isr.extend(&leaving);
            change.set_replicas(Reassignment { replicas, isr, adding: leaving.clone(), removing: leaving });
        }
        Ok(change.record())
    }
}
