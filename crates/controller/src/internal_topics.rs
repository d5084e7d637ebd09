//! The topics that store groups and transactions: they are created on demand with their own settings, and clients may neither delete them
//! nor add partitions.

use ottla_cluster::config::keys::topic;
use ottla_cluster::topic_name::{
    AUDIT_TOPIC, INTERNAL_TOPICS, OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::{Controller, Refusal};

/// Lowest value of `segment.bytes`; Kafka accepts less for `offsets.topic.segment.bytes`.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// The settings with which an internal topic is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InternalTopicSettings {
    pub num_partitions: i32,
    pub replication_factor: i16,
    pub segment_bytes: i32,
    /// `None` leaves it to the cluster's `min.insync.replicas`.
    pub min_isr: Option<i32>,
}

impl Controller<'_> {
    /// The internal topics that are in use, with the controller's settings for them.
    pub(super) fn internal_topics(&self) -> [(&'static str, InternalTopicSettings); 3] {
        [
            (OFFSETS_TOPIC, self.settings.offsets_topic),
            (TRANSACTIONS_TOPIC, self.settings.transactions_topic),
            (SHARE_STATE_TOPIC, self.settings.share_state_topic),
        ]
    }

    /// The topics of the schema registry and the audit trail, which get as many replicas as that of the offsets. An unprotected
    /// `_schemas` is another registry's.
    pub(super) fn service_topics(&self) -> Vec<(&'static str, InternalTopicSettings)> {
        let schemas = self.image.is_protected(SCHEMAS_TOPIC).then_some(SCHEMAS_TOPIC);
        schemas.into_iter().chain([AUDIT_TOPIC]).map(|name| (name, self.settings.offsets_topic)).collect()
    }

    /// The internal topic of this name as configured on the broker that asks, or else on the controller, with at most as many replicas as
    /// there are brokers. Fenced ones count, so that an outage does not lower the number.
    pub(super) fn internal_topic(
        &self,
        name: &str,
        request: &AutoCreateTopicsRequest,
    ) -> Option<CreatableTopic> {
        let (name, settings) = self.internal_topics().into_iter().find(|(known, _)| *known == name)?;
        let (partitions, factor, segment_bytes, min_isr) = match name {
            OFFSETS_TOPIC => (
                request.offsets_partitions,
                request.offsets_replication_factor,
                request.offsets_segment_bytes,
                -1,
            ),
            TRANSACTIONS_TOPIC => (
                request.transactions_partitions,
                request.transactions_replication_factor,
                request.transactions_segment_bytes,
                request.transactions_min_isr,
            ),
            _ => (-1, -1, -1, -1),
        };
        let asked_or = |asked: i32, own| if asked > 0 { asked } else { own };
        let segment_bytes = asked_or(segment_bytes, settings.segment_bytes);
        // With fewer replicas than its own setting, the controller would add the others a moment later.
        let factor = i16::try_from(factor).unwrap_or(i16::MAX).max(settings.replication_factor);
        let brokers = i16::try_from(self.image.brokers().count()).unwrap_or(i16::MAX);
        let mut configs = vec![
            (topic::CLEANUP_POLICY.name, "compact".to_owned()),
            (topic::COMPRESSION_TYPE.name, "producer".to_owned()),
            (topic::SEGMENT_BYTES.name, segment_bytes.max(SEGMENT_BYTES_MIN).to_string()),
            // This must not depend on the brokers' default: an acknowledged offset must not be lost.
            (topic::OTTLA_DURABILITY.name, "durable".to_owned()),
        ];
        if let Some(own) = settings.min_isr {
            configs.push((topic::MIN_INSYNC_REPLICAS.name, asked_or(min_isr, own).to_string()));
            // A decision that is lost could be made again, and the other way.
            configs.push((topic::UNCLEAN_LEADER_ELECTION_ENABLE.name, "false".to_owned()));
        }
        Some(CreatableTopic {
            name: name.into(),
            num_partitions: asked_or(partitions, settings.num_partitions),
            replication_factor: factor.min(brokers).max(1),
            configs: configs
                .into_iter()
                .map(|(name, value)| CreatableTopicConfig {
                    name: name.into(),
                    value: Some(value.into()),
                    ..CreatableTopicConfig::default()
                })
                .collect(),
            ..CreatableTopic::default()
        })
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
