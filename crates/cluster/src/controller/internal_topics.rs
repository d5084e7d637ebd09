//! The topic that stores groups: it is created on demand with its own settings, and clients may neither delete it nor add partitions.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::placement::active_count;
use super::{Controller, INTERNAL_TOPICS, OFFSETS_TOPIC, Refusal};

/// Lowest value of `segment.bytes`; Kafka accepts less for `offsets.topic.segment.bytes`.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

impl Controller<'_> {
    /// `__consumer_offsets` as configured by `offsets.topic.*` of the broker that asks, or else of the controller, with at most as
    /// many replicas as there are live brokers.
    pub(super) fn offsets_topic(&self, request: &AutoCreateTopicsRequest) -> CreatableTopic {
        let settings = &self.settings.offsets_topic;
        let asked_or = |asked: i32, own| if asked > 0 { asked } else { own };
        let segment_bytes = asked_or(request.offsets_segment_bytes, settings.segment_bytes);
        // With fewer replicas than its own setting, the controller would add the others a moment later.
        let factor = i16::try_from(request.offsets_replication_factor).unwrap_or(i16::MAX);
        let factor = factor.max(settings.replication_factor);
        let live = i16::try_from(active_count(&self.image)).unwrap_or(i16::MAX);
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", segment_bytes.max(SEGMENT_BYTES_MIN).to_string()),
            // This must not depend on the brokers' default: an acknowledged offset must not be lost.
            ("ottla.durability", "durable".to_owned()),
        ];
        CreatableTopic {
            name: OFFSETS_TOPIC.into(),
            num_partitions: asked_or(request.offsets_partitions, settings.num_partitions),
            replication_factor: factor.min(live).max(1),
            configs: configs
                .into_iter()
                .map(|(name, value)| CreatableTopicConfig {
                    name: name.into(),
                    value: Some(value.into()),
                    ..CreatableTopicConfig::default()
                })
                .collect(),
            ..CreatableTopic::default()
        }
    }
}

/// Refuses to change an internal topic. The number of its partitions determines where a group or a transactional id is stored: if it
/// changed, existing state could not be found any more.
pub(super) fn refuse_internal(name: &str, what: &str) -> Result<(), Refusal> {
    if !INTERNAL_TOPICS.contains(&name) {
        return Ok(());
    }
    let text = format!(
        "{name} is internal: {what}, since its number of partitions determines where groups and transactional ids are stored."
    );
    Err((ErrorCode::InvalidRequest, text))
}
