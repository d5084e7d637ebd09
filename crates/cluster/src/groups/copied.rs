//! Copied positions: offsets that a group has committed in another cluster, for topics that are being copied from there. Consumers may
//! have moved here already, so a copied position needs no empty group, and never replaces an offset that a client has committed here.
//! In the log it is marked by the leader epoch [`LeaderEpoch::COPIED`].

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::OffsetCommitRequest;
use ottla_protocol::ids::LeaderEpoch;

use crate::image::MetadataImage;

/// Whether an OffsetCommit stands for CommitCopiedOffsets, which older versions of `ottla migrate` and `ottla restore` do not know.
pub(super) fn is_marked(request: &OffsetCommitRequest) -> bool {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.all(|partition| partition.committed_leader_epoch == LeaderEpoch::COPIED.0)
        && request.generation_id_or_member_epoch < 0
        && request.member_id.is_empty()
        && request.group_instance_id.is_none()
}

/// Only closed topics take copied positions.
pub(super) fn check_closed(image: &MetadataImage, topic: &str) -> Result<(), ErrorCode> {
    match image.topic_by_name(topic).and_then(|topic| topic.copy.as_deref()) {
        Some(copy) if copy.closed => Ok(()),
        Some(copy) if copy.is_opened() => Err(ErrorCode::PolicyViolation),
        // The claim may not have arrived here yet. Clients retry this, as for a topic that has just been created.
        Some(_) | None => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// The leader epoch of a request or a record, without the mark.
pub(super) fn unmarked(leader_epoch: i32) -> i32 {
    if leader_epoch == LeaderEpoch::COPIED.0 { LeaderEpoch::NONE.0 } else { leader_epoch }
}
