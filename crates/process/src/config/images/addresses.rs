//! Listeners and advertised addresses that the images derive from each other. Derived listeners have the host of the default one: all
//! interfaces in our image, and only this machine elsewhere.

use ottla_cluster::config::keys::broker;

use super::{Image, Variable, fill, given};
use crate::config::listeners::{self, Listeners};
use crate::config::{ConfigError, Reader, Roles, SecurityProtocol, Source, StaticSettings, quorum};

const LISTENERS: &str = broker::LISTENERS.name;
const ADVERTISED: &str = broker::ADVERTISED_LISTENERS.name;
const MAP: &str = broker::LISTENER_SECURITY_PROTOCOL_MAP.name;

/// Variables with which wurstmeister's image, like Kafka before 3.0, is told its address.
pub(super) const OLD_HOST: [&str; 2] = ["KAFKA_ADVERTISED_HOST_NAME", "KAFKA_CFG_ADVERTISED_HOST_NAME"];
const OLD_PORT: [&str; 2] = ["KAFKA_ADVERTISED_PORT", "KAFKA_CFG_ADVERTISED_PORT"];

pub(super) fn translate(image: &Image, settings: &mut StaticSettings) -> Result<(), ConfigError> {
    if given(settings, LISTENERS).is_none() {
        derive_listeners(image, settings);
    }
    if given(settings, ADVERTISED).is_none() {
        derive_advertised(image, settings);
    }
    refuse_plaintext(image, settings)
}

/// The listeners with made-up advertised addresses: the real ones may need a name server, for which a health check must not wait.
pub(super) fn served(settings: &StaticSettings) -> Option<Listeners> {
    let (mut settings, listeners) = (settings.clone(), value(settings, LISTENERS));
    let told: Vec<_> = endpoints(&listeners).iter().map(|(name, ..)| format!("{name}://host:1")).collect();
    settings.set(ADVERTISED, &told.join(","), Source::Default);
    read(&settings)
}

/// The listeners; `None` if the settings are invalid.
pub(super) fn read(settings: &StaticSettings) -> Option<Listeners> {
    let r = Reader::new(settings).ok()?;
    // Without `process.roles`, they depend on the program.
    let mut unset = [true, false].into_iter().map(|broker| Roles { broker, controller: true });
    unset.find_map(|unset| listeners::read(&r, quorum::roles(&r, unset).ok()?).ok())
}

/// The protocols of all connections that the node accepts or makes, by the listeners' names.
pub(super) fn protocols(listeners: &Listeners) -> impl Iterator<Item = (&str, SecurityProtocol)> {
    let served = listeners.clients.iter().chain(&listeners.controllers);
    let served = served.map(|listener| (listener.name.as_str(), listener.protocol));
    served.chain(listeners.to_controllers.iter().map(|(name, protocol)| (name.as_str(), *protocol)))
}

fn derive_listeners(image: &Image, settings: &mut StaticSettings) {
    let default = value(settings, LISTENERS);
    let [("PLAINTEXT", host, default_port)] = endpoints(&default)[..] else { return };
    if given(settings, broker::PROCESS_ROLES.name) == Some("controller") {
        let names = value(settings, broker::CONTROLLER_LISTENER_NAMES.name);
        let name = names.split(',').next().unwrap_or_default();
        return settings.set(LISTENERS, &format!("{name}://{host}:9093"), Source::Default);
    }
    let Some(variable) = image.get("KAFKA_ADVERTISED_LISTENERS") else {
        // By itself, KAFKA_PORT is more often meant for a client, or set by Kubernetes.
        let port = image.get("KAFKA_PORT").filter(|port| port.value.parse::<u16>().is_ok());
        if let Some(port) = port.filter(|_| old_address(image).is_some()) {
            settings.set(LISTENERS, &format!("PLAINTEXT://{host}:{}", port.value), port.source());
        }
        return;
    };
    let advertised = value(settings, ADVERTISED);
    let told = endpoints(&advertised);
    let mut derived: Vec<_> = told.iter().map(|(name, _, port)| format!("{name}://{host}:{port}")).collect();
    // Another port for the default listener has two meanings: the one to listen on, as in Confluent's image, or the one at which the
    // default port is published, as in Bitnami's.
    if let [("PLAINTEXT", told_host, port)] = told[..]
        && port != default_port
    {
        // Outside of a container, whatever forwards the other port, such as a tunnel, may hold it on this machine.
        if !image.is_container() {
            return;
        }
        let map = value(settings, MAP);
        if quorum::may_be_alone(settings) && map.split(',').any(|pair| pair.trim() == "PLAINTEXT:PLAINTEXT") {
            derived.push(format!("PUBLISHED://{host}:{default_port}"));
            settings.set(
                ADVERTISED,
                &format!("{advertised},PUBLISHED://{told_host}:{port}"),
                variable.source(),
            );
            settings.set(MAP, &format!("{map},PUBLISHED:PLAINTEXT"), variable.source());
        } else if image.get("CLUSTER_ID").is_none() {
            // Both cannot be served, since clients only learn of brokers that have a listener of the same name as theirs.
            return;
        }
    }
    if !derived.is_empty() {
        settings.set(LISTENERS, &derived.join(","), variable.source());
    }
}

fn derive_advertised(image: &Image, settings: &mut StaticSettings) {
    let (listeners, controllers) =
        (value(settings, LISTENERS), value(settings, broker::CONTROLLER_LISTENER_NAMES.name));
    let mut served = endpoints(&listeners);
    served.retain(|(name, ..)| !controllers.split(',').any(|it| it.trim().eq_ignore_ascii_case(name)));
    if let Some(variable) = old_address(image) {
        let host = image.first_of(&OLD_HOST).map_or("", |host| host.value.trim());
        let mut first_port = image.first_of(&OLD_PORT).map(|port| port.value.trim());
        let told = served
            .iter()
            .map(|(name, _, port)| format!("{name}://{host}:{}", first_port.take().unwrap_or(port)));
        return fill(settings, ADVERTISED, &told.collect::<Vec<_>>().join(","), variable.source());
    }
    let has_file = settings.iter().any(|(_, setting)| matches!(setting.source, Source::File { .. }));
    if let [(name, "0.0.0.0", port)] = served[..]
        && given(settings, LISTENERS).is_none()
        && !has_file
    {
        // Bitnami's image advertises the container's name, apache/kafka a published port.
        let host = if image.is_bitnami() || !quorum::may_be_alone(settings) { "" } else { "localhost" };
        settings.set(ADVERTISED, &format!("{name}://{host}:{port}"), Source::Default);
    }
}

fn old_address(image: &Image) -> Option<Variable<'_>> {
    image.first_of(&OLD_HOST).or(image.first_of(&OLD_PORT))
}

fn refuse_plaintext(image: &Image, settings: &StaticSettings) -> Result<(), ConfigError> {
    let is_yes =
        |value: &str| ["yes", "true", "1"].contains(&&*value.trim_matches(['"', '\'']).to_lowercase());
    let Some(forbidden) = image.get("ALLOW_PLAINTEXT_LISTENER").filter(|it| !is_yes(it.value)) else {
        return Ok(());
    };
    let is_open =
        |all: Listeners| protocols(&all).all(|(_, protocol)| protocol == SecurityProtocol::Plaintext);
    if served(settings).is_some_and(is_open) {
        return Err(forbidden.refused("no listener has TLS or logins", "configure them, or set it to yes"));
    }
    Ok(())
}

/// The value of a key, or its default.
pub(super) fn value(settings: &StaticSettings, key: &str) -> String {
    let default = || ottla_cluster::config::broker_key(key)?.default;
    settings.get(key).map(|setting| setting.value.as_str()).or_else(default).unwrap_or_default().to_owned()
}

/// Name, host and port of each valid `NAME://host:port`, as they are written.
pub(super) fn endpoints(list: &str) -> Vec<(&str, &str, &str)> {
    let items = list.split(',').filter_map(|item| item.trim().split_once("://"));
    items.filter_map(|(name, rest)| rest.rsplit_once(':').map(|(host, port)| (name, host, port))).collect()
}
