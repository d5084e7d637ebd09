//! A node's place in its cluster: `process.roles` and `controller.quorum.*`.

use std::fmt;

use ottla_cluster::config::keys::broker::{
    self, CONTROLLER_QUORUM_BOOTSTRAP_SERVERS as BOOTSTRAP, CONTROLLER_QUORUM_VOTERS as VOTERS,
    OTTLA_CLUSTER_ID, PROCESS_ROLES,
};
use ottla_protocol::settings::typed::without_protocol;

use super::error::ConfigError;
use super::listeners::{Listeners, is_local_host};
use super::reader::Reader;
use super::sources::StaticSettings;

const ZOOKEEPER: &str = "zookeeper.connect";

/// Most voters that a quorum may have.
pub const VOTERS_MAX: usize = 5;

/// `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// It stores partitions and serves clients.
    pub broker: bool,
    /// It is a member of the metadata quorum.
    pub controller: bool,
}

/// One of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub id: i32,
    /// IPv6 without brackets.
    pub host: String,
    /// Never 0.
    pub port: u16,
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            return write!(f, "[{}]:{}", self.host, self.port);
        }
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Addresses and settings of the metadata quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.voters`: the nodes that found the cluster; an odd number, each id once. Empty if not set.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`: some nodes of a running quorum, each as `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// `controller.quorum.auto.join.enable`: whether a coordinator without a vote becomes a voter automatically.
    pub auto_join: bool,
    /// `ottla.cluster.create.enable`: whether this node may take part in founding a cluster.
    pub may_create_cluster: bool,
    /// `ottla.cluster.id`: the id of a cluster that this node founds.
    pub cluster_id: Option<String>,
}

impl QuorumConfig {
    /// Addresses at which coordinators may be found, each as `host:port`.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.voters.iter().map(Voter::to_string).collect();
        for address in &self.bootstrap_servers {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// What to tell the operator if the node is in the cluster `found`, but its settings name another.
    #[must_use]
    pub fn other_cluster(&self, found: &str) -> Option<String> {
        let named = self.cluster_id.as_ref().filter(|named| *named != found)?;
        Some(format!(
            "{OTTLA_CLUSTER_ID} (CLUSTER_ID) is {named}, but the cluster has the id {found}, which never changes: correct it or leave it out"
        ))
    }
}

/// The roles, or `unset` if the key is not set.
///
/// # Errors
/// An unknown role, or one that is repeated.
pub fn roles(r: &Reader<'_>, unset: Roles) -> Result<Roles, ConfigError> {
    let mut roles = Roles { broker: false, controller: false };
    let names = r.get(PROCESS_ROLES);
    if names.is_empty() {
        return Ok(unset);
    }
    for name in names {
        let role = match name.as_str() {
            "broker" => &mut roles.broker,
            "controller" => &mut roles.controller,
            _ => {
                return Err(r.bad(
                    PROCESS_ROLES.name,
                    format!("there is no role {name}"),
                    "write broker, controller or both",
                ));
            }
        };
        if std::mem::replace(role, true) {
            return Err(r.bad(PROCESS_ROLES.name, format!("{name} is named twice"), "name each role once"));
        }
    }
    Ok(roles)
}

/// Reads the quorum's settings for the node `node_id` with these roles.
///
/// # Errors
/// An invalid address, an even number of voters, a node whose roles contradict the voters, or one that is to use ZooKeeper.
pub fn read(r: &Reader<'_>, node_id: i32, roles: Roles) -> Result<QuorumConfig, ConfigError> {
    refuse_zookeeper(r)?;
    let voters = voters(r)?;
    let is_voter = voters.iter().any(|voter| voter.id == node_id);
    if roles.controller && !voters.is_empty() && !is_voter {
        let reason = format!("node.id {node_id} has the role controller, but is not among them");
        return Err(r.bad(VOTERS.name, reason, format!("add {node_id}@host:port, or correct node.id")));
    }
    if !roles.controller && is_voter {
        let reason = format!("node.id {node_id} does not have the role controller, but is among them");
        return Err(r.bad(
            VOTERS.name,
            reason,
            "give the broker another node.id: brokers and coordinators share one set of ids",
        ));
    }
    let mut bootstrap_servers = Vec::new();
    for item in r.get(BOOTSTRAP) {
        let form = "write host:port, with commas between several";
        let (host, port) =
            host_and_port(without_protocol(&item)).map_err(|reason| r.bad(BOOTSTRAP.name, reason, form))?;
        bootstrap_servers.push(Voter { id: -1, host, port }.to_string());
    }
    if !roles.controller && voters.is_empty() && bootstrap_servers.is_empty() {
        let reason = "a broker without the role controller needs coordinators";
        let advice =
            format!("say where they are with {BOOTSTRAP}=host:port,..., or leave {PROCESS_ROLES} out");
        return Err(r.bad(PROCESS_ROLES.name, reason, advice));
    }
    let auto_join = r.get(broker::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
    let may_create_cluster = r.get(broker::OTTLA_CLUSTER_CREATE_ENABLE);
    Ok(QuorumConfig { voters, bootstrap_servers, auto_join, may_create_cluster, cluster_id: cluster_id(r)? })
}

/// As in Kafka, the id need not be a UUID. But `meta.properties` has to hold it without escapes.
fn cluster_id(r: &Reader<'_>) -> Result<Option<String>, ConfigError> {
    let id = r.get(OTTLA_CLUSTER_ID).filter(|id| !id.is_empty());
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-_.+/=".contains(sign);
    if id.as_ref().is_some_and(|id| id.len() > 255 || !id.chars().all(is_plain)) {
        let advice =
            "write at most 255 letters, digits and -_.+/= without quotes, or leave it out for a random id";
        return Err(r.bad(OTTLA_CLUSTER_ID.name, "this is not a cluster id", advice));
    }
    Ok(id)
}

/// Converts the initial controllers of `kafka-storage format` to a value of `controller.quorum.voters`. Their directory ids are dropped:
/// founders learn them from each other.
///
/// # Errors
/// What is wrong with the first invalid one.
pub fn initial_voters(controllers: &str) -> Result<String, String> {
    let voter = |item: &str| {
        let (id, address) = item.split_once('@').ok_or_else(|| format!("{item} has no @"))?;
        let without_directory = address.rsplit_once(':').and_then(|(rest, _)| host_and_port(rest).ok());
        let (host, port) = without_directory.map_or_else(|| host_and_port(address), Ok)?;
        let id = id.parse().map_err(|_| format!("{id} in {item} is not a node.id"))?;
        Ok(format!("{id}@{}", Voter { id, host, port }))
    };
    let voters: Result<Vec<String>, String> = controllers.split(',').map(str::trim).map(voter).collect();
    Ok(voters?.join(","))
}

/// Refuses settings for ZooKeeper without those of a quorum: each of the brokers would found a cluster of its own.
fn refuse_zookeeper(r: &Reader<'_>) -> Result<(), ConfigError> {
    let is_named = r.settings().get(ZOOKEEPER).is_some_and(|setting| !setting.value.is_empty());
    if !is_named || [PROCESS_ROLES, VOTERS, BOOTSTRAP].into_iter().any(|key| !r.get(key).is_empty()) {
        return Ok(());
    }
    let reason = "Ottla does not use ZooKeeper, by which brokers would find each other";
    let advice =
        format!("leave it out for a single broker; for several set {VOTERS}, see docs/operate/cluster.md");
    Err(r.bad(ZOOKEEPER, reason, advice))
}

/// Checks that a coordinator that is not alone can be reached by the others.
///
/// # Errors
/// It has no listener for them.
pub fn check_listeners(
    r: &Reader<'_>,
    roles: Roles,
    quorum: &QuorumConfig,
    listeners: &Listeners,
) -> Result<(), ConfigError> {
    let is_alone = quorum.voters.len() < 2 && quorum.bootstrap_servers.is_empty();
    if roles.controller && !is_alone && listeners.controllers.is_empty() {
        let reason = "each of several coordinators needs a listener for the others, and this one has none";
        let name = listeners.to_controllers.as_ref().map_or("CONTROLLER", |(name, _)| name.as_str());
        return Err(r.bad(broker::LISTENERS.name, reason, format!("add {name}://host:port to it")));
    }
    Ok(())
}

/// Whether the settings allow that this node is the whole cluster: it has both roles, and they name at most one coordinator, which may be
/// its own.
#[must_use]
pub(super) fn may_be_alone(settings: &StaticSettings) -> bool {
    let count = |key| settings.items(key).count();
    count(PROCESS_ROLES.name) != 1 && count(VOTERS.name) < 2 && count(BOOTSTRAP.name) < 2
}

/// Whether the settings name no other node. Kafka's example has the node's own address in `controller.quorum.bootstrap.servers`.
#[must_use]
pub fn is_founded_alone(r: &Reader<'_>, listeners: &Listeners) -> bool {
    let is_own = |(host, port): (String, u16)| {
        let mut told = listeners.advertised_controllers.iter().chain(&listeners.advertised);
        listeners.controllers.iter().any(|own| own.port == port)
            && (is_local_host(&host) || told.any(|own| own.host.eq_ignore_ascii_case(&host)))
    };
    may_be_alone(r.settings())
        && r.get(BOOTSTRAP).iter().all(|it| host_and_port(without_protocol(it)).is_ok_and(is_own))
}

/// This node's entry in `controller.quorum.voters`.
pub(super) fn own_voter(r: &Reader<'_>) -> Result<Option<Voter>, ConfigError> {
    let own = super::node_id(r)?;
    Ok(voters(r)?.into_iter().find(|voter| voter.id == own))
}

fn voters(r: &Reader<'_>) -> Result<Vec<Voter>, ConfigError> {
    let form = "write id@host:port, for example 101@db1:9093, with commas between several";
    let mut voters: Vec<Voter> = Vec::new();
    for item in r.get(VOTERS) {
        let (id, address) =
            item.split_once('@').ok_or_else(|| r.bad(VOTERS.name, format!("{item} has no @"), form))?;
        let id: i32 = id
            .trim()
            .parse()
            .ok()
            .filter(|id| *id >= 0)
            .ok_or_else(|| r.bad(VOTERS.name, format!("{id} in {item} is not a node.id"), form))?;
        let (host, port) = host_and_port(address).map_err(|reason| r.bad(VOTERS.name, reason, form))?;
        if voters.iter().any(|voter| voter.id == id) {
            return Err(r.bad(
                VOTERS.name,
                format!("{id} is named twice"),
                "give each node an id of its own",
            ));
        }
        voters.push(Voter { id, host, port });
    }
    if !voters.is_empty() {
        check_voter_count(voters.len()).map_err(|(reason, advice)| r.bad(VOTERS.name, reason, advice))?;
    }
    Ok(voters)
}

/// Checks whether this number of voters makes a quorum: 1, 3 or 5.
///
/// # Errors
/// Why not, and advice.
pub fn check_voter_count(count: usize) -> Result<(), (String, String)> {
    if count > VOTERS_MAX {
        let advice =
            format!("name {VOTERS_MAX} at most: each change of the metadata waits for a majority of them");
        return Err((format!("{count} are too many"), advice));
    }
    if count.is_multiple_of(2) {
        let advice = format!(
            "name {} or {}: a quorum with an even number of nodes tolerates no more failures than with one node less",
            count.saturating_sub(1),
            count + 1
        );
        return Err((format!("{count} are an even number"), advice));
    }
    Ok(())
}

/// Whether a coordinator is named by another address than one that always means this machine.
pub(super) fn names_other_machines(r: &Reader<'_>) -> bool {
    let items = [r.get(VOTERS), r.get(BOOTSTRAP)].concat();
    let mut addresses =
        items.iter().filter_map(|item| host_and_port(without_protocol(item.rsplit('@').next()?)).ok());
    addresses.any(|(host, _)| !super::is_local_host(&host))
}

fn host_and_port(text: &str) -> Result<(String, u16), String> {
    let text = text.trim();
    let (host, port) = text.rsplit_once(':').ok_or_else(|| format!("{text} has no port"))?;
    let port: u16 = port.parse().map_err(|_| format!("{port} in {text} is not a port from 1 to 65535"))?;
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    if host.is_empty() || port == 0 {
        return Err(format!("{text} is not an address to connect to"));
    }
    Ok((host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::StaticSettings;

    const BOTH: Roles = Roles { broker: true, controller: true };

    fn check(overrides: &[&str]) -> Result<(Roles, QuorumConfig), String> {
        let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
        let settings = StaticSettings::gather(None, [], &overrides).unwrap();
        let r = Reader::new(&settings).unwrap();
        let node_id = crate::config::node_id(&r).unwrap();
        let roles = roles(&r, BOTH).map_err(|error| error.to_string())?;
        Ok((roles, read(&r, node_id, roles).map_err(|error| error.to_string())?))
    }

    #[test]
    fn nothing_given_is_a_quorum_of_its_own() {
        let nowhere = ["zookeeper.connect="];
        let elsewhere = ["zookeeper.connect=zk:2181", "process.roles=broker,controller"];
        for given in [&[][..], &nowhere[..], &elsewhere[..]] {
            let (roles, quorum) = check(given).unwrap();
            assert_eq!(roles, BOTH);
            assert_eq!(quorum.addresses(), Vec::<String>::new());
        }
    }

    #[test]
    fn voters_and_servers_are_where_coordinators_may_be_found() {
        let (roles, quorum) = check(&[
            "node.id=1",
            "process.roles=broker",
            "controller.quorum.voters=101@a:1, 102@[::1]:2,103@c:3",
            "controller.quorum.bootstrap.servers=a:1,d:4",
        ])
        .unwrap();
        assert_eq!(roles, Roles { broker: true, controller: false });
        assert_eq!(quorum.voters[1], Voter { id: 102, host: "::1".to_owned(), port: 2 });
        assert_eq!(quorum.addresses(), ["a:1", "[::1]:2", "c:3", "d:4"]);
    }

    #[test]
    fn initial_controllers_are_voters_without_their_directories() {
        let voters =
            initial_voters("1@a:91:JEXY6aqzQY-32P5TStzaFg, 2@[::1]:92:MvDxzVmcRsaTz33bUuRU6A,3@[::2]:93");
        assert_eq!(voters.unwrap(), "1@a:91,2@[::1]:92,3@[::2]:93");
        assert_eq!(initial_voters("a:91:JEXY").unwrap_err(), "a:91:JEXY has no @");
        assert!(initial_voters("1@a:JEXY").unwrap_err().contains("is not a port"));
    }

    #[test]
    fn what_cannot_be_is_refused_with_its_reason() {
        let cases: &[(&[&str], &str)] = &[
            (&["process.roles=zookeeper"], "zookeeper"),
            (&["ottla.cluster.id=\"two words\""], "this is not a cluster id"),
            (&["zookeeper.connect=zk:2181"], "for several set controller.quorum.voters"),
            (&["process.roles=broker,broker"], "broker"),
            (&["process.roles=broker"], "needs coordinators"),
            (&["controller.quorum.voters=1@a:1,2@b:1"], "2 are an even number; name 1 or 3"),
            (
                &["controller.quorum.voters=1@a:1,2@a:2,3@a:3,4@a:4,5@a:5,6@a:6,7@a:7"],
                "7 are too many; name 5 at most",
            ),
            (&["controller.quorum.voters=2@b:1"], "node.id 1 has the role controller, but is not among them"),
            (&["process.roles=broker", "controller.quorum.voters=1@b:1"], "give the broker another node.id"),
            (&["controller.quorum.voters=1@b:1,1@c:1,2@d:1"], "1 is named twice"),
            (&["controller.quorum.voters=b:1"], "has no @"),
            (&["controller.quorum.voters=x@b:1"], "x in x@b:1 is not a node.id"),
            (&["controller.quorum.voters=1@b"], "b has no port"),
            (&["controller.quorum.voters=1@b:0"], "not an address to connect to"),
            (&["controller.quorum.bootstrap.servers=b:x"], "x in b:x is not a port"),
        ];
        for (overrides, part) in cases {
            let text = check(overrides).unwrap_err();
            assert!(text.contains(part), "{overrides:?} gives: {text}");
        }
    }
}
