//! Who may commit and fetch the offsets of a group.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::OffsetCommitRequestTopic;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequestGroup;

use super::{GroupType, Member, ModernGroup};
use crate::offsets::CommitRequest;

/// From this version on OffsetCommit has a member epoch.
const MEMBER_EPOCH_SINCE: i16 = 9;
/// From this version on TxnOffsetCommit may be answered STALE_MEMBER_EPOCH (KIP-1319).
const TXN_STALE_EPOCH_SINCE: i16 = 6;

/// A member commits with its epoch, or with an earlier one for partitions that it has had ever since (KIP-1251). Other clients may commit
/// only while the group has no members, and producers that name no member always.
pub(crate) fn check_commit<T: GroupType>(
    group: &ModernGroup<T>,
    image: &MetadataImage,
    commit: &CommitRequest<'_>,
) -> Result<(), ErrorCode> {
    let CommitRequest { request, version, producer, .. } = *commit;
    let epoch = request.generation_id_or_member_epoch;
    if !T::HAS_OFFSETS {
        return Err(ErrorCode::GroupIdNotFound);
    }
    let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
    if epoch < 0 && (group.members.is_empty() || (producer.is_some() && is_anonymous)) {
        return Ok(());
    }
    let member = group.members.get(&request.member_id).ok_or(ErrorCode::UnknownMemberId)?;
    if producer.is_none() && !member.is_classic() && version < MEMBER_EPOCH_SINCE {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let current = &member.current;
    let has_had = |topic: &OffsetCommitRequestTopic| {
        let known = || image.topic_by_name(&topic.name).map(|topic| topic.id).unwrap_or_default();
        let topic_id = if topic.topic_id.is_zero() { known() } else { topic.topic_id };
        topic.partitions.iter().all(|partition| {
            let item = group.own.item_of(&topic.name, topic_id, partition.partition_index);
            let since = item.and_then(|item| current.assigned.get(&item).or(current.revoking.get(&item)));
            since.is_some_and(|since| *since <= epoch)
        })
    };
    if epoch == current.epoch || (epoch < current.epoch && request.topics.iter().all(has_had)) {
        Ok(())
    } else if producer.is_some() && version < TXN_STALE_EPOCH_SINCE {
        Err(ErrorCode::IllegalGeneration)
    } else {
        Err(stale(member))
    }
}

/// Clients that name no member may always fetch.
pub(crate) fn check_fetch<T: GroupType>(
    group: &ModernGroup<T>,
    asked: &OffsetFetchRequestGroup,
) -> Result<(), ErrorCode> {
    let member_id = asked.member_id.as_deref().unwrap_or_default();
    if !T::HAS_OFFSETS {
        return Err(ErrorCode::GroupIdNotFound);
    }
    if member_id.is_empty() && asked.member_epoch < 0 {
        return Ok(());
    }
    let member = group.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
    if asked.member_epoch == member.current.epoch { Ok(()) } else { Err(stale(member)) }
}

fn stale<T: GroupType>(member: &Member<T>) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
