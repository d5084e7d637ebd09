//! The settings that only streams groups have.

use crate::config::ConfigMap;
use crate::groups::Bounded;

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

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3000,
            standby_replicas: Bounded { default: 0, min: 0, max: 2 },
            task_offset_interval_ms: Bounded { default: 60_000, min: 15_000, max: i32::MAX },
            acceptable_recovery_lag: 10_000,
            required_tags: String::new(),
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
        let lag = group.get("streams.acceptable.recovery.lag").and_then(|lag| lag.trim().parse().ok());
        Self {
            initial_rebalance_delay_ms: delay.of(group, "streams.initial.rebalance.delay.ms"),
            standby_replicas: broker.standby_replicas.of(group, "streams.num.standby.replicas"),
            task_offset_interval_ms: broker
                .task_offset_interval_ms
                .of(group, "streams.task.offset.interval.ms"),
            acceptable_recovery_lag: lag.unwrap_or(broker.acceptable_recovery_lag),
            required_tags: group
                .get("streams.rack.aware.assignment.tags")
                .unwrap_or(&broker.required_tags)
                .clone(),
        }
    }
}
