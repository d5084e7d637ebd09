//! The settings that every type of group has.

use ottla_cluster::config::{ConfigMap, GroupTypeKeys, Key, Layers};
use ottla_cluster::image::Resource;

use super::GroupType;
use crate::context::Context;

/// A setting of the broker that a group may override within bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    /// For groups without a value of their own.
    pub default: i32,
    /// The lowest value of a group.
    pub min: i32,
    /// The highest value of a group.
    pub max: i32,
}

impl Bounded {
    /// The value for a group with these settings. The bounds may have changed since they were set.
    #[must_use]
    pub fn of(self, group: &ConfigMap, key: Key<i32>) -> i32 {
        key.value_in(group).map_or(self.default, |own| own.min(self.max).max(self.min))
    }
}

/// The broker's settings `group.TYPE.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeConfig {
    /// `session.timeout.ms`.
    pub session_timeout_ms: Bounded,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Bounded,
    /// `assignment.interval.ms`: the least time between two target assignments (KIP-1263).
    pub assignment_interval_ms: Bounded,
    /// `max.size`: members of one group.
    pub size_max: usize,
}

impl TypeConfig {
    /// Reads the settings that the broker was started with.
    pub(crate) fn resolve(layers: &Layers<'_>, keys: &GroupTypeKeys) -> Self {
        let bounded = |key: Key<i32>| {
            let (min, max) = layers.bounds(key.definition).into_inner();
            Bounded { default: layers.within_bounds(key), min, max }
        };
        Self {
            session_timeout_ms: bounded(keys.session_timeout_ms),
            heartbeat_interval_ms: bounded(keys.heartbeat_interval_ms),
            assignment_interval_ms: bounded(keys.assignment_interval_ms),
            size_max: layers.get(keys.size_max),
        }
    }
}

/// The values that apply to one group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
}

impl Settings {
    pub fn of<T: GroupType>(cx: &Context<'_>, group_id: &str) -> Self {
        let (config, own) = (T::config(cx.config), cx.image.config(&Resource::Group(group_id.to_owned())));
        let keys = T::CONFIG_KEYS;
        // Of the broker's settings only this one can be changed while it runs: for all brokers, and for this one.
        let mut assignment_interval_ms = config.assignment_interval_ms;
        for resource in [Resource::Brokers, Resource::Broker(cx.config.broker)] {
            assignment_interval_ms.default =
                assignment_interval_ms.of(cx.image.config(&resource), keys.default_assignment_interval_ms);
        }
        Self {
            session_timeout_ms: config.session_timeout_ms.of(own, keys.session_timeout_ms),
            heartbeat_interval_ms: config.heartbeat_interval_ms.of(own, keys.heartbeat_interval_ms),
            assignment_interval_ms: assignment_interval_ms.of(own, keys.assignment_interval_ms),
        }
    }
}
