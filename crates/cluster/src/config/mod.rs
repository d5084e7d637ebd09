//! The registry of configuration keys: name, type, default, where a key may be set, and what Ottla does with it.
//!
//! It is the one source for `server.properties`, for DescribeConfigs and the alter requests, and for `docs/reference/configuration.md`.
//!
//! # How to add a setting
//!
//! 1. Declare a constant in `crates/cluster/src/config/keys`, in the order of the names, with its Rust type,
//!    default, scope, allowed values and description. Validation and DescribeConfigs follow from that. A
//!    topic or group key takes its default from a broker key with `KeyDef::overriding`.
//! 2. Read it with `Reader::get` at the start, or with `Layers::get` if it can change at run time. For
//!    example, `layers.get(broker::LOG_CLEANER_BACKOFF_MS)` is a `Duration`. A new Rust type implements
//!    `config::Value`.
//! 3. Run `make gen` for `docs/reference/configuration.md`, and raise the number of keys in
//!    `crates/cluster/src/config/tests.rs`.

mod definition;
mod group;
mod key;
mod offset_reset;
mod resolve;
mod schema_validation;
mod throttled_replicas;
mod topic;
mod value;

pub mod describe;
pub mod docs;
pub mod keys;
pub mod protections;
pub mod url_secrets;

pub use crate::replica::Durability;
pub use definition::{KeyDef, Scope, Source, Status, Synonym, Type};
pub use group::GroupTypeKeys;
pub use key::{ByteRate, Key, Value};
pub use offset_reset::OffsetReset;
pub use resolve::{ConfigEntry, ConfigMap, ConfigSynonym, DescribeOptions, EMPTY_CONFIG, Layers};
pub use schema_validation::{NameStrategy, SchemaValidation};
pub use throttled_replicas::ThrottledReplicas;
pub use topic::{CleanupPolicy, CompressionType, TopicConfig};
pub use value::{Check, ConfigError};

/// Whether the values that are set on a topic protect it from deletion. No broker key provides a default.
#[must_use]
pub fn is_protected(set: &ConfigMap) -> bool {
    is_set(set, keys::topic::OTTLA_DELETION_PROTECTION)
}

/// Whether the key is among the values, as `true`.
pub fn is_set(set: &ConfigMap, key: Key<bool>) -> bool {
    key.value_in(set) == Some(true)
}

/// The topic key of that name.
#[must_use]
pub fn topic_key(name: &str) -> Option<&'static KeyDef> {
    find(keys::topic::ALL, name)
}

/// The broker key of that name.
#[must_use]
pub fn broker_key(name: &str) -> Option<&'static KeyDef> {
    keys::BROKER.iter().find_map(|family| find(family, name))
}

/// The broker key behind a name with which it is set for one listener (`listener.name.NAME.KEY`) or for one mechanism of it
/// (`listener.name.NAME.MECHANISM.KEY`). It is the longest key at the end of the name, since a listener's name may contain dots.
#[must_use]
pub fn listener_key(name: &str) -> Option<&'static KeyDef> {
    let rest = name.strip_prefix("listener.name.")?;
    rest.match_indices('.').find_map(|(dot, _)| broker_key(&rest[dot + 1..]))
}

/// Whether a setting determines what a broker listens on, or the TLS or logins of one listener, and can be changed at run time: its
/// broker has to check it first.
#[must_use]
pub fn concerns_listeners(name: &str) -> bool {
    [
        keys::broker::LISTENERS.name,
        keys::broker::ADVERTISED_LISTENERS.name,
        keys::broker::LISTENER_SECURITY_PROTOCOL_MAP.name,
    ]
    .contains(&name)
        || listener_key(name).is_some_and(|key| key.scope == Scope::Listener)
}

/// Prefix of the values of secrets that are set on a broker at run time: the broker has sealed them, and no other node can read them.
pub const SEALED: &str = "sealed:";

/// The group key of that name.
#[must_use]
pub fn group_key(name: &str) -> Option<&'static KeyDef> {
    find(keys::group::ALL, name)
}

/// All topic keys, by name.
pub fn topic_keys() -> impl Iterator<Item = &'static KeyDef> {
    keys::topic::ALL.iter().copied()
}

/// All group keys, by name.
pub fn group_keys() -> impl Iterator<Item = &'static KeyDef> {
    keys::group::ALL.iter().copied()
}

/// All broker keys, by name.
#[must_use]
pub fn broker_keys() -> Vec<&'static KeyDef> {
    let mut all: Vec<_> = keys::BROKER.iter().copied().flatten().copied().collect();
    all.sort_by_key(|key| key.name);
    all
}

fn find(sorted: &[&'static KeyDef], name: &str) -> Option<&'static KeyDef> {
    sorted.binary_search_by(|key| key.name.cmp(name)).ok().map(|i| sorted[i])
}

#[cfg(test)]
mod tests;
