//! AlterPartition: a leader requests another ISR (KIP-497, KIP-841, KIP-903).

use std::sync::Arc;

use ottla_cluster::image::{MetadataRecord, PartitionImage};
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::topic_name::INTERNAL_TOPICS;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, RequestPartitionData, ResponsePartitionData,
    ResponseTopicData,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};

use super::partition_change::{NO_LEADER, has_directory};
use super::placement::is_active;
use super::{Controller, Outcome};

/// `LeaderRecoveryState` of a leader from an unclean election.
const RECOVERING: i8 = 1;
/// Broker epoch of a member that the request names without one (version 2).
const UNKNOWN_EPOCH: i64 = -1;

impl Controller<'_> {
    /// Changes the ISR of each partition independently, if the sender still leads it and every member may be in the ISR. A reassignment
    /// is complete when all added replicas are in sync; a leader that is thereby removed gets NEW_LEADER_ELECTED.
    ///
    /// So does a leader that proposes an ISR of only one other replica: it has found that this follower has records that it lacks. And so does
    /// one that names its successor in a handover.
    pub fn alter_partition(&mut self, request: &AlterPartitionRequest) -> Outcome<AlterPartitionResponse> {
        let id = BrokerId(request.broker_id);
        if let Err(error) = self.broker_of_epoch(id, request.broker_epoch) {
            // The epoch of a broker that is no longer registered is outdated, too (KIP-631).
            let error_code = match error {
                ErrorCode::BrokerIdNotRegistered => ErrorCode::StaleBrokerEpoch.code(),
                other => other.code(),
            };
            let response = AlterPartitionResponse { error_code, ..AlterPartitionResponse::default() };
            return Outcome { records: Vec::new(), response };
        }
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for asked in &topic.partitions {
                let altered = self.alter_isr(id, topic.topic_id, asked, &mut records);
                partitions.push(altered.unwrap_or_else(|error| ResponsePartitionData {
                    partition_index: asked.partition_index,
                    error_code: error.code(),
                    ..ResponsePartitionData::default()
                }));
            }
            topics.push(ResponseTopicData {
                topic_id: topic.topic_id,
                partitions,
                ..ResponseTopicData::default()
            });
        }
        let response = AlterPartitionResponse { topics, ..AlterPartitionResponse::default() };
        Outcome { records, response }
    }

    fn alter_isr(
        &mut self,
        id: BrokerId,
        topic_id: Uuid,
        asked: &RequestPartitionData,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<ResponsePartitionData, ErrorCode> {
        let number = asked.partition_index;
        // Borrowed, not cloned: with a second owner, each change would copy the topic's partitions.
        let topic = self.image.topic_by_id(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = topic.partition(number).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        check_leader(id, partition, asked)?;
        let mut change = self.change_of(topic, number, partition);
        change.set_election(self.election_for(topic));
        let next_leader = BrokerId(asked.next_leader);
        if next_leader == NO_LEADER {
            let isr = wanted_isr(asked);
            self.check_isr(id, partition, asked, &isr)?;
            change.set_isr(isr.iter().map(|member| BrokerId(member.broker_id)).collect());
            if isr.iter().all(|member| member.broker_id != id.0) {
                change.mark_suspect(id);
            }
            change.set_recovering(asked.leader_recovery_state == RECOVERING);
        } else if next_leader == id || partition.handover.successors.contains(&next_leader) {
            change.answer_handover(next_leader);
        } else {
            return Err(ErrorCode::IneligibleReplica);
        }
        if INTERNAL_TOPICS.contains(&&*topic.name) && self.settings.leader_rebalance_ms.is_some() {
            // The controller itself has added these replicas. Until now one broker led all partitions of the topic.
            change.elect_preferred_when_moved();
        }
        if let Some(record) = change.record() {
            let record = MetadataRecord::from(record);
            self.apply_records(std::slice::from_ref(&record));
            records.push(record);
        }
        let now = self.image.partition(topic_id, number).expect("a partition that was changed is there");
        if now.leader != id {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(ResponsePartitionData {
            partition_index: number,
            leader_id: now.leader.0,
            leader_epoch: now.leader_epoch.0,
            isr: now.isr.iter().map(|id| id.0).collect(),
            leader_recovery_state: i8::from(now.recovering),
            partition_epoch: now.partition_epoch,
            ..ResponsePartitionData::default()
        })
    }

    fn check_isr(
        &self,
        id: BrokerId,
        partition: &Arc<PartitionImage>,
        asked: &RequestPartitionData,
        isr: &[BrokerState],
    ) -> Result<(), ErrorCode> {
        let mut members: Vec<i32> = isr.iter().map(|member| member.broker_id).collect();
        members.sort_unstable();
        let distinct = members.windows(2).all(|pair| pair[0] != pair[1]);
        let assigned = members.iter().all(|id| partition.replicas.contains(&BrokerId(*id)));
        let may_yield = members.len() == 1;
        if !distinct || !assigned || !(members.contains(&id.0) || may_yield) {
            return Err(ErrorCode::InvalidRequest);
        }
        let recovering = asked.leader_recovery_state == RECOVERING;
        if recovering && (isr.len() > 1 || !partition.recovering) {
            return Err(ErrorCode::InvalidRequest);
        }
        // A leader that has lost records yields even to a degraded replica.
        let is_kept_out = |id: i32| partition.degraded.contains(&BrokerId(id)) && !may_yield;
        let fit = |member: &BrokerState| self.is_fit(partition, member) && !is_kept_out(member.broker_id);
        if isr.iter().all(fit) { Ok(()) } else { Err(ErrorCode::IneligibleReplica) }
    }

    /// Whether a broker may be in an ISR: it serves, has the replica's directory, and has not registered anew since it caught up.
    fn is_fit(&self, partition: &PartitionImage, member: &BrokerState) -> bool {
        let id = BrokerId(member.broker_id);
        let epoch = self.image.broker(id).map(|broker| broker.epoch);
        let same_life = member.broker_epoch == UNKNOWN_EPOCH || epoch == Some(member.broker_epoch);
        let has_directory = has_directory(&self.image, id, partition.directory_on(id));
        same_life && is_active(&self.image, id) && has_directory
    }
}

/// Checks that the sender leads the partition, and knows its present state.
fn check_leader(
    id: BrokerId,
    partition: &PartitionImage,
    asked: &RequestPartitionData,
) -> Result<(), ErrorCode> {
    let epoch = LeaderEpoch(asked.leader_epoch);
    // The leader has a newer epoch than this controller, so that another controller must have replaced this one.
    if epoch > partition.leader_epoch || asked.partition_epoch > partition.partition_epoch {
        return Err(ErrorCode::NotController);
    }
    if epoch < partition.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if partition.leader != id {
        return Err(ErrorCode::InvalidRequest);
    }
    if asked.partition_epoch < partition.partition_epoch && !planted(Bug::StaleIsrEpoch) {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    Ok(())
}

/// The requested members: version 3 contains their epochs, version 2 does not.
fn wanted_isr(asked: &RequestPartitionData) -> Vec<BrokerState> {
    if asked.new_isr.is_empty() {
        return asked.new_isr_with_epochs.clone();
    }
    let member = |id: &i32| BrokerState { broker_id: *id, ..BrokerState::default() };
    asked.new_isr.iter().map(member).collect()
}
