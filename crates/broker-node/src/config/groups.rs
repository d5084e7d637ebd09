//! Settings of groups, which are fixed from start to stop.

use std::time::Duration;

use ottla_cluster::config::Layers;
use ottla_cluster::config::keys::broker;
use ottla_groups::GroupConfig;
use ottla_groups::assignors::Assignor;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::records::Compression;

use super::Reader;

/// `group.*` and `offsets.*`, except those with which the controller creates `__consumer_offsets`.
#[derive(Clone, Debug)]
pub struct GroupsConfig {
    /// Settings of the groups' state machine.
    pub machine: GroupConfig,
    /// `group.coordinator.rebalance.protocols`.
    pub rebalance_protocols: Vec<String>,
    /// `ottla.groups.bytes.max`, for all groups of this broker.
    pub bytes_max: usize,
    /// `offsets.topic.compression.codec`.
    pub compression: Compression,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout: Duration,
    /// `offsets.load.buffer.size`.
    pub load_buffer_bytes: usize,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// About values that Kafka refuses. They do not stop the start.
    pub warnings: Vec<String>,
}

pub(super) fn read(r: &Reader<'_>, broker: BrokerId) -> GroupsConfig {
    let mut warnings = Vec::new();
    let layers = Layers { fixed: &r.fixed(), ..Layers::default() };
    if let Err(error) = layers.validate_group_defaults() {
        warnings.push(format!(
            "a setting of groups is wrong, and values are kept within their bounds: {}",
            error.0
        ));
    }
    let assignors = r.get(broker::GROUP_CONSUMER_ASSIGNORS);
    if assignors.is_empty() || assignors.iter().any(|name| Assignor::named(name).is_none()) {
        warnings.push(
            "group.consumer.assignors has to name uniform, range or both: there are no others".to_owned(),
        );
    }
    GroupsConfig {
        machine: GroupConfig::resolve(&layers, broker),
        rebalance_protocols: r.get(broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS),
        bytes_max: r.get(broker::OTTLA_GROUPS_BYTES_MAX),
        compression: match r.get(broker::OFFSETS_TOPIC_COMPRESSION_CODEC) {
            1 => Compression::Gzip(-1),
            2 => Compression::Snappy,
            3 => Compression::Lz4,
            4 => Compression::Zstd(0),
            _ => Compression::None,
        },
        commit_timeout: r.get(broker::OFFSETS_COMMIT_TIMEOUT_MS),
        load_buffer_bytes: r.get(broker::OFFSETS_LOAD_BUFFER_SIZE),
        retention_check_interval: r.get(broker::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        warnings,
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{BrokerConfig, StaticSettings};

    #[test]
    fn settings_that_an_earlier_release_ignored_get_a_warning() {
        for (setting, why) in [
            ("group.consumer.session.timeout.ms=6000", "in the range 45000 to 60000"),
            ("group.consumer.assignors=", "uniform, range or both"),
            ("group.consumer.assignors=com.example.Own", "uniform, range or both"),
        ] {
            let settings = StaticSettings::gather(None, [], &[setting.to_owned()]).unwrap();
            let groups = BrokerConfig::from_settings(settings).unwrap().groups;
            assert!(groups.warnings.concat().contains(why), "{:?}", groups.warnings);
            assert_eq!(groups.machine.consumer.session_timeout_ms.default, 45_000);
            assert_eq!(groups.machine.consumer_assignors.len(), 2);
        }
    }

    #[test]
    fn retention_is_counted_in_minutes() {
        for (overrides, ms) in
            [(&[][..], 7 * 24 * 3_600_000), (&["offsets.retention.minutes=2".to_owned()], 120_000)]
        {
            let settings = StaticSettings::gather(None, [], overrides).unwrap();
            let config = BrokerConfig::from_settings(settings).unwrap();
            assert_eq!(config.groups.machine.offsets_retention_ms, ms);
            assert_eq!(config.groups.machine.keeps_usable_offsets, overrides.is_empty());
        }
    }
}
