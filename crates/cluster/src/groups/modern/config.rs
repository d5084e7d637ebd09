//! The settings that every type of group has.

use super::GroupType;
use crate::config::ConfigMap;
use crate::groups::context::Context;
use crate::image::Resource;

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
    pub fn of(self, group: &ConfigMap, name: &str) -> i32 {
        let own = group.get(name).and_then(|value| value.trim().parse::<i32>().ok());
        own.map_or(self.default, |own| own.min(self.max).max(self.min))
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

impl Default for TypeConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: Bounded { default: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: Bounded { default: 5000, min: 5000, max: 15_000 },
            assignment_interval_ms: Bounded { default: 1000, min: 0, max: 15_000 },
            size_max: i32::MAX as usize,
        }
    }
}

/// The values that apply to one group.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::groups) struct Settings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
}

impl Settings {
    pub fn of<T: GroupType>(cx: &Context<'_>, group_id: &str) -> Self {
        let (config, own) = (T::config(cx.config), cx.image.config(&Resource::Group(group_id.to_owned())));
        let value = |setting: Bounded, name: &str| setting.of(own, &format!("{}.{name}", T::NAME));
        // Of the broker's settings only this one can be changed while it runs: for all brokers, and for this one.
        let name = format!("group.{}.assignment.interval.ms", T::NAME);
        let mut assignment_interval_ms = config.assignment_interval_ms;
        for resource in [Resource::Brokers, Resource::Broker(cx.config.broker)] {
            assignment_interval_ms.default = assignment_interval_ms.of(cx.image.config(&resource), &name);
        }
        Self {
            session_timeout_ms: value(config.session_timeout_ms, "session.timeout.ms"),
            heartbeat_interval_ms: value(config.heartbeat_interval_ms, "heartbeat.interval.ms"),
            assignment_interval_ms: value(assignment_interval_ms, "assignment.interval.ms"),
        }
    }
}
