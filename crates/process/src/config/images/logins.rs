//! Users in a JAAS file, and in Bitnami's variables. As in Kafka, a listener's `sasl.jaas.config` goes before the file, and the variables
//! become such a setting, unless the file is in one of Bitnami's directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_cluster::config::keys::broker;
use ottla_protocol::sasl::SaslMechanism;
use ottla_protocol::settings::jaas;

use super::addresses::protocols;
use super::java::Properties;
use super::{Image, Variable, fill, given, is_there, read_file, refused, warn_of_idle};
use crate::config::reader::scoped;
use crate::config::sasl::{Mechanism, jaas_key};
use crate::config::{ConfigError, Listeners, Source, StaticSettings, quorum};

const MECHANISMS: &str = broker::SASL_ENABLED_MECHANISMS.name;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const KERBEROS_MODULE: &str = ".Krb5LoginModule";
/// Modules whose entries concern other mechanisms than PLAIN.
const OTHER_MODULES: [&str; 3] = [".ScramLoginModule", KERBEROS_MODULE, ".OAuthBearerLoginModule"];

/// Bitnami's variables, with their names in older versions.
const USERS: [&str; 3] = ["KAFKA_CLIENT_USERS", "KAFKA_CLIENT_USER", "KAFKA_BROKER_USER"];
const PASSWORDS: [&str; 3] = ["KAFKA_CLIENT_PASSWORDS", "KAFKA_CLIENT_PASSWORD", "KAFKA_BROKER_PASSWORD"];
/// Everybody knows the passwords that Bitnami's image has by default.
const NO_DEFAULT: &str = "set it: Ottla has no default password";

type Options = BTreeMap<String, String>;
type Sections = BTreeMap<String, Vec<jaas::Entry>>;

pub(super) fn translate(
    image: &Image,
    java: &Properties<'_>,
    listeners: &Listeners,
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    let guarded = protocols(listeners).filter(|(_, protocol)| protocol.has_logins());
    let guarded: Vec<&str> = guarded.map(|(name, _)| name).collect();
    let named = java.get("java.security.auth.login.config");
    if guarded.is_empty() {
        for asked in [named, image.first_of(&USERS).or(image.first_of(&PASSWORDS))] {
            warn_of_idle(settings, asked, "SASL_PLAINTEXT or SASL_SSL");
        }
        return Ok(());
    }
    let mut places = image.bitnami_dirs().into_iter().map(|dir| dir.join("kafka_jaas.conf"));
    let mounted = places.find(|path| image.is_container() && is_there(path));
    // Java also takes a URL, and a second `=` for "only this file".
    let path =
        named.map(|named| PathBuf::from(named.value.trim_start_matches('=').trim_start_matches("file:")));
    let path = path.or_else(|| mounted.clone());
    let clients = clients(image)?;
    if image.is_bitnami() {
        fill(settings, MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", Source::Default);
        if path.is_none() || mounted.is_none() && !clients.is_empty() {
            plain_users(image, &clients, listeners, &guarded, settings)?;
        }
        scram_users(image, &clients, listeners, &guarded, settings);
    }
    let Some(path) = path else { return Ok(()) };
    from_file(named, &path, java, &guarded, settings)?;
    keytabs_from_file(named, &path, java, listeners, settings)
}

/// Whether clients may log in on the listener by this mechanism.
fn is_enabled(settings: &StaticSettings, listener: &str, mechanism: SaslMechanism) -> bool {
    let enabled = settings.get(&scoped(listener, MECHANISMS)).or(settings.get(MECHANISMS));
    enabled.is_some_and(|enabled| enabled.value.split(',').any(|name| name.trim() == mechanism.name()))
}

fn from_file(
    named: Option<Variable<'_>>,
    path: &Path,
    java: &Properties<'_>,
    guarded: &[&str],
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    let mut lacking = guarded.to_vec();
    lacking.retain(|listener| given(settings, &jaas_key(listener, Mechanism::PLAIN)).is_none());
    // The variable may be meant for Kafka's tools.
    let is_needed = lacking.iter().any(|listener| is_enabled(settings, listener, SaslMechanism::Plain));
    if lacking.is_empty() || !is_needed && !is_there(path) {
        return Ok(());
    }
    let file = path.display().to_string();
    let sections = read_sections(named, path)?;
    for listener in lacking {
        let key = jaas_key(listener, Mechanism::PLAIN);
        let mut options = Options::new();
        for entry in entries_of(&sections, listener) {
            if OTHER_MODULES.iter().any(|module| entry.module.ends_with(module)) {
                continue;
            }
            if entry.module != PLAIN_MODULE {
                let reason = format!("Ottla cannot load the login module {}", entry.module);
                return Err(refused(&file, reason, &format!("write {PLAIN_MODULE}, or use SCRAM")));
            }
            add_options(&mut options, entry, java, &file)?;
        }
        if !options.is_empty() {
            let source = named.map_or(Source::Default, Variable::source);
            settings.set(&key, &jaas::entry(PLAIN_MODULE, &options), source);
        } else if is_enabled(settings, listener, SaslMechanism::Plain) {
            let own = own_section(listener);
            let advice = format!("add {PLAIN_MODULE} with its users to the section KafkaServer or {own}");
            return Err(refused(&file, format!("PLAIN is enabled on {listener}, but has no users"), &advice));
        }
    }
    Ok(())
}

/// Gives each listener for clients that offers GSSAPI the first Kerberos entry of its section.
fn keytabs_from_file(
    named: Option<Variable<'_>>,
    path: &Path,
    java: &Properties<'_>,
    listeners: &Listeners,
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    for listener in listeners.clients.iter().filter(|listener| listener.protocol.has_logins()) {
        let key = jaas_key(&listener.name, Mechanism::Gssapi);
        let enabled = settings.get(&scoped(&listener.name, MECHANISMS)).or(settings.get(MECHANISMS));
        // GSSAPI is the default. Without the file, a later error says how to choose another mechanism.
        let is_offered =
            enabled.map_or_else(|| is_there(path), |it| it.value.contains(Mechanism::Gssapi.name()));
        if !is_offered || given(settings, &key).is_some() {
            continue;
        }
        let sections = read_sections(named, path)?;
        let entries = entries_of(&sections, &listener.name);
        if let Some(entry) = entries.iter().find(|entry| entry.module.ends_with(KERBEROS_MODULE)) {
            let mut options = Options::new();
            add_options(&mut options, entry, java, &path.display().to_string())?;
            let source = named.map_or(Source::Default, Variable::source);
            settings.set(&key, &jaas::entry(&entry.module, &options), source);
        }
    }
    Ok(())
}

fn read_sections(named: Option<Variable<'_>>, path: &Path) -> Result<Sections, ConfigError> {
    let text = read_file(named.map_or("Bitnami's JAAS file", |named| named.name), path)?;
    jaas::sections(&text).map_err(|error| ConfigError::Syntax {
        path: path.to_owned(),
        line: error.line,
        reason: error.reason.to_owned(),
    })
}

fn own_section(listener: &str) -> String {
    format!("{}.KafkaServer", listener.to_lowercase())
}

fn entries_of<'a>(sections: &'a Sections, listener: &str) -> &'a [jaas::Entry] {
    let own = sections.iter().find(|(name, _)| name.eq_ignore_ascii_case(&own_section(listener)));
    own.map(|(_, entries)| entries).or(sections.get("KafkaServer")).map(Vec::as_slice).unwrap_or_default()
}

fn add_options(
    options: &mut Options,
    entry: &jaas::Entry,
    java: &Properties<'_>,
    file: &str,
) -> Result<(), ConfigError> {
    for (option, value) in &entry.options {
        let value = java.expand(value).ok_or_else(|| {
            let reason = format!("{option} contains ${{...}}, but KAFKA_OPTS does not set that property");
            refused(file, reason, "add -DNAME=VALUE there, or write the value itself")
        })?;
        // Kafka asks the modules in order.
        options.entry(option.clone()).or_insert(value);
    }
    Ok(())
}

/// Names and passwords of Bitnami's client users.
fn clients(image: &Image) -> Result<Vec<(&str, &str)>, ConfigError> {
    fn items(list: &str) -> Vec<&str> {
        list.split([',', ';', ' ', '\r', '\n']).filter(|item| !item.is_empty()).collect()
    }
    let users = image.first_of(&USERS);
    let Some(variable) = image.first_of(&PASSWORDS) else {
        return users.map_or(Ok(Vec::new()), |_| Err(refused(PASSWORDS[0], "it is missing", NO_DEFAULT)));
    };
    let (users, passwords) = (items(users.map_or("user", |users| users.value)), items(variable.value));
    if users.len() != passwords.len() {
        let reason =
            format!("it has {} passwords for {} users in {}", passwords.len(), users.len(), USERS[0]);
        return Err(
            variable.refused(reason, "give each user one, without commas, semicolons or blanks in it")
        );
    }
    Ok(users.into_iter().zip(passwords).collect())
}

fn plain_users(
    image: &Image,
    clients: &[(&str, &str)],
    listeners: &Listeners,
    guarded: &[&str],
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    let source = image.first_of(&PASSWORDS).map_or(Source::Default, Variable::source);
    let is_for_clients = |name: &str| listeners.clients.iter().any(|listener| listener.name == name);
    for &listener in guarded {
        let key = jaas_key(listener, Mechanism::PLAIN);
        let has_plain = !is_for_clients(listener) || is_enabled(settings, listener, SaslMechanism::Plain);
        if !has_plain || settings.get(&key).is_some() {
            continue;
        }
        let users = clients.iter().filter(|_| is_for_clients(listener));
        let mut options: Options =
            users.map(|(user, word)| (format!("user_{user}"), (*word).to_owned())).collect();
        if !is_for_clients(listener) {
            add_node(image, "KAFKA_CONTROLLER", "controller_user", settings, &mut options)?;
        } else if listener == listeners.inter_broker {
            add_node(image, "KAFKA_INTER_BROKER", "user", settings, &mut options)?;
        }
        let is_closed = is_for_clients(listener) && clients.is_empty();
        if is_closed && (options.is_empty() || image.get("KAFKA_INTER_BROKER_PASSWORD").is_none()) {
            return Err(refused(
                PASSWORDS[0],
                format!("nobody can log in on {listener} without it"),
                NO_DEFAULT,
            ));
        }
        settings.set(&key, &jaas::entry(PLAIN_MODULE, &options), source.clone());
    }
    Ok(())
}

fn scram_users(
    image: &Image,
    clients: &[(&str, &str)],
    listeners: &Listeners,
    guarded: &[&str],
    settings: &mut StaticSettings,
) {
    let source = image.first_of(&PASSWORDS).map_or(Source::Default, Variable::source);
    let is_for_clients = |name: &str| listeners.clients.iter().any(|listener| listener.name == name);
    let mut first_users = Vec::new();
    for mechanism in SaslMechanism::ALL.into_iter().filter(|mechanism| *mechanism != SaslMechanism::Plain) {
        if guarded
            .iter()
            .any(|listener| is_for_clients(listener) && is_enabled(settings, listener, mechanism))
        {
            let name = mechanism.name();
            first_users
                .extend(clients.iter().map(|(user, word)| format!("{name}=[name={user},password={word}]")));
        }
    }
    if !first_users.is_empty() {
        fill(settings, broker::OTTLA_FIRST_USERS.name, &first_users.join(";"), source);
    }
}

/// Adds the login of nodes from `PREFIX_USER` and `PREFIX_PASSWORD`.
fn add_node(
    image: &Image,
    prefix: &str,
    default_user: &str,
    settings: &StaticSettings,
    options: &mut Options,
) -> Result<(), ConfigError> {
    let (user, name) = (image.get(&format!("{prefix}_USER")), format!("{prefix}_PASSWORD"));
    let (user, password) = match image.get(&name) {
        Some(password) => (user.map_or(default_user, |user| user.value), password.value.to_owned()),
        // No other node has to know the password.
        None if quorum::may_be_alone(settings) => ("ottla-node", crate::random::id().to_string()),
        None => return Err(refused(&name, "nodes need it to log in to each other", NO_DEFAULT)),
    };
    if options.insert(format!("user_{user}"), password.clone()).is_some_and(|other| other != password) {
        let reason = format!("{user} has another password in {}", PASSWORDS[0]);
        return Err(refused(&name, reason, &format!("give nodes a name of their own in {prefix}_USER")));
    }
    options.extend([("username".to_owned(), user.to_owned()), ("password".to_owned(), password)]);
    Ok(())
}
