//! The configuration of a coordinator without a broker.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_cluster::config::ConfigMap;
use ottla_cluster::config::keys::broker;
use ottla_process::config::{
    self, AdvertisedListener, ConfigError, HttpListener, Listener, LogFormat, NodesConfig, QuorumConfig,
    Reader, Roles, StaticSettings, TlsConfig, listeners, nodes, quorum, tls,
};

/// The checked configuration, which is constant while the process runs.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// `node.id`.
    pub node_id: i32,
    /// `controller.quorum.*`.
    pub quorum: QuorumConfig,
    /// Where coordinators, brokers and administrators connect.
    pub listeners: Vec<Listener>,
    /// The addresses of the listeners for other nodes, in the same order.
    pub advertised: Vec<AdvertisedListener>,
    /// TLS on those listeners, and to other coordinators.
    pub tls: TlsConfig,
    /// How nodes authenticate each other.
    pub nodes: NodesConfig,
    /// `log.dirs`, or `log.dir`; empty when neither is set.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, by default the first of `log.dirs`.
    pub metadata_log_dir: PathBuf,
    /// `ottla.http.listener`.
    pub http_listener: HttpListener,
    /// `ottla.log.format`.
    pub log_format: LogFormat,
    /// All values that were set, by key, with their sources; defaults are not included.
    pub settings: Arc<StaticSettings>,
    /// The same values without sources, for the controller.
    pub fixed: Arc<ConfigMap>,
}

impl CoordinatorConfig {
    /// Checks every setting against the registry, then their combination.
    ///
    /// # Errors
    /// The first invalid value, with its source and advice.
    pub fn from_settings(settings: StaticSettings) -> Result<Self, ConfigError> {
        let r = Reader::new(&settings)?;
        let node_id = config::node_id(&r)?;
        let roles = quorum::roles(&r, Roles { broker: false, controller: true })?;
        if roles.broker {
            let advice = "run ottla-broker, which supports both roles";
            return Err(r.bad(
                broker::PROCESS_ROLES.name,
                "ottla-coordinator does not support the role broker",
                advice,
            ));
        }
        let quorum = quorum::read(&r, node_id, roles)?;
        let listeners = listeners::read(&r, roles)?;
        let mut log_dirs = config::log_dirs(&r)?;
        let metadata_log_dir = config::metadata_log_dir(&r, &log_dirs)?;
        if !r.is_set(broker::LOG_DIRS.name) && !r.is_set(broker::LOG_DIR.name) {
            // A coordinator does not use the default directory, so that its contents do not matter.
            log_dirs.clear();
        }
        Ok(Self {
            node_id,
            quorum,
            tls: tls::read(&r, &listeners)?,
            nodes: nodes::read(&r, &listeners)?,
            listeners: listeners.controllers,
            advertised: listeners.advertised_controllers,
            metadata_log_dir,
            log_dirs,
            http_listener: config::http_listener(&r)?,
            log_format: config::log_format(&r),
            fixed: Arc::new(r.fixed()),
            settings: Arc::new(settings.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(overrides: &[&str]) -> Result<CoordinatorConfig, String> {
        let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
        let settings = StaticSettings::gather(None, [], &overrides).map_err(|error| error.to_string())?;
        CoordinatorConfig::from_settings(settings).map_err(|error| error.to_string())
    }

    #[test]
    fn a_coordinator_serves_controller_listeners_alone() {
        let config = load(&["node.id=101", "listeners=CONTROLLER://127.0.0.1:0"]).unwrap();
        assert_eq!(config.listeners[0].to_string(), "CONTROLLER://127.0.0.1:0");
        assert_eq!(config.advertised[0].host, "127.0.0.1");
        assert_eq!((config.metadata_log_dir, config.log_dirs), (PathBuf::from("./ottla-data"), vec![]));
        let text = load(&["listeners=OTHER://127.0.0.1:0"]).unwrap_err();
        assert!(text.contains("add OTHER to controller.listener.names"), "{text}");
        let text = load(&["process.roles=broker,controller"]).unwrap_err();
        assert!(text.contains("run ottla-broker"), "{text}");
    }
}
