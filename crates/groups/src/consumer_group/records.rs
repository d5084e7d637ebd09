//! The values of a consumer group's records, in Kafka's format.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_cluster::state_record::{read_value, with_version};
use ottla_protocol::generated::records::group::{
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    ConsumerGroupMemberMetadataValue as MemberValue, ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue, TopicPartition, TopicPartitions,
};

use super::regexes::REGEX_KEY;
use super::{ConsumerGroup, Partition, Subscription, by_topic, partitions_of};
use crate::ReplayError;
use crate::limits::MEMBER_PARTITIONS_BYTES_MAX;
use crate::modern::{Current, Key, KeyTags, Profile};

pub(super) const KEYS: KeyTags =
    KeyTags { epoch: 3, member: 5, target_epoch: 6, target: 7, current: 8, own: &[REGEX_KEY] };

pub(super) fn encode(group: &ConsumerGroup, key: &Key) -> Bytes {
    match key {
        Key::Epoch => {
            let value =
                EpochValue { epoch: group.epoch, metadata_hash: group.topics_hash, ..Default::default() };
            with_version(0, 0, &value)
        }
        Key::TargetEpoch => {
            let value = TargetEpochValue {
                assignment_epoch: group.target_epoch,
                assignment_timestamp: group.target_timestamp_ms,
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::Member(id) => {
            let profile = &group.members()[id].profile;
            let value = MemberValue {
                instance_id: profile.instance_id.clone(),
                rack_id: profile.rack_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                subscribed_topic_names: profile.subscription.names.iter().cloned().collect(),
                subscribed_topic_regex: Some(profile.subscription.regex.clone().unwrap_or_default()),
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                server_assignor: profile.subscription.assignor.clone(),
                classic_member_metadata: profile.subscription.classic.clone(),
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::Target(id) => {
            let topics = by_topic(&group.members()[id].target).into_iter().map(|(topic_id, indexes)| {
                TopicPartition { topic_id, partitions: indexes.into_iter().collect(), ..Default::default() }
            });
            with_version(0, 0, &TargetValue { topic_partitions: topics.collect(), ..Default::default() })
        }
        Key::Current(id) => {
            let current = &group.members()[id].current;
            let value = CurrentValue {
                member_epoch: current.epoch,
                previous_member_epoch: current.previous_epoch,
                state: current.state(),
                assigned_partitions: with_epochs(&current.assigned),
                partitions_pending_revocation: with_epochs(&current.revoking),
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
    }
}

pub(super) fn replay(group: &mut ConsumerGroup, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
    match key {
        Key::Epoch => {
            let value: EpochValue = read_value(value)?;
            (group.epoch, group.topics_hash) = (value.epoch, value.metadata_hash);
        }
        Key::TargetEpoch => {
            let value: TargetEpochValue = read_value(value)?;
            (group.target_epoch, group.target_timestamp_ms) =
                (value.assignment_epoch, value.assignment_timestamp);
        }
        Key::Member(id) => {
            let value: MemberValue = read_value(value)?;
            let profile = Profile {
                instance_id: value.instance_id,
                rack_id: value.rack_id,
                client_id: value.client_id,
                client_host: value.client_host,
                rebalance_timeout_ms: value.rebalance_timeout_ms,
                subscription: Subscription {
                    names: value.subscribed_topic_names.into_iter().collect(),
                    regex: value.subscribed_topic_regex.filter(|regex| !regex.is_empty()),
                    assignor: value.server_assignor,
                    classic: value.classic_member_metadata,
                },
            };
            group.set_profile(id, profile);
        }
        Key::Target(id) => {
            let topics = read_value::<TargetValue>(value)?.topic_partitions;
            group.set_target(
                id,
                topics.iter().flat_map(|t| partitions_of(t.topic_id, &t.partitions)).collect(),
            );
        }
        Key::Current(id) => {
            let value: CurrentValue = read_value(value)?;
            let current = Current {
                epoch: value.member_epoch,
                previous_epoch: value.previous_member_epoch,
                assigned: read_epochs(&value.assigned_partitions, value.member_epoch),
                revoking: read_epochs(&value.partitions_pending_revocation, value.member_epoch),
                is_waiting: value.state == Current::<Partition>::UNRELEASED,
            };
            group.set_current(id, current);
        }
    }
    Ok(())
}

/// Keeps as many partitions as fit into the record of a current assignment. Returns how many are removed.
pub(super) fn truncate(target: &mut BTreeSet<Partition>) -> usize {
    const TOPIC_BYTES: usize = 22;
    const PARTITION_BYTES: usize = 8;
    let (mut bytes, mut topic, mut rank) = (0, None, 0);
    let beyond = target.iter().copied().find(|(topic_id, _)| {
        rank = if topic.replace(*topic_id) == Some(*topic_id) { rank + 1 } else { 0 };
        // A topic with several partitions may be both among the assigned and among the revoked.
        bytes += PARTITION_BYTES + if rank < 2 { TOPIC_BYTES } else { 0 };
        bytes > MEMBER_PARTITIONS_BYTES_MAX
    });
    beyond.map_or(0, |first| target.split_off(&first).len())
}

fn with_epochs(partitions: &BTreeMap<Partition, i32>) -> Vec<TopicPartitions> {
    let topics = by_topic(partitions.keys()).into_iter().map(|(topic_id, indexes)| TopicPartitions {
        topic_id,
        assignment_epochs: Some(indexes.iter().map(|index| partitions[&(topic_id, *index)]).collect()),
        partitions: indexes.into_iter().collect(),
        ..Default::default()
    });
    topics.collect()
}

/// Where a record has no assignment epochs, the member's epoch counts.
fn read_epochs(topics: &[TopicPartitions], member_epoch: i32) -> BTreeMap<Partition, i32> {
    let mut partitions = BTreeMap::new();
    for topic in topics {
        let epochs =
            topic.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(member_epoch.max(0)));
        partitions.extend(partitions_of(topic.topic_id, &topic.partitions).zip(epochs));
    }
    partitions
}
