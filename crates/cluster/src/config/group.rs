//! Rules across the settings of groups: the broker's bounds, and the values that must be greater than others.

use std::ops::RangeInclusive;

use super::keys::{broker, group};
use super::{ConfigError, ConfigMap, Key, KeyDef, Layers, Type, group_keys};

/// The keys that consumer, share and streams groups each have under their own names.
pub struct GroupTypeKeys {
    pub session_timeout_ms: Key<i32>,
    pub heartbeat_interval_ms: Key<i32>,
    pub assignment_interval_ms: Key<i32>,
    /// The broker key that `assignment_interval_ms` overrides. Unlike the other defaults, it can be changed at run time.
    pub default_assignment_interval_ms: Key<i32>,
    pub size_max: Key<usize>,
}

impl GroupTypeKeys {
    pub const CONSUMER: Self = Self {
        session_timeout_ms: group::CONSUMER_SESSION_TIMEOUT_MS,
        heartbeat_interval_ms: group::CONSUMER_HEARTBEAT_INTERVAL_MS,
        assignment_interval_ms: group::CONSUMER_ASSIGNMENT_INTERVAL_MS,
        default_assignment_interval_ms: broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
        size_max: broker::GROUP_CONSUMER_MAX_SIZE,
    };
    pub const SHARE: Self = Self {
        session_timeout_ms: group::SHARE_SESSION_TIMEOUT_MS,
        heartbeat_interval_ms: group::SHARE_HEARTBEAT_INTERVAL_MS,
        assignment_interval_ms: group::SHARE_ASSIGNMENT_INTERVAL_MS,
        default_assignment_interval_ms: broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
        size_max: broker::GROUP_SHARE_MAX_SIZE,
    };
    pub const STREAMS: Self = Self {
        session_timeout_ms: group::STREAMS_SESSION_TIMEOUT_MS,
        heartbeat_interval_ms: group::STREAMS_HEARTBEAT_INTERVAL_MS,
        assignment_interval_ms: group::STREAMS_ASSIGNMENT_INTERVAL_MS,
        default_assignment_interval_ms: broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
        size_max: broker::GROUP_STREAMS_MAX_SIZE,
    };
    const ALL: &[Self] = &[Self::CONSUMER, Self::SHARE, Self::STREAMS];
}

const BACKOFF: Key<i32> = group::OTTLA_SHARE_RETRY_BACKOFF_MS;
const BACKOFF_MAX: Key<i32> = group::OTTLA_SHARE_RETRY_BACKOFF_MAX_MS;
/// The default of [`BACKOFF_MAX`] for a group that sets its own backoff, which the usual default would cut short.
const OWN_BACKOFF_MS_MAX: i32 = 60_000;

impl Layers<'_> {
    /// The effective value of `ottla.share.retry.backoff.max.ms`.
    #[must_use]
    pub fn share_backoff_ms_max(&self) -> i32 {
        let [has_backoff, has_max] = [BACKOFF, BACKOFF_MAX].map(|key| self.resource.contains_key(key.name));
        if has_backoff && !has_max { OWN_BACKOFF_MS_MAX } else { self.within_bounds(BACKOFF_MAX) }
    }

    /// The effective value of a numeric group key. It is kept within this broker's bounds, which may be others than those with which it
    /// was accepted.
    #[must_use]
    pub fn within_bounds(&self, key: Key<i32>) -> i32 {
        let value = self.number(key.definition).unwrap_or_else(|| key.default_value());
        let bounds = self.bounds(key.definition);
        value.min(*bounds.end()).max(*bounds.start())
    }

    /// Checks the values of a group that differ from those `before`. The others do not stand in the way, since bounds may have changed.
    ///
    /// # Errors
    /// The text for INVALID_CONFIG.
    pub fn validate_group(&self, before: &ConfigMap) -> Result<(), ConfigError> {
        let is_changed = |name: &str| self.resource.get(name) != before.get(name);
        for key in group_keys().filter(|key| is_changed(key.name) && self.resource.contains_key(key.name)) {
            self.check_bounds(key, "")?;
        }
        for kind in GroupTypeKeys::ALL {
            if is_changed(kind.session_timeout_ms.name) || is_changed(kind.heartbeat_interval_ms.name) {
                self.check_heartbeats(kind, "")?;
            }
        }
        let (backoff_ms, max_ms) = (self.within_bounds(BACKOFF), self.share_backoff_ms_max());
        if self.resource.contains_key(BACKOFF.name) && backoff_ms > max_ms {
            return Err(ConfigError(format!(
                "{BACKOFF} ({backoff_ms}) must not exceed {BACKOFF_MAX} ({max_ms})"
            )));
        }
        Ok(())
    }

    /// Checks a broker's defaults for groups against its bounds.
    ///
    /// # Errors
    /// The text names the broker key that is wrong.
    pub fn validate_group_defaults(&self) -> Result<(), ConfigError> {
        for key in group_keys().filter(|key| key.is_honoured()) {
            self.check_bounds(key, "group.")?;
        }
        GroupTypeKeys::ALL.iter().try_for_each(|kind| self.check_heartbeats(kind, "group."))
    }

    fn check_bounds(&self, key: &KeyDef, prefix: &str) -> Result<(), ConfigError> {
        let (name, bounds) = (key.name, self.bounds(key));
        if self.number(key).is_none_or(|value| bounds.contains(&value)) {
            return Ok(());
        }
        Err(ConfigError(match bounds.into_inner() {
            (i32::MIN, max) => format!("{prefix}{name} must be less than or equal to {max}"),
            (min, max) => format!("{prefix}{name} must be in the range {min} to {max} inclusive."),
        }))
    }

    fn check_heartbeats(&self, kind: &GroupTypeKeys, prefix: &str) -> Result<(), ConfigError> {
        let (session, heartbeat) = (kind.session_timeout_ms, kind.heartbeat_interval_ms);
        if self.within_bounds(session) > self.within_bounds(heartbeat) {
            return Ok(());
        }
        Err(ConfigError(format!("{prefix}{session} must be greater than {prefix}{heartbeat}")))
    }

    fn number(&self, key: &KeyDef) -> Option<i32> {
        self.value(key).filter(|_| key.kind == Type::Int)?.trim().parse().ok()
    }

    /// The values of a group key that this broker allows.
    #[must_use]
    pub fn bounds(&self, key: &KeyDef) -> RangeInclusive<i32> {
        let bound = |end: Option<&KeyDef>| self.number(end?);
        bound(key.min).unwrap_or(i32::MIN)..=bound(key.max).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: &str = "consumer.session.timeout.ms";

    fn map(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_groups_value_counts_within_the_brokers_bounds() {
        let fixed = map(&[("group.consumer.session.timeout.ms", "50000")]);
        let effective = |own: &[(&str, &str)]| {
            Layers { resource: &map(own), fixed: &fixed, ..Layers::default() }
                .within_bounds(group::CONSUMER_SESSION_TIMEOUT_MS)
        };
        assert_eq!(effective(&[]), 50_000);
        assert_eq!(effective(&[(SESSION, "55000")]), 55_000);
        assert_eq!((effective(&[(SESSION, "1")]), effective(&[(SESSION, "99000")])), (45_000, 60_000));
    }

    #[test]
    fn changed_values_are_checked_against_bounds_and_each_other() {
        let fixed = map(&[("group.consumer.min.session.timeout.ms", "10")]);
        let judged = |name, value, before: &[(&str, &str)]| {
            let resource = map(&[(name, value)]);
            let layers = Layers { resource: &resource, fixed: &fixed, ..Layers::default() };
            layers.validate_group(&map(before)).err().map(|error| error.0).unwrap_or_default()
        };
        assert_eq!(judged(SESSION, "60000", &[]), "");
        assert_eq!(
            judged(SESSION, "60001", &[]),
            format!("{SESSION} must be in the range 10 to 60000 inclusive.")
        );
        assert_eq!(judged(SESSION, "60001", &[(SESSION, "60001")]), "");
        assert!(
            judged(SESSION, "5000", &[]).ends_with("must be greater than consumer.heartbeat.interval.ms")
        );
        assert!(judged("streams.num.standby.replicas", "3", &[]).ends_with("less than or equal to 2"));
        assert_eq!(judged(BACKOFF_MAX.name, "500", &[]), "", "the default backoff may exceed the maximum");
        assert_eq!(judged(BACKOFF.name, "60000", &[]), "");
        assert_eq!(
            judged(BACKOFF.name, "60001", &[]),
            format!("{BACKOFF} (60001) must not exceed {BACKOFF_MAX} (60000)")
        );
    }

    #[test]
    fn a_brokers_default_has_to_be_within_its_bounds() {
        assert_eq!(Layers::default().validate_group_defaults(), Ok(()));
        let fixed = map(&[("group.consumer.heartbeat.interval.ms", "100")]);
        let error = Layers { fixed: &fixed, ..Layers::default() }.validate_group_defaults().unwrap_err();
        assert_eq!(error.0.split(' ').next(), Some("group.consumer.heartbeat.interval.ms"));
    }
}
