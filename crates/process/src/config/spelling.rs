//! Finds the key that was probably meant by a name without effect.

use std::collections::BTreeSet;

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{KeyDef, broker_key, broker_keys, listener_key, topic_key};
use ottla_protocol::settings::typed::{distance, letters, misspelling};

use super::providers;
use super::reader::{registered, scoped};
use super::sources::StaticSettings;

const MECHANISMS: [&str; 5] = ["plain", "scram-sha-256", "scram-sha-512", "gssapi", "oauthbearer"];

/// What variables have before a key, without separators. In a file or an argument it is a mistake.
const PREFIXES: [&str; 6] = ["", "kafka", "kafkacfg", "cfg", "ottla", "ottladefault"];

/// The names that have a meaning with the listeners and providers of some settings.
pub(super) struct Names {
    /// In lower case, including those that are only mapped to a protocol, or that only other nodes serve.
    listeners: BTreeSet<String>,
    of_providers: Vec<String>,
}

impl Names {
    pub(super) fn of(settings: &StaticSettings) -> Names {
        let keys = [
            broker::LISTENERS.definition,
            broker::ADVERTISED_LISTENERS.definition,
            broker::LISTENER_SECURITY_PROTOCOL_MAP.definition,
            broker::CONTROLLER_LISTENER_NAMES.definition,
        ];
        let value = |key: &KeyDef| settings.get(key.name).map(|it| it.value.as_str()).or(key.default);
        let items = keys.into_iter().filter_map(value).flat_map(|list| list.split(','));
        let listeners =
            items.filter_map(|item| item.split(':').next()).map(|name| name.trim().to_lowercase());
        let listeners = listeners.filter(|name| !name.is_empty()).collect();
        Names { listeners, of_providers: providers::keys(settings) }
    }

    /// Whether this name is read, or is known to have no effect.
    pub(super) fn contains(&self, name: &str) -> bool {
        let is_for = |key, listener: &String| for_listener(listener, key).any(|known| known == name);
        broker_key(name).is_some()
            || self.of_providers.iter().any(|known| known == name)
            || listener_key(name).is_some_and(|key| self.listeners.iter().any(|it| is_for(key, it)))
    }

    /// The name that was probably meant by one that [is not known](Names::contains).
    pub(super) fn meant(&self, name: &str) -> Option<String> {
        if let Some(broker) = topic_key(name).and_then(|key| key.synonyms.first()) {
            return Some(broker.key.name.to_owned());
        }
        match listener_key(name) {
            Some(key) if !is_for_listeners(key) => Some(key.name.to_owned()),
            Some(key) => self.with_known_listener(name, key),
            None => self.with_similar_letters(name).or_else(|| self.with_same_words(name)),
        }
    }

    /// The key of the trust store that an unknown name, such as `ssl.truststore.file`, seems to stand for, unless that store is set. On a
    /// node without TLS, such a name is probably a variable for some client.
    pub(super) fn missing_trust_store(&self, settings: &StaticSettings, name: &str) -> Option<String> {
        let listeners = self.listeners.iter().map(|listener| scoped(listener, ""));
        let prefix = listeners
            .chain([String::new()])
            .find(|prefix| name.strip_prefix(prefix.as_str()).is_some_and(resembles_trust_store))?;
        let [location, certificates] = [broker::SSL_TRUSTSTORE_LOCATION, broker::SSL_TRUSTSTORE_CERTIFICATES]
            .map(|key| format!("{prefix}{}", key.name));
        let has_tls = settings.iter().any(|(key, _)| key.contains("ssl.keystore."));
        let is_set = settings.get(&location).or(settings.get(&certificates)).is_some();
        (has_tls && !is_set).then_some(location)
    }

    /// The closest name that differs in case, in separators, in a prefix of variables, or in a letter or two.
    pub(super) fn with_similar_letters(&self, name: &str) -> Option<String> {
        let written = letters(name);
        let forms: Vec<&str> = PREFIXES.iter().filter_map(|prefix| written.strip_prefix(prefix)).collect();
        let distance = |known: &str| forms.iter().filter_map(|form| misspelling(form, known)).min();
        // Listeners have thousands of names, and every start looks up each variable that begins with OTTLA_.
        let has_listener = forms.iter().any(|form| may_name_listener(form));
        let known = self.all(if has_listener { self.listeners_for(name) } else { BTreeSet::new() });
        known.filter_map(|known| Some((distance(&known)?, known))).min().map(|(_, known)| known)
    }

    /// The only name that has these words in any order, and at most one more; of several, the only one with an effect. A word too many, as
    /// in `zookeeper.ssl.cipher.suites`, usually belongs to another program's key.
    fn with_same_words(&self, name: &str) -> Option<String> {
        let written: Vec<&str> = name.split('.').collect();
        let similar = self.all(self.listeners_for(name)).filter(|known| {
            let mut known: Vec<&str> = known.split('.').collect();
            let mut take = |word| known.iter().position(|it| it == word).map(|at| known.swap_remove(at));
            written.len() > 1 && written.iter().all(|word| take(word).is_some()) && known.len() <= 1
        });
        let mut similar: Vec<String> = similar.collect();
        if similar.len() > 1 {
            similar.retain(|known| registered(known).is_none_or(KeyDef::is_honoured));
        }
        similar.pop().filter(|_| similar.is_empty())
    }

    /// For a name that ends with the right key. Names of listeners resemble each other (INTERNAL and EXTERNAL, SSL and SASL, NET1 and
    /// NET2), so that less may differ than in a key.
    fn with_known_listener(&self, name: &str, key: &'static KeyDef) -> Option<String> {
        let (written, fixed) = (letters(name), letters(&format!("listener.name.{}", key.name)).len());
        let digits = |text: &str| text.replace(|sign: char| !sign.is_ascii_digit(), "");
        let similar =
            self.listeners.iter().flat_map(|listener| for_listener(listener, key)).filter_map(|known| {
                let most = usize::from(written.len() > fixed + 2 && digits(name) == digits(&known));
                let distance = distance(&written, &known);
                (distance <= most).then_some((distance, known))
            });
        similar.min().map(|(_, known)| known)
    }

    /// The known listeners, and the one that `name` seems to be about.
    fn listeners_for(&self, name: &str) -> BTreeSet<String> {
        let mut listeners = self.listeners.clone();
        let named = name.strip_prefix("listener.name.").and_then(|rest| rest.split('.').next());
        listeners.extend(named.map(str::to_lowercase));
        listeners
    }

    /// All names without a listener, and those for these listeners.
    fn all(&self, listeners: BTreeSet<String>) -> impl Iterator<Item = String> {
        let names = move |key: &'static KeyDef| {
            let scoped: Vec<String> =
                listeners.iter().flat_map(|listener| for_listener(listener, key)).collect();
            scoped.into_iter().chain([key.name.to_owned()])
        };
        broker_keys().into_iter().flat_map(names).chain(self.of_providers.clone())
    }
}

/// Whether an unknown key, without the prefix of a listener, seems to name trusted certificates. `ssl.ca.*` are the keys of librdkafka.
pub(super) fn resembles_trust_store(key: &str) -> bool {
    const STORE: &str = "truststore";
    let written = letters(key);
    let rest = written.strip_prefix("ssl").unwrap_or(&written);
    // Missing or extra letters move the end of the word.
    let is_similar = |length| distance(&rest.chars().take(length).collect::<String>(), STORE) <= 2;
    key.starts_with("ssl.ca.") || (STORE.len() - 2..=STORE.len() + 2).any(is_similar)
}

/// Whether these [letters] can be a misspelling of a name that begins with `listener.name.`. Each of its two mistakes can count twice
/// here, since a missing or extra letter also moves the end of the compared part.
fn may_name_listener(written: &str) -> bool {
    const PREFIX: &str = "listenername";
    distance(&written.chars().take(PREFIX.len()).collect::<String>(), PREFIX) <= 4
}

/// What follows the first word of a variable's name, if that word resembles KAFKA or OTTLA. With a digit at its end, as in KAFKA2, it
/// is meant for something else.
pub(super) fn after_similar_prefix(variable: &str) -> Option<&str> {
    let (first, rest) = variable.split_once(['_', '.', '-'])?;
    let is_similar = ["kafka", "ottla"].iter().any(|prefix| misspelling(first, prefix).is_some());
    (is_similar && !first.ends_with(|sign: char| sign.is_ascii_digit())).then_some(rest)
}

/// The variable that sets a key, with the prefix of the variable `like` if that is a right one.
pub(super) fn variable(key: &str, like: &str) -> String {
    let prefix = ["KAFKA_CFG_", "OTTLA_DEFAULT_"].into_iter().find(|prefix| like.starts_with(prefix));
    let rest = key.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
    format!("{}{rest}", prefix.unwrap_or("KAFKA_"))
}

/// Whether a key may have the prefix of a listener. For keys without effect it makes no difference.
fn is_for_listeners(key: &KeyDef) -> bool {
    let has_family = key.name.starts_with("ssl.") || is_for_mechanisms(key);
    key.scope.is_of_listeners() || has_family || !key.is_honoured()
}

fn is_for_mechanisms(key: &KeyDef) -> bool {
    ["sasl.", "ottla.oauthbearer.", "connections.max.reauth."].iter().any(|it| key.name.starts_with(it))
}

/// The names with which a key is set for a listener, or for a mechanism on it.
fn for_listener(listener: &str, key: &'static KeyDef) -> impl Iterator<Item = String> {
    let mechanisms = MECHANISMS.iter().filter(|_| is_for_mechanisms(key));
    let keys = mechanisms.map(|mechanism| format!("{mechanism}.{}", key.name)).chain([key.name.to_owned()]);
    keys.filter(|_| is_for_listeners(key)).map(move |key| scoped(listener, &key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_mistakes_in_the_prefix_of_a_listener_are_recognized() {
        let names = Names { listeners: ["outer".to_owned()].into(), of_providers: Vec::new() };
        for prefix in ["stener.name", "xxlistener.name", "ilstener.nmae", "OTTLA_LISTNER_NAM"] {
            let meant = names.with_similar_letters(&format!("{prefix}.outer.ssl.client.auth"));
            assert_eq!(meant.as_deref(), Some("listener.name.outer.ssl.client.auth"), "{prefix}");
        }
        assert!(!may_name_listener("bootstrap"));
    }
}
