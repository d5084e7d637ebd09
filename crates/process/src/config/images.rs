//! Conventions of Kafka's common images (apache/kafka, Confluent's, Bitnami's, wurstmeister's), so that their compose files work with
//! ours. What their start scripts make of variables and mounted files is translated into ordinary settings here; no other module knows of
//! them. An ordinary setting goes before a convention, unless the module of the convention says otherwise.

mod addresses;
mod certificates;
mod http;
mod java;
mod logins;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use ottla_cluster::config::keys::broker;

use super::error::ConfigError;
use super::notices::Notice;
use super::sources::{Source, StaticSettings, read_text};
use super::{providers, quorum};

/// Where the images' fixed paths begin. Our images set it to `/`; without it, no file is read only because it is there.
const ROOT: &str = "OTTLA_IMAGE_ROOT";

/// `KAFKA_*` variables that are translated here instead of being keys, or that only steer the scripts of the images.
const TRANSLATED: [&str; 37] = [
    "ADVERTISED_HOST_NAME",
    "ADVERTISED_PORT",
    "BROKER_PASSWORD",
    "BROKER_USER",
    "CERTIFICATE_PASSWORD",
    "CFG_ADVERTISED_HOST_NAME",
    "CFG_ADVERTISED_PORT",
    "CLIENT_LISTENER",
    "CLIENT_LISTENER_NAME",
    "CLIENT_PASSWORD",
    "CLIENT_PASSWORDS",
    "CLIENT_USER",
    "CLIENT_USERS",
    "CLUSTER_ID",
    "CONTROLLER_PASSWORD",
    "CONTROLLER_USER",
    "CREATE_TOPICS",
    "CREATE_TOPICS_SEPARATOR",
    "ENABLE_KRAFT",
    "EXTRA_FLAGS",
    "INITIAL_CONTROLLERS",
    "INTER_BROKER_PASSWORD",
    "INTER_BROKER_USER",
    "KRAFT_CLUSTER_ID",
    "LOGS_DIRS",
    "MAX_MESSAGE_BYTES",
    "MOUNTED_CONF_DIR",
    "OPTS",
    "SEGMENT_BYTES",
    "SKIP_KRAFT_STORAGE_INIT",
    "SSL_KEYSTORE_CREDENTIALS",
    "SSL_KEYSTORE_FILENAME",
    "SSL_KEY_CREDENTIALS",
    "SSL_TRUSTSTORE_CREDENTIALS",
    "SSL_TRUSTSTORE_FILENAME",
    "TLS_TRUSTSTORE_FILE",
    "TLS_TYPE",
];

/// Variables that are only other names of keys. Of several for one key, the first counts.
const SYNONYMS: [(&str, &str); 6] = [
    ("CLUSTER_ID", broker::OTTLA_CLUSTER_ID.name),
    ("KAFKA_CLUSTER_ID", broker::OTTLA_CLUSTER_ID.name),
    ("KAFKA_KRAFT_CLUSTER_ID", broker::OTTLA_CLUSTER_ID.name),
    ("KAFKA_LOGS_DIRS", broker::LOG_DIRS.name),
    ("KAFKA_MAX_MESSAGE_BYTES", broker::MESSAGE_MAX_BYTES.name),
    ("KAFKA_SEGMENT_BYTES", broker::LOG_SEGMENT_BYTES.name),
];

/// Where volumes are mounted for the images' data, and the data directory in each. `deploy/broker.Dockerfile` creates them, so that new
/// volumes belong to its user.
const VOLUMES: [(&str, &str); 8] = [
    ("/var/lib/kafka/data", "var/lib/kafka/data"),
    ("/var/lib/kafka", "var/lib/kafka/data"),
    ("/bitnami/kafka/data", "bitnami/kafka/data"),
    ("/bitnami/kafka", "bitnami/kafka/data"),
    ("/bitnami", "bitnami/kafka/data"),
    ("/kafka", "kafka/kafka-logs"),
    ("/tmp/kraft-combined-logs", "tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "tmp/kafka-logs"),
];

/// Whether this variable is not the key that its name spells.
pub(super) fn is_translated(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("KAFKA_") else { return false };
    TRANSLATED.contains(&rest)
        || rest.strip_suffix("_FILE").is_some_and(|rest| TRANSLATED.contains(&rest))
        || (rest.starts_with("TLS_") && rest.ends_with("_CLIENT_AUTH"))
}

/// The environment as the images' scripts see it.
pub(super) struct Image {
    /// Without empty ones, which count as unset there.
    variables: BTreeMap<String, String>,
}

/// A variable that is set. The value may be a password.
#[derive(Clone, Copy)]
struct Variable<'a> {
    name: &'a str,
    value: &'a str,
}

impl Variable<'_> {
    fn source(self) -> Source {
        Source::Environment(self.name.to_owned())
    }

    fn refused(self, reason: impl Into<String>, advice: &str) -> ConfigError {
        refused(self.name, reason, advice)
    }
}

impl Image {
    pub(super) fn new(variables: &[(OsString, OsString)]) -> Image {
        let text = |text: &OsString| text.to_string_lossy().into_owned();
        let variables =
            variables.iter().map(|(name, value)| (text(name), text(value).trim_end_matches('\r').to_owned()));
        Image { variables: variables.filter(|(_, value)| !value.is_empty()).collect() }
    }

    /// The `server.properties` that is mounted where one of the images reads it.
    pub(super) fn mounted_settings(&self) -> Option<PathBuf> {
        let others = ["mnt/shared/config", "opt/kafka/config"].map(|dir| self.path(dir));
        let files = self.bitnami_dirs().into_iter().chain(others).map(|dir| dir.join("server.properties"));
        files.filter(|_| self.is_container()).find(|file| is_there(file))
    }

    /// Adds the settings that the conventions stand for.
    pub(super) fn translate(
        mut self,
        settings: &mut StaticSettings,
        environment: &[(OsString, OsString)],
    ) -> Result<(), ConfigError> {
        self.resolve_placeholders(settings, environment)?;
        self.read_secrets()?;
        self.refuse_scripts(settings)?;
        for (name, key) in SYNONYMS {
            if let Some(variable) = self.get(name) {
                fill(settings, key, variable.value, variable.source());
            }
        }
        self.create_topics(settings);
        self.initial_controllers(settings)?;
        self.data_directory(settings);
        addresses::translate(&self, settings)?;
        http::translate(&self, settings);
        let java = java::Properties::of(&self);
        settings.prefers_ipv4 =
            java.get("java.net.preferIPv4Stack").is_some_and(|it| it.value.eq_ignore_ascii_case("true"));
        settings.kerberos = java.kerberos(&self);
        // Invalid listeners stop the start when they are read for good.
        let Some(listeners) = addresses::served(settings) else { return Ok(()) };
        certificates::translate(&self, &listeners, settings)?;
        java.refuse_protections(&listeners, settings)?;
        logins::translate(&self, &java, &listeners, settings)
    }

    fn get(&self, name: &str) -> Option<Variable<'_>> {
        self.variables.get_key_value(name).map(|(name, value)| Variable { name, value })
    }

    fn first_of(&self, names: &[&str]) -> Option<Variable<'_>> {
        names.iter().find_map(|name| self.get(name))
    }

    fn is_container(&self) -> bool {
        self.get(ROOT).is_some()
    }

    /// Whether the variables were written for Bitnami's image.
    fn is_bitnami(&self) -> bool {
        let signs =
            ["KAFKA_CFG_", "KAFKA_CLIENT_", "KAFKA_TLS_", "KAFKA_CERTIFICATE_", "ALLOW_PLAINTEXT_LISTENER"];
        self.variables.keys().any(|name| signs.iter().any(|sign| name.starts_with(sign)))
    }

    /// One of the images' fixed paths, which is given without its first slash.
    fn path(&self, path: &str) -> PathBuf {
        Path::new(self.get(ROOT).map_or("/", |root| root.value)).join(path)
    }

    /// Bitnami's directories of configuration. Its script copies the first over the others, which are one directory there.
    fn bitnami_dirs(&self) -> [PathBuf; 3] {
        let mounted = self.get("KAFKA_MOUNTED_CONF_DIR").map_or("bitnami/kafka/config", |dir| dir.value);
        [mounted, "opt/bitnami/kafka/config", "opt/bitnami/kafka/conf"].map(|dir| self.path(dir))
    }

    /// The scripts write the variables into the configuration file, where `config.providers` apply to them.
    fn resolve_placeholders(
        &mut self,
        settings: &StaticSettings,
        environment: &[(OsString, OsString)],
    ) -> Result<(), ConfigError> {
        let mut own = StaticSettings::default();
        for (key, setting) in settings.iter().filter(|(key, _)| key.starts_with(providers::PROVIDERS)) {
            own.replace(key.to_owned(), setting.clone());
        }
        for (name, value) in &mut self.variables {
            let is_setting = name == "CLUSTER_ID" || is_translated(name) && name != "KAFKA_OPTS";
            if is_setting && providers::has_placeholder(value) {
                own.set(name, value, Source::Default);
                providers::resolve(&mut own, environment).map_err(|error| match error {
                    // Without the value, which may contain other passwords.
                    ConfigError::BadValue(bad) => refused(name, bad.reason, &bad.advice),
                    other => other,
                })?;
                value.clone_from(&own.get(name).expect("it was just set").value);
                // What a provider has returned is not searched for placeholders.
                own.set(name, "", Source::Default);
            }
        }
        Ok(())
    }

    /// Bitnami's `NAME_FILE` names a file with the value of `NAME`.
    fn read_secrets(&mut self) -> Result<(), ConfigError> {
        for (name, path) in self.variables.clone() {
            if let Some(own) = name.strip_suffix("_FILE").filter(|own| is_translated(own)) {
                self.variables.insert(own.to_owned(), read_value(&name, Path::new(&path))?);
            }
        }
        Ok(())
    }

    /// Refuses what needs a shell: nobody knows which addresses or protections it would have set.
    fn refuse_scripts(&self, settings: &StaticSettings) -> Result<(), ConfigError> {
        let reason = "Ottla runs no commands at its start";
        if let Some(keys) = self.first_of(&["KAFKA_EXTRA_FLAGS", "KAFKA_CFG_SASL_ENABLED_MECHANISMS_FILE"]) {
            return Err(keys.refused("it is not supported", "set each key by a KAFKA_* variable of its own"));
        }
        for (_, setting) in settings.iter() {
            let mut commands = ["HOSTNAME_COMMAND", "PORT_COMMAND"].into_iter();
            if let Some(name) = commands.find(|name| setting.value.contains(&format!("_{{{name}}}"))) {
                return Err(refused(name, reason, &format!("write its result into the {}", setting.source)));
            }
        }
        if !self.is_container() {
            return Ok(());
        }
        let is_advertised = given(settings, broker::ADVERTISED_LISTENERS.name).is_some()
            || self.first_of(&addresses::OLD_HOST).is_some();
        let has_id =
            given(settings, broker::BROKER_ID.name).or(given(settings, broker::NODE_ID.name)).is_some();
        for (name, is_needless, advice) in [
            ("HOSTNAME_COMMAND", is_advertised, "set KAFKA_ADVERTISED_HOST_NAME"),
            ("BROKER_ID_COMMAND", has_id, "set KAFKA_NODE_ID"),
            ("RACK_COMMAND", given(settings, broker::BROKER_RACK.name).is_some(), "set KAFKA_BROKER_RACK"),
            ("CUSTOM_INIT_SCRIPT", false, "run it in another container"),
        ] {
            if self.get(name).is_some() && !is_needless {
                return Err(refused(name, reason, advice));
            }
        }
        let scripts = self.path("docker-entrypoint-initdb.d");
        if scripts.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(refused(&scripts.display().to_string(), reason, "run them in another container"));
        }
        Ok(())
    }

    fn create_topics(&self, settings: &mut StaticSettings) {
        let Some(topics) = self.get("KAFKA_CREATE_TOPICS") else { return };
        // As for a shell, each of its characters separates. `$'\n'` is how the image's manual writes a line feed.
        let separators = self.get("KAFKA_CREATE_TOPICS_SEPARATOR").map_or(",", |separator| separator.value);
        let separators = separators.replace("$'\\n'", "\n");
        let listed = topics.value.trim().trim_matches('"').replace(|sign| separators.contains(sign), ";");
        fill(settings, broker::OTTLA_CREATE_TOPICS.name, &listed, topics.source());
    }

    /// The initial controllers found the cluster, and all other nodes look for it there.
    fn initial_controllers(&self, settings: &mut StaticSettings) -> Result<(), ConfigError> {
        let Some(variable) = self.get("KAFKA_INITIAL_CONTROLLERS") else { return Ok(()) };
        let voters = quorum::initial_voters(variable.value).map_err(|reason| {
            variable.refused(reason, "write ID@HOST:PORT:DIRECTORY, with commas between several")
        })?;
        let (ids, addresses): (Vec<_>, Vec<_>) =
            voters.split(',').filter_map(|it| it.split_once('@')).unzip();
        let default_id = broker::NODE_ID.default_value().to_string();
        let id = given(settings, broker::NODE_ID.name).or(given(settings, broker::BROKER_ID.name));
        if ids.contains(&id.unwrap_or(&default_id)) {
            fill(settings, broker::CONTROLLER_QUORUM_VOTERS.name, &voters, variable.source());
        } else {
            fill(
                settings,
                broker::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS.name,
                &addresses.join(","),
                variable.source(),
            );
        }
        Ok(())
    }

    /// Puts the data into a volume that is mounted for another image, unless our own directory has some. They would end with the container
    /// otherwise.
    fn data_directory(&self, settings: &mut StaticSettings) {
        let own = settings.get(broker::LOG_DIR.name).filter(|dir| is_default(&dir.source));
        if !self.is_container()
            || own.is_none_or(|dir| is_there(&Path::new(&dir.value).join("meta.properties")))
        {
            return;
        }
        let mounts = std::fs::read_to_string(self.path("proc/self/mounts")).unwrap_or_default();
        let is_mounted = |place| mounts.lines().any(|line| line.split(' ').nth(1) == Some(place));
        if let Some((_, dir)) = VOLUMES.into_iter().find(|(place, _)| is_mounted(*place)) {
            settings.set(broker::LOG_DIR.name, &self.path(dir).display().to_string(), Source::Default);
        }
    }
}

/// Whether a value is only a default, of our image or of a convention.
fn is_default(source: &Source) -> bool {
    *source == Source::Default
        || matches!(source, Source::Environment(name) if name.starts_with("OTTLA_DEFAULT_"))
}

/// The value that the user has given to a key.
fn given<'a>(settings: &'a StaticSettings, key: &str) -> Option<&'a str> {
    let setting =
        settings.get(key).filter(|setting| !is_default(&setting.source) && !setting.value.is_empty());
    setting.map(|setting| setting.value.as_str())
}

/// Sets a key, unless the user has.
fn fill(settings: &mut StaticSettings, key: &str, value: &str, source: Source) {
    if given(settings, key).is_none() {
        settings.set(key, value, source);
    }
}

/// Sets a key, unless the command line has.
fn replace(settings: &mut StaticSettings, key: &str, value: &str, source: Source) {
    if settings.get(key).is_none_or(|setting| setting.source != Source::Override) {
        settings.set(key, value, source);
    }
}

/// Warns of a variable that promises a protection, which the listeners do not have. It had no effect in its image either.
fn warn_of_idle(settings: &mut StaticSettings, variable: Option<Variable<'_>>, protocols: &str) {
    if let Some(idle) = variable {
        let missing = format!("with the protocol {protocols}");
        settings.note(Notice::Idle { key: idle.name.to_owned(), missing });
    }
}

/// A file behind a directory that may not be searched counts as there, so that reading it names the missing right.
fn is_there(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// The text of a file that `name` asks for.
fn read_file(name: &str, path: &Path) -> Result<String, ConfigError> {
    read_text(path).map_err(|error| {
        let advice = format!("mount it there, readable for user {}", rustix::process::getuid().as_raw());
        refused(name, format!("cannot read {}: {error}", path.display()), &advice)
    })
}

/// The same without the line ends after it.
fn read_value(name: &str, path: &Path) -> Result<String, ConfigError> {
    Ok(read_file(name, path)?.trim_end_matches(['\r', '\n']).to_owned())
}

fn refused(name: &str, reason: impl Into<String>, advice: &str) -> ConfigError {
    ConfigError::Convention { name: name.to_owned(), reason: reason.into(), advice: advice.to_owned() }
}
