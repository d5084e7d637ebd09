//! Translates between the messages inside JoinGroup and SyncGroup, which name topics, and the state of a consumer group, which has ids.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::state_record::with_version;
use ottla_protocol::generated::records::consumer_protocol::TopicPartition;
use ottla_protocol::generated::records::group::{ClassicMemberMetadata, ClassicProtocol};
use ottla_protocol::generated::records::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::wire::{Message, Str};

use crate::Protocol;
use crate::consumer::consumer_message;
use crate::consumer_group::{Consumer, Partition, Subscription};
use crate::modern::Member;

pub(super) type Partitions = BTreeSet<Partition>;

/// What a classic member says about itself.
pub(super) struct Offer {
    pub subscription: Subscription,
    pub rack_id: Option<Str>,
    /// Empty unless it rebalances cooperatively: the others give up everything before they join.
    pub owned: Partitions,
}

impl Offer {
    /// Decodes the metadata of the preferred protocol; `None` when there is none, or it is not a consumer's. Empty metadata
    /// subscribes to nothing.
    pub fn of(image: &MetadataImage, protocols: &[Protocol], session_timeout_ms: i32) -> Option<Self> {
        let metadata = &protocols.first()?.metadata;
        let said = if metadata.is_empty() {
            ConsumerProtocolSubscription::default()
        } else {
            // segmentio/kafka-go states version 1 and writes the fields of version 0.
            consumer_message(metadata, ConsumerProtocolSubscription::VERSIONS.1)
                .or_else(|| consumer_message(metadata, 0))?
        };
        let supported = protocols.iter().map(|protocol| ClassicProtocol {
            name: protocol.name.clone(),
            metadata: protocol.metadata.clone(),
            ..ClassicProtocol::default()
        });
        let classic = ClassicMemberMetadata {
            session_timeout_ms,
            supported_protocols: supported.collect(),
            ..ClassicMemberMetadata::default()
        };
        let names = said.topics.iter().map(Str::detached).collect();
        Some(Self {
            subscription: Subscription { names, classic: Some(classic), ..Subscription::default() },
            rack_id: said.rack_id.as_ref().filter(|rack| !rack.is_empty()).map(Str::detached),
            owned: existing(
                image,
                said.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions)),
            ),
        })
    }
}

/// The protocols that a member offers; none unless it is a classic one.
pub(super) fn offered(member: &Member<Consumer>) -> &[ClassicProtocol] {
    member.profile.subscription.classic.as_ref().map_or(&[], |classic| &classic.supported_protocols)
}

/// Those of the named partitions that exist.
pub(super) fn existing<'a>(
    image: &MetadataImage,
    named: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
) -> Partitions {
    let topics = named.filter_map(|(name, partitions)| Some((image.topic_by_name(name)?, partitions)));
    let partitions = topics.flat_map(|(topic, partitions)| {
        let exists =
            |index: &&i32| usize::try_from(**index).is_ok_and(|index| index < topic.partitions.len());
        partitions.iter().filter(exists).map(|index| (topic.id, *index))
    });
    partitions.collect()
}

/// The partitions of a classic member as its leader would have sent them, in the version of its subscription.
pub(super) fn assignment(image: &MetadataImage, member: &Member<Consumer>) -> Bytes {
    let stated = offered(member).first().and_then(|protocol| protocol.metadata.first_chunk().copied());
    let version = stated.map_or(0, i16::from_be_bytes).clamp(0, ConsumerProtocolAssignment::VERSIONS.1);
    let mut by_name = BTreeMap::<&str, Vec<i32>>::new();
    for (topic_id, partition) in member.current.assigned.keys() {
        if let Some(topic) = image.topic_by_id(topic_id) {
            by_name.entry(&topic.name).or_default().push(*partition);
        }
    }
    let topics =
        by_name.into_iter().map(|(name, partitions)| TopicPartition { topic: name.into(), partitions });
    let message = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    with_version(version, version, &message)
}
