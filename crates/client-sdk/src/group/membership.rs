//! The data that members of a consumer group exchange: subscriptions and assignments. Owns their format, which Java's
//! and librdkafka's members share; the fields are in `protocol-spec/records/consumer_protocol.txt`.

use bytes::Bytes;
use ottla_protocol::generated::records::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolSubscriptionTopicPartition,
    TopicPartition as AssignedTopic,
};
use ottla_protocol::wire::{DecodeError, Reader, Str, Writer};

use crate::offsets::TopicPartition;

/// The version that this crate writes. Version 1 added the owned partitions, version 2 their generation.
const SUBSCRIPTION_VERSION: i16 = 2;
/// The version of members that have a rack, for the assignors of Java and librdkafka.
const SUBSCRIPTION_VERSION_WITH_RACK: i16 = 3;
const SUBSCRIPTION_VERSION_MAX: i16 = 3;
const ASSIGNMENT_VERSION: i16 = 1;
const ASSIGNMENT_VERSION_MAX: i16 = 3;

/// The topics that a member subscribes to, and the partitions that it owns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub topics: Vec<Str>,
    pub owned: Vec<TopicPartition>,
    /// The generation in which the owned partitions were assigned; -1 if unknown.
    pub generation: i32,
    pub rack: Option<Str>,
}

/// `user_data` is additional data for the assignor.
pub(crate) fn write_subscription(subscription: &Subscription, user_data: Option<Bytes>) -> Bytes {
    let mut owned: Vec<ConsumerProtocolSubscriptionTopicPartition> = Vec::new();
    for place in &subscription.owned {
        match owned.iter_mut().find(|topic| topic.topic == place.topic) {
            Some(topic) => topic.partitions.push(place.partition),
            None => owned.push(ConsumerProtocolSubscriptionTopicPartition {
                topic: place.topic.clone(),
                partitions: vec![place.partition],
            }),
        }
    }
    let message = ConsumerProtocolSubscription {
        topics: subscription.topics.clone(),
        user_data,
        owned_partitions: owned,
        generation_id: subscription.generation,
        rack_id: subscription.rack.clone(),
    };
    let version =
        if message.rack_id.is_some() { SUBSCRIPTION_VERSION_WITH_RACK } else { SUBSCRIPTION_VERSION };
    let mut writer = Writer::new();
    writer.i16(version);
    message.write(&mut writer, version);
    writer.finish_bytes().expect("a subscription has no field that its version lacks")
}

/// Decodes the subscription of any client's member. Versions later than the last known one are read like that, since
/// fields are only ever appended. segmentio/kafka-go states version 1, but writes only the fields of version 0.
pub(crate) fn read_subscription(bytes: &Bytes) -> Result<Subscription, DecodeError> {
    let version = Reader::new(bytes.clone()).i16().clamp(0, SUBSCRIPTION_VERSION_MAX);
    let read = |version| {
        let mut reader = Reader::new(bytes.slice(bytes.len().min(2)..));
        let message = ConsumerProtocolSubscription::read(&mut reader, version);
        reader.check().map(|()| (message, version))
    };
    let (message, version) = read(version).or_else(|_shorter| read(0))?;
    let owned = message.owned_partitions.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition { topic: topic.topic.detached(), partition: *partition })
    });
    Ok(Subscription {
        topics: message.topics.iter().map(Str::detached).collect(),
        owned: owned.collect(),
        generation: if version >= 2 { message.generation_id } else { old_generation(message.user_data) },
        rack: message.rack_id.as_ref().map(Str::detached),
    })
}

/// The generation from a version that has no field for it. Java's cooperative sticky assignor writes only the
/// generation, librdkafka's writes it after the partitions.
fn old_generation(user_data: Option<Bytes>) -> i32 {
    let last = user_data.as_deref().and_then(<[u8]>::last_chunk);
    last.map_or(-1, |bytes| i32::from_be_bytes(*bytes))
}

pub(crate) fn write_assignment(partitions: &[TopicPartition]) -> Bytes {
    let mut assigned: Vec<AssignedTopic> = Vec::new();
    for place in partitions {
        match assigned.iter_mut().find(|topic| topic.topic == place.topic) {
            Some(topic) => topic.partitions.push(place.partition),
            None => {
                assigned.push(AssignedTopic { topic: place.topic.clone(), partitions: vec![place.partition] })
            }
        }
    }
    let message = ConsumerProtocolAssignment { assigned_partitions: assigned, user_data: None };
    let mut writer = Writer::new();
    writer.i16(ASSIGNMENT_VERSION);
    message.write(&mut writer, ASSIGNMENT_VERSION);
    writer.finish_bytes().expect("an assignment has no field that its version lacks")
}

/// Decodes the assignment of any client's leader. No bytes mean no partitions.
pub(crate) fn read_assignment(bytes: &Bytes) -> Result<Vec<TopicPartition>, DecodeError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16().clamp(0, ASSIGNMENT_VERSION_MAX);
    let message = ConsumerProtocolAssignment::read(&mut reader, version);
    reader.check()?;
    let places = message.assigned_partitions.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition { topic: topic.topic.detached(), partition: *partition })
    });
    Ok(places.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::Assignor;

    #[test]
    fn bytes_are_those_of_the_java_client() {
        let subscription = Subscription {
            topics: vec![Str::from("t")],
            owned: vec![TopicPartition::new("t", 1)],
            generation: 7,
            rack: None,
        };
        let near = Subscription { rack: Some("a".into()), ..subscription.clone() };
        assert_eq!(read_subscription(&write_subscription(&near, None)).unwrap(), near);
        let bytes = write_subscription(&subscription, None);
        // version, topics, user data (null), owned partitions, generation
        let expected: &[u8] = &[
            0, 2, 0, 0, 0, 1, 0, 1, b't', 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0,
            0, 1, 0, 0, 0, 7,
        ];
        assert_eq!(bytes, expected);
        assert_eq!(read_subscription(&bytes).unwrap(), subscription);
        let assignment = write_assignment(&subscription.owned);
        let expected: &[u8] = &[0, 1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(assignment, expected);
        assert_eq!(read_assignment(&assignment).unwrap(), subscription.owned);
    }

    #[test]
    fn the_generation_is_also_where_old_members_have_it() {
        let subscription = Subscription { generation: 7, ..Subscription::default() };
        let sticky = write_subscription(&subscription, Assignor::CooperativeSticky.user_data(7));
        assert_eq!(sticky, write_subscription(&subscription, Some(Bytes::from_static(&[0, 0, 0, 7]))));
        // Version 1 ends before the generation.
        let old = [&[0, 1][..], &sticky[2..sticky.len() - 4]].concat();
        assert_eq!(read_subscription(&old.into()).unwrap(), subscription);
        let of_librdkafka: &[u8] = &[0, 1, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0];
        assert_eq!(read_subscription(&Bytes::from_static(of_librdkafka)).unwrap(), subscription);
    }

    #[test]
    fn the_oldest_and_the_next_version_are_read() {
        let oldest = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0xff, 0xff, 0xff, 0xff]);
        let read = read_subscription(&oldest).unwrap();
        assert_eq!((read.topics, read.owned, read.generation), (vec![Str::from("t")], vec![], -1));
        let next =
            [&[0, 9, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 3, 0xff, 0xff][..], &[1, 2]];
        assert_eq!(read_subscription(&next.concat().into()).unwrap().generation, 3);
        assert!(read_subscription(&Bytes::from_static(&[0, 1, 0, 0])).is_err());
        assert_eq!(read_assignment(&Bytes::new()).unwrap(), vec![]);
    }

    #[test]
    fn a_subscription_of_kafka_go_has_its_topics() {
        for user_data in [&[0xff; 4][..], &[0; 4], b"\0\0\0\x06rack-a"] {
            let bytes = [&[0, 1, 0, 0, 0, 2, 0, 1, b't', 0, 1, b'u'], user_data].concat();
            let read = read_subscription(&bytes.into()).unwrap();
            assert_eq!((read.topics, read.owned), (vec![Str::from("t"), Str::from("u")], vec![]));
        }
    }
}
