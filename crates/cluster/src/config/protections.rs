//! Broker keys by which Kafka loads Java code that protects a cluster, and which have no effect in Ottla. A node does not start with
//! one, and the controller refuses them at run time.

/// Each key, and what is missing without its effect.
const KEYS: [(&str, &str); 10] = [
    ("alter.config.policy.class.name", "no policy checks changes of settings"),
    ("client.quota.callback.class", "the quotas of this class do not apply"),
    ("create.topic.policy.class.name", "no policy checks new topics"),
    ("principal.builder.class", "this class does not determine who a client is"),
    ("sasl.oauthbearer.jwt.validator.class", "this class does not check tokens"),
    ("sasl.server.callback.handler.class", "this class does not check logins"),
    ("security.providers", "the cryptography of these providers is not used"),
    ("ssl.engine.factory.class", "this class does not set up TLS"),
    ("ssl.provider", "the TLS of this provider is not used"),
    ("ssl.trustmanager.algorithm", "this algorithm does not check certificates"),
];

/// The package of Kafka's own classes for these keys, whose work Ottla does itself.
const BUILT_IN: &str = "org.apache.kafka.common.security.";
/// Other values that ask for nothing but the usual.
const USUAL: [&str; 5] = ["", "DEFAULT", "PKIX", "SunJSSE", "SunX509"];

/// The protection that this setting promises in vain, if it does. The name may have the prefix of a listener.
#[must_use]
pub fn missing(name: &str, value: &str) -> Option<&'static str> {
    let is_named = |key: &str| match name.strip_suffix(key) {
        Some(prefix) => prefix.is_empty() || prefix.starts_with("listener.name.") && prefix.ends_with('.'),
        None => false,
    };
    let (_, what) = KEYS.into_iter().find(|(key, _)| is_named(key))?;
    let value = value.trim();
    (!USUAL.contains(&value) && !value.starts_with(BUILT_IN)).then_some(what)
}
