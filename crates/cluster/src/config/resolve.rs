//! Determines the effective value of a key and its source. A value set on the topic has precedence over one set at run time on the
//! broker, then for all brokers, then in the broker's file, then over the default (KIP-226).

use std::collections::{BTreeMap, BTreeSet};

use super::definition::{KeyDef, Scope, Source};
use super::key::{Key, Value};
use super::keys::{broker, topic};
use super::{broker_key, broker_keys, group_key, group_keys, listener_key, topic_key, topic_keys};

/// Values set in one place, by key.
pub type ConfigMap = BTreeMap<String, String>;

/// The places where a value may be set. An absent one is an empty map.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'a> {
    /// Set on the topic or group in question.
    pub resource: &'a ConfigMap,
    /// Set at run time on this broker.
    pub broker: &'a ConfigMap,
    /// Set at run time for all brokers.
    pub cluster: &'a ConfigMap,
    /// Set in the broker's file, on its command line or in its environment.
    pub fixed: &'a ConfigMap,
    /// Defaults that depend on the cluster, and are described instead of those of the keys.
    pub derived: &'a ConfigMap,
}

/// With eligible leader replicas, Kafka always has a value of this key for all brokers, and tools show it as such. So where none is set,
/// the node's own is described as that value.
const MIN_INSYNC: &str = broker::MIN_INSYNC_REPLICAS.name;

/// An empty layer.
pub static EMPTY_CONFIG: ConfigMap = BTreeMap::new();

/// What DescribeConfigs returns of keys besides their values. It may describe many resources, and should not spend time on what was not
/// requested.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeOptions {
    /// The description of the key.
    pub documentation: bool,
    /// All values that could apply.
    pub synonyms: bool,
}

/// One answer of DescribeConfigs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Name of the key.
    pub name: String,
    /// Its value; `None` when unset or sensitive.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
    /// Whether a client cannot change it.
    pub read_only: bool,
    /// Whether its value is hidden.
    pub sensitive: bool,
    /// Type of the key as on the wire; 0 for an unknown key.
    pub kind: i8,
    /// One sentence that describes the key, if requested.
    pub documentation: Option<String>,
    /// All values that could apply, the effective one first, if requested.
    pub synonyms: Vec<ConfigSynonym>,
}

/// A value that could apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// Name of the broker or topic key.
    pub name: String,
    /// Its value in the unit of that key; `None` when sensitive.
    pub value: Option<String>,
    /// Where it is set.
    pub source: Source,
}

impl Default for Layers<'_> {
    fn default() -> Self {
        let empty = &EMPTY_CONFIG;
        Self { resource: empty, broker: empty, cluster: empty, fixed: empty, derived: empty }
    }
}

impl<'a> Layers<'a> {
    /// The effective value of a key. If a stored value is no longer valid, the default applies, so that a broker can always start.
    #[must_use]
    pub fn get<T: Value>(&self, key: Key<T>) -> T {
        key.read(self.valid_text(key.definition).as_deref())
    }

    /// A topic's `min.insync.replicas`; `None` if it is set nowhere, so that the default of the cluster applies.
    #[must_use]
    pub fn min_insync_replicas(&self) -> Option<usize> {
        let set = [self.resource, self.broker, self.cluster, self.fixed]
            .into_iter()
            .find_map(|it| it.get(MIN_INSYNC))?;
        set.trim().parse().ok().filter(|count| *count > 0)
    }

    fn default_of(&self, key: &KeyDef) -> Option<&'a str> {
        self.derived.get(key.name).map(String::as_str).or(key.default)
    }

    /// The defaults that could apply: those of the broker keys that provide the default, else the key's own.
    fn defaults(&self, key: &KeyDef) -> Vec<(&'static str, &'a str)> {
        let named = |key: &KeyDef| Some((key.name, self.default_of(key)?));
        let broker: Vec<_> = key.synonyms.iter().filter_map(|synonym| named(synonym.key)).collect();
        if broker.is_empty() { named(key).into_iter().collect() } else { broker }
    }

    fn valid_text(&self, key: &KeyDef) -> Option<String> {
        self.value(key).filter(|text| key.validate(text).is_ok()).map(|text| text.trim().to_owned())
    }

    /// The effective text of any key, in that key's unit. `None` when it is unset and has no default.
    #[must_use]
    pub fn value(&self, key: &KeyDef) -> Option<String> {
        if let Some(value) = self.own(key) {
            return Some(value.clone());
        }
        let set = key.synonyms.iter().find_map(|synonym| {
            let (value, _) = self.broker_values(synonym.key.name).next()?;
            Some(as_value_of(key, value, synonym.unit))
        });
        set.or_else(|| key.default.map(str::to_owned))
    }

    /// The text that is set under a name with the prefix `listener.name.NAME.`.
    #[must_use]
    pub fn listener_value(&self, name: &str) -> Option<String> {
        self.broker_values(name).next().map(|(value, _)| value.to_owned())
    }

    /// The entries of DescribeConfigs for a topic: all keys, or those of `names` that exist.
    #[must_use]
    pub fn describe_topic(&self, names: Option<&[String]>, options: DescribeOptions) -> Vec<ConfigEntry> {
        let entry = |key: &'static KeyDef| self.entry(key, options);
        match names {
            None => topic_keys().map(entry).collect(),
            Some(names) => names.iter().filter_map(|name| topic_key(name)).map(entry).collect(),
        }
    }

    /// The entries of DescribeConfigs for a group.
    #[must_use]
    pub fn describe_group(&self, names: Option<&[String]>, options: DescribeOptions) -> Vec<ConfigEntry> {
        let entry = |key: &'static KeyDef| self.entry(key, options);
        match names {
            None => group_keys().map(entry).collect(),
            Some(names) => names.iter().filter_map(|name| group_key(name)).map(entry).collect(),
        }
    }

    /// The entries of DescribeConfigs for one broker: all keys and everything set for single listeners, or those of `names` that exist.
    /// Throttles are only listed while they are set: tools check whether they have been removed.
    #[must_use]
    pub fn describe_broker(&self, names: Option<&[String]>, options: DescribeOptions) -> Vec<ConfigEntry> {
        let of_listener = |name: &String| self.entry_of_listener(name, options);
        let is_there = |key: &&KeyDef| !key.is_throttle || self.broker_values(key.name).next().is_some();
        match names {
            None => {
                let all = broker_keys().into_iter().filter(is_there).map(|key| self.entry(key, options));
                let set: BTreeSet<&String> =
                    [self.broker, self.cluster, self.fixed].into_iter().flat_map(BTreeMap::keys).collect();
                all.chain(set.into_iter().filter_map(of_listener)).collect()
            }
            Some(names) => {
                let own = |name: &str| broker_key(name).filter(is_there).map(|key| self.entry(key, options));
                names.iter().filter_map(|name| own(name).or_else(|| of_listener(name))).collect()
            }
        }
    }

    /// The entries of DescribeConfigs for the brokers' common defaults (the broker resource without a name): the keys that are set there.
    #[must_use]
    pub fn describe_cluster(&self, names: Option<&[String]>, options: DescribeOptions) -> Vec<ConfigEntry> {
        let mut cluster = self.cluster.clone();
        cluster
            .extend(self.for_all_brokers(MIN_INSYNC).map(|value| (MIN_INSYNC.to_owned(), value.to_owned())));
        let only_cluster = Layers { cluster: &cluster, derived: self.derived, ..Layers::default() };
        let wanted = |name: &str| names.is_none_or(|names| names.iter().any(|wanted| wanted == name));
        let set = cluster.keys().filter(|name| wanted(name));
        let entry = |name: &String| match broker_key(name) {
            // Kafka does not parse the values of this resource.
            Some(key) => {
                let value = cluster.get(name).cloned().filter(|_| !key.sensitive);
                Some(ConfigEntry { value, ..only_cluster.entry(key, options) })
            }
            None => only_cluster.entry_of_listener(name, options),
        };
        set.filter_map(entry).collect()
    }

    /// The entry of one key with its effective value. As in Kafka, that is [normalized](KeyDef::normalized) unless it is a broker's
    /// throttle, while the synonyms have the brokers' values as they were written.
    #[must_use]
    pub fn entry(&self, key: &KeyDef, options: DescribeOptions) -> ConfigEntry {
        let mut synonyms = Vec::new();
        let mut could_apply = |name: &str, value: &str, source| {
            if options.synonyms {
                let value = (!key.sensitive).then(|| value.to_owned());
                synonyms.push(ConfigSynonym { name: name.to_owned(), value, source });
            }
        };
        let mut in_force: Option<(String, Source)> = None;
        match key.scope {
            Scope::Topic | Scope::Group => {
                let source = if key.scope == Scope::Topic { Source::Topic } else { Source::Group };
                if let Some(value) = self.resource.get(key.name) {
                    in_force = Some((value.clone(), source));
                    could_apply(key.name, &key.normalized(value), source);
                }
            }
            Scope::ReadOnly
            | Scope::PerBroker
            | Scope::ClusterWide
            | Scope::AllBrokers
            | Scope::Listener
            | Scope::ClusterOrListener => {
                for (value, source) in self.broker_values(key.name) {
                    in_force.get_or_insert_with(|| (value.to_owned(), source));
                    could_apply(key.name, value, source);
                }
            }
        }
        for synonym in key.synonyms {
            for (value, source) in self.broker_values(synonym.key.name) {
                in_force.get_or_insert_with(|| (as_value_of(key, value, synonym.unit), source));
                could_apply(synonym.key.name, value, source);
            }
        }
        if options.synonyms {
            for (name, default) in self.defaults(key) {
                could_apply(name, default, Source::Default);
            }
        }
        let (value, source) = match in_force {
            Some((value, source)) if key.is_throttle => (Some(value), source),
            Some((value, source)) => (Some(key.normalized(&value)), source),
            None => (self.default_of(key).map(str::to_owned), Source::Default),
        };
        ConfigEntry {
            name: key.name.to_owned(),
            value: value.filter(|_| !key.sensitive),
            source,
            read_only: key.is_read_only(),
            sensitive: key.sensitive,
            kind: key.kind.code(),
            documentation: options.documentation.then(|| super::docs::sentence(key)),
            synonyms,
        }
    }

    /// The entry of a key that is set for one listener. The synonyms include the values for all listeners.
    fn entry_of_listener(&self, name: &str, options: DescribeOptions) -> Option<ConfigEntry> {
        let key = listener_key(name)?;
        let shown = |value: &str| (!key.sensitive).then(|| value.to_owned());
        let set = self.broker_values(name).map(|(value, source)| ConfigSynonym {
            name: name.to_owned(),
            value: shown(value),
            source,
        });
        let set: Vec<_> = set.collect();
        let ConfigSynonym { name, value, source } = set.first()?.clone();
        let mut entry = self.entry(key, options);
        if options.synonyms {
            entry.synonyms.splice(0..0, set);
        }
        let read_only = !key.scope.is_of_listeners() && (key.is_honoured() || key.is_read_only());
        Some(ConfigEntry { name, value, source, read_only, ..entry })
    }

    fn own(&self, key: &KeyDef) -> Option<&'a String> {
        match key.scope {
            Scope::Topic | Scope::Group => self.resource.get(key.name),
            Scope::ReadOnly | Scope::Listener => self.fixed.get(key.name),
            Scope::PerBroker | Scope::ClusterWide | Scope::AllBrokers | Scope::ClusterOrListener => {
                let layers = [self.broker, self.cluster, self.fixed];
                layers.into_iter().find_map(|layer| layer.get(key.name))
            }
        }
    }

    /// The values that are set for a broker key, the one with the highest precedence first.
    fn broker_values(&self, name: &str) -> impl Iterator<Item = (&'a str, Source)> {
        let layers = [
            (self.broker.get(name).map(String::as_str), Source::DynamicBroker),
            (self.for_all_brokers(name), Source::DynamicDefaultBroker),
            (self.fixed.get(name).map(String::as_str), Source::StaticBroker),
        ];
        layers.into_iter().filter_map(|(value, source)| Some((value?, source)))
    }

    /// The value that is described as set for all brokers.
    pub fn for_all_brokers(&self, name: &str) -> Option<&'a str> {
        match self.cluster.get(name) {
            None if name == MIN_INSYNC => self
                .fixed
                .get(name)
                .map(String::as_str)
                .or(self.default_of(broker::MIN_INSYNC_REPLICAS.definition)),
            set => set.map(String::as_str),
        }
    }
}

/// Converts a broker key's value to the unit of the topic key. A negative value means no limit, which `retention.ms` only knows as -1.
fn as_value_of(key: &KeyDef, value: &str, unit: i64) -> String {
    match value.trim().parse::<i64>() {
        Ok(count) if unit != 1 && count >= 0 => count.saturating_mul(unit).to_string(),
        Ok(..0) if key.name == topic::RETENTION_MS.name => "-1".to_owned(),
        Ok(_) | Err(_) => value.to_owned(),
    }
}
