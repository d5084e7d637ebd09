//! The effective configuration: settings in the metadata image go before those that the broker was started with, and these before the
//! defaults. Resolved from each new image, and never stored.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{Layers, TopicConfig, broker_key, listener_key};
use ottla_cluster::image::{MetadataImage, Resource};
use ottla_drivers::reconcile::{BrokerView, topic_config};
use ottla_process::config::reader::scoped;
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::ListenerLimits;

use super::{BrokerConfig, ConnectionLimits};
use crate::limits::CLEANER_BUFFER_BYTES_MAX;

/// Broker settings that can be changed at run time, without the defaults of topic settings.
#[derive(Clone, Debug, PartialEq)]
pub struct DynamicConfig {
    /// `max.connections*`.
    pub connections: ConnectionLimits,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_dir: usize,
    /// `log.cleaner.*`.
    pub cleaner: CleanerConfig,
}

/// How logs are compacted; a part of [`DynamicConfig`].
#[derive(Clone, Debug, PartialEq)]
pub struct CleanerConfig {
    /// `log.cleaner.backoff.ms`.
    pub backoff: Duration,
    /// `log.cleaner.dedupe.buffer.size`.
    pub dedupe_buffer_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`.
    pub load_factor: f64,
    /// `log.cleaner.io.buffer.size`.
    pub io_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`, reads and writes together.
    pub bytes_per_second: f64,
}

impl DynamicConfig {
    /// The effective values on this broker. An invalid stored value counts as unset, so that a broker always starts.
    pub fn resolve(config: &BrokerConfig, image: &MetadataImage) -> DynamicConfig {
        let layers = &layers(config, image, &Resource::Broker(BrokerId(config.node_id)));
        DynamicConfig {
            connections: ConnectionLimits {
                max: layers.get(broker::MAX_CONNECTIONS),
                creation_rate_max: layers.get(broker::MAX_CONNECTION_CREATION_RATE),
                creation_rate_max_per_ip: layers.get(broker::OTTLA_CONNECTION_CREATION_RATE_PER_IP_MAX),
                max_per_ip: layers.get(broker::MAX_CONNECTIONS_PER_IP),
                max_per_ip_overrides: layers.get(broker::MAX_CONNECTIONS_PER_IP_OVERRIDES),
                listeners: listener_limits(layers),
            },
            producer_id_expiration: layers.get(broker::PRODUCER_ID_EXPIRATION_MS),
            recovery_threads_per_dir: layers.get(broker::NUM_RECOVERY_THREADS_PER_DATA_DIR),
            cleaner: CleanerConfig {
                backoff: layers.get(broker::LOG_CLEANER_BACKOFF_MS),
                dedupe_buffer_bytes: config.cleaner_table_bytes_max(layers),
                load_factor: layers.get(broker::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
                io_buffer_bytes: layers.get(broker::LOG_CLEANER_IO_BUFFER_SIZE).min(CLEANER_BUFFER_BYTES_MAX),
                bytes_per_second: layers.get(broker::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
            },
        }
    }
}

/// How clients' reads from the bucket are limited.
#[derive(Clone, Copy, Debug)]
pub struct RemoteReadLimits {
    /// `remote.fetch.max.wait.ms`.
    pub fetch_wait: Duration,
    /// `remote.list.offsets.request.timeout.ms`.
    pub lookup_wait: Duration,
    /// `remote.log.manager.fetch.max.bytes.per.second`; `None` is no limit.
    pub bytes_per_second: Option<u64>,
}

impl RemoteReadLimits {
    /// The effective values on this broker.
    pub fn resolve(config: &BrokerConfig, image: &MetadataImage) -> Self {
        let layers = &layers(config, image, &Resource::Broker(BrokerId(config.node_id)));
        let wait_max = Duration::from_millis(i32::MAX as u64);
        Self {
            fetch_wait: layers.get(broker::REMOTE_FETCH_MAX_WAIT_MS),
            lookup_wait: layers.get(broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS).min(wait_max),
            bytes_per_second: layers.get(broker::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND).per_second,
        }
    }
}

/// Limit of connections on one listener.
const LISTENER_MAX: &str = broker::MAX_CONNECTIONS.name;
/// Limit of new connections per second on one listener.
const LISTENER_RATE: &str = broker::MAX_CONNECTION_CREATION_RATE.name;

/// Limits of single listeners, by name, whether or not they are open.
fn listener_limits(layers: &Layers<'_>) -> BTreeMap<String, ListenerLimits> {
    let set = [layers.broker, layers.cluster, layers.fixed].into_iter().flat_map(BTreeMap::keys);
    let names = set.filter_map(|set| {
        let own = set.strip_prefix("listener.name.")?;
        [LISTENER_MAX, LISTENER_RATE].into_iter().find_map(|key| own.strip_suffix(key)?.strip_suffix('.'))
    });
    let limits = |name: &str| {
        let own = |key| layers.listener_value(&scoped(name, key))?.trim().parse::<u32>().ok();
        let total_max = own(LISTENER_MAX).and_then(|max| usize::try_from(max).ok());
        ListenerLimits { total_max, creation_rate_max: own(LISTENER_RATE) }
    };
    names.map(|name| (name.to_uppercase(), limits(name))).collect()
}

/// The layers of settings of a resource, from which the registry resolves and describes values.
pub fn layers<'a>(config: &'a BrokerConfig, image: &'a MetadataImage, resource: &Resource) -> Layers<'a> {
    image.layers(resource, BrokerId(config.node_id), &config.fixed)
}

/// Bytes per second that all moves between log directories may copy.
pub fn directory_move_rate(config: &BrokerConfig, image: &MetadataImage) -> f64 {
    let layers = layers(config, image, &Resource::Broker(BrokerId(config.node_id)));
    layers.get(broker::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND) as f64
}

/// Bytes per second that all uploads to the bucket may copy.
pub fn upload_rate(config: &BrokerConfig, image: &MetadataImage) -> f64 {
    let layers = layers(config, image, &Resource::Broker(BrokerId(config.node_id)));
    layers.get(broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND) as f64
}

/// The metadata as this broker sees it.
pub fn view<'a>(config: &'a BrokerConfig, image: &'a MetadataImage) -> BrokerView<'a> {
    BrokerView { me: BrokerId(config.node_id), fixed: &config.fixed, image }
}

/// The configuration of a topic on this broker.
pub fn topic(config: &BrokerConfig, image: &MetadataImage, topic: &str) -> TopicConfig {
    topic_config(view(config, image), topic)
}

/// Warns of the settings without effect that this broker has got at run time since `before`, by whichever request and node.
pub fn warn_of_ignored(me: BrokerId, before: &MetadataImage, image: &MetadataImage) {
    for resource in [Resource::Brokers, Resource::Broker(me)] {
        let earlier = before.config(&resource);
        for (name, _) in
            image.config(&resource).iter().filter(|(name, value)| earlier.get(*name) != Some(value))
        {
            if let Some(why) =
                broker_key(name).or_else(|| listener_key(name)).and_then(|key| key.why_ignored())
            {
                tracing::warn!(name, why, "accepted a setting that has no effect");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::config::describe::Describer;
    use ottla_cluster::config::{CleanupPolicy, ConfigEntry, DescribeOptions, Durability};
    use ottla_cluster::image::MetadataDelta;
    use ottla_drivers::reconcile::{INDEX_INTERVAL_BYTES_MAX, log_config};
    use ottla_protocol::generated::records::metadata::ConfigRecord;
    use ottla_storage::log::LogConfig;

    use super::*;
    use crate::config::StaticSettings;

    fn config(overrides: &[&str]) -> BrokerConfig {
        let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
        BrokerConfig::from_settings(StaticSettings::gather(None, [], &overrides).unwrap()).unwrap()
    }

    fn image(set: &[(Resource, &str, &str)]) -> MetadataImage {
        let mut image = MetadataImage::default();
        for (resource, name, value) in set {
            let (resource_type, resource_name) = resource.to_wire();
            let record = ConfigRecord {
                resource_type,
                resource_name: resource_name.into(),
                name: (*name).into(),
                value: Some((*value).into()),
                ..ConfigRecord::default()
            };
            image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
        }
        image
    }

    const OWN: Resource = Resource::Broker(BrokerId(1));
    const OTHER: Resource = Resource::Broker(BrokerId(2));

    fn topic_t() -> Resource {
        Resource::Topic("t".to_owned())
    }

    #[test]
    fn a_topic_has_its_own_values_over_dynamic_over_static_ones() {
        let config =
            config(&["log.retention.hours=2", "log.segment.bytes=2097152", "message.max.bytes=1000"]);
        let image = image(&[
            (topic_t(), "max.message.bytes", "3000"),
            (topic_t(), "ottla.durability", "replicated"),
            (topic_t(), "index.interval.bytes", "2147483647"),
            (OWN, "message.max.bytes", "2000"),
            (OTHER, "log.segment.bytes", "9999999"),
            (Resource::Brokers, "log.cleanup.policy", "compact"),
        ]);
        let own = topic(&config, &image, "t");
        assert_eq!((own.max_message_bytes, own.durability), (3000, Durability::Replicated));
        let log = log_config(&own);
        assert_eq!((log.retention_ms, log.retention_bytes, log.segment_bytes), (7_200_000, -1, 2_097_152));
        assert!(log.compact_enabled && !log.delete_enabled);
        assert_eq!(log.index_interval_bytes, INDEX_INTERVAL_BYTES_MAX);
        assert_eq!(topic(&config, &image, "other").max_message_bytes, 2000);
    }

    #[test]
    fn what_groups_commit_is_compacted_whoever_made_the_topic() {
        let offsets = "__consumer_offsets";
        let image = image(&[(Resource::Topic(offsets.to_owned()), "ottla.durability", "replicated")]);
        let (config, other) =
            (config(&["log.cleanup.policy=delete"]), CleanupPolicy { delete: true, compact: false });
        assert_eq!(topic(&config, &image, "mine").cleanup_policy, other);
        let resolved = topic(&config, &image, offsets);
        assert_eq!(resolved.cleanup_policy, CleanupPolicy { delete: false, compact: true });
        assert_eq!(resolved.durability, Durability::Durable);
    }

    #[test]
    fn the_defaults_of_a_log_are_kafkas() {
        let defaults = log_config(&topic(&config(&[]), &MetadataImage::default(), "t"));
        let log = LogConfig::default();
        assert_eq!(defaults, LogConfig { local_retention_ms: log.retention_ms, ..log });
    }

    #[test]
    fn broker_values_change_at_run_time_and_nonsense_counts_as_unset() {
        let config = config(&["max.connections=10", "max.connections.per.ip.overrides=10.0.0.1:7"]);
        let before = DynamicConfig::resolve(&config, &MetadataImage::default());
        assert_eq!((before.connections.max, before.connections.max_per_ip), (10, 2_147_483_647));
        assert_eq!(before.connections.max_per_ip_overrides, BTreeMap::from([("10.0.0.1".to_owned(), 7)]));
        assert_eq!(before.producer_id_expiration, Duration::from_secs(86_400));
        let image = image(&[
            (Resource::Brokers, "max.connections", "20"),
            (OWN, "max.connections.per.ip", "many"),
            (OWN, "max.connections.per.ip.overrides", "[::1]:3,localhost:4"),
            (OWN, "producer.id.expiration.ms", "5"),
            (Resource::Brokers, "num.recovery.threads.per.data.dir", "7"),
        ]);
        let after = DynamicConfig::resolve(&config, &image);
        assert_eq!((after.connections.max, after.connections.max_per_ip), (20, 2_147_483_647));
        let overrides = BTreeMap::from([("::1".to_owned(), 3), ("localhost".to_owned(), 4)]);
        assert_eq!(after.connections.max_per_ip_overrides, overrides);
        assert_eq!(after.producer_id_expiration, Duration::from_millis(5));
        assert_eq!((before.recovery_threads_per_dir, after.recovery_threads_per_dir), (2, 7));
    }

    #[test]
    fn a_listener_has_its_own_limits_from_the_file_and_at_run_time() {
        let key = "listener.name.plaintext.max.connections";
        let config = config(&[&format!("{key}=10"), "listener.name.other.max.connections=3"]);
        let limits = |set: &[(Resource, &str, &str)]| {
            let mut listeners = DynamicConfig::resolve(&config, &image(set)).connections.listeners;
            listeners.remove("PLAINTEXT").unwrap()
        };
        assert_eq!(limits(&[]), ListenerLimits { total_max: Some(10), creation_rate_max: None });
        assert_eq!(limits(&[(Resource::Brokers, key, "20")]).total_max, Some(20));
        assert_eq!(limits(&[(Resource::Brokers, key, "20"), (OWN, key, "30")]).total_max, Some(30));
        let rate = "listener.name.plaintext.max.connection.creation.rate";
        assert_eq!(limits(&[(OWN, rate, "5")]).creation_rate_max, Some(5));
    }

    #[test]
    fn the_cleaners_table_fits_the_memory_limit_unless_its_size_is_set() {
        let table_mib = |config: BrokerConfig, image: MetadataImage| {
            DynamicConfig::resolve(&config.fitted_to(256 << 20), &image).cleaner.dedupe_buffer_bytes >> 20
        };
        let (key, bytes) = ("log.cleaner.dedupe.buffer.size", "134217728");
        assert_eq!(table_mib(config(&[]), image(&[])), 16);
        assert_eq!(table_mib(config(&[&format!("{key}={bytes}")]), image(&[])), 128);
        assert_eq!(table_mib(config(&[]), image(&[(Resource::Brokers, key, bytes)])), 128);
    }

    fn shown(entries: &[ConfigEntry], name: &str) -> String {
        let entry = entries.iter().find(|entry| entry.name == name).expect("the key is described");
        let synonyms = entry.synonyms.iter().map(|synonym| {
            format!(
                "{}={}/{}",
                synonym.name,
                synonym.value.as_deref().unwrap_or("null"),
                synonym.source.code()
            )
        });
        let value = entry.value.as_deref().unwrap_or("null");
        format!(
            "{value}/{} read_only={} {}",
            entry.source.code(),
            entry.read_only,
            synonyms.collect::<Vec<_>>().join(" ")
        )
    }

    #[test]
    fn described_values_tell_where_they_come_from() {
        let config = config(&["message.max.bytes=1000", "num.partitions=3"]);
        let image = image(&[
            (topic_t(), "max.message.bytes", "3000"),
            (OWN, "message.max.bytes", "2000"),
            (Resource::Brokers, "message.max.bytes", "1500"),
        ]);
        let options = DescribeOptions { synonyms: true, documentation: false };
        let describer =
            Describer { node: BrokerId(1), image: &image, fixed: &config.fixed, loggers: BTreeMap::new };
        let entries = |resource: &Resource, names| {
            let (kind, name) = resource.to_wire();
            describer.entries(kind, &name, names, options).unwrap()
        };
        let all = "message.max.bytes=2000/2 message.max.bytes=1500/3 message.max.bytes=1000/4 message.max.bytes=1048588/5";
        assert_eq!(
            shown(&layers(&config, &image, &topic_t()).describe_topic(None, options), "max.message.bytes"),
            format!("3000/1 read_only=false max.message.bytes=3000/1 {all}")
        );
        let own = entries(&OWN, None);
        assert_eq!(shown(&own, "message.max.bytes"), format!("2000/2 read_only=false {all}"));
        assert_eq!(shown(&own, "num.partitions"), "3/4 read_only=true num.partitions=3/4 num.partitions=1/5");
        let names = ["num.partitions".to_owned(), "nonsense".to_owned()];
        let one = entries(&OWN, Some(&names));
        assert_eq!(one.len(), 1);
        let cluster = entries(&Resource::Brokers, None);
        let cluster: Vec<_> = cluster.iter().map(|entry| (&*entry.name, entry.value.as_deref())).collect();
        assert_eq!(cluster, [("message.max.bytes", Some("1500")), ("min.insync.replicas", Some("1"))]);
        let other = describer.entries(4, "2", None, options).unwrap_err();
        assert_eq!(other.1, "Unexpected broker id, expected 1 or empty string, but received 2");
    }
}
