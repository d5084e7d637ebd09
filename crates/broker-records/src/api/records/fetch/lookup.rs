//! Finds the replicas that a fetch names, and checks the client's right to read them.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::acl::ResourceType;
use ottla_cluster::image::MetadataImage;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;

use crate::api::call::Call;
use crate::api::records::fetch_sessions::{PartitionRef, TopicRef};
use crate::api::state::State;

/// First Fetch version of clients that know zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;

type FoundTopic = Result<Arc<ServedTopic>, ErrorCode>;

/// Looks up partitions in one metadata image.
pub(super) struct Lookup<'a> {
    call: &'a Call,
    image: &'a MetadataImage,
    access: Option<&'a Access>,
    /// The partitions of a topic are mostly adjacent.
    last: Option<(Arc<TopicRef>, FoundTopic)>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(call: &'a Call, image: &'a MetadataImage, access: Option<&'a Access>) -> Self {
        Self { call, image, access, last: None }
    }

    pub(super) fn partition(&mut self, (topic, index): &PartitionRef) -> Result<&Arc<Partition>, ErrorCode> {
        let Self { call, image, access, last } = self;
        last.take_if(|(known, _)| known != topic);
        let (_, found) = last.get_or_insert_with(|| {
            let find = || find_topic(&call.state, image, *access, topic);
            (topic.clone(), injected_error(call, image, topic).map_or_else(find, Err))
        });
        match found {
            Ok(topic) if call.version < ZSTD_SINCE && topic.rules.stores_zstd() => {
                Err(ErrorCode::UnsupportedCompressionType)
            }
            Ok(topic) => topic.partition(*index),
            Err(code) => Err(*code),
        }
    }
}

/// Finds a topic and checks the client's right to read it. By name, a topic without that right is refused whether it exists or not. By id,
/// the error reveals whether it exists, but ids cannot be guessed.
pub(crate) fn find_topic(
    state: &State,
    image: &MetadataImage,
    access: Option<&Access>,
    topic: &TopicRef,
) -> Result<Arc<ServedTopic>, ErrorCode> {
    let may_read = |name: &str| access.is_none_or(|access| access.may(ResourceType::Topic, name));
    let known = match topic {
        TopicRef::Name(name) if !may_read(name) => return Err(ErrorCode::TopicAuthorizationFailed),
        TopicRef::Name(name) => image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
        TopicRef::Id(id) => image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?,
    };
    if matches!(topic, TopicRef::Id(_)) && !may_read(&known.name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    state.partitions.served(known)
}

fn injected_error(call: &Call, image: &MetadataImage, topic: &TopicRef) -> Option<ErrorCode> {
    let injected = call.injected.as_ref()?;
    let name = match topic {
        TopicRef::Name(name) => name.as_str(),
        TopicRef::Id(id) => image.topic_by_id(id).map_or("", |topic| &topic.name),
    };
    injected.hits(name).then_some(injected.code)
}
