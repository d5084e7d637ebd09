//! Sources of settings, and how they are merged: defaults of an image < file < environment < `--override`. Within a source, the last value
//! wins.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_cluster::config::keys::broker;
use ottla_protocol::settings::{jaas, properties};

use super::error::ConfigError;
use super::images::Image;
use super::notices::{self, Notice};
use super::{env, lenient, providers, typed};

/// Where a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A line of the file, counted from 1.
    File {
        /// The file, as it was named.
        path: Arc<Path>,
        /// The line in which the setting begins.
        line: usize,
    },
    /// An environment variable, by its name.
    Environment(String),
    /// `--override`.
    Override,
    /// A request while the process runs.
    RunTime,
    /// No source: the default.
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File { path, line } => write!(f, "{}, line {line}", path.display()),
            Source::Environment(name) => write!(f, "environment variable {name}"),
            Source::Override => f.write_str("--override"),
            Source::RunTime => f.write_str("set at run time"),
            Source::Default => f.write_str("default"),
        }
    }
}

/// A value as it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Trimmed, as Kafka does.
    pub value: String,
    /// Where it was given.
    pub source: Source,
    /// The placeholders that were in the value, each with the text that has replaced it.
    pub provided: Vec<(String, String)>,
}

impl Setting {
    /// The value or a part of it, for a message: what a provider has returned may be a secret, even in a key that is not meant for one.
    pub(super) fn shown(&self, text: &str) -> String {
        let provided = self.provided.iter().filter(|(_, value)| !value.trim().is_empty());
        provided.fold(text.to_owned(), |text, (placeholder, value)| {
            // A message may quote one item of a list. Very short ones would match its own words.
            let items = value.split([',', ';']).map(str::trim).filter(|item| item.len() > 3);
            let whole = Some(value.trim()).filter(|whole| whole.len() > 3 || text == *whole);
            let mut hidden = text;
            for part in whole.into_iter().chain(items) {
                hidden = hidden.replace(part, "\0");
            }
            hidden.replace('\0', placeholder)
        })
    }
}

/// All given settings, by key, without defaults.
#[derive(Clone, Debug, Default)]
pub struct StaticSettings {
    by_key: BTreeMap<String, Setting>,
    /// What was noticed while they were gathered.
    noted: Vec<Notice>,
    /// Java's `java.net.preferIPv4Stack`, for which there is no key.
    pub(super) prefers_ipv4: bool,
    /// There are no keys for these either.
    pub(super) kerberos: super::KerberosEnvironment,
    /// Where a process of this image serves HTTP if it has a listener that these settings do not show.
    pub(crate) spare_http_listeners: Vec<String>,
}

impl StaticSettings {
    /// Merges the sources.
    ///
    /// # Errors
    /// An unreadable file, a file with a syntax error, an override that is not `key=value`, a placeholder without a value.
    pub fn gather(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        overrides: &[String],
    ) -> Result<StaticSettings, ConfigError> {
        let mut settings = StaticSettings::default();
        let mut variables: Vec<_> = environment.into_iter().collect();
        variables.sort(); // two names for one key: the same one wins on every start
        settings.add_variables(variables.iter().filter_map(env::default));
        let image = Image::new(&variables);
        if let Some(path) = file.map(Path::to_owned).or_else(|| image.mounted_settings()) {
            settings.add_file(&path)?;
        }
        settings.add_variables(variables.iter().filter_map(env::bitnami_setting));
        settings.add_variables(variables.iter().filter_map(env::setting));
        for text in overrides {
            let (key, value) = text
                .split_once('=')
                .filter(|(key, _)| !key.trim().is_empty())
                .ok_or_else(|| ConfigError::Override { text: without_value(text) })?;
            settings.set(key, value, Source::Override);
        }
        // In this order: the conventions depend on what the listeners mean, and resolve the placeholders in their variables themselves.
        settings.interpret(&variables)?;
        image.translate(&mut settings, &variables)?;
        Ok(settings)
    }

    /// Turns the merged values into what they stand for.
    fn interpret(&mut self, variables: &[(OsString, OsString)]) -> Result<(), ConfigError> {
        let given = self.clone();
        let home = variables.iter().find(|(name, _)| name == "HOME").and_then(|(_, home)| home.to_str());
        let home = home.map(str::trim).filter(|home| !home.is_empty());
        typed::understand(self, home, |_| true);
        self.unescape_logins(|setting| !matches!(setting.source, Source::File { .. }));
        providers::resolve(self, variables)?;
        self.unescape_logins(|setting| !setting.provided.is_empty());
        typed::understand(self, home, |setting| !setting.provided.is_empty());
        typed::keep_literal(self, &given);
        self.noted.extend(notices::of_unread_variables(self, variables));
        lenient::drop_invalid(self);
        Ok(())
    }

    /// Resolves the escapes of a properties file in those login configurations that `is_new` selects, where they are in the way.
    fn unescape_logins(&mut self, is_new: fn(&Setting) -> bool) {
        for (key, setting) in &mut self.by_key {
            if key.ends_with(broker::SASL_JAAS_CONFIG.name)
                && is_new(setting)
                && let Some(value) = jaas::unescaped(&setting.value)
            {
                setting.value = value;
            }
        }
    }

    fn add_variables(&mut self, variables: impl Iterator<Item = (String, String, String)>) {
        for (name, key, value) in variables {
            self.set(&key, &value, Source::Environment(name));
        }
    }

    fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let text = read_text(path).map_err(|error| match error.downcast() {
            Ok(error) => ConfigError::NotText { path: PathBuf::from(path), error },
            Err(error) => ConfigError::Unreadable { path: PathBuf::from(path), error },
        })?;
        let shared: Arc<Path> = Arc::from(path);
        let entries = properties::parse(&text).map_err(|error| ConfigError::Syntax {
            path: PathBuf::from(path),
            line: error.line,
            reason: error.reason,
        })?;
        for entry in entries {
            self.set(&entry.key, &entry.value, Source::File { path: shared.clone(), line: entry.line });
        }
        Ok(())
    }

    /// Sets a key, replacing what was there.
    pub fn set(&mut self, key: &str, value: &str, source: Source) {
        self.replace(
            key.trim().to_owned(),
            Setting { value: value.trim().to_owned(), source, provided: Vec::new() },
        );
    }

    pub(super) fn replace(&mut self, key: String, setting: Setting) {
        self.by_key.insert(key, setting);
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.by_key.remove(key);
    }

    /// Keeps a notice about a value, instead of an earlier one about the same.
    pub(super) fn note(&mut self, notice: Notice) {
        self.noted.retain(|earlier| earlier.key() != notice.key());
        self.noted.push(notice);
    }

    pub(super) fn noted(&self) -> &[Notice] {
        &self.noted
    }

    /// The items of a list that is set, without empty ones.
    pub(super) fn items<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let list = self.get(key).map_or("", |setting| &setting.value);
        list.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// The setting of exactly this key. The caller handles synonyms.
    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.by_key.get(key)
    }

    /// All settings, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.by_key.iter().map(|(key, setting)| (key.as_str(), setting))
    }
}

/// Reads a text file, which may have a byte order mark.
pub(super) fn read_text(path: &Path) -> std::io::Result<String> {
    ottla_protocol::text::decode(&std::fs::read(path)?).map_err(std::io::Error::other)
}

/// The part of an invalid override that is a key. What follows may be a password, if `=` was forgotten or a script's variable is empty.
fn without_value(text: &str) -> String {
    match text.find(|sign: char| !sign.is_alphanumeric() && !"._-".contains(sign)) {
        Some(end) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
