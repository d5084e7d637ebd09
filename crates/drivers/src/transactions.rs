//! What the metadata says about transactions: who coordinates one, and whether its partitions exist.

use std::sync::Arc;

use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::{Partitions, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::wire::Str;

use crate::placement::partition_of;

#[must_use]
pub fn state_topic(image: &MetadataImage) -> Option<&Arc<TopicImage>> {
    image.topic_by_name(TRANSACTIONS_TOPIC)
}

/// Index of the partition of this `__transaction_state` that has a transactional id.
#[must_use]
pub fn partition_in(state_topic: &TopicImage, transactional_id: &str) -> i32 {
    partition_of(transactional_id, state_topic.partitions.len())
}

/// The leader of the id's partition of `__transaction_state`, and its leader epoch; `None` while it has no leader.
#[must_use]
pub fn coordinator_of(image: &MetadataImage, transactional_id: &str) -> Option<(BrokerId, LeaderEpoch)> {
    let topic = state_topic(image)?;
    let partition = topic.partition(partition_in(topic, transactional_id))?;
    (partition.leader.0 >= 0).then_some((partition.leader, partition.leader_epoch))
}

#[must_use]
pub fn exists(image: &MetadataImage, topic: &str, index: i32) -> bool {
    image.topic_by_name(topic).is_some_and(|topic| topic.partition(index).is_some())
}

/// To be called before a shard gets the request. A marker is given up if its partition is not in the coordinator's metadata, so the
/// partition has to be there when it is added.
pub fn check_partitions(image: &MetadataImage, request: &Request) -> Result<(), ErrorCode> {
    let Request::AddPartitions { partitions, .. } = request else { return Ok(()) };
    let all_exist = each(partitions).all(|(topic, index)| exists(image, topic, index));
    if all_exist { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
}

pub fn each(partitions: &Partitions) -> impl Iterator<Item = (&Str, i32)> {
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)))
}
