//! Settings of groups, which are fixed from start to stop.

use std::time::Duration;

use ottla_cluster::config::Layers;
use ottla_cluster::groups::assignors::Assignor;
use ottla_cluster::groups::streams_group::StreamsConfig;
use ottla_cluster::groups::{Bounded, GroupConfig, MigrationPolicy, TypeConfig};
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
    /// About values that Kafka refuses. They do not stop the start, since earlier releases ignored them.
    pub warnings: Vec<String>,
}

const MS_PER_MINUTE: i64 = 60_000;

pub(super) fn read(r: &Reader<'_>, broker: BrokerId) -> GroupsConfig {
    let mut warnings = Vec::new();
    if let Err(error) = (Layers { fixed: &r.fixed(), ..Layers::default() }).validate_group_defaults() {
        warnings.push(format!(
            "a setting of groups is wrong, and values are kept within their bounds: {}",
            error.0
        ));
    }
    let machine = GroupConfig {
        initial_rebalance_delay_ms: r.number("group.initial.rebalance.delay.ms"),
        session_timeout_ms_min: r.number::<i32>("group.min.session.timeout.ms").max(0),
        session_timeout_ms_max: r.number("group.max.session.timeout.ms"),
        size_max: r.number("group.max.size"),
        offset_metadata_bytes_max: usize::try_from(r.number::<i32>("offset.metadata.max.bytes")).unwrap_or(0),
        offsets_retention_ms: r.number::<i64>("offsets.retention.minutes").saturating_mul(MS_PER_MINUTE),
        broker,
        consumer: type_config(r, "consumer"),
        consumer_assignors: consumer_assignors(r, &mut warnings),
        migration_policy: r
            .text("group.consumer.migration.policy")
            .and_then(|name| MigrationPolicy::named(name.trim()))
            .expect("the setting's check allows only these names"),
        share: type_config(r, "share"),
        streams: type_config(r, "streams"),
        streams_tasks: streams_config(r),
    };
    GroupsConfig {
        machine,
        rebalance_protocols: r.list("group.coordinator.rebalance.protocols"),
        bytes_max: r.number("ottla.groups.bytes.max"),
        compression: match r.number::<i32>("offsets.topic.compression.codec") {
            1 => Compression::Gzip(-1),
            2 => Compression::Snappy,
            3 => Compression::Lz4,
            4 => Compression::Zstd(0),
            _ => Compression::None,
        },
        commit_timeout: r.millis("offsets.commit.timeout.ms"),
        load_buffer_bytes: r.number("offsets.load.buffer.size"),
        retention_check_interval: r.millis("offsets.retention.check.interval.ms"),
        warnings,
    }
}

/// `group.TYPE.*`, as far as all types have them.
fn type_config(r: &Reader<'_>, group_type: &str) -> TypeConfig {
    let bounded = |name: &str| {
        let number = |bound: &str| r.number(&format!("group.{group_type}.{bound}{name}"));
        let (default, min, max): (i32, i32, i32) = (number(""), number("min."), number("max."));
        Bounded { default: default.min(max).max(min), min, max }
    };
    TypeConfig {
        session_timeout_ms: bounded("session.timeout.ms"),
        heartbeat_interval_ms: bounded("heartbeat.interval.ms"),
        assignment_interval_ms: bounded("assignment.interval.ms"),
        size_max: usize::try_from(r.number::<i32>(&format!("group.{group_type}.max.size"))).unwrap_or(0),
    }
}

fn streams_config(r: &Reader<'_>) -> StreamsConfig {
    StreamsConfig {
        initial_rebalance_delay_ms: r.number("group.streams.initial.rebalance.delay.ms"),
        standby_replicas: Bounded {
            default: r.number("group.streams.num.standby.replicas"),
            min: 0,
            max: r.number("group.streams.max.standby.replicas"),
        },
        task_offset_interval_ms: Bounded {
            default: r.number("group.streams.task.offset.interval.ms"),
            min: r.number("group.streams.min.task.offset.interval.ms"),
            max: i32::MAX,
        },
        acceptable_recovery_lag: r.number("group.streams.acceptable.recovery.lag"),
        required_tags: r.list("group.streams.rack.aware.assignment.tags").join(","),
    }
}

fn consumer_assignors(r: &Reader<'_>, warnings: &mut Vec<String>) -> Vec<Assignor> {
    let names = r.list("group.consumer.assignors");
    let known: Vec<_> = names.iter().filter_map(|name| Assignor::named(name)).collect();
    if known.is_empty() || known.len() < names.len() {
        warnings.push(
            "group.consumer.assignors has to name uniform, range or both: there are no others".to_owned(),
        );
    }
    if known.is_empty() { vec![Assignor::Uniform, Assignor::Range] } else { known }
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
        }
    }
}
