//! Copied positions: offsets that a group has committed in another cluster, for topics that are being copied from there. Consumers may
//! have moved here already, so a copied position needs no empty group, and never replaces an offset that a client has committed here,
//! except after a failback: then those are from before the other cluster took over.
//! In the log it is marked by the leader epoch [`LeaderEpoch::COPIED`].
//!
//! A restore stores its positions last. The groups that have some wait until the topic is opened, since their
//! consumers would otherwise start where `auto.offset.reset` says. The metadata lists these groups, so the wait
//! survives restarts and changes of the coordinator.

use ottla_cluster::image::{CopyStage, MetadataImage, TopicCopy};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchResponseGroup;
use ottla_protocol::ids::{LeaderEpoch, Uuid};

use super::GroupShard;

/// The offset beside the error of a partition that waits. If its assignment has changed meanwhile, librdkafka
/// uses that offset despite the error. With -1 it would apply `auto.offset.reset`; this value is its
/// `RD_KAFKA_OFFSET_STORED`, with which it asks again.
const ASK_AGAIN: i64 = -1000;

impl GroupShard {
    /// Sets the retriable error `code` on each partition for which the group has to wait for a copied offset.
    pub fn withhold_pending(
        &self,
        image: &MetadataImage,
        fetched: &mut OffsetFetchResponseGroup,
        code: ErrorCode,
    ) {
        let offsets = self.groups.get(&fetched.group_id).map(|group| &group.core.offsets);
        for asked in &mut fetched.topics {
            let Some(topic) = image.topic_by_name(&asked.name) else { continue };
            let Some(copy) = topic.copy_awaited_by(&fetched.group_id) else { continue };
            for partition in &mut asked.partitions {
                let stored = offsets.and_then(|all| all.get(&asked.name, partition.partition_index));
                if copy.is_failback || stored.is_none_or(|it| it.is_copied || !it.is_of(topic.id)) {
                    (partition.committed_offset, partition.error_code) = (ASK_AGAIN, code.code());
                }
            }
        }
    }
}

/// Only closed topics take copied positions. `topic_id` is the one that they would be stored with: those of a topic that has just been
/// replaced would be deleted with it.
pub(super) fn closed_copy<'a>(
    image: &'a MetadataImage,
    topic: &str,
    topic_id: Uuid,
) -> Result<&'a TopicCopy, ErrorCode> {
    let topic = image.topic_by_name(topic).filter(|topic| topic_id.is_zero() || topic.id == topic_id);
    match topic.and_then(|topic| topic.copy.as_deref()) {
        Some(copy) if copy.stage == CopyStage::Copying => Ok(copy),
        Some(copy) if copy.stage == CopyStage::Opened => Err(ErrorCode::PolicyViolation),
        // The claim or the end of the sealing may not have arrived here yet. Clients retry this, as for a topic that has just been created.
        Some(_) | None => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// The leader epoch of a request or a record, without the mark.
pub(super) fn unmarked(leader_epoch: i32) -> i32 {
    if leader_epoch == LeaderEpoch::COPIED.0 { LeaderEpoch::NONE.0 } else { leader_epoch }
}
