//! Java's system properties in `KAFKA_OPTS` and its relatives.

use std::collections::BTreeMap;

use ottla_cluster::config::keys::broker;

use super::addresses::protocols;
use super::{Image, Variable};
use crate::config::{ConfigError, KerberosEnvironment, Listeners, StaticSettings};

/// In the order of Java's command line, where the last value of a property counts.
const VARIABLES: [&str; 7] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
];

/// Properties that restrict TLS in Java, with what does so here.
const TLS_PROTECTIONS: [(&str, &str); 5] = [
    ("com.sun.net.ssl.checkRevocation", "remove it: lists of revoked certificates are not supported"),
    ("java.security.properties", "remove it, and set ssl.enabled.protocols and ssl.cipher.suites"),
    ("jdk.tls.server.cipherSuites", "set ssl.cipher.suites instead"),
    ("jdk.tls.server.protocols", "set ssl.enabled.protocols instead"),
    ("javax.net.ssl.trustStore", "set ssl.truststore.location instead"),
];

/// The value of each `-DNAME=VALUE`, with the name of the variable that contains it.
pub(super) struct Properties<'a>(BTreeMap<&'a str, Variable<'a>>);

impl<'a> Properties<'a> {
    pub(super) fn of(image: &'a Image) -> Self {
        let unquoted = |text: &'a str| text.trim_matches(['"', '\'']);
        let mut properties = BTreeMap::new();
        // Outside of a container, Java's own variables are meant for other programs.
        let is_ours =
            |name: &&&str| image.is_container() || !(name.starts_with("JAVA_") || name.starts_with("JDK_"));
        for Variable { name, value } in VARIABLES.iter().filter(is_ours).filter_map(|name| image.get(name)) {
            let words = value.split_whitespace().map(unquoted);
            for (property, value) in words.filter_map(|word| word.strip_prefix("-D")?.split_once('=')) {
                properties.insert(property, Variable { name, value: unquoted(value) });
            }
        }
        Self(properties)
    }

    pub(super) fn get(&self, property: &str) -> Option<Variable<'a>> {
        self.0.get(property).copied()
    }

    /// Java's properties take precedence over the variable of MIT Kerberos.
    pub(super) fn kerberos(&self, image: &Image) -> KerberosEnvironment {
        let files = self.get("java.security.krb5.conf").or(image.get("KRB5_CONFIG"));
        KerberosEnvironment {
            files: files.map(|files| std::env::split_paths(files.value).collect()).unwrap_or_default(),
            default_realm: self.get("java.security.krb5.realm").map(|realm| realm.value.to_owned()),
        }
    }

    /// Replaces each `${PROPERTY}`, as Java does in a login configuration; `None` if one is not set.
    pub(super) fn expand(&self, mut text: &str) -> Option<String> {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once("${")
            && let Some((property, after)) = rest.split_once('}')
        {
            expanded.extend([before, self.get(property)?.value]);
            text = after;
        }
        Some(expanded + text)
    }

    pub(super) fn refuse_protections(
        &self,
        listeners: &Listeners,
        settings: &StaticSettings,
    ) -> Result<(), ConfigError> {
        if !protocols(listeners).any(|(_, protocol)| protocol.is_encrypted()) {
            return Ok(());
        }
        // Kafka only falls back on Java's trust store.
        let has_trust = settings.iter().any(|(key, _)| {
            key.ends_with(broker::SSL_TRUSTSTORE_LOCATION.name)
                || key.ends_with(broker::SSL_TRUSTSTORE_CERTIFICATES.name)
        });
        for (property, advice) in TLS_PROTECTIONS {
            let is_idle = property.ends_with("trustStore") && has_trust;
            if let Some(variable) = self.get(property).filter(|it| it.value != "false" && !is_idle) {
                return Err(
                    variable.refused(format!("-D{property} would have no effect without Java"), advice)
                );
            }
        }
        Ok(())
    }
}
