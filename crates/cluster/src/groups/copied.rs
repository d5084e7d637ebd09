//! Copied positions: offsets that a group has committed in another cluster, for topics that are being copied from there. Consumers may
//! have moved here already, so a copied position needs no empty group, and never replaces an offset that a client has committed here.
//! It is stored with the leader epoch [`LeaderEpoch::COPIED`], which marks it in the log, too.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::OffsetCommitRequestPartition;
use ottla_protocol::ids::LeaderEpoch;

use super::offsets::CommitRequest;
use crate::image::MetadataImage;

impl CommitRequest<'_> {
    /// Whether the offset of this partition is a copied position.
    pub fn copies(&self, partition: &OffsetCommitRequestPartition) -> bool {
        partition.committed_leader_epoch == LeaderEpoch::COPIED.0
            && self.producer.is_none()
            && self.request.generation_id_or_member_epoch < 0
            && self.request.member_id.is_empty()
            && self.request.group_instance_id.is_none()
    }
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

/// A leader epoch as clients commit and fetch it, which never marks a copied position.
pub(super) fn unmarked(leader_epoch: i32) -> i32 {
    if leader_epoch == LeaderEpoch::COPIED.0 { LeaderEpoch::NONE.0 } else { leader_epoch }
}
