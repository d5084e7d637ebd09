//! The values of a share group's records, in Kafka's format.

use bytes::Bytes;
use ottla_cluster::state_record::{read_value, with_version};
use ottla_protocol::generated::records::share_group::{
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataValue, TopicInfo,
    TopicPartition, TopicPartitions, TopicPartitionsInfo,
};
use ottla_protocol::wire::Str;

use super::{Share, Topics, by_topic};
use crate::modern::{Current, Key, ModernGroup, Profile};
use crate::{ReplayError, StateRecord};

/// The key of the record that says which partitions have state.
pub(super) const TOPICS_KEY: i16 = 15;

pub(super) fn encode(group: &ModernGroup<Share>, key: &Key) -> Bytes {
    match key {
        Key::Epoch => {
            let value = ShareGroupMetadataValue {
                epoch: group.epoch,
                metadata_hash: group.topics_hash,
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::TargetEpoch => {
            let value = ShareGroupTargetAssignmentMetadataValue {
                assignment_epoch: group.target_epoch,
                assignment_timestamp: group.target_timestamp_ms,
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::Member(id) => {
            let profile = &group.members()[id].profile;
            let value = ShareGroupMemberMetadataValue {
                rack_id: profile.rack_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                subscribed_topic_names: profile.subscription.iter().cloned().collect(),
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::Target(id) => {
            let topics = by_topic(&group.members()[id].target);
            let topics = topics.map(|(topic_id, partitions)| TopicPartition {
                topic_id,
                partitions,
                ..Default::default()
            });
            let value = ShareGroupTargetAssignmentMemberValue {
                topic_partitions: topics.collect(),
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
        Key::Current(id) => {
            let current = &group.members()[id].current;
            let topics = by_topic(current.assigned.keys());
            let topics = topics.map(|(topic_id, partitions)| TopicPartitions {
                topic_id,
                partitions,
                ..Default::default()
            });
            let value = ShareGroupCurrentMemberAssignmentValue {
                member_epoch: current.epoch,
                previous_member_epoch: current.previous_epoch,
                state: current.state(),
                assigned_partitions: topics.collect(),
                ..Default::default()
            };
            with_version(0, 0, &value)
        }
    }
}

pub(super) fn replay(group: &mut ModernGroup<Share>, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
    match key {
        Key::Epoch => {
            let value: ShareGroupMetadataValue = read_value(value)?;
            (group.epoch, group.topics_hash) = (value.epoch, value.metadata_hash);
        }
        Key::TargetEpoch => {
            let value: ShareGroupTargetAssignmentMetadataValue = read_value(value)?;
            (group.target_epoch, group.target_timestamp_ms) =
                (value.assignment_epoch, value.assignment_timestamp);
        }
        Key::Member(id) => {
            let value: ShareGroupMemberMetadataValue = read_value(value)?;
            let profile = Profile {
                instance_id: None,
                rack_id: value.rack_id.as_ref().map(Str::detached),
                client_id: value.client_id.detached(),
                client_host: value.client_host.detached(),
                rebalance_timeout_ms: -1,
                subscription: value.subscribed_topic_names.iter().map(Str::detached).collect(),
            };
            group.set_profile(id, profile);
        }
        Key::Target(id) => {
            let value: ShareGroupTargetAssignmentMemberValue = read_value(value)?;
            let topics = value.topic_partitions.iter();
            group.set_target(
                id,
                topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect(),
            );
        }
        Key::Current(id) => {
            let value: ShareGroupCurrentMemberAssignmentValue = read_value(value)?;
            let (epoch, previous_epoch) = (value.member_epoch, value.previous_member_epoch);
            let topics = value.assigned_partitions.iter();
            let assigned = topics
                .flat_map(|it| it.partitions.iter().map(|index| ((it.topic_id, *index), epoch)))
                .collect();
            group.set_current(id, Current { epoch, previous_epoch, assigned, ..Current::default() });
        }
    }
    Ok(())
}

/// The record that says which partitions have state, or its tombstone.
pub(super) fn topics(group_id: &Str, share: Option<&Share>) -> StateRecord {
    let infos = |topics: &Topics| {
        let infos = topics.iter().map(|(id, (name, indexes))| TopicPartitionsInfo {
            topic_id: *id,
            topic_name: name.clone(),
            partitions: indexes.iter().copied().collect(),
            ..Default::default()
        });
        infos.collect()
    };
    let value = share.map(|share| {
        let deleting = share.deleting.iter();
        let deleting = deleting.map(|(id, (name, _))| TopicInfo {
            topic_id: *id,
            topic_name: name.clone(),
            ..Default::default()
        });
        ShareGroupStatePartitionMetadataValue {
            initializing_topics: infos(&share.initializing),
            initialized_topics: infos(&share.initialized),
            deleting_topics: deleting.collect(),
            ..Default::default()
        }
    });
    let key =
        with_version(TOPICS_KEY, 0, &ShareGroupStatePartitionMetadataKey { group_id: group_id.clone() });
    StateRecord { key, value: value.map(|value| with_version(0, 0, &value)) }
}

pub(super) fn replay_topics(share: &mut Share, value: Option<&[u8]>) -> Result<(), ReplayError> {
    let value: ShareGroupStatePartitionMetadataValue = value.map(read_value).transpose()?.unwrap_or_default();
    let topics = |infos: Vec<TopicPartitionsInfo>| {
        infos
            .into_iter()
            .map(|it| (it.topic_id, (it.topic_name.detached(), it.partitions.into_iter().collect())))
            .collect()
    };
    share.initializing = topics(value.initializing_topics);
    share.initialized = topics(value.initialized_topics);
    share.deleting =
        value.deleting_topics.iter().map(|it| (it.topic_id, (it.topic_name.detached(), [].into()))).collect();
    share.count_bytes();
    Ok(())
}
