//! Notices for operators about a configuration: unknown keys, keys without effect, and missing protection. They are collected first, and
//! logged when logging has started. If a configuration is refused, the unknown keys follow the error.

use std::ffi::OsString;

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{Status, listener_key, protections};
use ottla_protocol::sasl::OAUTHBEARER;
use ottla_protocol::text::printable;

use super::error::ConfigError;
use super::oauth;
use super::providers::{ALLOWED_PATHS, ALLOWLIST, PROVIDERS};
use super::reader::{registered, scoped};
use super::sources::{Source, StaticSettings};
use super::spelling::{self, Names};

/// A notice, which takes one line in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An unknown key, with the one that may have been meant.
    Unknown {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// A known key that resembles it, or the variable for that key.
        meant: Option<String>,
    },
    /// A misspelled key whose protection would be missing. No process starts with it.
    MisspelledProtection {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// The right key or variable.
        meant: String,
    },
    /// A Java class, or another plugin of Kafka, whose protection would be missing. No process starts with it.
    UnsupportedPlugin {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// What would be missing.
        missing: &'static str,
    },
    /// A key for a listener or provider that no other setting names.
    Unattached {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// The key that would have to name it.
        list: &'static str,
    },
    /// A value without its quotes or its remark, or with the home directory for `~`.
    Understood {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
    },
    /// A value with something that is probably not meant literally.
    Literal {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// What that is.
        what: &'static str,
    },
    /// A value that is taken literally, because there is data under this name.
    LiteralPath {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// The directory or file.
        path: String,
    },
    /// A value that its key does not allow, and that the default replaces.
    Invalid {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A key that promises protection which is not served.
    Unprotected {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
    },
    /// OAUTHBEARER is enabled on a controller listener.
    TokensAmongNodes {
        /// The key.
        key: String,
        /// Where it was given.
        origin: String,
    },
    /// A variable of another image that promises a protection, which no listener has.
    Idle {
        /// The variable.
        key: String,
        /// The listener that is missing.
        missing: String,
    },
    /// The default port for HTTP is that of a listener.
    HttpMoved {
        /// That listener.
        listener: String,
        /// Where HTTP is served instead.
        address: String,
    },
    /// Known keys without effect, on one line.
    NotUsed {
        /// The keys.
        keys: Vec<String>,
    },
}

impl Notice {
    /// The key, if it is about one.
    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Notice::Unknown { key, .. }
            | Notice::MisspelledProtection { key, .. }
            | Notice::UnsupportedPlugin { key, .. }
            | Notice::Unattached { key, .. }
            | Notice::Understood { key, .. }
            | Notice::Literal { key, .. }
            | Notice::LiteralPath { key, .. }
            | Notice::Invalid { key, .. }
            | Notice::Idle { key, .. }
            | Notice::TokensAmongNodes { key, .. }
            | Notice::Unprotected { key, .. } => Some(key),
            Notice::HttpMoved { .. } | Notice::NotUsed { .. } => None,
        }
    }

    /// Logs the notice.
    pub fn log(&self) {
        match self {
            Notice::Unknown { key, origin, meant: Some(meant) }
            | Notice::MisspelledProtection { key, origin, meant } => {
                tracing::warn!(key, origin, "unknown setting is ignored; did you mean {meant}?");
            }
            Notice::Unknown { key, origin, meant: None } => {
                tracing::warn!(key, origin, "unknown setting is ignored");
            }
            Notice::Unattached { key, origin, list } => {
                tracing::warn!(
                    key,
                    origin,
                    "this setting is ignored: it is for a name that is not in {list}"
                );
            }
            Notice::Understood { key, origin } => {
                tracing::info!(
                    key,
                    origin,
                    "quotes and a # remark are left out of this value, and ~ in a path is the home directory"
                );
            }
            Notice::Literal { key, origin, what } => {
                tracing::warn!(key, origin, "{what} is taken literally, as part of this value");
            }
            Notice::LiteralPath { key, origin, path } => tracing::warn!(
                key,
                origin,
                path,
                "this value is taken literally, with its quotes, remark, ~ or placeholder, because there is data under that name; to change \
                 that, stop the process and move the data"
            ),
            Notice::Invalid { key, origin, reason } => {
                tracing::warn!(key, origin, reason, "invalid value is ignored; the default applies");
            }
            Notice::Unprotected { key, origin } | Notice::UnsupportedPlugin { key, origin, .. } => {
                tracing::warn!(key, origin, "this setting protects nothing: it is unknown or not supported");
            }
            Notice::TokensAmongNodes { key, origin } => {
                tracing::warn!(key, origin, "OAUTHBEARER is ignored: controller listeners accept only PLAIN");
            }
            Notice::Idle { key, missing } => {
                tracing::warn!("{key} protects nothing: this node has no listener {missing}");
            }
            Notice::HttpMoved { listener, address } => {
                tracing::warn!(
                    listener,
                    address,
                    "a listener has the default port for HTTP, so health and metrics are at this address; ottla.http.listener chooses another"
                );
            }
            Notice::NotUsed { keys } => {
                let keys = keys.join(", ");
                tracing::info!(
                    keys,
                    "known settings without effect; docs/reference/configuration.md explains why"
                );
            }
        }
    }
}

const PROTECTION: [&str; 6] = [
    "sasl.",
    "listener.name.",
    "authorizer.",
    broker::SUPER_USERS.name,
    broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND.name,
    "delegation.token.",
];

/// Keys without which a node runs, but lets in more than it should. So do the keys of all trust stores. Without the other keys of security it
/// lets in less, or does not start.
const RESTRICTIONS: [&str; 19] = [
    broker::AUTHORIZER_CLASS_NAME.name,
    broker::CONNECTIONS_MAX_REAUTH_MS.name,
    broker::INTER_BROKER_LISTENER_NAME.name,
    broker::LISTENER_SECURITY_PROTOCOL_MAP.name,
    broker::LISTENERS.name,
    broker::OTTLA_AUDIT_TOPIC_ENABLE.name,
    broker::OTTLA_CONSOLE_ENABLE.name,
    broker::OTTLA_CONSOLE_HTTP_LISTENER.name,
    broker::OTTLA_CONSOLE_READ_ONLY.name,
    broker::OTTLA_OAUTHBEARER_GROUPS_CLAIM_NAME.name,
    broker::OTTLA_REGISTRY_SECURITY_LISTENER.name,
    broker::SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES.name,
    broker::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS.name,
    broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME.name,
    broker::SECURITY_INTER_BROKER_PROTOCOL.name,
    broker::SSL_CIPHER_SUITES.name,
    broker::SSL_CLIENT_AUTH.name,
    broker::SSL_ENABLED_PROTOCOLS.name,
    broker::SSL_PRINCIPAL_MAPPING_RULES.name,
];

/// Keys that are restrictions only with the prefix of a listener, which would otherwise use the value for all listeners.
const LISTENER_RESTRICTIONS: [&str; 5] = [
    broker::SASL_ENABLED_MECHANISMS.name,
    broker::SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name,
    broker::SASL_OAUTHBEARER_EXPECTED_ISSUER.name,
    broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name,
    broker::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM.name,
];

/// The end of the key whose options name the trust store for an identity provider.
const PROVIDER_TRUST: &str = ".oauthbearer.sasl.jaas.config";

/// All notices about these settings.
pub fn of(settings: &StaticSettings) -> Vec<Notice> {
    let names = Names::of(settings);
    let mut notices = settings.noted().to_vec();
    let mut unused = Vec::new();
    for (name, setting) in settings.iter() {
        let (key, origin) = (name.to_owned(), setting.source.to_string());
        let is_protection = PROTECTION.iter().any(|prefix| name.starts_with(prefix));
        let missing = protections::missing(name, &setting.value);
        let is_of_nodes = settings
            .items(broker::CONTROLLER_LISTENER_NAMES.name)
            .any(|listener| name == scoped(listener, broker::SASL_ENABLED_MECHANISMS.name));
        if is_of_nodes && setting.value.contains(OAUTHBEARER) {
            notices.push(Notice::TokensAmongNodes { key, origin });
        } else if let Some(missing) = missing.filter(|_| names.contains(name)) {
            notices.push(Notice::UnsupportedPlugin { key, origin, missing });
        } else if names.contains(name) {
            let changes = registered(name).filter(|known| known.default != Some(setting.value.as_str()));
            let changes = changes.filter(|known| !oauth::is_built_in(known.name, &setting.value));
            match changes.map(|known| known.status) {
                Some(Status::NotUsed(_)) if is_protection => {
                    notices.push(Notice::Unprotected { key, origin })
                }
                Some(Status::NotUsed(_)) => unused.push(key),
                Some(Status::Honoured(_)) | None => {}
            }
        } else if matches!(&setting.source, Source::Environment(variable) if is_provided(settings, variable))
        {
            // The variable is there for its placeholder.
        } else if let Some(meant) = names.meant(name).or_else(|| names.missing_trust_store(settings, name)) {
            notices.push(misspelled(settings, key, &setting.value, &setting.source, &meant));
        } else if listener_key(name).is_some() {
            notices.push(Notice::Unattached { key, origin, list: broker::LISTENERS.name });
        } else if name.starts_with(PROVIDERS) && name.ends_with(".class") {
            notices.push(Notice::Unattached { key, origin, list: PROVIDERS });
        } else if is_protection {
            notices.push(Notice::Unprotected { key, origin });
        } else {
            notices.push(Notice::Unknown { key, origin, meant: None });
        }
    }
    if !unused.is_empty() {
        notices.push(Notice::NotUsed { keys: unused });
    }
    notices
}

/// Notices about variables that would be settings with the right prefix: `OTTLA_LOG_DIRS`, `kafka_log_dirs`, `KAKFA_LOG_DIRS`.
pub(super) fn of_unread_variables(
    settings: &StaticSettings,
    variables: &[(OsString, OsString)],
) -> Vec<Notice> {
    let names = Names::of(settings);
    let notice = |(name, value): &(OsString, OsString)| {
        let name = name.to_str().filter(|name| {
            !["KAFKA_", "OTTLA_DEFAULT_", "OTTLA_IMAGE_"].iter().any(|it| name.starts_with(it))
        })?;
        let rest = spelling::after_similar_prefix(name).filter(|_| !is_provided(settings, name))?;
        let meant = names.with_similar_letters(rest).or_else(|| names.with_similar_letters(name))?;
        let source = Source::Environment(name.to_owned());
        Some(misspelled(settings, name.to_owned(), value.to_string_lossy().trim(), &source, &meant))
    };
    variables.iter().filter_map(notice).collect()
}

/// Whether a placeholder names this variable.
fn is_provided(settings: &StaticSettings, variable: &str) -> bool {
    let end = format!(":{variable}}}");
    settings
        .iter()
        .flat_map(|(_, setting)| &setting.provided)
        .any(|(placeholder, _)| placeholder.ends_with(&end))
}

/// The notice about a `key` with this `value` that resembles `meant`.
fn misspelled(settings: &StaticSettings, key: String, value: &str, source: &Source, meant: &str) -> Notice {
    let is_refused = restricts(meant, value) && effective(settings, meant) != Some(value);
    let meant = match source {
        Source::Environment(variable) => spelling::variable(meant, variable),
        Source::File { .. } | Source::Override | Source::RunTime | Source::Default => meant.to_owned(),
    };
    let origin = source.to_string();
    match is_refused {
        true => Notice::MisspelledProtection { key, origin, meant },
        false => Notice::Unknown { key, origin, meant: Some(meant) },
    }
}

/// Whether a node can be more open without this setting than with it.
fn restricts(name: &str, value: &str) -> bool {
    let is_listed = match registered(name) {
        Some(key) => {
            RESTRICTIONS.contains(&key.name)
                || key.name.contains("ssl.truststore.")
                || key.name != name && LISTENER_RESTRICTIONS.contains(&key.name)
                || name.ends_with(PROVIDER_TRUST) && value.contains("ssl.truststore.")
        }
        None => [ALLOWED_PATHS, ALLOWLIST].iter().any(|it| name.ends_with(it)),
    };
    is_listed && !value.is_empty() || protections::missing(name, value).is_some()
}

/// The value that applies for `name`: its own, that for all listeners, or the default.
fn effective<'a>(settings: &'a StaticSettings, name: &str) -> Option<&'a str> {
    let key = registered(name);
    // A listener with SASL does not inherit this key.
    let inherited = key.filter(|key| key.name != broker::SSL_CLIENT_AUTH.name);
    let set = settings.get(name).or_else(|| settings.get(inherited?.name));
    set.map(|set| set.value.as_str()).or_else(|| key?.default)
}

/// Why no process may start with settings that have these notices. A warning would be overlooked, since everything seems to work.
#[must_use]
pub fn refusal(notices: &[Notice]) -> Option<String> {
    notices.iter().find_map(|notice| match notice {
        Notice::MisspelledProtection { key, origin, meant } => {
            let text = format!(
                "{key} ({origin}) is unknown and would protect nothing; did you mean {meant}? Correct it, or leave it out"
            );
            Some(printable(&text).into_owned())
        }
        Notice::UnsupportedPlugin { key, origin, missing } => {
            let text = format!(
                "{key} ({origin}) would have no effect, because Ottla cannot load Java classes: {missing}. Remove the setting to run \
                 without this protection"
            );
            Some(printable(&text).into_owned())
        }
        _ => None,
    })
}

/// The error in a configuration, and the unknown keys in it: one of them may be a misspelling of the key that is wrong or missing.
#[must_use]
pub fn explained(error: &ConfigError, notices: &[Notice]) -> String {
    let error = error.to_string();
    let unknown = notices.iter().filter_map(|notice| match notice {
        Notice::Unknown { key, origin, meant: Some(meant) } => {
            Some(format!("{key} ({origin}; did you mean {meant}?)"))
        }
        Notice::Unknown { key, origin, meant: None } | Notice::Unattached { key, origin, .. }
            if !error.contains(key.as_str()) =>
        {
            Some(format!("{key} ({origin})"))
        }
        _ => None,
    });
    let unknown: Vec<String> = unknown.collect();
    match unknown.is_empty() {
        true => error,
        false => format!("{error}; unknown settings are ignored: {}", unknown.join(", ")),
    }
}
