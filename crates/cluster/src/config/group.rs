//! Rules across the settings of groups. Kafka's names carry them: the group key `TYPE.NAME` has its default in the broker key
//! `group.TYPE.NAME`, and its bounds in `group.TYPE.min.NAME` and `group.TYPE.max.NAME`.

use std::ops::RangeInclusive;

use super::{ConfigError, ConfigMap, Key, Layers, Type, group_key, group_keys};

/// The types of groups whose members get their session timeout from the coordinator.
const TYPES: [&str; 3] = ["consumer", "share", "streams"];

const BACKOFF: &str = "ottla.share.retry.backoff.ms";
const BACKOFF_MAX: &str = "ottla.share.retry.backoff.max.ms";

impl Layers<'_> {
    /// The effective value of a numeric group key. It is kept within this broker's bounds, which may be others than those with which it
    /// was accepted.
    ///
    /// # Panics
    /// If there is no such key with a default.
    #[must_use]
    pub fn group_number(&self, name: &str) -> i32 {
        let key = group_key(name).expect("a key of the registry");
        let value =
            self.number(key).or_else(|| key.default?.parse().ok()).expect("a numeric key with a default");
        let bounds = self.bounds(name);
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
        for kind in TYPES {
            if is_changed(&session_timeout(kind)) || is_changed(&heartbeat_interval(kind)) {
                self.check_heartbeats(kind, "")?;
            }
        }
        let [backoff_ms, max_ms] = [BACKOFF, BACKOFF_MAX].map(|name| self.group_number(name));
        if backoff_ms > max_ms {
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
        TYPES.into_iter().try_for_each(|kind| self.check_heartbeats(kind, "group."))
    }

    fn check_bounds(&self, key: &Key, prefix: &str) -> Result<(), ConfigError> {
        let (name, bounds) = (key.name, self.bounds(key.name));
        if self.number(key).is_none_or(|value| bounds.contains(&value)) {
            return Ok(());
        }
        Err(ConfigError(match bounds.into_inner() {
            (i32::MIN, max) => format!("{prefix}{name} must be less than or equal to {max}"),
            (min, max) => format!("{prefix}{name} must be in the range {min} to {max} inclusive."),
        }))
    }

    fn check_heartbeats(&self, kind: &str, prefix: &str) -> Result<(), ConfigError> {
        let (session, heartbeat) = (session_timeout(kind), heartbeat_interval(kind));
        if self.group_number(&session) > self.group_number(&heartbeat) {
            return Ok(());
        }
        Err(ConfigError(format!("{prefix}{session} must be greater than {prefix}{heartbeat}")))
    }

    fn number(&self, key: &Key) -> Option<i32> {
        self.value(key).filter(|_| key.kind == Type::Int)?.trim().parse().ok()
    }

    fn bounds(&self, name: &str) -> RangeInclusive<i32> {
        let (kind, name) = name.split_once('.').unwrap_or_default();
        // The bound of `streams.num.standby.replicas` is `group.streams.max.standby.replicas`.
        let name = name.strip_prefix("num.").unwrap_or(name);
        let bound = |end: &str| self.broker_value(&format!("group.{kind}.{end}.{name}"))?.trim().parse().ok();
        bound("min").unwrap_or(i32::MIN)..=bound("max").unwrap_or(i32::MAX)
    }
}

fn session_timeout(kind: &str) -> String {
    format!("{kind}.session.timeout.ms")
}

fn heartbeat_interval(kind: &str) -> String {
    format!("{kind}.heartbeat.interval.ms")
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
            Layers { resource: &map(own), fixed: &fixed, ..Layers::default() }.group_number(SESSION)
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
        assert_eq!(judged(BACKOFF, "60000", &[]), "");
        assert_eq!(
            judged(BACKOFF, "60001", &[]),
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
