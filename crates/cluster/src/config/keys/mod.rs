//! The keys, one file per family: the names, types, defaults and update modes of Kafka 4.4, and what Ottla does with each key.
//!
//! A constant has the name of its key in capitals: `num.partitions` is [`broker::NUM_PARTITIONS`].

/// Declares the constants, and lists their definitions in `ALL`, so that no key can be missing from the registry. They must be sorted by
/// the names of their keys. The definitions are statics, so that crates that use a key do not get copies of it.
macro_rules! keys {
    ($(pub const $name:ident: $key:ty = $definition:expr;)*) => {
        $(pub const $name: $key = {
            static DEFINITION: KeyDef = $definition;
            Key::new(&DEFINITION)
        };)*
        pub(in crate::config) static ALL: &[&KeyDef] = &[$($name.definition),*];
    };
}

mod broker_cluster;
mod broker_groups;
mod broker_log;
mod broker_security;
mod broker_server;
mod broker_tiered;
pub mod group;
mod reasons;
pub mod topic;

use super::{Key, KeyDef, Synonym};

/// Keys of a broker or a coordinator.
pub mod broker {
    pub use super::broker_cluster::*;
    pub use super::broker_groups::*;
    pub use super::broker_log::*;
    pub use super::broker_security::*;
    pub use super::broker_server::*;
    pub use super::broker_tiered::*;
}

/// Keys of a broker, by family.
pub(super) static BROKER: &[&[&KeyDef]] = &[
    broker_server::ALL,
    broker_log::ALL,
    broker_cluster::ALL,
    broker_groups::ALL,
    broker_security::ALL,
    broker_tiered::ALL,
];

/// The values of `compression.type`.
const CODECS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

const fn same<T>(key: Key<T>) -> Synonym {
    Synonym { key: key.definition, unit: 1 }
}

const fn minutes<T>(key: Key<T>) -> Synonym {
    Synonym { key: key.definition, unit: 60_000 }
}

const fn hours<T>(key: Key<T>) -> Synonym {
    Synonym { key: key.definition, unit: 3_600_000 }
}
