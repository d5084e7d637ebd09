//! The settings that only streams groups have.

use ottla_cluster::config::keys::{broker, group};
use ottla_cluster::config::{ConfigMap, Layers};

use crate::Bounded;

/// The broker's settings `group.streams.*`, besides those that every type of group has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    pub initial_rebalance_delay_ms: i32,
    pub standby_replicas: Bounded,
    pub task_offset_interval_ms: Bounded,
    pub acceptable_recovery_lag: i64,
    /// `rack.aware.assignment.tags`, separated by commas.
    pub required_tags: String,
}

impl StreamsConfig {
    /// Reads the settings that the broker was started with.
    pub(crate) fn resolve(layers: &Layers<'_>) -> Self {
        Self {
            initial_rebalance_delay_ms: layers.get(broker::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
            standby_replicas: Bounded {
                default: layers.get(broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS),
                min: 0,
                max: layers.get(broker::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
            },
            task_offset_interval_ms: Bounded {
                default: layers.get(broker::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS),
                min: layers.get(broker::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS),
                max: i32::MAX,
            },
            acceptable_recovery_lag: layers.get(broker::GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG),
            required_tags: layers.get(broker::GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS).join(","),
        }
    }
}

/// The values that apply to one group.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub initial_rebalance_delay_ms: i32,
    pub standby_replicas: i32,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
    pub required_tags: String,
}

impl Settings {
    pub(super) fn of(broker: &StreamsConfig, group: &ConfigMap) -> Self {
        let delay = Bounded { default: broker.initial_rebalance_delay_ms, min: 0, max: i32::MAX };
        let lag = group::STREAMS_ACCEPTABLE_RECOVERY_LAG.value_in(group);
        Self {
            initial_rebalance_delay_ms: delay.of(group, group::STREAMS_INITIAL_REBALANCE_DELAY_MS),
            standby_replicas: broker.standby_replicas.of(group, group::STREAMS_NUM_STANDBY_REPLICAS),
            task_offset_interval_ms: broker
                .task_offset_interval_ms
                .of(group, group::STREAMS_TASK_OFFSET_INTERVAL_MS),
            acceptable_recovery_lag: lag.unwrap_or(broker.acceptable_recovery_lag),
            required_tags: group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS
                .value_in(group)
                .unwrap_or_else(|| broker.required_tags.clone()),
        }
    }
}
