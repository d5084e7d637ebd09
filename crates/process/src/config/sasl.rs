//! Logins on listeners: `sasl.enabled.mechanisms` and `sasl.jaas.config`. Both can be set for one listener with the prefix
//! `listener.name.NAME.`, the latter also for one mechanism.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_cluster::config::keys::broker::{
    self, CONNECTIONS_MAX_REAUTH_MS, SASL_ENABLED_MECHANISMS, SASL_JAAS_CONFIG,
    SASL_MECHANISM_CONTROLLER_PROTOCOL, SASL_MECHANISM_INTER_BROKER_PROTOCOL,
};
use ottla_cluster::config::{Key, Value};
use ottla_protocol::sasl::{OAUTHBEARER, SaslLogin, SaslMechanism};
use ottla_protocol::settings::jaas;

use super::error::ConfigError;
use super::kerberos::{self, KerberosConfig};
use super::listeners::Listener;
use super::oauth::{self, OAuthConfig};
use super::reader::{Reader, scoped};

/// A mechanism that a listener can offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// PLAIN or SCRAM.
    Password(SaslMechanism),
    /// A token of an identity provider.
    OAuthBearer,
    /// A Kerberos ticket.
    Gssapi,
}

impl Mechanism {
    /// The mechanism of the users in the configuration, which include the nodes.
    pub const PLAIN: Self = Self::Password(SaslMechanism::Plain);

    /// Its name in SaslHandshake.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Password(mechanism) => mechanism.name(),
            Self::OAuthBearer => OAUTHBEARER,
            Self::Gssapi => ottla_protocol::sasl::GSSAPI,
        }
    }

    fn all() -> impl Iterator<Item = Self> {
        SaslMechanism::ALL.into_iter().map(Self::Password).chain([Self::OAuthBearer, Self::Gssapi])
    }
}

/// Logins on the listeners that require them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslConfig {
    /// By listener; empty if all are open.
    pub listeners: BTreeMap<String, SaslListener>,
    /// The login of brokers at each other; `None` if their listener is open, or if this broker has to stay alone.
    pub inter_broker: Option<SaslLogin>,
    /// `sasl.server.max.receive.size`.
    pub receive_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

/// How clients log in on a listener.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SaslListener {
    /// The offered mechanisms, in the order of the configuration.
    pub mechanisms: Vec<Mechanism>,
    /// Passwords of the users who may log in by PLAIN.
    pub plain_users: BTreeMap<String, String>,
    /// `connections.max.reauth.ms`: time within which clients have to log in again. Contains only mechanisms with such a limit.
    pub lifetimes: BTreeMap<Mechanism, Duration>,
    /// The tokens that are accepted, if OAUTHBEARER is offered.
    pub oauth: Option<OAuthConfig>,
    /// The tickets that are accepted, if GSSAPI is offered.
    pub kerberos: Option<KerberosConfig>,
}

impl SaslListener {
    /// Whether it has no mechanism that the console and the schema registry can use.
    #[must_use]
    pub fn is_kerberos_only(&self) -> bool {
        self.mechanisms == [Mechanism::Gssapi]
    }
}

impl fmt::Debug for SaslListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let users: Vec<_> = self.plain_users.keys().collect();
        f.debug_struct("SaslListener")
            .field("mechanisms", &self.mechanisms)
            .field("plain_users", &users)
            .field("lifetimes", &self.lifetimes)
            .field("oauth", &self.oauth)
            .field("kerberos", &self.kerberos)
            .finish()
    }
}

/// Reads how clients log in, and how brokers do on the listener `inter_broker`.
///
/// # Errors
/// An unsupported mechanism, PLAIN without users, OAUTHBEARER without keys, GSSAPI without a keytab, or brokers without a login of their
/// own. Never contains a password.
pub fn read(
    r: &Reader<'_>,
    listeners: &[Listener],
    inter_broker: Option<&str>,
) -> Result<SaslConfig, ConfigError> {
    let mut config = SaslConfig {
        receive_bytes_max: r.get(broker::SASL_SERVER_MAX_RECEIVE_SIZE),
        failure_delay: r.get(broker::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
        ..SaslConfig::default()
    };
    for listener in listeners.iter().filter(|listener| listener.protocol.has_logins()) {
        let mechanisms = mechanisms(r, &listener.name)?;
        let mut plain_users = BTreeMap::new();
        if mechanisms.contains(&Mechanism::PLAIN) {
            plain_users = self::plain_users(r, &listener.name)?;
            if plain_users.is_empty() {
                let key = jaas_key(&listener.name, Mechanism::PLAIN);
                let advice = "name them: org.apache.kafka.common.security.plain.PlainLoginModule required user_NAME=\"PASSWORD\";";
                return Err(r.bad(&key, "PLAIN is enabled, but there are no users", advice));
            }
        }
        if Some(listener.name.as_str()) == inter_broker {
            config.inter_broker = Some(inter_broker_login(r, &listener.name, &mechanisms)?);
        }
        let lifetimes = lifetimes(r, &listener.name, &mechanisms)?;
        let oauth = mechanisms.contains(&Mechanism::OAuthBearer).then(|| oauth::read(r, &listener.name));
        let kerberos = mechanisms.contains(&Mechanism::Gssapi).then(|| kerberos::read(r, &listener.name));
        let (oauth, kerberos) = (oauth.transpose()?, kerberos.transpose()?);
        let asks = SaslListener { mechanisms, plain_users, lifetimes, oauth, kerberos };
        config.listeners.insert(listener.name.clone(), asks);
    }
    Ok(config)
}

/// A value for the mechanism on the listener takes precedence over one for the listener, and that over one for all listeners.
pub(super) fn for_mechanism<T: Value>(
    r: &Reader<'_>,
    listener: &str,
    mechanism: Mechanism,
    key: Key<T>,
) -> Result<T, ConfigError> {
    let of_listener = r.for_listener(listener, key)?;
    let of_mechanism = r.for_listener(&format!("{listener}.{}", mechanism.name()), key)?;
    Ok(of_mechanism.or(of_listener).unwrap_or_else(|| r.get(key)))
}

/// Reads the lifetimes of logins.
fn lifetimes(
    r: &Reader<'_>,
    listener: &str,
    mechanisms: &[Mechanism],
) -> Result<BTreeMap<Mechanism, Duration>, ConfigError> {
    let mut lifetimes = BTreeMap::new();
    for mechanism in mechanisms {
        let lifetime = for_mechanism(r, listener, *mechanism, CONNECTIONS_MAX_REAUTH_MS)?;
        if !lifetime.is_zero() {
            lifetimes.insert(*mechanism, lifetime);
        }
    }
    Ok(lifetimes)
}

fn mechanisms(r: &Reader<'_>, listener: &str) -> Result<Vec<Mechanism>, ConfigError> {
    let own = scoped(listener, SASL_ENABLED_MECHANISMS.name);
    let key = if r.is_set(&own) { own.as_str() } else { SASL_ENABLED_MECHANISMS.name };
    let names =
        r.for_listener(listener, SASL_ENABLED_MECHANISMS)?.unwrap_or_else(|| r.get(SASL_ENABLED_MECHANISMS));
    let mut mechanisms = Vec::new();
    for name in names {
        let served = Mechanism::all().map(Mechanism::name).collect::<Vec<_>>().join(", ");
        let mechanism = Mechanism::all()
            .find(|known| known.name() == name)
            .ok_or_else(|| r.bad(key, format!("{name} is not supported"), format!("choose from {served}")))?;
        if !mechanisms.contains(&mechanism) {
            mechanisms.push(mechanism);
        }
    }
    if mechanisms.is_empty() {
        return Err(r.bad(key, "a listener with SASL needs a mechanism", "write for example SCRAM-SHA-512"));
    }
    Ok(mechanisms)
}

pub(super) fn jaas_key(listener: &str, mechanism: Mechanism) -> String {
    scoped(listener, &format!("{}.{SASL_JAAS_CONFIG}", mechanism.name().to_lowercase()))
}

/// The options in the listener's login configuration for a mechanism; empty if it is not set.
pub(super) fn login_options(
    r: &Reader<'_>,
    listener: &str,
    mechanism: Mechanism,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let key = jaas_key(listener, mechanism);
    let Some(setting) = r.settings().get(&key) else { return Ok(BTreeMap::new()) };
    jaas::options(&setting.value)
        .map_err(|why| r.bad(&key, why, "write MODULE required username=\"NAME\" password=\"PASSWORD\";"))
}

/// Passwords of the PLAIN users in the listener's login configuration.
pub(super) fn plain_users(r: &Reader<'_>, listener: &str) -> Result<BTreeMap<String, String>, ConfigError> {
    let options = login_options(r, listener, Mechanism::PLAIN)?;
    let user = |(key, value): (String, String)| Some((key.strip_prefix("user_")?.to_owned(), value));
    Ok(options.into_iter().filter_map(user).collect())
}

/// The login of brokers at each other. It is always by PLAIN, since users who may change users in the metadata must not be able to become
/// brokers.
fn inter_broker_login(
    r: &Reader<'_>,
    listener: &str,
    enabled: &[Mechanism],
) -> Result<SaslLogin, ConfigError> {
    let mechanism = Mechanism::PLAIN;
    if r.get(SASL_MECHANISM_INTER_BROKER_PROTOCOL) != mechanism.name() || !enabled.contains(&mechanism) {
        let advice = format!(
            "write PLAIN, and add it to {SASL_ENABLED_MECHANISMS}; or name a listener without logins in inter.broker.listener.name, preferably one with \
             SSL"
        );
        return Err(r.bad(
            SASL_MECHANISM_INTER_BROKER_PROTOCOL.name,
            format!("brokers log in to each other by PLAIN on {listener}"),
            advice,
        ));
    }
    own_login(r, listener)?.ok_or_else(|| {
        let advice = "add username=\"NAME\" password=\"PASSWORD\", or name an open listener in inter.broker.listener.name";
        let reason = "there is no user with which brokers log in to each other";
        r.bad(&jaas_key(listener, mechanism), reason, advice)
    })
}

/// `username` and `password` in the listener's login configuration for PLAIN, if both are there.
fn own_login(r: &Reader<'_>, listener: &str) -> Result<Option<SaslLogin>, ConfigError> {
    let mut options = login_options(r, listener, Mechanism::PLAIN)?;
    let own = options.remove("username").zip(options.remove("password"));
    Ok(own.map(|(user, password)| SaslLogin::plain(user, password)))
}

/// The login of nodes at coordinators, which is always by PLAIN.
pub(super) fn node_login(r: &Reader<'_>, listener: &str) -> Result<SaslLogin, ConfigError> {
    let mechanism = Mechanism::PLAIN;
    if r.get(SASL_MECHANISM_CONTROLLER_PROTOCOL) != mechanism.name() {
        let reason = format!("nodes log in by PLAIN on {listener}");
        return Err(r.bad(SASL_MECHANISM_CONTROLLER_PROTOCOL.name, reason, "write PLAIN"));
    }
    own_login(r, listener)?.ok_or_else(|| {
        let advice = "write org.apache.kafka.common.security.plain.PlainLoginModule required username=\"NAME\" password=\"PASSWORD\";";
        let reason = "there is no user with which nodes log in to coordinators";
        r.bad(&jaas_key(listener, mechanism), reason, advice)
    })
}
