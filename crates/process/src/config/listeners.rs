//! `listeners`, `advertised.listeners` and `listener.security.protocol.map`.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

use ottla_cluster::config::keys::broker::{
    self, ADVERTISED_LISTENERS, CONTROLLER_LISTENER_NAMES, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS,
};
use ottla_cluster::config::{ConfigMap, Key};

use super::error::ConfigError;
use super::quorum::Roles;
use super::reader::Reader;
use super::sources::{Source, StaticSettings};

/// How a listener protects its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// No encryption, and all clients are anonymous.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are in TLS.
    #[must_use]
    pub const fn is_encrypted(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// Whether clients log in.
    #[must_use]
    pub const fn has_logins(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    fn from_name(name: &str) -> Option<SecurityProtocol> {
        use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
        [Plaintext, Ssl, SaslPlaintext, SaslSsl].into_iter().find(|p| p.name().eq_ignore_ascii_case(name))
    }
}

/// One of `listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// In upper case, as in Kafka.
    pub name: String,
    /// Empty for all interfaces. IPv6 without brackets.
    pub host: String,
    /// 0 for any free port.
    pub port: u16,
    /// From `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// Whether "all interfaces" leaves out IPv6: another listener has the port for it (KIP-797), or Java's options say so.
    pub is_ipv4_only: bool,
}

impl Listener {
    /// The address to listen on; `[::]` for all interfaces, which includes IPv4. As in Java, `0.0.0.0` means the same.
    ///
    /// # Errors
    /// The host cannot be resolved.
    pub fn address(&self) -> io::Result<SocketAddr> {
        let host = match self.host.as_str() {
            "" | "0.0.0.0" if self.is_ipv4_only => "0.0.0.0",
            "" | "0.0.0.0" => "::",
            host => host,
        };
        let addresses = (host, self.port).to_socket_addrs()?;
        preferred_address(addresses).ok_or_else(|| io::Error::other("it has no address"))
    }

    /// Whether everybody on the network can connect: there is neither encryption nor a login, and the listener is not only for this
    /// machine. False if the host cannot be resolved, which is reported elsewhere.
    #[must_use]
    pub fn is_open_to_all(&self) -> bool {
        self.protocol == SecurityProtocol::Plaintext
            && self.address().is_ok_and(|address| !address.ip().to_canonical().is_loopback())
    }
}

/// Selects the address of a host name to listen on: the first IPv4 address if there is one, as in Kafka. `localhost` often has the address
/// `::1` as well, which Java's clients never try in that case.
pub(crate) fn preferred_address(addresses: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    addresses.min_by_key(SocketAddr::is_ipv6)
}

/// One of `advertised.listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedListener {
    /// Name of the listener.
    pub name: String,
    /// Never empty and never 0.0.0.0.
    pub host: String,
    /// 0 for the port that the listener of this name has bound.
    pub port: u16,
}

/// Writes `NAME://host:port`.
fn write(f: &mut fmt::Formatter<'_>, name: &str, host: &str, port: u16) -> fmt::Result {
    if host.contains(':') {
        return write!(f, "{name}://[{host}]:{port}");
    }
    write!(f, "{name}://{host}:{port}")
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.name, &self.host, self.port)
    }
}

impl fmt::Display for AdvertisedListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.name, &self.host, self.port)
    }
}

/// The parts of `NAME://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    name: String,
    host: String,
    port: u16,
}

const FORM: &str =
    "write NAME://host:port, for example PLAINTEXT://0.0.0.0:9092, with commas between several";

/// The listeners of a node, and what it advertises.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    /// For clients and other brokers: those that are not in `controller.listener.names`.
    pub clients: Vec<Listener>,
    /// For coordinators and their clients; empty without the role controller.
    pub controllers: Vec<Listener>,
    /// Addresses for clients. A listener without one is not advertised.
    pub advertised: Vec<AdvertisedListener>,
    /// Addresses for coordinators and brokers, in the order of `controllers`.
    pub advertised_controllers: Vec<AdvertisedListener>,
    /// Name of the listener on which other brokers reach this one; empty without the role broker.
    pub inter_broker: String,
    /// How coordinators are reached: the first of `controller.listener.names`, with its protocol. `None` if there are no such names.
    pub to_controllers: Option<(String, SecurityProtocol)>,
}

impl Listeners {
    /// Whether other nodes find a node with these listeners at the same place as one with the listeners `other`.
    #[must_use]
    pub fn is_found_as(&self, other: &Self) -> bool {
        let found = |of: &Self| {
            let listener = of.clients.iter().find(|it| it.name == of.inter_broker).cloned();
            (listener, of.told_to_brokers().cloned())
        };
        self.controllers == other.controllers
            && self.advertised_controllers == other.advertised_controllers
            && found(self) == found(other)
    }

    /// The address at which other brokers look for this one.
    fn told_to_brokers(&self) -> Option<&AdvertisedListener> {
        self.advertised.iter().find(|told| told.name == self.inter_broker)
    }
}

/// Reads and checks the listeners and their advertised addresses.
///
/// # Errors
/// The first broken rule: syntax, a name or port that is used twice, an unsupported protocol, an address that nobody can reach, a missing
/// listener for a role, or a listener that no role uses.
pub fn read(r: &Reader<'_>, roles: Roles) -> Result<Listeners, ConfigError> {
    let controllers = controller_names(r);
    let mut read = served(r, roles, &controllers)?;
    // Before the addresses for clients, since nodes know each other by the machines' names.
    read.advertised_controllers = advertised_controllers(r, &read, &controllers)?;
    if roles.broker {
        read.inter_broker = inter_broker(r, &read.clients)?;
        read.advertised = advertised(r, &read.clients, &controllers)?;
    }
    Ok(read)
}

/// The listeners of a broker that was started with `settings`, while the values in `set` are set at run time. The listeners between nodes
/// stay as they were at the start. Only a node with a coordinator that has no listener for it may get some, and may move its inter-broker
/// listener, which keeps its name and protocol.
///
/// Those of [`read`], or a listener that has to stay would be removed or changed.
pub fn changed(settings: &StaticSettings, set: &ConfigMap, roles: Roles) -> Result<Listeners, ConfigError> {
    let r = Reader::new(settings)?;
    let (started, known) = (read(&r, roles)?, protocols(&r)?);
    let keys = [LISTENERS.name, ADVERTISED_LISTENERS.name, LISTENER_SECURITY_PROTOCOL_MAP.name].into_iter();
    let changes: Vec<_> = keys.filter_map(|key| Some((key, set.get(key)?))).collect();
    if changes.is_empty() {
        return Ok(started);
    }
    let mut settings = settings.clone();
    for (key, value) in changes {
        settings.set(key, value, Source::RunTime);
    }
    let r = Reader::new(&settings)?;
    let names = controller_names(&r);
    let Listeners { clients, controllers, .. } = served(&r, roles, &names)?;
    let may_move = roles.controller && started.controllers.is_empty();
    let is_same = |now: &Listener, it: &Listener| {
        now == it || may_move && (&now.name, now.protocol) == (&it.name, it.protocol)
    };
    let is_there = |it: &Listener| clients.iter().any(|now| is_same(now, it));
    let among_brokers = started.clients.iter().find(|it| it.name == started.inter_broker && !is_there(it));
    let among_coordinators = || started.controllers.iter().find(|it| !controllers.contains(it));
    if let Some(lost) = among_brokers.or_else(among_coordinators) {
        let reason =
            format!("brokers or coordinators connect to each other at {lost} with {}", lost.protocol.name());
        return Err(r.bad(
            LISTENERS.name,
            reason,
            "keep it; it can only be changed in the configuration file, with a restart",
        ));
    }
    if let Some(reason) = controllers.iter().find_map(|new| refusal(&started, &known, new)) {
        return Err(r.bad(LISTENERS.name, reason, "set it in the configuration file, and restart"));
    }
    let mut now = Listeners { clients, ..started.clone() };
    now.advertised = match set.contains_key(ADVERTISED_LISTENERS.name) {
        true => advertised(&r, &now.clients, &names)?,
        false => advertised_anew(&r, &started, &now.clients)?,
    };
    if started.controllers.is_empty() {
        now.controllers = controllers;
        now.advertised_controllers = advertised_controllers(&r, &now, &names)?;
    }
    Ok(now)
}

/// Why a listener for coordinators cannot be added at run time: `started` has one already, or nodes would connect to it by another
/// protocol, according to the map `known`.
fn refusal(
    started: &Listeners,
    known: &BTreeMap<String, SecurityProtocol>,
    wanted: &Listener,
) -> Option<String> {
    let protocol = of_controller(known, &wanted.name);
    match started.controllers.first() {
        Some(_) if started.controllers.contains(wanted) => None,
        Some(first) => Some(format!(
            "{wanted} would be a controller listener, but other nodes connect to this coordinator at {first}"
        )),
        None if protocol == wanted.protocol => None,
        None => Some(format!(
            "nodes connect to {} with {}, which is only read at startup",
            wanted.name,
            protocol.name()
        )),
    }
}

/// The names in `controller.listener.names`, in the form that listeners have.
fn controller_names(r: &Reader<'_>) -> Vec<String> {
    r.get(CONTROLLER_LISTENER_NAMES).iter().map(|name| name.to_uppercase()).collect()
}

/// The listeners, without advertised addresses.
fn served(r: &Reader<'_>, roles: Roles, controllers: &[String]) -> Result<Listeners, ConfigError> {
    let all = endpoints(r, LISTENERS)?;
    check_ports(r, &all)?;
    check_roles(r, roles, &all, controllers)?;
    let protocols = protocols(r)?;
    let mut read = Listeners::default();
    for Endpoint { name, host, port } in all.iter().cloned() {
        let is_for_clients = !controllers.contains(&name);
        let protocol = match is_for_clients {
            true => protocol(r, &protocols, &name)?,
            false => of_controller(&protocols, &name),
        };
        let listeners = if is_for_clients { &mut read.clients } else { &mut read.controllers };
        let shares_port = port != 0 && all.iter().any(|other| other.port == port && other.name != name);
        let is_ipv4_only = shares_port || r.settings().prefers_ipv4;
        listeners.push(Listener { name, host, port, protocol, is_ipv4_only });
    }
    read.to_controllers = controllers.first().map(|name| (name.clone(), of_controller(&protocols, name)));
    Ok(read)
}

/// As in Kafka, a controller listener needs no entry in the map, unless clients have to authenticate (`nodes::check_controller_protocols`).
fn of_controller(protocols: &BTreeMap<String, SecurityProtocol>, name: &str) -> SecurityProtocol {
    protocols.get(name).copied().unwrap_or(SecurityProtocol::Plaintext)
}

/// Addresses for clients after listeners were changed at run time, while `advertised.listeners` was not. Its entries stay valid, but an
/// advertised port that was the listener's own changes with it. A new listener is advertised with its own host, or this node's if it
/// listens on all interfaces.
fn advertised_anew(
    r: &Reader<'_>,
    started: &Listeners,
    listeners: &[Listener],
) -> Result<Vec<AdvertisedListener>, ConfigError> {
    let is_named = !r.get(ADVERTISED_LISTENERS).is_empty();
    let told = |name: &str| started.advertised.iter().find(|told| told.name == name);
    let mut advertised = Vec::new();
    for listener in listeners {
        let Listener { name, host, port, .. } = listener;
        let before = started.clients.iter().find(|before| before.name == *name);
        if let Some(before) = before.filter(|before| is_named || *before == listener) {
            let port = |told: &AdvertisedListener| if told.port == before.port { *port } else { told.port };
            advertised.extend(told(name).map(|told| AdvertisedListener { port: port(told), ..told.clone() }));
            continue;
        }
        let host = if is_any(host) { own_host(r, LISTENERS, started)? } else { host.clone() };
        advertised.push(AdvertisedListener { name: name.clone(), host, port: *port });
    }
    Ok(advertised)
}

/// Checks that each role has its listeners, and each listener belongs to a role.
fn check_roles(
    r: &Reader<'_>,
    roles: Roles,
    all: &[Endpoint],
    controllers: &[String],
) -> Result<(), ConfigError> {
    let is_controller = |endpoint: &&Endpoint| controllers.contains(&endpoint.name);
    match (roles.broker, all.iter().find(|endpoint| !is_controller(endpoint))) {
        (true, None) => return Err(r.bad(LISTENERS.name, "there is no listener for clients", FORM)),
        (false, Some(Endpoint { name, .. })) => {
            let reason = format!(
                "a node without the role broker serves no clients, but {name} is not in {CONTROLLER_LISTENER_NAMES}"
            );
            return Err(r.bad(LISTENERS.name, reason, format!("add {name} to {CONTROLLER_LISTENER_NAMES}")));
        }
        (true, Some(_)) | (false, None) => {}
    }
    match all.iter().find(is_controller) {
        Some(Endpoint { name, .. }) if !roles.controller => {
            let reason = format!("a node without the role controller does not serve {name}");
            Err(r.bad(
                LISTENERS.name,
                reason,
                format!("remove {name}; it may stay in {CONTROLLER_LISTENER_NAMES}"),
            ))
        }
        _ => Ok(()),
    }
}

/// Advertised addresses of the controller listeners in `read`: those in `advertised.listeners`, otherwise the listeners' own. The quorum
/// uses the first of `names`: if that listens on all interfaces, it is advertised with this node's address in
/// `controller.quorum.voters`. A host name there also replaces the IP address to which the listener is bound,
/// since certificates are issued for the name.
fn advertised_controllers(
    r: &Reader<'_>,
    read: &Listeners,
    names: &[String],
) -> Result<Vec<AdvertisedListener>, ConfigError> {
    let told =
        if r.get(ADVERTISED_LISTENERS).is_empty() { Vec::new() } else { endpoints(r, ADVERTISED_LISTENERS)? };
    let mut advertised = Vec::new();
    for Listener { name, host, port, .. } in &read.controllers {
        let told = told.iter().find(|endpoint| endpoint.name == *name);
        let (key, host, port) = match told {
            Some(told) => (ADVERTISED_LISTENERS, told.host.clone(), told.port),
            None => (LISTENERS, host.clone(), *port),
        };
        let is_first = names.first() == Some(name);
        let ip = |host: &str| host.parse::<std::net::IpAddr>().ok();
        let yields_to = |voter: &str| {
            is_any(&host) || (ip(&host).is_some_and(|ip| !ip.is_loopback()) && ip(voter).is_none())
        };
        let (host, port) = match super::quorum::own_voter(r)? {
            Some(own) if yields_to(&own.host) && told.is_none() && is_first && !is_local_host(&own.host) => {
                (own.host, own.port)
            }
            // Other machines may not know this name. But a node that is not alone is in the quorum's configuration, or has an advertised
            // address.
            _ if is_any(&host) => (own_host(r, key, read)?, port),
            _ => (host, port),
        };
        advertised.push(AdvertisedListener { name: name.clone(), host, port });
    }
    Ok(advertised)
}

/// Addresses of these listeners for clients. `controllers` are the names of controller listeners.
fn advertised(
    r: &Reader<'_>,
    listeners: &[Listener],
    controllers: &[String],
) -> Result<Vec<AdvertisedListener>, ConfigError> {
    // As in Kafka, an empty value counts as unset.
    let key = if r.get(ADVERTISED_LISTENERS).is_empty() { LISTENERS } else { ADVERTISED_LISTENERS };
    let mut advertised = Vec::new();
    for Endpoint { name, host, port } in endpoints(r, key)? {
        if controllers.contains(&name) {
            continue;
        }
        if !listeners.iter().any(|listener| listener.name == name) {
            let reason = format!("there is no listener {name}");
            return Err(r.bad(key.name, reason, "advertise only names that are in listeners"));
        }
        if matches!(host.as_str(), "0.0.0.0" | "::") {
            let reason = format!("clients cannot connect to {host}, it stands for all interfaces");
            let advice = format!(
                "set {ADVERTISED_LISTENERS} to an address they can reach, for example {name}://my.host:{port}"
            );
            return Err(r.bad(key.name, reason, advice));
        }
        let host = if host.is_empty() {
            own_host_name(r, key, super::quorum::names_other_machines(r))?
        } else {
            host
        };
        advertised.push(AdvertisedListener { name, host, port });
    }
    Ok(advertised)
}

/// Whether a listener with this host listens on all interfaces.
pub(super) fn is_any(host: &str) -> bool {
    host.is_empty() || matches!(host, "0.0.0.0" | "::")
}

/// Whether a host refers to the local machine wherever it is used, or to none.
#[must_use]
pub fn is_local_host(host: &str) -> bool {
    let ip = host.parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// The host by which others know this node, for a listener on all interfaces: the one that is advertised to brokers, otherwise the
/// machine's name.
fn own_host(r: &Reader<'_>, key: Key<Vec<String>>, told: &Listeners) -> Result<String, ConfigError> {
    match told.told_to_brokers().filter(|told| !is_local_host(&told.host)) {
        Some(told) => Ok(told.host.clone()),
        None => own_host_name(r, key, true),
    }
}

/// The machine's own name, for an advertised listener without a host.
fn own_host_name(
    r: &Reader<'_>,
    key: Key<Vec<String>>,
    for_other_machines: bool,
) -> Result<String, ConfigError> {
    let name = super::host_name::own(for_other_machines);
    if name.is_empty() {
        return Err(r.bad(
            key.name,
            "this machine has no host name to advertise",
            format!("set a host in {ADVERTISED_LISTENERS}"),
        ));
    }
    Ok(name)
}

fn endpoints(r: &Reader<'_>, key: Key<Vec<String>>) -> Result<Vec<Endpoint>, ConfigError> {
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for item in r.get(key) {
        let endpoint = endpoint(&item).map_err(|reason| r.bad(key.name, reason, FORM))?;
        if endpoints.iter().any(|other| other.name == endpoint.name) {
            let reason = format!("the name {} is used twice", endpoint.name);
            return Err(r.bad(
                key.name,
                reason,
                format!("give each a name of its own and map it in {LISTENER_SECURITY_PROTOCOL_MAP}"),
            ));
        }
        endpoints.push(endpoint);
    }
    if endpoints.is_empty() {
        return Err(r.bad(key.name, "no listener is named", FORM));
    }
    Ok(endpoints)
}

fn endpoint(text: &str) -> Result<Endpoint, String> {
    let (name, address) = text.split_once("://").ok_or_else(|| format!("{text} has no ://"))?;
    if name.is_empty() {
        return Err(format!("{text} has no name"));
    }
    let (host, port) = address.rsplit_once(':').ok_or_else(|| format!("{text} has no port"))?;
    let port = port.parse().map_err(|_| format!("{port} in {text} is not a port from 0 to 65535"))?;
    let host = match host.strip_prefix('[') {
        Some(rest) => {
            rest.strip_suffix(']').ok_or_else(|| format!("{text} has no ] after its IPv6 address"))?
        }
        None if host.contains(':') => return Err(format!("{text} needs [ ] around its IPv6 address")),
        None => host,
    };
    if host.contains(['/', ' ', '[', ']']) {
        return Err(format!("{host} in {text} is not a host"));
    }
    Ok(Endpoint { name: name.to_uppercase(), host: host.to_owned(), port })
}

/// Checks that listeners have different ports. Only an IPv4 and an IPv6 listener may share one (KIP-797).
fn check_ports(r: &Reader<'_>, endpoints: &[Endpoint]) -> Result<(), ConfigError> {
    let family = |endpoint: &Endpoint| endpoint.host.parse::<std::net::IpAddr>().ok().map(|ip| ip.is_ipv4());
    for (index, one) in endpoints.iter().enumerate() {
        for other in &endpoints[..index] {
            let apart = matches!((family(one), family(other)), (Some(a), Some(b)) if a != b);
            if one.port != 0 && one.port == other.port && !apart {
                let reason = format!("{} and {} have the same port {}", other.name, one.name, one.port);
                return Err(r.bad(LISTENERS.name, reason, "give each listener a port of its own"));
            }
        }
    }
    Ok(())
}

fn protocols(r: &Reader<'_>) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
    let form = "write NAME:PROTOCOL pairs with commas between them, for example INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT";
    let mut map = BTreeMap::new();
    for item in r.get(LISTENER_SECURITY_PROTOCOL_MAP) {
        let (name, protocol) = item.split_once(':').ok_or_else(|| {
            r.bad(LISTENER_SECURITY_PROTOCOL_MAP.name, format!("{item} has no colon"), form)
        })?;
        let protocol = SecurityProtocol::from_name(protocol.trim()).ok_or_else(|| {
            r.bad(LISTENER_SECURITY_PROTOCOL_MAP.name, format!("{protocol} is not a security protocol"), form)
        })?;
        map.insert(name.trim().to_uppercase(), protocol);
    }
    Ok(map)
}

fn protocol(
    r: &Reader<'_>,
    protocols: &BTreeMap<String, SecurityProtocol>,
    name: &str,
) -> Result<SecurityProtocol, ConfigError> {
    protocols.get(name).copied().ok_or_else(|| {
        let reason = format!("the listener name {name} has no security protocol");
        r.bad(LISTENERS.name, reason, format!("add {name}:PLAINTEXT to {LISTENER_SECURITY_PROTOCOL_MAP}"))
    })
}

/// `inter.broker.listener.name`, else the first listener with `security.inter.broker.protocol`. A broker that is alone needs no open
/// listener only because that is the default.
fn inter_broker(r: &Reader<'_>, listeners: &[Listener]) -> Result<String, ConfigError> {
    let key = broker::INTER_BROKER_LISTENER_NAME;
    if let Some(name) = r.get(key).map(|name| name.to_uppercase()).filter(|name| !name.is_empty()) {
        return match listeners.iter().find(|listener| listener.name == name) {
            Some(listener) => Ok(listener.name.clone()),
            None => Err(r.bad(key.name, format!("there is no listener {name}"), "name one of listeners")),
        };
    }
    let key = broker::SECURITY_INTER_BROKER_PROTOCOL;
    let protocol = r.get(key);
    let protocol = SecurityProtocol::from_name(&protocol).ok_or_else(|| {
        r.bad(key.name, "this is not a security protocol", "write PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
    })?;
    let first = listeners.iter().find(|listener| listener.protocol == protocol);
    let is_free = !r.is_set(key.name) && super::quorum::may_be_alone(r.settings());
    let first = first.or_else(|| listeners.iter().find(|listener| is_free && listener.protocol.has_logins()));
    first.map(|listener| listener.name.clone()).ok_or_else(|| {
        let reason = format!("no listener has the protocol {}", protocol.name());
        r.bad(key.name, reason, "name one of listeners in inter.broker.listener.name")
    })
}
