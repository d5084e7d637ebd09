//! Reads `KAFKA_*` environment variables like the official container image: KAFKA_LOG_DIRS is `log.dirs`. In the rest of the name `_`
//! stands for `.`, `__` for `_` and `___` for `-`. `KAFKA_CFG_*` have the same meaning, as in Bitnami's image. `OTTLA_DEFAULT_*` have the
//! same form: an image sets them as defaults, which all other sources override.

use std::ffi::OsString;

use super::images::is_translated;

/// Prefix of settings for Bitnami's image.
const BITNAMI: &str = "KAFKA_CFG_";

/// Variables for Kafka's start script or Java, and those of Kubernetes for a service named `kafka`. They are no settings.
const NOT_SETTINGS: [&str; 5] =
    ["KAFKA_VERSION", "KAFKA_HEAP_OPTS", "KAFKA_OPTS", "KAFKA_PORT", "KAFKA_HOME"];
const NOT_SETTINGS_PREFIXES: [&str; 9] = [
    "KAFKA_LOG4J_",
    "KAFKA_TOOLS_LOG4J_",
    "KAFKA_JMX_",
    "KAFKA_JVM_",
    "KAFKA_GC_LOG_",
    "KAFKA_SERVICE_",
    "KAFKA_PORT_",
    "KAFKA_DEBUG",
    "KAFKA_CLASSPATH",
];

/// (variable, key, value) if the variable is a setting.
pub(super) fn setting(variable: &(OsString, OsString)) -> Option<(String, String, String)> {
    read(variable, key_of)
}

/// (variable, key, value) if the variable is a setting for Bitnami's image. There, a single `_` suffices in `sasl_ssl` and
/// `sasl_plaintext`, which are names of listeners.
pub(super) fn bitnami_setting(variable: &(OsString, OsString)) -> Option<(String, String, String)> {
    let key = |rest: &str| {
        spelled(rest).replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
    };
    read(variable, |name| name.strip_prefix(BITNAMI).filter(|_| !is_translated(name)).map(key))
}

/// (variable, key, value) if the variable is a default.
pub(super) fn default(variable: &(OsString, OsString)) -> Option<(String, String, String)> {
    read(variable, |name| name.strip_prefix("OTTLA_DEFAULT_").map(spelled))
}

fn read(
    (name, value): &(OsString, OsString),
    key_of: impl Fn(&str) -> Option<String>,
) -> Option<(String, String, String)> {
    let name = name.to_str()?;
    Some((name.to_owned(), key_of(name)?, value.to_string_lossy().into_owned()))
}

/// The key that a variable sets in the official image; `None` if it is not a setting there.
pub fn key_of(name: &str) -> Option<String> {
    let rest = name.strip_prefix("KAFKA_")?;
    if rest.is_empty()
        || name.starts_with(BITNAMI)
        || NOT_SETTINGS.contains(&name)
        || is_translated(name)
        || NOT_SETTINGS_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    {
        return None;
    }
    Some(spelled(rest))
}

/// Replaces three underscores before two, and these before single ones, from the left, as the image does.
fn spelled(rest: &str) -> String {
    rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

#[cfg(test)]
mod tests {
    use super::{bitnami_setting, key_of};

    #[test]
    fn bitnamis_names_may_have_a_protocol_for_a_listener() {
        let cases = [
            ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", "listener.name.sasl_ssl.ssl.client.auth"),
            (
                "KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG",
                "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            ),
            ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "sasl.enabled.mechanisms"),
        ];
        for (name, expected) in cases {
            let (_, key, _) = bitnami_setting(&(name.into(), "value".into())).unwrap();
            assert_eq!(key, expected, "{name}");
        }
    }

    #[test]
    fn names_follow_the_official_image() {
        let cases = [
            ("KAFKA_LOG_DIRS", Some("log.dirs")),
            ("KAFKA_NODE_ID", Some("node.id")),
            ("KAFKA_A__B", Some("a_b")),
            ("KAFKA_A___B", Some("a-b")),
            (
                "KAFKA_LISTENER_NAME_MY__LISTENER_SSL_KEYSTORE_LOCATION",
                Some("listener.name.my_listener.ssl.keystore.location"),
            ),
            ("KAFKA_OTTLA_HTTP_LISTENER", Some("ottla.http.listener")),
            ("KAFKA_HEAP_OPTS", None),
            ("KAFKA_OPTS", None),
            ("KAFKA_LOG4J_OPTS", None),
            ("KAFKA_LOG4J_ROOT_LOGLEVEL", None),
            ("KAFKA_TOOLS_LOG4J_LOGLEVEL", None),
            ("KAFKA_JMX_PORT", None),
            ("KAFKA_JVM_PERFORMANCE_OPTS", None),
            ("KAFKA_GC_LOG_OPTS", None),
            ("KAFKA_PORT_9092_TCP_ADDR", None),
            ("KAFKA_PORT", None),
            ("KAFKA_SERVICE_HOST", None),
            ("KAFKA_CFG_LOG_DIRS", None),
            ("KAFKA_", None),
            ("PATH", None),
            ("XKAFKA_LOG_DIRS", None),
        ];
        for (name, key) in cases {
            assert_eq!(key_of(name).as_deref(), key, "{name}");
        }
    }
}
