//! Decodes the consumers' own protocol: the topics to which a member subscribes, and the partitions that a leader assigns. These messages
//! may be long, so they are decoded before the shard is locked, and the group keeps only what it needs.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::records::consumer_protocol::TopicPartition;
use ottla_protocol::generated::records::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::wire::{Message, Reader, Str};

use super::limits::{CONSUMER_DECODED_BYTES_MAX, PARTITIONS_EXPLAINED_MAX};
use super::offsets::OffsetKey;

/// The protocol type whose metadata and assignments are understood.
pub(super) const CONSUMER: &str = "consumer";

/// A hash that replaces a topic's name, which would take much more memory. If two topics have the same hash, an offset is kept longer
/// than necessary.
pub(super) fn topic_hash(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// The topics to which a member subscribes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Topics {
    /// A hash of all topics.
    pub hash: u64,
    /// The [`topic_hash`] of each, in ascending order.
    pub each: Arc<[u64]>,
}

impl Topics {
    /// Reads the topics from a consumer's metadata; `None` when it cannot be decoded. Only the fields of version 0 are read: later
    /// versions begin with them, and segmentio/kafka-go writes no others although it states a later version.
    pub fn of(metadata: &Bytes) -> Option<Self> {
        let subscription: ConsumerProtocolSubscription = consumer_message(metadata, 0)?;
        let mut each: Vec<u64> = subscription.topics.iter().map(|topic| topic_hash(topic)).collect();
        each.sort_unstable();
        each.dedup();
        let mut hasher = DefaultHasher::new();
        each.hash(&mut hasher);
        Some(Self { hash: hasher.finish(), each: each.into() })
    }

    pub fn held_bytes(&self) -> usize {
        size_of_val(&*self.each)
    }
}

/// The owners of partitions by an assignment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Owners {
    /// The first `PARTITIONS_EXPLAINED_MAX` partitions.
    pub(super) by_partition: BTreeMap<OffsetKey, Str>,
    /// Number of partitions of each member.
    pub(super) counts: BTreeMap<Str, usize>,
}

impl Owners {
    /// Decodes the assignments; `None` when one cannot be decoded.
    pub(super) fn of<'a>(assignments: impl Iterator<Item = (&'a Str, &'a Bytes)>) -> Option<Self> {
        let mut owners = Self::default();
        for (member, assignment) in assignments {
            let (member, mut count) = (member.detached(), 0);
            for topic in assigned_partitions(assignment)? {
                count += topic.partitions.len();
                let name = topic.topic.detached();
                for partition in topic.partitions {
                    owners.add((name.clone(), partition), &member);
                }
            }
            owners.counts.insert(member, count);
        }
        Some(owners)
    }

    fn add(&mut self, key: OffsetKey, member: &Str) {
        if self.by_partition.len() == PARTITIONS_EXPLAINED_MAX
            && self.by_partition.last_key_value().is_some_and(|(last, _)| key > *last)
        {
            return;
        }
        self.by_partition.insert(key, member.clone());
        if self.by_partition.len() > PARTITIONS_EXPLAINED_MAX {
            self.by_partition.pop_last();
        }
    }
}

/// The partitions of a consumer's assignment. Without any bytes there are none; `None` when it cannot be decoded.
fn assigned_partitions(assignment: &Bytes) -> Option<Vec<TopicPartition>> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let newest = ConsumerProtocolAssignment::VERSIONS.1;
    let message: Option<ConsumerProtocolAssignment> = consumer_message(assignment, newest);
    message.map(|message| message.assigned_partitions)
}

/// Decodes a version and a message of the consumer protocol. Versions above `newest` only add fields, and are read as `newest`. `None`
/// when the bytes are something else, or would take too much memory.
pub(super) fn consumer_message<M: Message>(bytes: &Bytes, newest: i16) -> Option<M> {
    let mut reader = Reader::bounded(bytes.clone(), CONSUMER_DECODED_BYTES_MAX);
    let version = reader.i16();
    if reader.check().is_err() || version < 0 {
        return None;
    }
    let message = M::read(&mut reader, version.min(newest));
    reader.check().is_ok().then_some(message)
}
