//! Settings that every process has: `server.properties`, `KAFKA_*` environment variables and `--override`, merged under Kafka's names.
//! Types, defaults and validators are those of the registry in `ottla_cluster::config`.

pub mod authorizer;
mod claim_path;
pub mod env;
pub mod error;
pub mod host_name;
mod images;
mod kerberos;
mod lenient;
pub mod listeners;
pub mod nodes;
pub mod notices;
mod oauth;
pub mod providers;
pub mod quorum;
pub mod reader;
pub mod sasl;
pub mod sources;
mod spelling;
pub mod tls;
mod typed;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_sources;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker;
use ottla_transport::tls::TlsOptions;

pub use error::ConfigError;
pub use kerberos::{KerberosConfig, KerberosEnvironment};
pub use listeners::{AdvertisedListener, Listener, Listeners, SecurityProtocol, is_local_host};
pub use nodes::{NodeUsers, NodesConfig};
pub use oauth::{JwksConfig, OAuthConfig};
pub use quorum::{QuorumConfig, Roles, VOTERS_MAX, Voter, check_voter_count};
pub use reader::Reader;
pub use sasl::{Mechanism, SaslConfig, SaslListener};
pub use sources::{Setting, Source, StaticSettings};
pub use tls::{ListenerTls, TlsConfig};

/// `ottla.http.listener`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpListener {
    /// Address of `/healthz`, `/readyz` and `/metrics`; `None` if an empty value has switched it off.
    pub address: Option<SocketAddr>,
    /// Whether it was configured: then a port in use is an error, otherwise a warning.
    pub explicit: bool,
    /// `None` for plain HTTP.
    pub tls: Option<TlsOptions>,
}

/// `ottla.log.format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable lines, with colours on a terminal.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// `node.id`, or `broker.id`.
///
/// # Errors
/// Both are set, and differ.
pub fn node_id(r: &Reader<'_>) -> Result<i32, ConfigError> {
    let old = r.get(broker::BROKER_ID);
    match (r.is_set(broker::NODE_ID.name), old) {
        (false, 0..) => Ok(old),
        (true, 0..) if old != r.get(broker::NODE_ID) => {
            let reason = format!("node.id is {}", r.get(broker::NODE_ID));
            Err(r.bad(broker::BROKER_ID.name, reason, "set only node.id; broker.id is its old name"))
        }
        _ => Ok(r.get(broker::NODE_ID)),
    }
}

/// `log.dirs`, or `log.dir`: at least one, each once.
///
/// # Errors
/// There is none, or one is repeated.
pub fn log_dirs(r: &Reader<'_>) -> Result<Vec<PathBuf>, ConfigError> {
    let key = if r.is_set(broker::LOG_DIRS.name) { broker::LOG_DIRS } else { broker::LOG_DIR };
    let mut dirs: Vec<PathBuf> = Vec::new();
    for dir in r.get(key) {
        let dir = PathBuf::from(dir);
        if dirs.contains(&dir) {
            let reason = format!("{} is named twice", dir.display());
            return Err(r.bad(key.name, reason, "name each directory once"));
        }
        dirs.push(dir);
    }
    if dirs.is_empty() {
        return Err(r.bad(key.name, "no directory is named", "name one, for example /var/lib/ottla"));
    }
    Ok(dirs)
}

/// `metadata.log.dir`, by default the first of `log_dirs`.
///
/// # Errors
/// The value is empty.
pub fn metadata_log_dir(r: &Reader<'_>, log_dirs: &[PathBuf]) -> Result<PathBuf, ConfigError> {
    match r.get(broker::METADATA_LOG_DIR) {
        Some(dir) if !dir.is_empty() => Ok(PathBuf::from(dir)),
        Some(_) => Err(r.bad(
            broker::METADATA_LOG_DIR.name,
            "no directory is named",
            "name one or leave the key out",
        )),
        None => Ok(log_dirs[0].clone()),
    }
}

/// `ottla.http.listener`.
///
/// # Errors
/// It is not an address, or it needs a certificate and none is configured.
pub fn http_listener(r: &Reader<'_>) -> Result<HttpListener, ConfigError> {
    http_listener_of(r, broker::OTTLA_HTTP_LISTENER)
}

/// A setting of the form `host:port`, `https://host:port`, or empty.
///
/// # Errors
/// As [`http_listener`].
pub fn http_listener_of(r: &Reader<'_>, key: Key<String>) -> Result<HttpListener, ConfigError> {
    let text = r.get(key);
    let explicit = r.settings().get(key.name).is_some_and(|setting| setting.source != Source::Default);
    if text.is_empty() {
        return Ok(HttpListener { address: None, explicit, tls: None });
    }
    let secured = text.strip_prefix("https://");
    match http_address(r, secured.or(text.strip_prefix("http://")).unwrap_or(&text)) {
        Some(address) => {
            let tls = secured.map(|_| tls::of_http(r, key.name)).transpose()?;
            Ok(HttpListener { address: Some(address), explicit, tls })
        }
        None => Err(r.bad(
            key.name,
            "not a valid address to listen on",
            "write host:port, for example 127.0.0.1:9095 or https://0.0.0.0:9095, or leave it empty to switch the listener off",
        )),
    }
}

/// The address to listen on for `host:port`. As in `listeners`, `0.0.0.0` or no host stands for all interfaces, with IPv6.
#[must_use]
pub fn http_address(r: &Reader<'_>, text: &str) -> Option<SocketAddr> {
    let mut address = match text.strip_prefix(':').and_then(|port| port.parse::<u16>().ok()) {
        Some(port) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        None => listeners::preferred_address(text.to_socket_addrs().ok()?)?,
    };
    if address.ip() == Ipv4Addr::UNSPECIFIED && !r.settings().prefers_ipv4 {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    Some(address)
}

/// `ottla.log.format`.
#[must_use]
pub fn log_format(r: &Reader<'_>) -> LogFormat {
    match r.get(broker::OTTLA_LOG_FORMAT).as_str() {
        "json" => LogFormat::Json,
        _ => LogFormat::Human,
    }
}
