//! The broker's configuration: `server.properties`, `KAFKA_*` environment variables and `--override`, merged under Kafka's names and
//! converted to typed values. Types, defaults and validators are those of the registry in `ottla_cluster::config`.

pub mod console;
pub mod create_topics;
pub mod effective;
pub mod first_users;
pub mod groups;
mod memory;
pub mod quotas;
pub mod registry;
pub mod relay;
pub mod replication;
pub mod tiering;
pub mod transactions;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use console::ConsoleConfig;
use first_users::FirstUser;
use groups::GroupsConfig;
use ottla_cluster::acl::{Authorizer, Principal};
use ottla_cluster::config::ConfigMap;
use ottla_cluster::config::keys::broker;
use ottla_cluster::timeouts::METADATA_AGE_MAX;
use ottla_coordinator::SnapshotLimits;
pub use ottla_process::config::{
    AdvertisedListener, ConfigError, HttpListener, Listener, LogFormat, NodesConfig, QuorumConfig, Reader,
    Roles, SaslConfig, SecurityProtocol, Source, StaticSettings, TlsConfig,
};
use ottla_process::config::{
    authorizer, http_listener, listeners, log_dirs, log_format, metadata_log_dir, node_id, nodes, quorum,
    sasl, tls,
};
use ottla_protocol::generated::create_topics::CreatableTopic;
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::ListenerLimits;
use quotas::QuotasConfig;
use registry::RegistryConfig;
use replication::ReplicationConfig;
use tiering::TieringConfig;
use transactions::TransactionsConfig;

use crate::limits::{PERIOD_MIN, QUEUED_REQUEST_BYTES_MAX};

/// Limit of the memory for requests if `queued.max.request.bytes` is not set.
pub(crate) const QUEUED_REQUEST_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;

/// The validated configuration that is fixed from start to stop. Settings that can be changed while the broker runs are in [`effective`].
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `node.id`, or `broker.id`.
    pub node_id: i32,
    /// `process.roles`; always a broker.
    pub roles: Roles,
    /// `controller.quorum.*`.
    pub quorum: QuorumConfig,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Listeners for clients, at least one. Controller listeners are not included.
    pub listeners: Vec<Listener>,
    /// Addresses for clients. A listener without one is not advertised.
    pub advertised_listeners: Vec<AdvertisedListener>,
    /// `inter.broker.listener.name`: the listener on which brokers reach each other.
    pub inter_broker_listener: String,
    /// Listeners for coordinators and brokers; empty without the role controller, or if this node is the whole quorum.
    pub controller_listeners: Vec<Listener>,
    /// Addresses of these listeners for coordinators and brokers, in the same order.
    pub advertised_controllers: Vec<AdvertisedListener>,
    /// Logins of clients, and of brokers at each other.
    pub sasl: SaslConfig,
    /// TLS on the listeners, between brokers, and to coordinators.
    pub tls: TlsConfig,
    /// How nodes prove to coordinators that they are nodes.
    pub nodes: NodesConfig,
    /// The access rules; `None` if everybody may do everything.
    pub authorizer: Option<Authorizer>,
    /// `ottla.metrics.principals`
    pub metrics_principals: BTreeSet<Principal>,
    /// `ottla.first.users`
    pub first_users: Vec<FirstUser>,
    /// `ottla.create.topics`
    pub create_topics: Vec<CreatableTopic>,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms` on this broker. The controller's value decides.
    pub session_timeout: Duration,
    /// How long the metadata may be unconfirmed before new connections are restricted. This is not a setting; tests lower it.
    pub metadata_age_max: Duration,
    /// `controlled.shutdown.enable`.
    pub controlled_shutdown_enable: bool,
    /// `log.dirs`, or `log.dir`: at least one, each once.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, by default the first of `log_dirs`.
    pub metadata_log_dir: PathBuf,
    /// When the embedded coordinator writes snapshots. This is not a setting; tests lower the limits.
    pub metadata_snapshots: SnapshotLimits,
    /// `auto.create.topics.enable`.
    pub auto_create_topics_enable: bool,
    /// `ottla.audit.topic.enable`.
    pub audit_topic_enable: bool,
    /// `ottla.faults.enable`.
    pub faults_enable: bool,
    /// `socket.*`.
    pub socket: SocketConfig,
    /// `connections.max.idle.ms`; `None` (negative) for no limit.
    pub connections_idle_max: Option<Duration>,
    /// `queued.max.request.bytes`.
    pub queued_max_request_bytes: u64,
    /// How much of their defaults the budgets have that are not set; see [`BrokerConfig::fitted_to`].
    pub budgets_percent: usize,
    /// `fetch.max.bytes`.
    pub fetch_max_bytes: u32,
    /// `max.incremental.fetch.session.cache.slots`.
    pub max_incremental_fetch_session_cache_slots: usize,
    /// `group.share.max.share.sessions`.
    pub share_sessions_max: usize,
    /// `ottla.partitions.max`, which coordinators enforce.
    pub partitions_max: usize,
    /// `max.request.partition.size.limit`.
    pub max_request_partition_size_limit: usize,
    /// `log.retention.check.interval.ms`.
    pub log_retention_check_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub log_flush_offset_checkpoint_interval: Duration,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_id_expiration_check_interval: Duration,
    /// `ottla.history.bytes.max`.
    pub history_bytes_max: usize,
    /// `ottla.scrub.interval.ms`; zero for never.
    pub scrub_interval: Duration,
    /// `log.cleaner.enable`.
    pub log_cleaner_enable: bool,
    /// `replica.*`.
    pub replication: ReplicationConfig,
    pub quotas: QuotasConfig,
    pub tiering: TieringConfig,
    pub relay: relay::RelayConfig,
    /// `group.*` and `offsets.*`.
    pub groups: GroupsConfig,
    /// `transaction*`.
    pub transactions: TransactionsConfig,
    /// `share.coordinator.load.buffer.size`.
    pub share_state_load_buffer_bytes: usize,
    /// `ottla.http.listener`.
    pub http_listener: HttpListener,
    pub console: ConsoleConfig,
    pub registry: RegistryConfig,
    /// `ottla.log.format`.
    pub log_format: LogFormat,
    /// All settings that were given, by key, with their sources; without defaults.
    pub settings: Arc<StaticSettings>,
    /// The same settings without sources, for the registry's layers: `Layers::fixed`.
    pub fixed: Arc<ConfigMap>,
}

/// `socket.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketConfig {
    /// `socket.send.buffer.bytes`; `None` (-1) for the system's default.
    pub send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` (-1) for the system's default.
    pub receive_buffer_bytes: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub listen_backlog_size: u32,
    /// `socket.request.max.bytes`.
    pub request_max_bytes: u32,
}

/// `max.connections*`; a part of [`effective::DynamicConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// `max.connections`, over all listeners.
    pub max: usize,
    /// `max.connection.creation.rate`, per second.
    pub creation_rate_max: usize,
    /// `ottla.connection.creation.rate.per.ip.max`, per second.
    pub creation_rate_max_per_ip: usize,
    /// `max.connections.per.ip`.
    pub max_per_ip: usize,
    /// `max.connections.per.ip.overrides`, by address or host name.
    pub max_per_ip_overrides: BTreeMap<String, usize>,
    /// `listener.name.NAME.max.connections` and `listener.name.NAME.max.connection.creation.rate`, by the listener's name.
    pub listeners: BTreeMap<String, ListenerLimits>,
}

impl BrokerConfig {
    /// Validates each setting by the registry, then all of them together.
    ///
    /// # Errors
    /// The first invalid value, with its source and a remedy.
    pub fn from_settings(settings: StaticSettings) -> Result<BrokerConfig, ConfigError> {
        let r = Reader::new(&settings)?;
        let node_id = node_id(&r)?;
        let roles = roles(&r)?;
        let quorum = quorum::read(&r, node_id, roles)?;
        let listeners = listeners::read(&r, roles)?;
        quorum::check_listeners(&r, roles, &quorum, &listeners)?;
        check_listener_limits(&r, &listeners.clients)?;
        let log_dirs = log_dirs(&r)?;
        let socket = socket(&r);
        let sasl = match sasl::read(&r, &listeners.clients, Some(&listeners.inter_broker)) {
            // A broker needs no login for itself. Whether others have joined it is checked when it has the metadata.
            Err(_) if quorum::is_founded_alone(&r, &listeners) => sasl::read(&r, &listeners.clients, None)?,
            read => read?,
        };
        let tls = tls::read(&r, &listeners)?;
        let console = console::read(&r, &listeners.clients, &tls, &sasl)?;
        let nodes = nodes::read(&r, &listeners)?;
        nodes::check_controller_protocols(&settings, &ConfigMap::new(), &listeners, roles)?;
        Ok(BrokerConfig {
            node_id,
            roles,
            quorum,
            rack: r.get(broker::BROKER_RACK),
            authorizer: authorizer::read(&r)?,
            metrics_principals: authorizer::principals(&r, broker::OTTLA_METRICS_PRINCIPALS)?,
            first_users: first_users::read(&r)?,
            create_topics: create_topics::read(&r)?,
            sasl,
            console,
            registry: registry::read(&r, &listeners, &tls)?,
            tls,
            nodes,
            listeners: listeners.clients,
            advertised_listeners: listeners.advertised,
            inter_broker_listener: listeners.inter_broker,
            controller_listeners: listeners.controllers,
            advertised_controllers: listeners.advertised_controllers,
            heartbeat_interval: r.get(broker::BROKER_HEARTBEAT_INTERVAL_MS).max(PERIOD_MIN),
            session_timeout: r.get(broker::BROKER_SESSION_TIMEOUT_MS),
            // Only heartbeats confirm the metadata, and they may be configured to be rare.
            metadata_age_max: METADATA_AGE_MAX.max(3 * r.get(broker::BROKER_HEARTBEAT_INTERVAL_MS)),
            controlled_shutdown_enable: r.get(broker::CONTROLLED_SHUTDOWN_ENABLE),
            metadata_log_dir: metadata_log_dir(&r, &log_dirs)?,
            metadata_snapshots: SnapshotLimits::default(),
            log_dirs,
            auto_create_topics_enable: r.get(broker::AUTO_CREATE_TOPICS_ENABLE),
            audit_topic_enable: r.get(broker::OTTLA_AUDIT_TOPIC_ENABLE),
            faults_enable: r.get(broker::OTTLA_FAULTS_ENABLE),
            socket,
            connections_idle_max: u64::try_from(r.get(broker::CONNECTIONS_MAX_IDLE_MS))
                .ok()
                .map(Duration::from_millis),
            queued_max_request_bytes: queued_max_request_bytes(&r, socket.request_max_bytes)?,
            budgets_percent: 100,
            fetch_max_bytes: r.get(broker::FETCH_MAX_BYTES),
            max_incremental_fetch_session_cache_slots: r
                .get(broker::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
            share_sessions_max: r.get(broker::GROUP_SHARE_MAX_SHARE_SESSIONS),
            partitions_max: r.get(broker::OTTLA_PARTITIONS_MAX),
            max_request_partition_size_limit: r.get(broker::MAX_REQUEST_PARTITION_SIZE_LIMIT),
            log_retention_check_interval: r.get(broker::LOG_RETENTION_CHECK_INTERVAL_MS),
            log_flush_offset_checkpoint_interval: r.get(broker::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS),
            producer_id_expiration_check_interval: r.get(broker::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS),
            history_bytes_max: r.get(broker::OTTLA_HISTORY_BYTES_MAX),
            scrub_interval: r.get(broker::OTTLA_SCRUB_INTERVAL_MS),
            log_cleaner_enable: r.get(broker::LOG_CLEANER_ENABLE),
            replication: replication::read(&r),
            quotas: quotas::read(&r),
            tiering: tiering::read(&r)?,
            relay: relay::read(&r)?,
            groups: groups::read(&r, BrokerId(node_id)),
            transactions: transactions::read(&r),
            share_state_load_buffer_bytes: r.get(broker::SHARE_COORDINATOR_LOAD_BUFFER_SIZE),
            http_listener: http_listener(&r)?,
            log_format: log_format(&r),
            fixed: Arc::new(r.fixed()),
            settings: Arc::new(settings.clone()),
        })
    }

    /// A memory limit for clients: `least`, multiplied by how many times `queued.max.request.bytes` is its default.
    #[must_use]
    pub fn by_memory(&self, least: usize) -> usize {
        let times = self.queued_max_request_bytes / QUEUED_REQUEST_BYTES_DEFAULT;
        least.saturating_mul(usize::try_from(times).unwrap_or(usize::MAX).max(1))
    }

    /// Whether the listener between brokers requires a login, and this broker has none.
    pub fn must_stay_alone(&self) -> bool {
        self.sasl.inter_broker.is_none() && self.sasl.listeners.contains_key(&self.inter_broker_listener)
    }

    /// The users as whom brokers log in at each other: this broker's own, and those of `ottla.node.principals`. Empty if they do not log in.
    pub fn inter_broker_users(&self) -> impl Iterator<Item = &String> {
        self.sasl.inter_broker.iter().flat_map(|login| self.nodes.other_names.iter().chain([&login.user]))
    }

    /// The address of a listener for its clients; `None` if it is not advertised.
    pub fn advertised(&self, listener_name: &str) -> Option<&AdvertisedListener> {
        self.advertised_listeners.iter().find(|advertised| advertised.name == listener_name)
    }
}

fn roles(r: &Reader<'_>) -> Result<Roles, ConfigError> {
    let roles = quorum::roles(r, Roles { broker: true, controller: true })?;
    if !roles.broker {
        let advice = "run this on a node with the role broker";
        return Err(r.bad(
            broker::PROCESS_ROLES.name,
            "a node that only has the role controller has no partitions",
            advice,
        ));
    }
    Ok(roles)
}

fn socket(r: &Reader<'_>) -> SocketConfig {
    let buffer = |key| usize::try_from(r.get::<i32>(key)).ok();
    SocketConfig {
        send_buffer_bytes: buffer(broker::SOCKET_SEND_BUFFER_BYTES),
        receive_buffer_bytes: buffer(broker::SOCKET_RECEIVE_BUFFER_BYTES),
        listen_backlog_size: r.get(broker::SOCKET_LISTEN_BACKLOG_SIZE),
        request_max_bytes: r.get(broker::SOCKET_REQUEST_MAX_BYTES),
    }
}

/// Validates the limits of single listeners at the start. Later they count as unset if they are invalid, like all settings that can be
/// changed while the broker runs.
fn check_listener_limits(r: &Reader<'_>, listeners: &[Listener]) -> Result<(), ConfigError> {
    for listener in listeners {
        for key in [broker::MAX_CONNECTIONS, broker::MAX_CONNECTION_CREATION_RATE] {
            r.for_listener(&listener.name, key)?;
        }
    }
    Ok(())
}

/// As in Kafka, a positive limit must have room for the largest request, which would wait forever otherwise.
fn queued_max_request_bytes(r: &Reader<'_>, request_max_bytes: u32) -> Result<u64, ConfigError> {
    let key = broker::QUEUED_MAX_REQUEST_BYTES;
    let set = Some(r.get(key)).filter(|&bytes| bytes > 0);
    match set {
        Some(bytes) if bytes < u64::from(request_max_bytes) => Err(r.bad(
            key.name,
            format!("it is below socket.request.max.bytes ({request_max_bytes}), so that large requests would never fit"),
            "raise it or lower socket.request.max.bytes",
        )),
        Some(bytes) => Ok(bytes.min(QUEUED_REQUEST_BYTES_MAX)),
        None => Ok(QUEUED_REQUEST_BYTES_DEFAULT.max(u64::from(request_max_bytes))),
    }
}
