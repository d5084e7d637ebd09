//! Settings for the authentication of nodes by coordinators: with certificates, or with a static PLAIN user. Users in the metadata are
//! never accepted, since coordinators have to authenticate each other before they have the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_cluster::acl::{Authorizer, Principal, WILDCARD};
use ottla_cluster::config::ConfigMap;
use ottla_cluster::config::keys::broker;
use ottla_protocol::sasl::SaslLogin;

use super::authorizer;
use super::error::ConfigError;
use super::listeners::{Listener, Listeners, SecurityProtocol};
use super::quorum::{self, Roles};
use super::reader::{Reader, scoped};
use super::sasl::{node_login, plain_users};
use super::sources::StaticSettings;

/// Logins on controller listeners, and the users who may log in.
#[derive(Clone, Debug, Default)]
pub struct NodesConfig {
    /// This node's login at coordinators; `None` if their listeners require none.
    pub login: Option<SaslLogin>,
    /// Users who may log in, by listener. Listeners that require no login are not in it.
    pub users: BTreeMap<String, NodeUsers>,
    /// `ottla.node.principals` without `User:`: the names that nodes may have besides this node's own.
    pub other_names: BTreeSet<String>,
    /// `super.users`: clients that are admitted besides nodes.
    pub super_users: BTreeSet<Principal>,
    /// With it, access control entries admit further clients.
    pub authorizer: Option<Authorizer>,
}

impl NodesConfig {
    /// Whether `ottla.node.principals` has this principal.
    #[must_use]
    pub fn lists(&self, principal: &str) -> bool {
        principal.strip_prefix("User:").is_some_and(|name| self.other_names.contains(name))
    }
}

/// Users who may log in on a controller listener.
#[derive(Clone)]
pub struct NodeUsers {
    /// The user as whom nodes log in.
    pub node: String,
    /// Passwords by user, including that of `node`.
    pub passwords: BTreeMap<String, String>,
}

impl fmt::Debug for NodeUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others: Vec<_> = self.passwords.keys().collect();
        f.debug_struct("NodeUsers").field("node", &self.node).field("passwords", &others).finish()
    }
}

/// Reads how nodes authenticate each other.
///
/// # Errors
/// A mechanism other than PLAIN, a listener with logins for which this node has none, or an authorizer together with a listener that
/// authenticates nobody. Never contains a password.
pub fn read(r: &Reader<'_>, listeners: &Listeners) -> Result<NodesConfig, ConfigError> {
    let mut config = NodesConfig {
        other_names: other_names(r)?,
        super_users: authorizer::super_users(r)?,
        authorizer: authorizer::read(r)?,
        ..NodesConfig::default()
    };
    if config.authorizer.is_some() && !config.super_users.contains(&Principal::anonymous()) {
        refuse_open(r, &listeners.controllers)?;
    }
    if let Some((name, protocol)) = &listeners.to_controllers
        && protocol.has_logins()
    {
        config.login = Some(node_login(r, name)?);
    }
    for listener in listeners.controllers.iter().filter(|listener| listener.protocol.has_logins()) {
        let own = node_login(r, &listener.name)?;
        let mut passwords = plain_users(r, &listener.name)?;
        passwords.insert(own.user.clone(), own.password);
        config.users.insert(listener.name.clone(), NodeUsers { node: own.user, passwords });
    }
    Ok(config)
}

/// Checks that a broker whose clients have to authenticate does not leave the quorum open merely because a controller listener is missing
/// from `listener.security.protocol.map`. `set` has the settings that were made at run time, and `listeners` reflects them.
///
/// # Errors
/// A controller listener that this node serves or connects to has no entry.
pub fn check_controller_protocols(
    settings: &StaticSettings,
    set: &ConfigMap,
    listeners: &Listeners,
    roles: Roles,
) -> Result<(), ConfigError> {
    let (r, key) = (Reader::new(settings)?, broker::LISTENER_SECURITY_PROTOCOL_MAP);
    let maps = [r.value(key.definition), set.get(key.name).map(String::as_str)];
    let entries =
        || maps.into_iter().flatten().flat_map(|map| map.split(',')).filter_map(|it| it.split_once(':'));
    // The default map has an open entry too, for a listener that is named PLAINTEXT.
    let is_explicit = settings.get(key.name).is_some() || set.contains_key(key.name);
    let is_mapped = |name: &str| {
        entries().any(|(mapped, protocol)| {
            mapped.trim().eq_ignore_ascii_case(name) && (is_explicit || protocol != "PLAINTEXT")
        })
    };
    let remote = listeners.to_controllers.iter().filter(|_| !roles.controller).map(|(name, _)| name);
    let mut used = listeners.controllers.iter().map(|listener| &listener.name).chain(remote);
    let Some(name) = used.find(|name| !is_mapped(name)) else { return Ok(()) };

    let value = |key: &str| set.get(key).or_else(|| settings.get(key).map(|setting| &setting.value));
    let authenticates = |listener: &&Listener| {
        let client_auth = broker::SSL_CLIENT_AUTH.name;
        let client_auth = value(&scoped(&listener.name, client_auth)).or_else(|| value(client_auth));
        listener.protocol.has_logins()
            || listener.protocol.is_encrypted()
                && client_auth.is_some_and(|it| it.trim().eq_ignore_ascii_case("required"))
    };
    let has_acls = authorizer::read(&r)?.is_some_and(|it| !it.super_users.contains(&Principal::anonymous()));
    let protection = match listeners.clients.iter().find(authenticates) {
        Some(listener) => format!("clients have to authenticate on {}", listener.name),
        None if has_acls => "this broker enforces ACLs".to_owned(),
        None => return Ok(()),
    };
    let reason = format!(
        "{protection}, but the controller listener {name} has no entry, so that anybody who reaches it could change the cluster without authentication"
    );
    let mut advice = format!(
        "add {name}:SSL or {name}:SASL_SSL on all nodes (see docs/secure/inter-broker.md), or {name}:PLAINTEXT if only nodes can reach that listener"
    );
    if quorum::is_founded_alone(&r, listeners) {
        advice.push_str("; a single node needs no controller listener, so you can instead remove it from listeners and leave out controller.quorum.*");
    }
    Err(r.bad(key.name, reason, advice))
}

/// Reads `ottla.node.principals`. Each has to be a single authenticated user.
fn other_names(r: &Reader<'_>) -> Result<BTreeSet<String>, ConfigError> {
    let key = broker::OTTLA_NODE_PRINCIPALS;
    let refuse = |part: &str| {
        let advice = "list the nodes' users or certificate subjects with semicolons between them, such as User:old;User:CN=new";
        r.bad(key.name, format!("{part:?} is not the principal of one authenticated user"), advice)
    };
    let principals = Authorizer::parse_super_users(&r.get(key)).map_err(|part| refuse(&part))?;
    let name = |principal: &Principal| match principal.as_str().strip_prefix("User:") {
        Some(name) if name != WILDCARD && *principal != Principal::anonymous() => Ok(name.to_owned()),
        _ => Err(refuse(principal.as_str())),
    };
    principals.iter().map(name).collect()
}

/// Refuses controller listeners without authentication if there is an authorizer. All their clients are anonymous, including nodes, and may
/// change users and rights. As in Kafka, such a listener is allowed if anonymous clients may do everything.
fn refuse_open(r: &Reader<'_>, controllers: &[Listener]) -> Result<(), ConfigError> {
    let Some(open) = controllers.iter().find(|listener| listener.protocol == SecurityProtocol::Plaintext)
    else {
        return Ok(());
    };
    let name = &open.name;
    let reason =
        format!("it cannot be enforced on {name}, where nodes cannot be distinguished from other clients");
    let advice = format!(
        "give {name} the protocol SSL or SASL_SSL in listener.security.protocol.map (see docs/secure/inter-broker.md), or add User:ANONYMOUS to super.users if only nodes can reach this node's open listeners"
    );
    Err(r.bad(broker::AUTHORIZER_CLASS_NAME.name, reason, advice))
}
