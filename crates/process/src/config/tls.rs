//! `ssl.*`: TLS on listeners, and for connections of this node to others. A key can be set for one listener with the prefix
//! `listener.name.NAME.`, which goes before the value for all.

use std::collections::BTreeMap;

use ottla_cluster::config::keys::broker;
use ottla_transport::tls::{ClientAuth, PrincipalRules, Store, TlsOptions};

use super::error::ConfigError;
use super::listeners::{Listener, Listeners, SecurityProtocol};
use super::reader::{Reader, scoped};

const CLIENT_AUTH: &str = broker::SSL_CLIENT_AUTH.name;
const KEY_STORE: &str = broker::SSL_KEYSTORE_LOCATION.name;
const TRUST_STORE: &str = broker::SSL_TRUSTSTORE_LOCATION.name;
const RULES: &str = broker::SSL_PRINCIPAL_MAPPING_RULES.name;

/// TLS settings of a node. Files are not read yet.
#[derive(Clone, Debug, Default)]
pub struct TlsConfig {
    /// By listener. Listeners without encryption are not in it.
    pub listeners: BTreeMap<String, ListenerTls>,
    /// For connections between brokers; `None` if their listener has no encryption.
    pub inter_broker: Option<TlsOptions>,
    /// For connections to coordinators; `None` if their listeners have no encryption.
    pub controllers: Option<TlsOptions>,
}

/// TLS of one listener.
#[derive(Clone, Debug)]
pub struct ListenerTls {
    /// Keys, trusted certificates, versions.
    pub options: TlsOptions,
    /// Rules that derive users from the names in clients' certificates; `None` if clients log in.
    pub principals: Option<PrincipalRules>,
}

/// Reads TLS of all listeners.
///
/// An unusable value, a listener without a key store, or one that requests certificates and has no trust store.
pub fn read(r: &Reader<'_>, listeners: &Listeners) -> Result<TlsConfig, ConfigError> {
    let mut config = TlsConfig::default();
    for listener in listeners.clients.iter().filter(|listener| listener.protocol.is_encrypted()) {
        let tls = listener_tls(r, listener, ClientAuth::None)?;
        if listener.name == listeners.inter_broker {
            config.inter_broker = Some(tls.options.clone());
        }
        config.listeners.insert(listener.name.clone(), tls);
    }
    for listener in listeners.controllers.iter().filter(|listener| listener.protocol.is_encrypted()) {
        // Without a login, only a certificate distinguishes nodes from other clients.
        let by_certificate = listener.protocol == SecurityProtocol::Ssl;
        let auth = if by_certificate { ClientAuth::Required } else { ClientAuth::None };
        let tls = listener_tls(r, listener, auth)?;
        if by_certificate && tls.options.client_auth != ClientAuth::Required {
            let key = key_of(r, &listener.name, CLIENT_AUTH);
            let reason =
                format!("only nodes may use {}, and they authenticate by certificates", listener.name);
            return Err(r.bad(&key, reason, "leave it out, or write required"));
        }
        config.listeners.insert(listener.name.clone(), tls);
    }
    if let Some((name, protocol)) = &listeners.to_controllers
        && protocol.is_encrypted()
    {
        config.controllers = Some(options(r, name)?);
    }
    Ok(config)
}

fn listener_tls(
    r: &Reader<'_>,
    listener: &Listener,
    default: ClientAuth,
) -> Result<ListenerTls, ConfigError> {
    let name = &listener.name;
    let mut options = options(r, name)?;
    let is_login = listener.protocol == SecurityProtocol::SaslSsl;
    // As in Kafka, clients that log in are asked for certificates only if that is set for the listener itself (KIP-684).
    let is_said = r.is_set(&scoped(name, CLIENT_AUTH)) || (!is_login && r.is_set(CLIENT_AUTH));
    if !is_said {
        options.client_auth = default;
    }
    if options.keys.is_none() {
        let reason = format!("the listener {name} uses TLS, but has no key store");
        return Err(r.bad(
            KEY_STORE,
            reason,
            "name a file with a private key and its certificates: PEM, PKCS12 or JKS",
        ));
    }
    if options.client_auth != ClientAuth::None && options.trust.is_none() {
        let reason =
            format!("the listener {name} asks for certificates, but has no trust store to verify them");
        return Err(r.bad(
            TRUST_STORE,
            reason,
            "name a file with the certificates of the authorities that sign them",
        ));
    }
    let principals = match is_login {
        true => None,
        false => {
            let rules = value(r, name, RULES).unwrap_or_default();
            let rules = PrincipalRules::parse(&rules).map_err(|error| {
                r.bad(
                    &key_of(r, name, RULES),
                    error.to_string(),
                    "see docs/secure/client-certificates.md for the form of rules",
                )
            })?;
            Some(rules)
        }
    };
    Ok(ListenerTls { options, principals })
}

/// TLS of the HTTP listener in the setting `listener`. It never asks for client certificates.
pub(super) fn of_http(r: &Reader<'_>, listener: &str) -> Result<TlsOptions, ConfigError> {
    let given = |key: &str| r.settings().get(key).map(|setting| setting.value.clone());
    let location = broker::OTTLA_HTTP_SSL_KEYSTORE_LOCATION.name;
    let has_own_keys = given(location).is_some_and(|path| !path.trim().is_empty());
    let setting = |key: &str| match key {
        _ if key == CLIENT_AUTH || key.starts_with("ssl.truststore.") => None,
        _ if has_own_keys && key.starts_with("ssl.key") => given(&format!("ottla.http.{key}")),
        _ => given(key),
    };
    let options = TlsOptions::from_keys(&setting).map_err(|bad| r.bad(bad.key, bad.reason, bad.advice))?;
    if options.keys.is_none() {
        let advice = format!("name a file with a private key and its certificates in {location}");
        return Err(r.bad(listener, "it uses TLS, but no key store is configured", advice));
    }
    Ok(options)
}

/// The trust store for connections of this name; `None` if there is none, or the settings are invalid.
#[must_use]
pub fn trust(r: &Reader<'_>, name: &str) -> Option<Store> {
    options(r, name).ok()?.trust
}

/// TLS options for connections of this name, as server and as client.
fn options(r: &Reader<'_>, name: &str) -> Result<TlsOptions, ConfigError> {
    TlsOptions::from_keys(&|key| value(r, name, key))
        .map_err(|bad| r.bad(&key_of(r, name, bad.key), bad.reason, bad.advice))
}

/// The key that is effective for the listener.
fn key_of(r: &Reader<'_>, listener: &str, key: &str) -> String {
    let own = scoped(listener, key);
    if r.is_set(&own) { own } else { key.to_owned() }
}

fn value(r: &Reader<'_>, listener: &str, key: &str) -> Option<String> {
    r.settings().get(&key_of(r, listener, key)).map(|setting| setting.value.clone())
}
