//! Decides which values of settings are recorded: valid numbers, booleans and enumerations. Any other text
//! could be a secret, even one that was entered for the wrong key.

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{Check, KeyDef, Type};

/// Longer than any valid value without padding or repetitions.
const VALUE_BYTES_MAX: usize = 100;

const STORE_TYPES: &[&str] = &["JKS", "PKCS12", "PEM"];
/// Enumerations that Kafka defines as free text, because plugins can extend them.
const OPEN_ENUMERATIONS: [(&str, &[&str]); 5] = [
    (
        broker::SASL_ENABLED_MECHANISMS.name,
        &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"],
    ),
    (broker::SSL_ENABLED_PROTOCOLS.name, &["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]),
    (broker::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM.name, &["https"]),
    (broker::SSL_KEYSTORE_TYPE.name, STORE_TYPES),
    (broker::SSL_TRUSTSTORE_TYPE.name, STORE_TYPES),
];

/// The value in its normal form, so that padding cannot hide it; `None` if it must not be recorded.
pub(super) fn recorded(key: &KeyDef, value: &str) -> Option<String> {
    if key.sensitive || key.validate(value).is_err() {
        return None;
    }
    let value = value.trim();
    let text = match key.kind {
        Type::Boolean => value.to_ascii_lowercase(),
        Type::Int | Type::Short | Type::Long => value.parse::<i64>().ok()?.to_string(),
        Type::Double => format!("{:?}", value.parse::<f64>().ok()?),
        Type::Text | Type::List if is_enumerated(key, value) => {
            items(value).take(VALUE_BYTES_MAX).collect::<Vec<_>>().join(",")
        }
        Type::Text | Type::List | Type::Class | Type::Password => return None,
    };
    (text.len() <= VALUE_BYTES_MAX).then_some(text)
}

fn is_enumerated(key: &KeyDef, value: &str) -> bool {
    match OPEN_ENUMERATIONS.iter().find(|(name, _)| *name == key.name) {
        Some((_, words)) => items(value).all(|item| words.iter().any(|word| word.eq_ignore_ascii_case(item))),
        None => matches!(
            key.check,
            Check::OneOf(_) | Check::OneOfAnyCase(_) | Check::Lists(_) | Check::OffsetReset
        ),
    }
}

fn items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}
