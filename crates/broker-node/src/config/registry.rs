//! The settings of the schema registry.

use std::net::SocketAddr;

use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker::{self, OTTLA_REGISTRY_LISTENER, OTTLA_REGISTRY_SECURITY_LISTENER};
use ottla_process::config::{Listeners, http_address};
use ottla_registry::Limits;
use ottla_transport::tls::ClientAuth;

use super::{ConfigError, Listener, Reader, SaslConfig, TlsConfig};

/// `ottla.registry.*`.
#[derive(Clone, Debug)]
pub struct RegistryConfig {
    pub address: Option<SocketAddr>,
    /// Whether an address that is in use is an error.
    pub is_required: bool,
    /// The listener for clients whose TLS and logins the registry has.
    pub security: Listener,
    /// The names under which browsers may come, if the registry is open and on loopback.
    pub hosts: Vec<String>,
    pub limits: Limits,
}

impl RegistryConfig {
    /// Warns if no password or token is valid at the registry. That is no error, since mechanisms can be added at run time.
    pub fn warn_of_kerberos(&self, sasl: &SaslConfig) {
        let listener = &self.security.name;
        if self.address.is_some() && sasl.listeners.get(listener).is_some_and(|it| it.is_kerberos_only()) {
            tracing::warn!(
                listener,
                "the schema registry does not support GSSAPI, the only mechanism of its listener; add another mechanism, or name another \
                 listener in ottla.registry.security.listener"
            );
        }
    }
}

pub(super) fn read(
    r: &Reader<'_>,
    listeners: &Listeners,
    tls: &TlsConfig,
) -> Result<RegistryConfig, ConfigError> {
    let given = |key: Key<Option<String>>| r.get(key).filter(|text| !text.is_empty());
    let security = match given(OTTLA_REGISTRY_SECURITY_LISTENER) {
        Some(name) => listeners.clients.iter().find(|it| it.name.eq_ignore_ascii_case(&name)),
        None => strictest(listeners, tls),
    };
    let security = security.cloned().ok_or_else(|| {
        let names: Vec<&str> = listeners.clients.iter().map(|it| it.name.as_str()).collect();
        r.bad(
            OTTLA_REGISTRY_SECURITY_LISTENER.name,
            "no listener for clients has this name",
            format!("name one of {}", names.join(", ")),
        )
    })?;
    Ok(RegistryConfig {
        address: given(OTTLA_REGISTRY_LISTENER).map(|text| address(r, &text, &security)).transpose()?,
        is_required: r.get(broker::OTTLA_REGISTRY_LISTENER_REQUIRED),
        security,
        hosts: super::console::host_names(r, broker::OTTLA_REGISTRY_HOSTS)?,
        limits: Limits {
            schemas: r.get(broker::OTTLA_REGISTRY_VERSIONS_MAX),
            subjects: r.get(broker::OTTLA_REGISTRY_SUBJECTS_MAX),
            bytes: r.get(broker::OTTLA_REGISTRY_BYTES_MAX),
        },
    })
}

/// An open listener beside one with logins is most often on a private network, which the registry need not be.
fn strictest<'a>(listeners: &'a Listeners, tls: &TlsConfig) -> Option<&'a Listener> {
    listeners.clients.iter().min_by_key(|it| {
        let auth = tls.listeners.get(&it.name).map(|tls| tls.options.client_auth);
        let is_open = !it.protocol.has_logins() && auth != Some(ClientAuth::Required);
        (is_open, !is_open && it.name == listeners.inter_broker)
    })
}

fn address(r: &Reader<'_>, text: &str, security: &Listener) -> Result<SocketAddr, ConfigError> {
    let (scheme, place) =
        text.split_once("://").map_or((None, text), |(scheme, place)| (Some(scheme), place));
    let spoken = if security.protocol.is_encrypted() { "https" } else { "http" };
    if scheme.is_some_and(|scheme| !scheme.eq_ignore_ascii_case(spoken)) {
        let reason =
            format!("the registry speaks {spoken}, since it is secured like the listener {}", security.name);
        return Err(r.bad(
            OTTLA_REGISTRY_LISTENER.name,
            reason,
            format!("write only host:port, or name another listener in {OTTLA_REGISTRY_SECURITY_LISTENER}"),
        ));
    }
    http_address(r, place).ok_or_else(|| {
        r.bad(
            OTTLA_REGISTRY_LISTENER.name,
            "not a valid address to listen on",
            "write host:port, for example 127.0.0.1:8081",
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::config::{BrokerConfig, StaticSettings};

    fn read(settings: &str) -> Result<super::RegistryConfig, String> {
        let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
        let config = StaticSettings::gather(None, [], &settings).and_then(BrokerConfig::from_settings);
        config.map(|config| config.registry).map_err(|error| error.to_string())
    }

    #[test]
    fn all_interfaces_include_ipv6() {
        for all in ["0.0.0.0:8081", "http://:8081", "[::]:8081"] {
            let address = read(&format!("ottla.registry.listener={all}")).unwrap().address;
            assert_eq!(address.unwrap().to_string(), "[::]:8081");
        }
    }

    #[test]
    fn the_registry_is_secured_like_the_listener_with_logins_unless_another_is_named() {
        let both = "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2 sasl.enabled.mechanisms=SCRAM-SHA-512";
        assert_eq!(read(both).unwrap().security.name, "SASL_PLAINTEXT");
        let named = read(&format!("{both} ottla.registry.security.listener=plaintext")).unwrap();
        assert_eq!((&*named.security.name, named.address), ("PLAINTEXT", None));
        for (settings, expected) in [
            ("ottla.registry.security.listener=SSL", "name one of PLAINTEXT"),
            ("ottla.registry.listener=https://127.0.0.1:1", "the registry speaks http,"),
            ("ottla.registry.hosts=schemas:8081", "without scheme and port"),
            ("ottla.registry.listener=8081", "write host:port"),
        ] {
            let error = read(settings).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
