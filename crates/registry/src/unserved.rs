//! What the topic of another registry holds, and this one does not serve.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::record::{Change, Unreadable};
use crate::rules::RuleSet;

/// Of the records that are remembered. A few are enough to name what they are.
const RECORDS_MAX: usize = 100_000;
const KEYTYPE_CHARACTERS_MAX: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unserved {
    Associations,
    EncryptionKeys,
    Exporters,
    SensitiveMetadata,
    SchemaTypes,
    /// By their `keytype`.
    Records(String),
}

impl Unserved {
    /// Further topics of Confluent's registry, with what their records are.
    pub const TOPICS: [(&str, Self); 2] =
        [("_dek_registry_keys", Self::EncryptionKeys), ("_exporter_configs", Self::Exporters)];
    /// Lists in Confluent's REST API, with what their entries are.
    pub const PATHS: [(&str, Self); 3] = [
        ("/associations/resources/-/-", Self::Associations),
        ("/dek-registry/v1/keks", Self::EncryptionKeys),
        ("/exporters", Self::Exporters),
    ];

    pub fn problem(&self) -> String {
        let what = match self {
            Self::Associations => "associations of topics with subjects (/associations)",
            Self::EncryptionKeys => "keys for encryption rules (/dek-registry)",
            Self::Exporters => "exporters (/exporters)",
            Self::SensitiveMetadata => "encrypted `sensitive` metadata properties",
            Self::SchemaTypes => "schemas of other types than Avro, Protobuf and JSON Schema",
            Self::Records(keytype) => &format!("records with the keytype {keytype:?}"),
        };
        format!("{what} are in use, which Ottla's registry does not serve")
    }

    pub fn advice(&self) -> &'static str {
        match self {
            Self::Associations => {
                "serializers would fall back to the subjects TOPIC-key and TOPIC-value: make those aliases of the associated ones, or keep the other registry"
            }
            Self::EncryptionKeys => {
                "keep the other registry and its topic of keys: without them, clients can neither encrypt nor decrypt"
            }
            Self::Exporters => "keep the other registry if schemas must still be exported",
            Self::SensitiveMetadata => {
                "clients would get the encrypted values: keep the other registry if they need them"
            }
            Self::SchemaTypes | Self::Records(_) => "keep the other registry if clients need them",
        }
    }
}

/// Takes the records of the topic in their order. What was deleted does not count.
#[derive(Debug, Default)]
pub struct UnservedSurvey(BTreeMap<Vec<u8>, Vec<Unserved>>);

impl UnservedSurvey {
    pub fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let Some(key) = key else { return };
        self.0.remove(key);
        let Some(value) = value.filter(|value| !value.is_empty()) else { return };
        let found = unserved(offset, key, value);
        if !found.is_empty() && self.0.len() < RECORDS_MAX {
            self.0.insert(key.to_vec(), found);
        }
    }

    pub fn finish(self) -> BTreeSet<Unserved> {
        self.0.into_values().flatten().collect()
    }
}

fn unserved(offset: i64, key: &[u8], value: &[u8]) -> Vec<Unserved> {
    let keys = |rules: Option<&RuleSet>| {
        rules?.executors().any(|it| it.starts_with("ENCRYPT")).then_some(Unserved::EncryptionKeys)
    };
    let found = match Change::decode(offset, key, Some(value)) {
        Ok(Change::Schema(version)) => {
            let source = version.source();
            [keys(source.rule_set.as_ref()), source.property("__enc__").map(|_| Unserved::SensitiveMetadata)]
        }
        Ok(Change::Config(_, config)) => config.rule_sets().map(keys),
        Err(Unreadable::SchemaType) => return vec![Unserved::SchemaTypes],
        Err(Unreadable::Key) => {
            return match serde_json::from_slice::<Value>(key).unwrap_or_default()["keytype"].as_str() {
                Some("ASSOC") => vec![Unserved::Associations],
                Some("KEK" | "DEK") => vec![Unserved::EncryptionKeys],
                Some("SCHEMA") | None => Vec::new(),
                Some(other) => vec![Unserved::Records(other.chars().take(KEYTYPE_CHARACTERS_MAX).collect())],
            };
        }
        Ok(_) | Err(_) => return Vec::new(),
    };
    found.into_iter().flatten().collect()
}
