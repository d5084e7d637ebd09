//! Reads settings with the registry's types and defaults. All settings are validated first, so that reading cannot fail.

use ottla_cluster::config::{
    ConfigMap, Key, KeyDef, Scope, Type, Value, broker_key, listener_key, url_secrets,
};

use super::error::{BadValue, ConfigError};
use super::providers::has_placeholder;
use super::sources::{Source, StaticSettings};

/// Validated settings.
pub struct Reader<'a> {
    settings: &'a StaticSettings,
}

impl<'a> Reader<'a> {
    /// Validates each known key on its own.
    ///
    /// # Errors
    /// The first value that its key does not accept.
    pub fn new(settings: &'a StaticSettings) -> Result<Reader<'a>, ConfigError> {
        let reader = Reader { settings };
        for (name, setting) in settings.iter() {
            let Some(key) = broker_key(name) else { continue };
            if let Err(error) = key.validate(&setting.value) {
                let shown = if key.sensitive { "[hidden]" } else { &setting.value };
                let prefix = format!("Invalid value {shown} for configuration {name}: ");
                let reason = error.0.strip_prefix(&prefix).unwrap_or(&error.0);
                return Err(reader.bad(name, in_our_words(key, &setting.value, reason), advice(key)));
            }
        }
        Ok(reader)
    }

    /// The given settings, with their sources.
    pub fn settings(&self) -> &'a StaticSettings {
        self.settings
    }

    /// The given settings, without sources.
    pub fn fixed(&self) -> ConfigMap {
        self.settings.iter().map(|(key, setting)| (key.to_owned(), setting.value.clone())).collect()
    }

    /// Whether the key was set.
    pub fn is_set(&self, name: &str) -> bool {
        self.settings.get(name).is_some()
    }

    /// The value of a broker key, or its default.
    pub fn get<T: Value>(&self, key: Key<T>) -> T {
        key.read(self.value(key.definition))
    }

    /// The text of a broker key, or its default; `None` if there is neither.
    pub(super) fn value(&self, key: &KeyDef) -> Option<&'a str> {
        assert!(!matches!(key.scope, Scope::Topic | Scope::Group), "{} is not a broker key", key.name);
        self.settings.get(key.name).map(|setting| setting.value.as_str()).or(key.default)
    }

    /// The value of a key for one listener, which is set with the prefix `listener.name.NAME.`.
    ///
    /// # Errors
    /// The key does not accept the value.
    pub fn for_listener<T: Value>(&self, listener: &str, key: Key<T>) -> Result<Option<T>, ConfigError> {
        let name = scoped(listener, key.name);
        let Some(setting) = self.settings.get(&name) else { return Ok(None) };
        self.validate_prefixed(&name, key.definition, &setting.value)?;
        Ok(Some(key.read(Some(&setting.value))))
    }

    /// Validates a value that is set under `name`, which is the key with a listener's prefix. [`Reader::new`] skips those.
    pub(super) fn validate_prefixed(&self, name: &str, key: &KeyDef, value: &str) -> Result<(), ConfigError> {
        key.validate(value)
            .map_err(|_| self.bad(name, "it is not a valid value for this key", format!("see {}", key.name)))
    }

    /// An error about the value of a key, whether it was set or is the default.
    pub fn bad(&self, name: &str, reason: impl Into<String>, advice: impl Into<String>) -> ConfigError {
        bad(self.settings, name, reason.into(), advice.into())
    }
}

/// See [`Reader::bad`]. An unknown key with a placeholder counts as a secret.
pub(super) fn bad(settings: &StaticSettings, name: &str, reason: String, advice: String) -> ConfigError {
    let key = registered(name);
    let (value, origin, reason, advice) = match settings.get(name) {
        Some(set) => (set.shown(&set.value), set.source.clone(), set.shown(&reason), set.shown(&advice)),
        None => {
            (key.and_then(|key| key.default).unwrap_or_default().to_owned(), Source::Default, reason, advice)
        }
    };
    let is_hidden = key.map_or_else(|| has_placeholder(&value), |key| key.sensitive);
    let without_secrets = url_secrets::hide(&value);
    let [reason, advice] = [reason, advice].map(|text| text.replace(&value, &without_secrets));
    let value = if is_hidden { "[hidden]".to_owned() } else { without_secrets };
    ConfigError::BadValue(Box::new(BadValue { key: name.to_owned(), value, origin, reason, advice }))
}

/// The name of a key for one listener.
#[must_use]
pub fn scoped(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_lowercase())
}

/// The registered key of this name, with or without the prefix for one listener.
pub(super) fn registered(name: &str) -> Option<&'static KeyDef> {
    broker_key(name).or_else(|| listener_key(name))
}

/// Rewords an error of the registry, whose texts are Kafka's, for operators: they get a clearer one if the type is wrong.
fn in_our_words(key: &KeyDef, value: &str, reason: &str) -> String {
    match (key.kind, key.check_type(value.trim())) {
        (Type::Int, Err(_)) => "not a whole number of 32 bits".to_owned(),
        (Type::Short, Err(_)) => "not a whole number of 16 bits".to_owned(),
        (Type::Long, Err(_)) => "not a whole number of 64 bits".to_owned(),
        (Type::Double, Err(_)) => "not a number".to_owned(),
        _ => {
            let mut chars = reason.chars();
            chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
        }
    }
}

fn advice(key: &KeyDef) -> String {
    match key.default {
        Some(default) if !default.is_empty() => {
            format!("correct it, or leave {} out to have the default {default}", key.name)
        }
        _ => format!("correct it, or leave {} out", key.name),
    }
}
