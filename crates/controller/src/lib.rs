//! The controller's decisions: one method per request, each in a file named after the request. The controller works on a copy of the
//! metadata, to which every decision is applied immediately, so that requests that are decided together see each other's effects.

mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_copies;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_tiers;
mod alter_user_scram_credentials;
mod auto_create_topics;
mod broker_heartbeat;
mod conditions;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_topics;
mod elect_leaders;
mod elections;
mod growth;
mod internal_topics;
mod list_config_resources;
mod list_partition_reassignments;
mod log_directories;
mod mirrored;
mod overdue_handovers;
mod partition_change;
mod placement;
mod protected_policy;
mod quota;
mod reactions;
mod reassignment;
mod register_broker;
mod relay_switch;
mod soft_state;
mod stale_directories;
mod tick;
mod tier_switch;
mod unregister_broker;
mod update_features;

use std::collections::BTreeSet;

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{ConfigMap, Layers};
use ottla_cluster::error_text::error_text;
use ottla_cluster::features::Features;
use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord};
use ottla_cluster::limits::{PERIOD_MS_MAX, SETTINGS_BYTES_MAX};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::wire::Str;

pub use alter_client_quotas::quota_result;
pub use alter_user_scram_credentials::describe_user_scram_credentials;
pub use auto_create_topics::auto_create_request;
pub use elect_leaders::NEXT_IN_SYNC;
pub use internal_topics::InternalTopicSettings;
pub use list_config_resources::list_config_resources;
pub use list_partition_reassignments::list_partition_reassignments;
pub use log_directories::DirectoryAssignment;
pub use ottla_cluster::timeouts::RECONNECT_MS;
pub use reactions::{StragglerTiming, Voters};
pub use soft_state::SoftState;
pub use stale_directories::stale_directories;
pub use tick::TickEvent;

/// The result of a request: the records to commit, and the response to the client.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome<R> {
    /// In the order in which they are applied; empty when nothing changes.
    pub records: Vec<MetadataRecord>,
    /// To be sent once the records are committed.
    pub response: R,
}

/// What a decision may depend on beyond the metadata and the request.
pub struct Context<'a> {
    /// Index that the log entry with the decision's records will have.
    pub index: i64,
    /// Source of random numbers for ids and placement.
    pub entropy: &'a mut dyn FnMut() -> u64,
}

/// The controller's own configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The cluster's id; brokers of other clusters are refused.
    pub cluster_id: String,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `ottla.partitions.max`
    pub partitions_max: usize,
    /// Bytes that the settings of all topics may take.
    pub settings_bytes_max: usize,
    /// `default.replication.factor`, if it is set.
    pub default_replication_factor: Option<i16>,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `broker.session.timeout.ms`
    pub broker_session_ms: i64,
    /// `leader.imbalance.check.interval.seconds` in milliseconds; `None` when `auto.leader.rebalance.enable` is false.
    pub leader_rebalance_ms: Option<i64>,
    /// When slow brokers are degraded and return.
    pub straggler_timing: StragglerTiming,
    /// `offsets.topic.*`
    pub offsets_topic: InternalTopicSettings,
    /// `transaction.state.log.*`
    pub transactions_topic: InternalTopicSettings,
    /// `share.coordinator.state.topic.*`.
    pub share_state_topic: InternalTopicSettings,
    /// The features that this controller knows.
    pub features: Features,
    /// The static configuration values.
    pub fixed: ConfigMap,
}

impl Settings {
    /// Takes the settings from the static configuration values, which must be valid; missing ones have their defaults.
    #[must_use]
    pub fn new(cluster_id: String, fixed: ConfigMap) -> Self {
        let layers = Layers { fixed: &fixed, ..Layers::default() };
        let rebalance_seconds = layers.get(broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS);
        Self {
            cluster_id,
            num_partitions: layers.get(broker::NUM_PARTITIONS),
            partitions_max: layers.get(broker::OTTLA_PARTITIONS_MAX),
            settings_bytes_max: SETTINGS_BYTES_MAX,
            default_replication_factor: broker::DEFAULT_REPLICATION_FACTOR
                .value_in(&fixed)
                .map(|factor| i16::try_from(factor).unwrap_or(i16::MAX)),
            delete_topic_enable: layers.get(broker::DELETE_TOPIC_ENABLE),
            broker_session_ms: i64::try_from(layers.get(broker::BROKER_SESSION_TIMEOUT_MS).as_millis())
                .expect("the key is an INT"),
            leader_rebalance_ms: layers
                .get(broker::AUTO_LEADER_REBALANCE_ENABLE)
                .then_some(rebalance_seconds.saturating_mul(1000).clamp(1000, PERIOD_MS_MAX)),
            straggler_timing: StragglerTiming::default(),
            offsets_topic: InternalTopicSettings {
                num_partitions: layers.get(broker::OFFSETS_TOPIC_NUM_PARTITIONS),
                replication_factor: layers.get(broker::OFFSETS_TOPIC_REPLICATION_FACTOR),
                segment_bytes: layers.get(broker::OFFSETS_TOPIC_SEGMENT_BYTES),
                min_isr: None,
            },
            transactions_topic: InternalTopicSettings {
                num_partitions: layers.get(broker::TRANSACTION_STATE_LOG_NUM_PARTITIONS),
                replication_factor: layers.get(broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
                segment_bytes: layers.get(broker::TRANSACTION_STATE_LOG_SEGMENT_BYTES),
                min_isr: Some(layers.get(broker::TRANSACTION_STATE_LOG_MIN_ISR)),
            },
            share_state_topic: InternalTopicSettings {
                num_partitions: layers.get(broker::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS),
                replication_factor: layers.get(broker::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
                segment_bytes: layers.get(broker::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES),
                min_isr: Some(layers.get(broker::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR)),
            },
            features: Features::known(),
            fixed,
        }
    }
}

/// Decides on a working copy of the metadata.
#[derive(Clone, Debug)]
pub struct Controller<'a> {
    image: MetadataImage,
    settings: &'a Settings,
}

/// An error for one part of a request.
type Refusal = (ErrorCode, String);

impl<'a> Controller<'a> {
    /// Begins with a copy of the committed metadata.
    #[must_use]
    pub fn new(image: MetadataImage, settings: &'a Settings) -> Self {
        Self { image, settings }
    }

    /// The working copy with all decisions so far.
    #[must_use]
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The working copy, which becomes the metadata once its records are committed.
    #[must_use]
    pub fn into_image(self) -> MetadataImage {
        self.image
    }

    /// Applies decided records to the working copy.
    fn apply_records(&mut self, records: &[MetadataRecord]) {
        let mut delta = MetadataDelta::default();
        for record in records {
            self.image
                .apply(record, &mut delta)
                .expect("the controller's own records fit the image they were decided on");
        }
    }

    /// The configuration layers of a topic with the values `set`, for brokers without values of their own.
    fn topic_layers<'b>(&'b self, set: &'b ConfigMap) -> Layers<'b> {
        let layers = self.image.topic_layers("", BrokerId(-1), &self.settings.fixed);
        Layers { resource: set, ..layers }
    }
}

/// A new topic id, a random (version 4) UUID as in Kafka. It does not start with `-`, since Kafka's tools would take it for an option.
fn new_topic_id(image: &MetadataImage, entropy: &mut dyn FnMut() -> u64) -> Uuid {
    loop {
        let (high, low) = (entropy(), entropy());
        let bits = (u128::from(high) << 64) | u128::from(low);
        let bits = (bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
        let id = Uuid(bits.to_be_bytes());
        if !id.to_string().starts_with('-') && image.topic_by_id(&id).is_none() {
            return id;
        }
    }
}

/// Everything that occurs more than once.
#[must_use]
pub fn named_twice<T: Ord>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let (mut once, mut twice) = (BTreeSet::new(), BTreeSet::new());
    for name in named {
        if let Some(name) = once.replace(name) {
            twice.insert(name);
        }
    }
    twice
}

/// A refusal as the error code and message of a response.
fn code_and_message(refusal: Refusal) -> (i16, Option<Str>) {
    (refusal.0.code(), Some(error_text(&refusal.1)))
}

#[cfg(test)]
mod tests;
