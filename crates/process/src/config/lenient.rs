//! Keys that a release accepted with any value of their type, because it did not use them. Settings with which that release started must
//! still start, so a value that such a key does not allow causes a warning, and the default applies. Changes at run time are refused.
//! The same goes for keys that have no lower bound in Kafka, although no cluster works with 0 or less.

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{Check, KeyDef, broker_key};

use super::notices::Notice;
use super::sources::{Setting, StaticSettings};

/// Their names, or the beginnings of these. A key that protects something does not belong here.
const KEYS: &[&str] = &[
    broker::BROKER_HEARTBEAT_INTERVAL_MS.name,
    broker::BROKER_SESSION_TIMEOUT_MS.name,
    "group.consumer.",
    broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS.name,
    "group.share.",
    "group.streams.",
    broker::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS.name,
    broker::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND.name,
    broker::REPLICA_LAG_TIME_MAX_MS.name,
    broker::REPLICA_SOCKET_TIMEOUT_MS.name,
    broker::SASL_SERVER_MAX_RECEIVE_SIZE.name,
    "share.coordinator.",
    broker::TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE.name,
    broker::TRANSACTION_STATE_LOG_MIN_ISR.name,
    broker::TRANSACTION_STATE_LOG_SEGMENT_BYTES.name,
    broker::TRANSACTIONAL_ID_EXPIRATION_MS.name,
];

/// Removes the values that these keys do not allow, each with a notice.
pub(super) fn drop_invalid(settings: &mut StaticSettings) {
    let invalid: Vec<(String, String, String)> = settings
        .iter()
        .filter_map(|(name, setting)| {
            let reason = why_dropped(name, setting)?;
            Some((name.to_owned(), setting.source.to_string(), reason))
        })
        .collect();
    for (key, origin, reason) in invalid {
        settings.remove(&key);
        settings.note(Notice::Invalid { key, origin, reason });
    }
}

/// `None` also for a value of the wrong type, which stays and stops the start.
fn why_dropped(name: &str, setting: &Setting) -> Option<String> {
    let key = broker_key(name).filter(|_| KEYS.iter().any(|start| name.starts_with(start)))?;
    let error = key.validate(&setting.value).err()?;
    let of_any_value = KeyDef { check: Check::Any, ..key.clone() };
    of_any_value.validate(&setting.value).is_ok().then(|| setting.shown(&error.0))
}

#[cfg(test)]
mod tests {
    use super::{broker, broker_key};
    use crate::config::notices::{self, Notice};
    use crate::config::{Reader, StaticSettings};

    fn given(name: &str, value: &str) -> StaticSettings {
        StaticSettings::gather(None, [], &[format!("{name}={value}")]).unwrap()
    }

    #[test]
    fn a_value_that_a_release_ignored_gets_a_warning_and_the_default() {
        for (name, value, default) in [
            ("group.consumer.max.size", "0", "2147483647"),
            ("group.consumer.migration.policy", "never", "bidirectional"),
            ("group.share.delivery.count.limit", "11", "5"),
            ("group.streams.num.standby.replicas", "-1", "0"),
            ("share.coordinator.state.topic.min.isr", "0", "2"),
            ("transaction.state.log.min.isr", "0", "2"),
        ] {
            let settings = given(name, value);
            assert_eq!(Reader::new(&settings).unwrap().value(broker_key(name).unwrap()), Some(default));
            let notices = notices::of(&settings);
            assert!(matches!(&notices[..], [Notice::Invalid { key, .. }] if key == name), "{notices:?}");
        }
    }

    #[test]
    fn a_value_that_the_release_refused_stops_the_start() {
        for (name, value) in [
            ("group.consumer.max.size", "many"),
            ("transaction.max.timeout.ms", "0"),
            ("transaction.state.log.num.partitions", "0"),
        ] {
            assert!(Reader::new(&given(name, value)).is_err(), "{name}");
        }
    }

    #[test]
    fn a_valid_value_stays() {
        let settings = given("group.share.max.size", "7");
        assert_eq!(Reader::new(&settings).unwrap().get(broker::GROUP_SHARE_MAX_SIZE), 7);
        assert!(notices::of(&settings).is_empty());
    }
}
