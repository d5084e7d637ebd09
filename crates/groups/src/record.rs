//! Records of `__consumer_offsets` in Kafka's format: a 16 bit version, then the fields. Keys of versions 0 and 1 are for offsets, of
//! version 2 for groups; the others belong to other protocols.

use bytes::Bytes;
use ottla_cluster::state_record::with_version;
use ottla_protocol::generated::records::group::{
    GroupMetadataKey, GroupMetadataValue, MemberMetadata, OffsetCommitKey, OffsetCommitValue,
};
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::{Reader, Str};

use super::classic::ClassicGroup;
use super::context::Assignments;
use super::group::Core;
use super::offsets::{CommittedOffset, OffsetKey};
use super::{ReplayError, StateRecord};

const OFFSET_KEY: i16 = 1;
const OFFSET_KEY_OLD: i16 = 0;
const GROUP_KEY: i16 = 2;
/// The versions that Kafka 4.3 writes.
const OFFSET_VALUE: i16 = 4;
const GROUP_VALUE: i16 = 3;
/// The only version with an expiry time.
const OFFSET_VALUE_WITH_EXPIRY: i16 = 1;

/// A record's key, as far as classic groups use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Offset { group_id: Str, key: OffsetKey },
    Group(Str),
    Other,
}

/// The record of a group's present state, with `assignments` in place of the present ones if given.
pub(super) fn group_metadata(
    group: &ClassicGroup,
    core: &Core,
    assignments: Option<&Assignments>,
) -> StateRecord {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let members = group.members.in_order().map(|member| MemberMetadata {
        member_id: member.id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client.id.clone(),
        client_host: member.client.host.clone(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.metadata(protocol),
        assignment: assignments.and_then(|all| all.get(&member.id)).unwrap_or(&member.assignment).clone(),
        ..MemberMetadata::default()
    });
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol.clone(),
        leader: group.leader.clone(),
        current_state_timestamp: core.state_since_ms.unwrap_or(-1),
        members: members.collect(),
        ..GroupMetadataValue::default()
    };
    StateRecord { key: group_key(&group.id), value: Some(with_version(GROUP_VALUE, GROUP_VALUE, &value)) }
}

pub(super) fn group_tombstone(group_id: &Str) -> StateRecord {
    StateRecord { key: group_key(group_id), value: None }
}

pub(super) fn offset_record(group_id: &Str, key: &OffsetKey, offset: &CommittedOffset) -> StateRecord {
    let version = if offset.expire_timestamp_ms.is_some() { OFFSET_VALUE_WITH_EXPIRY } else { OFFSET_VALUE };
    let value = OffsetCommitValue {
        offset: offset.offset,
        leader_epoch: if offset.is_copied { LeaderEpoch::COPIED.0 } else { offset.leader_epoch },
        metadata: offset.metadata.clone(),
        commit_timestamp: offset.commit_timestamp_ms,
        expire_timestamp: offset.expire_timestamp_ms.unwrap_or(-1),
        // Only flexible versions have tagged fields.
        topic_id: if version == OFFSET_VALUE { offset.topic_id } else { Default::default() },
        ..OffsetCommitValue::default()
    };
    StateRecord { key: offset_key(group_id, key), value: Some(with_version(version, version, &value)) }
}

pub(super) fn offset_tombstone(group_id: &Str, key: &OffsetKey) -> StateRecord {
    StateRecord { key: offset_key(group_id, key), value: None }
}

fn group_key(group_id: &Str) -> Bytes {
    with_version(GROUP_KEY, 0, &GroupMetadataKey { group: group_id.clone() })
}

fn offset_key(group_id: &Str, (topic, partition): &OffsetKey) -> Bytes {
    let key = OffsetCommitKey { group: group_id.clone(), topic: topic.clone(), partition: *partition };
    with_version(OFFSET_KEY, 0, &key)
}

/// Reads a key.
pub(super) fn read_key(key: &[u8]) -> Result<Key, ReplayError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(key));
    let tag = reader.i16();
    let out = match tag {
        OFFSET_KEY | OFFSET_KEY_OLD => {
            let key = OffsetCommitKey::read(&mut reader, 0);
            Key::Offset { group_id: key.group, key: (key.topic, key.partition) }
        }
        GROUP_KEY => Key::Group(GroupMetadataKey::read(&mut reader, 0).group),
        _ => Key::Other,
    };
    reader.check()?;
    Ok(out)
}
