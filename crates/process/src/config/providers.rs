//! `config.providers`: replaces `${PROVIDER:PATH:KEY}` and `${PROVIDER:KEY}` by values from files and variables (KIP-421, KIP-993).
//!
//! Only the node's own settings are resolved. Otherwise a client that may change settings could read the node's files. Kafka keeps a
//! placeholder that it cannot resolve, which then is the password; here it is an error.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use ottla_cluster::config::keys::broker;
use ottla_pattern::java;
use ottla_protocol::settings::properties;

use super::error::ConfigError;
use super::reader::bad;
use super::sources::{Setting, StaticSettings, read_text};

pub(super) const PROVIDERS: &str = broker::CONFIG_PROVIDERS.name;
pub(super) const ALLOWED_PATHS: &str = "param.allowed.paths";
pub(super) const ALLOWLIST: &str = "param.allowlist.pattern";
const CLASS: &str = "class";

const FILE: &str = "org.apache.kafka.common.config.provider.FileConfigProvider";
const DIRECTORY: &str = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
const VARIABLES: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";

/// `${PROVIDER:PATH:KEY}`, or `${PROVIDER:KEY}` with an empty path.
struct Placeholder<'a> {
    text: &'a str,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

/// Why a placeholder has no value, and what to do.
type Unresolved = (String, String);

/// Whether a value has a placeholder.
pub fn has_placeholder(value: &str) -> bool {
    next_placeholder(value).is_some()
}

/// Replaces the placeholders in all settings but those of the providers. What a provider returns is not searched for more of them.
pub(super) fn resolve(
    settings: &mut StaticSettings,
    variables: &[(OsString, OsString)],
) -> Result<(), ConfigError> {
    let mut resolved = Vec::new();
    for (name, setting) in settings.iter().filter(|(name, _)| !name.starts_with(PROVIDERS)) {
        let (mut value, mut provided, mut rest) = (String::new(), Vec::new(), setting.value.as_str());
        while let Some((before, placeholder, after)) = next_placeholder(rest) {
            let text = provide(settings, variables, &placeholder)
                .map_err(|(reason, advice)| bad(settings, name, reason, advice))?;
            value.extend([before, &text]);
            provided.push((placeholder.text.to_owned(), text));
            rest = after;
        }
        if !provided.is_empty() {
            let value = (value + rest).trim().to_owned();
            resolved.push((name.to_owned(), Setting { value, provided, source: setting.source.clone() }));
        }
    }
    for (name, setting) in resolved {
        settings.replace(name, setting);
    }
    Ok(())
}

/// The keys with which the providers in `config.providers` are set up.
pub(super) fn keys(settings: &StaticSettings) -> Vec<String> {
    let keys = |provider| [CLASS, ALLOWED_PATHS, ALLOWLIST].map(|part| key(provider, part));
    settings.items(PROVIDERS).flat_map(keys).collect()
}

fn key(provider: &str, part: &str) -> String {
    format!("{PROVIDERS}.{provider}.{part}")
}

/// The first placeholder, with the text before and after it. Without a name for a provider it is none: passwords may have any signs.
fn next_placeholder(value: &str) -> Option<(&str, Placeholder<'_>, &str)> {
    value.match_indices("${").find_map(|(start, _)| {
        let (inside, after) = value[start + 2..].split_once('}')?;
        let (provider, rest) = inside.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        let is_name = provider.chars().all(|sign| sign.is_alphanumeric() || "._- ".contains(sign));
        let placeholder = Placeholder { text: &value[start..value.len() - after.len()], provider, path, key };
        (is_name && !provider.is_empty()).then_some((&value[..start], placeholder, after))
    })
}

fn provide(
    settings: &StaticSettings,
    variables: &[(OsString, OsString)],
    placeholder: &Placeholder<'_>,
) -> Result<String, Unresolved> {
    let provider = placeholder.provider;
    let own = |part| settings.get(&key(provider, part)).map(|setting| setting.value.as_str());
    let class = match provider {
        "file" => FILE,
        "directory" | "dir" => DIRECTORY,
        "env" => VARIABLES,
        _ => {
            "org.apache.kafka.common.config.provider.FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider"
        }
    };
    let set_class = format!("set {} to {class}", key(provider, CLASS));
    // These errors name only the provider: the text may be a password that merely looks like a placeholder.
    if !settings.items(PROVIDERS).any(|declared| declared == provider) {
        let reason = format!("it has a placeholder for the unknown provider {provider}");
        return Err((reason, format!("add {provider} to {PROVIDERS}, and {set_class}")));
    }
    let value = match own(CLASS) {
        Some(FILE) => {
            allowed(own(ALLOWED_PATHS), placeholder).and_then(|path| in_file(&path, placeholder.key))
        }
        Some(DIRECTORY) => {
            allowed(own(ALLOWED_PATHS), placeholder).and_then(|path| in_directory(&path, placeholder.key))
        }
        Some(VARIABLES) => in_variable(variables, own(ALLOWLIST), placeholder),
        Some(other) => {
            let reason = format!("the provider {provider} is {other}, and Ottla cannot load Java classes");
            return Err((reason, set_class));
        }
        None => return Err((format!("the provider {provider} has no class"), set_class)),
    };
    value.map_err(|why| {
        (format!("{} has no value: {why}", placeholder.text), "correct that, or the placeholder".to_owned())
    })
}

/// The placeholder's path, if it is within one of `allowed.paths` after links are followed. Without that parameter, all paths are allowed.
fn allowed(paths: Option<&str>, placeholder: &Placeholder<'_>) -> Result<PathBuf, String> {
    let Placeholder { provider, path, .. } = placeholder;
    if path.is_empty() {
        return Err(format!("it is not of the form ${{{provider}:PATH:KEY}}"));
    }
    let Some(paths) = paths.filter(|paths| !paths.is_empty()) else { return Ok(PathBuf::from(path)) };
    let key = key(provider, ALLOWED_PATHS);
    let real = std::fs::canonicalize(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let mut is_allowed = false;
    for allowed in paths.split(',').map(str::trim).filter(|allowed| !allowed.is_empty()) {
        if !Path::new(allowed).is_absolute() {
            return Err(format!("{allowed} in {key} is not an absolute path"));
        }
        let allowed =
            std::fs::canonicalize(allowed).map_err(|error| format!("{allowed} in {key}: {error}"))?;
        is_allowed |= real.starts_with(allowed);
    }
    if is_allowed { Ok(real) } else { Err(format!("{} is not within {key}", real.display())) }
}

fn in_file(path: &Path, key: &str) -> Result<String, String> {
    let entries = properties::parse(&read(path)?)
        .map_err(|error| format!("{}, line {}: {}", path.display(), error.line, error.reason))?;
    let entry = entries.into_iter().rfind(|entry| entry.key == key);
    entry.map(|entry| entry.value).ok_or_else(|| format!("{} has no line {key}=VALUE", path.display()))
}

fn in_directory(directory: &Path, name: &str) -> Result<String, String> {
    if name.contains('/') {
        return Err(format!("{name} is not the name of a file directly in {}", directory.display()));
    }
    Ok(without_line_end(&read(&directory.join(name))?))
}

fn in_variable(
    variables: &[(OsString, OsString)],
    allowlist: Option<&str>,
    placeholder: &Placeholder<'_>,
) -> Result<String, String> {
    let Placeholder { provider, path, key: name, .. } = placeholder;
    if !path.is_empty() {
        return Err(format!("it is not of the form ${{{provider}:VARIABLE}}"));
    }
    if let Some(pattern) = allowlist {
        let key = key(provider, ALLOWLIST);
        let is_allowed = java::matches(pattern, name)
            .map_err(|why| format!("{key} is not a regular expression that Ottla understands: {why}"))?;
        if !is_allowed {
            return Err(format!("{name} does not match {key}"));
        }
    }
    let (_, value) = variables
        .iter()
        .find(|(variable, _)| variable == name)
        .ok_or_else(|| format!("there is no environment variable {name}"))?;
    value.to_str().map(without_line_end).ok_or_else(|| format!("the variable {name} is not UTF-8"))
}

fn read(path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// `echo` and editors end a secret with a line feed, and Windows ends variables with a carriage return. Within a longer value, such as
/// `sasl.jaas.config`, these would be part of the password.
fn without_line_end(text: &str) -> String {
    text.trim_end_matches(['\r', '\n']).to_owned()
}
