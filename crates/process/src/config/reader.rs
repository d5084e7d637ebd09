//! Reads settings with the registry's types and defaults. All settings are validated first, so that reading cannot fail.

use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use ottla_cluster::config::{ConfigMap, Key, Type, broker_key, listener_key};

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

    /// The value, or the default; `None` if there is neither.
    pub fn text(&self, name: &str) -> Option<String> {
        let key = broker_key(name).expect("the broker asks for keys of the registry");
        self.settings.get(name).map(|setting| setting.value.as_str()).or(key.default).map(str::to_owned)
    }

    /// The value of a numeric key with a default, or of one whose validator ensures that the value fits `T`.
    pub fn number<T: FromStr<Err: Debug>>(&self, name: &str) -> T {
        let text = self.text(name).expect("the key has a default");
        text.parse().expect("the key's check makes sure that the value fits")
    }

    /// A number; `None` if it is negative, which means no limit.
    pub fn limit(&self, name: &str) -> Option<u64> {
        u64::try_from(self.number::<i64>(name)).ok()
    }

    /// A number of milliseconds; zero if it is negative.
    pub fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.limit(name).unwrap_or(0))
    }

    /// The value of a key for one listener, which is set with the prefix `listener.name.NAME.`.
    ///
    /// # Errors
    /// The key does not accept the value, or it does not fit `T`.
    pub fn scoped<T: FromStr>(&self, listener: &str, key: &str) -> Result<Option<T>, ConfigError> {
        let name = scoped(listener, key);
        let Some(setting) = self.settings.get(&name) else { return Ok(None) };
        let known = broker_key(key).expect("the broker asks for keys of the registry");
        let valid = known.validate(&setting.value).is_ok().then(|| setting.value.trim().parse().ok());
        match valid.flatten() {
            Some(value) => Ok(Some(value)),
            None => Err(self.bad(&name, "it is not a valid value for this key", format!("see {key}"))),
        }
    }

    /// The value of a boolean key.
    pub fn boolean(&self, name: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The items in the value of a list key, without empty ones.
    pub fn list(&self, name: &str) -> Vec<String> {
        let text = self.text(name).unwrap_or_default();
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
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
    let value = if is_hidden { "[hidden]".to_owned() } else { value };
    ConfigError::BadValue(Box::new(BadValue { key: name.to_owned(), value, origin, reason, advice }))
}

/// The name of a key for one listener.
#[must_use]
pub fn scoped(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_lowercase())
}

/// The registered key of this name, with or without the prefix for one listener.
pub(super) fn registered(name: &str) -> Option<&'static Key> {
    broker_key(name).or_else(|| listener_key(name))
}

/// Rewords an error of the registry, whose texts are Kafka's, for operators: they get a clearer one if the type is wrong.
fn in_our_words(key: &Key, value: &str, reason: &str) -> String {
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

fn advice(key: &Key) -> String {
    match key.default {
        Some(default) if !default.is_empty() => {
            format!("correct it, or leave {} out to have the default {default}", key.name)
        }
        _ => format!("correct it, or leave {} out", key.name),
    }
}
