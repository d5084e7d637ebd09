//! The settings of the web console.

mod sign_on;

use std::net::IpAddr;
use std::path::PathBuf;

use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker::{self, OTTLA_CONSOLE_LISTENER, OTTLA_CONSOLE_TRUSTED_PROXIES};
use ottla_process::config::{HttpListener, http_listener_of};
use ottla_protocol::acl::Hosts;
use ottla_transport::tls::ClientAuth;

use super::{ConfigError, Listener, Reader, SaslConfig, TlsConfig};
pub use sign_on::{ConsoleUrl, OidcConfig};

/// `ottla.console.*`.
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    pub enable: bool,
    /// The named listener's place among those for clients.
    pub listener_index: Option<usize>,
    pub hosts: Vec<String>,
    pub trusted_proxies: Vec<Hosts>,
    pub read_only: bool,
    pub authorities: Option<PathBuf>,
    /// The console's own port. Without an address, `ottla.http.listener` serves it.
    pub http_listener: HttpListener,
    pub url: Option<ConsoleUrl>,
    pub oidc: Option<OidcConfig>,
}

impl ConsoleConfig {
    /// Whether the peer is a trusted proxy.
    pub fn trusts(&self, address: IpAddr) -> bool {
        let peer = Hosts::Network { address, bits: if address.is_ipv4() { 32 } else { 128 } };
        self.trusted_proxies.iter().any(|network| network.contains(peer))
    }
}

pub(super) fn read(
    r: &Reader<'_>,
    listeners: &[Listener],
    tls: &TlsConfig,
    sasl: &SaslConfig,
) -> Result<ConsoleConfig, ConfigError> {
    let given = |key: Key<Option<String>>| r.get(key).filter(|text| !text.is_empty());
    let enable = r.get(broker::OTTLA_CONSOLE_ENABLE);
    let name = given(OTTLA_CONSOLE_LISTENER).filter(|_| enable);
    let listener_index =
        name.map(|name| listener_index(r, &name.to_uppercase(), listeners, tls)).transpose()?;
    let url = sign_on::url(r)?;
    let oauth = listener_index.and_then(|index| sasl.listeners.get(&listeners[index].name)?.oauth.as_ref());
    let oidc = if enable { sign_on::oidc(r, url.as_ref(), oauth)? } else { None };
    let mut hosts = host_names(r, broker::OTTLA_CONSOLE_HOSTS)?;
    hosts.extend(url.iter().map(|url| url.host.clone()));
    let proxy = |text: &String| {
        let advice = "write for example 172.17.0.1 or 10.0.0.0/24, without host names and ports";
        let network = Hosts::parse(text).filter(|hosts| *hosts != Hosts::All);
        network.ok_or_else(|| {
            r.bad(
                OTTLA_CONSOLE_TRUSTED_PROXIES.name,
                format!("{text} is not an address or a network"),
                advice,
            )
        })
    };
    Ok(ConsoleConfig {
        enable,
        listener_index,
        http_listener: http_listener_of(r, broker::OTTLA_CONSOLE_HTTP_LISTENER)?,
        url,
        oidc,
        hosts,
        trusted_proxies: r.get(OTTLA_CONSOLE_TRUSTED_PROXIES).iter().map(proxy).collect::<Result<_, _>>()?,
        read_only: r.get(broker::OTTLA_CONSOLE_READ_ONLY),
        authorities: given(broker::OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION).map(PathBuf::from),
    })
}

pub(super) fn host_names(r: &Reader<'_>, key: Key<Vec<String>>) -> Result<Vec<String>, ConfigError> {
    let hosts = r.get(key);
    if hosts.iter().any(|host| host.contains([':', '/', '*'])) {
        let advice = "give each name in full, without scheme and port";
        return Err(r.bad(key.name, "it is not a list of host names", advice));
    }
    Ok(hosts)
}

fn listener_index(
    r: &Reader<'_>,
    name: &str,
    listeners: &[Listener],
    tls: &TlsConfig,
) -> Result<usize, ConfigError> {
    if tls.listeners.get(name).is_some_and(|tls| tls.options.client_auth == ClientAuth::Required) {
        let reason = "that listener requires a certificate, and the console has none of its visitors'";
        return Err(r.bad(
            OTTLA_CONSOLE_LISTENER.name,
            reason,
            "name a listener with logins, or use \"ottla console\"",
        ));
    }
    listeners.iter().position(|listener| listener.name == name).ok_or_else(|| {
        let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        r.bad(
            OTTLA_CONSOLE_LISTENER.name,
            "no listener for clients has this name",
            format!("name one of {}", names.join(", ")),
        )
    })
}
