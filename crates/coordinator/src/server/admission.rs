//! Access control for controller listeners. An unencrypted listener without logins is open to everybody who can reach it. On the others
//! clients are identified by their certificates or by a login with PLAIN. Internal requests are accepted from nodes only, administrative
//! ones also from `super.users`, and with an authorizer as far as access control entries allow them (`rights`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_cluster::acl::{Acls, Authorizer, CLUSTER_NAME, Operation, Principal, ResourceType};
use ottla_process::audit::{Audit, ClientIdentity, Denied, principal_called};
use ottla_process::config::{NodeUsers, NodesConfig};
use ottla_process::login_backoff::LoginBackoff;
use ottla_protocol::generated::forward::ForwardRequest;
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::sasl::{PlainCredentials, SaslMechanism};
use ottla_transport::server::{ConnectionInfo, Listener};
use ottla_transport::tls::ServerTls;

use crate::limits::{LOGIN_MAX, UNPROVEN_BYTES_MAX};

/// Distinguishes nodes from other clients.
pub(crate) struct Admission {
    nodes: NodesConfig,
    /// Listeners on which certificates identify clients.
    certified: BTreeMap<String, Arc<ServerTls>>,
    backoff: LoginBackoff,
    pub(super) audit: Arc<Audit>,
}

impl Admission {
    /// The access control for these listeners.
    pub(crate) fn new(listeners: &[Listener], nodes: NodesConfig) -> Self {
        let certified = listeners.iter().filter(|listener| !nodes.users.contains_key(&**listener.name()));
        let certified =
            certified.filter_map(|listener| Some((listener.name().to_string(), listener.tls()?.clone())));
        let certified: BTreeMap<String, Arc<ServerTls>> = certified.collect();
        for (listener, _) in certified.iter().filter(|(_, tls)| tls.own_principal().is_none()) {
            tracing::warn!(
                listener,
                "the requests of other nodes are refused: they must have the same name in their certificates as this node, whose \
                 certificate has none. Give nodes certificates with a subject, such as CN=node"
            );
        }
        Self { certified, nodes, backoff: LoginBackoff::default(), audit: Arc::default() }
    }

    fn is_open(&self, listener: &str) -> bool {
        !self.certified.contains_key(listener) && !self.nodes.users.contains_key(listener)
    }

    /// A connection was opened. Until it is known to be a node's, it may only send small requests, and has to log in soon.
    pub(super) fn opened(&self, connection: &ConnectionInfo) {
        if !self.is_open(connection.listener()) {
            connection.limit_frames(Some(UNPROVEN_BYTES_MAX));
            connection.limit_login(Some(LOGIN_MAX));
        }
    }

    /// A certificate has identified the client. On listeners with logins that is not sufficient.
    pub(super) fn identified(&self, connection: &ConnectionInfo, acls: &Acls) {
        if connection.principal().is_some() {
            self.audit.authenticated(&ClientIdentity::of(connection), connection.listener(), "a certificate");
        }
        // Every tool begins with DescribeCluster, which needs this right.
        if self.certified.contains_key(connection.listener())
            && self.allows(connection, acls, Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)
        {
            connection.limit_frames(None);
            connection.limit_login(None);
        }
    }

    /// Checks whether this request may be sent on the connection now. Administrative ones also need [`Admission::allows`].
    ///
    /// # Errors
    /// The reason for the refusal, for the log.
    pub(super) fn check(&self, connection: &ConnectionInfo, key: ApiKey) -> Result<(), String> {
        let listener = connection.listener();
        if self.is_open(listener)
            || matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
        {
            return Ok(());
        }
        let Some(principal) = connection.principal() else {
            let why = format!("{} received before the login", key.name());
            self.audit.login_refused(connection, None, "SASL", &why);
            return Err(why);
        };
        let is_for_nodes = is_for_nodes(key);
        if self.is_node(listener, principal)
            || !is_for_nodes && (self.has_authorizer() || self.is_super_user(principal))
        {
            return Ok(());
        }
        let denied = Denied::new(Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME);
        self.audit.denied(&ClientIdentity::of(connection), key, &denied);
        let who = if is_for_nodes {
            "not a node (see ottla.node.principals)"
        } else {
            "neither a node nor one of super.users"
        };
        Err(format!("{} by {principal:?}, who is {who}", key.name()))
    }

    pub(super) fn has_authorizer(&self) -> bool {
        self.nodes.authorizer.is_some()
    }

    /// Whether the client may perform an operation. `allow.everyone.if.no.acl.found` grants nothing: a coordinator listens before it has
    /// the entries, and may trust certificates with which nobody can log in at a broker.
    pub(super) fn allows(
        &self,
        connection: &ConnectionInfo,
        acls: &Acls,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        let listener = connection.listener();
        if self.is_open(listener) {
            return true;
        }
        let Some(principal) = connection.principal() else { return false };
        let is_granted = |rules: &Authorizer| {
            rules.decide(acls, &ClientIdentity::of(connection).requester(), operation, kind, name)
                == Some(true)
        };
        self.is_node(listener, principal)
            || self.is_super_user(principal)
            || self.nodes.authorizer.as_ref().is_some_and(is_granted)
    }

    /// Nodes have the same principal as this node: the name in its certificate, or its PLAIN user. `ottla.node.principals` lists others.
    fn is_node(&self, listener: &str, principal: &str) -> bool {
        if self.nodes.lists(principal) {
            return true;
        }
        if let Some(users) = self.nodes.users.get(listener) {
            return principal.strip_prefix("User:") == Some(&users.node);
        }
        self.certified.get(listener).is_some_and(|tls| tls.own_principal().as_deref() == Some(principal))
    }

    fn is_super_user(&self, principal: &str) -> bool {
        Principal::parse(principal).is_some_and(|principal| self.nodes.super_users.contains(&principal))
    }

    /// Handles SaslHandshake.
    pub(super) fn handshake(
        &self,
        connection: &ConnectionInfo,
        request: &SaslHandshakeRequest,
    ) -> SaslHandshakeResponse {
        let plain = SaslMechanism::Plain.name();
        let (code, offered) = match self.nodes.users.contains_key(connection.listener()) {
            false => (ErrorCode::IllegalSaslState, Vec::new()),
            true if request.mechanism.as_str() == plain => (ErrorCode::None, vec![plain.into()]),
            true => {
                // An empty mechanism asks which ones are offered.
                if !request.mechanism.is_empty() {
                    let why = "the listener does not offer this mechanism";
                    self.audit.login_refused(connection, None, &request.mechanism, why);
                }
                (ErrorCode::UnsupportedSaslMechanism, vec![plain.into()])
            }
        };
        SaslHandshakeResponse { error_code: code.code(), mechanisms: offered }
    }

    /// How long a login has to wait before it is checked, as on client listeners; `None` when too many are waiting. Nodes with the right
    /// password never wait: otherwise an attacker could disconnect them from each other with failed logins from the same address.
    pub(super) fn login_delay(
        &self,
        connection: &ConnectionInfo,
        request: &SaslAuthenticateRequest,
    ) -> Option<Duration> {
        let given = PlainCredentials::parse(&request.auth_bytes).ok();
        let users = self.nodes.users.get(connection.listener());
        let is_node = |given: &PlainCredentials| {
            self.is_node(connection.listener(), &format!("User:{}", given.user))
                && users.is_some_and(|users| is_right(users, given))
        };
        if given.as_ref().is_some_and(is_node) {
            return Some(Duration::ZERO);
        }
        let user = given.map(|given| given.user).unwrap_or_default();
        self.backoff.delay(connection.peer().ip(), &user, Instant::now())
    }

    /// Handles SaslAuthenticate.
    ///
    /// # Errors
    /// The response to a failed login, which the caller delays.
    pub(super) fn authenticate(
        &self,
        connection: &ConnectionInfo,
        request: &SaslAuthenticateRequest,
    ) -> Result<SaslAuthenticateResponse, SaslAuthenticateResponse> {
        let refused = |code: ErrorCode, text: &str| SaslAuthenticateResponse {
            error_code: code.code(),
            error_message: Some(text.into()),
            ..SaslAuthenticateResponse::default()
        };
        let Some(users) = self.nodes.users.get(connection.listener()) else {
            return Err(refused(ErrorCode::IllegalSaslState, "This listener does not require a login"));
        };
        let given = PlainCredentials::parse(&request.auth_bytes).ok();
        if !given.as_ref().is_some_and(|given| is_right(users, given)) {
            let (user, text) = (given.map(|given| given.user), "invalid credentials");
            let who = user.as_deref().unwrap_or_default();
            self.backoff.failed(connection.peer().ip(), who, Instant::now());
            self.audit.login_refused(connection, user.as_deref(), SaslMechanism::Plain.name(), text);
            let text = format!("Authentication failed: {text}");
            return Err(refused(ErrorCode::SaslAuthenticationFailed, &text));
        }
        let user = given.expect("it was looked at").user;
        let principal = format!("User:{user}");
        if connection.principal().is_some_and(|before| before != principal) {
            let text = "Authentication failed: this connection belongs to another user";
            self.audit.login_refused(connection, Some(&user), SaslMechanism::Plain.name(), text);
            return Err(refused(ErrorCode::SaslAuthenticationFailed, text));
        }
        connection.set_principal(principal);
        self.audit.authenticated(
            &ClientIdentity::of(connection),
            connection.listener(),
            SaslMechanism::Plain.name(),
        );
        connection.limit_frames(None);
        connection.limit_login(None);
        Ok(SaslAuthenticateResponse::default())
    }
}

fn is_right(users: &NodeUsers, given: &PlainCredentials) -> bool {
    given.is_right(users.passwords.get(&given.user).map(String::as_str))
}

/// The client behind a forwarded request, which only nodes may send: the one that the node names, or the node itself.
pub(super) fn client_identity(connection: &ConnectionInfo, request: &ForwardRequest) -> ClientIdentity {
    let sender = ClientIdentity::of(connection);
    let Some(named) = &request.client_principal else { return sender };
    let host = request.client_host.as_deref().unwrap_or_default().to_owned();
    ClientIdentity {
        client_id: request.client_id.to_string(),
        via: Some(sender.host),
        ..ClientIdentity::new(principal_called(named), host)
    }
}

/// Whether a request is internal, and never sent by administrators: the messages of the quorum, the unfiltered metadata with the keys of
/// passwords, and the requests that brokers forward for themselves and their clients.
const fn is_for_nodes(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::RaftVote
            | ApiKey::RaftAppend
            | ApiKey::RaftSnapshot
            | ApiKey::QuorumHello
            | ApiKey::FetchMetadata
            | ApiKey::Forward
    )
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use ottla_process::login_backoff::{LOGIN_FAILURES_FREE, LOGIN_SPACING};

    use super::*;
    use crate::server::dispatch::served;

    #[test]
    fn only_nodes_speak_for_others() {
        let users = NodeUsers { node: "node".to_owned(), passwords: BTreeMap::new() };
        let users = [("TEST".to_owned(), users)].into();
        let nodes =
            NodesConfig { users, super_users: [Principal::user("admin")].into(), ..NodesConfig::default() };
        let admission = Admission::new(&[], nodes);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let asked = |user: &str, named: Option<&str>| {
            let connection = ConnectionInfo::new(1, address, address, "TEST".into());
            connection.set_principal(format!("User:{user}"));
            let client_principal = named.map(Into::into);
            let client_host = Some("10.0.0.1".into());
            let request = ForwardRequest { client_principal, client_host, ..ForwardRequest::default() };
            admission.check(&connection, ApiKey::Forward).map(|()| client_identity(&connection, &request))
        };
        let alice = asked("node", Some("User:alice")).unwrap();
        assert_eq!((alice.principal.as_str(), &*alice.host), ("User:alice", "10.0.0.1"));
        assert_eq!(alice.via.as_deref(), Some("127.0.0.1"));
        assert_eq!(asked("node", None).unwrap().principal.as_str(), "User:node");
        asked("admin", Some("User:alice")).unwrap_err();
        asked("admin", None).unwrap_err();
    }

    #[test]
    fn a_name_with_line_feeds_is_refused_in_one_line() {
        let users = NodeUsers { node: "node".to_owned(), passwords: BTreeMap::new() };
        let nodes = NodesConfig { users: [("TEST".to_owned(), users)].into(), ..NodesConfig::default() };
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        connection.set_principal("User:CN=eve\nINFO audit".to_owned());
        let why = Admission::new(&[], nodes).check(&connection, ApiKey::Forward).unwrap_err();
        assert_eq!(
            why,
            r#"Forward by "User:CN=eve\nINFO audit", who is not a node (see ottla.node.principals)"#
        );
    }

    #[test]
    fn super_users_administer_the_quorum_and_are_no_part_of_it() {
        let users = NodeUsers { node: "node".to_owned(), passwords: BTreeMap::new() };
        let users = [("TEST".to_owned(), users)].into();
        let (super_users, other_names) = ([Principal::user("admin")].into(), ["next".to_owned()].into());
        let nodes = NodesConfig { users, super_users, other_names, ..NodesConfig::default() };
        let admission = Admission::new(&[], nodes);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let may = |user: &str, key: ApiKey| {
            let connection = ConnectionInfo::new(1, address, address, "TEST".into());
            connection.set_principal(format!("User:{user}"));
            admission.check(&connection, key).is_ok()
        };
        let of_nodes = [
            ApiKey::RaftVote,
            ApiKey::RaftAppend,
            ApiKey::RaftSnapshot,
            ApiKey::QuorumHello,
            ApiKey::FetchMetadata,
            ApiKey::Forward,
        ];
        for key in of_nodes {
            let admitted = ["node", "next", "admin"].map(|user| may(user, key));
            assert_eq!(admitted, [true, true, false], "{}", key.name());
        }
        let heard = |user: &str| -> Vec<ApiKey> {
            let all = ApiKey::ALL.iter().copied();
            all.filter(|key| served(*key).is_some() && may(user, *key)).collect()
        };
        let of_everybody = [ApiKey::SaslHandshake, ApiKey::ApiVersions, ApiKey::SaslAuthenticate];
        // New APIs are for nodes only, unless they are listed here.
        let of_administrators = [
            ApiKey::DescribeAcls,
            ApiKey::CreateAcls,
            ApiKey::DeleteAcls,
            ApiKey::DescribeConfigs,
            ApiKey::ElectLeaders,
            ApiKey::IncrementalAlterConfigs,
            ApiKey::AlterPartitionReassignments,
            ApiKey::ListPartitionReassignments,
            ApiKey::DescribeQuorum,
            ApiKey::UpdateFeatures,
            ApiKey::DescribeCluster,
            ApiKey::UnregisterBroker,
            ApiKey::AddRaftVoter,
            ApiKey::RemoveRaftVoter,
        ];
        assert_eq!(heard("eve"), of_everybody);
        let mut of_both = [&of_everybody[..], &of_administrators].concat();
        of_both.sort();
        assert_eq!(heard("admin"), of_both);
    }

    #[test]
    fn a_login_has_a_deadline_and_is_for_one_user() {
        let passwords =
            [("node", "x"), ("admin", "y")].map(|(user, word)| (user.to_owned(), word.to_owned()));
        let users = NodeUsers { node: "node".to_owned(), passwords: passwords.into() };
        let nodes = NodesConfig { users: [("TEST".to_owned(), users)].into(), ..NodesConfig::default() };
        let admission = Admission::new(&[], nodes);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        let log_in = |user: &str, password: &str| {
            let credentials = PlainCredentials { user: user.to_owned(), password: password.to_owned() };
            let auth_bytes = credentials.message().into();
            admission.authenticate(&connection, &SaslAuthenticateRequest { auth_bytes, ..Default::default() })
        };
        admission.opened(&connection);
        log_in("node", "guessed").unwrap_err();
        assert_eq!(connection.login_max(), Some(LOGIN_MAX));
        log_in("admin", "y").unwrap();
        assert_eq!(connection.login_max(), None);
        log_in("node", "x").unwrap_err();
        log_in("admin", "y").unwrap();
        assert_eq!(connection.principal(), Some("User:admin"));
    }

    #[test]
    fn who_fails_often_waits_and_nodes_from_there_do_not() {
        let passwords = [("node", "x"), ("next", "z"), ("admin", "y")];
        let passwords = passwords.map(|(user, word)| (user.to_owned(), word.to_owned()));
        let users = NodeUsers { node: "node".to_owned(), passwords: passwords.into() };
        let (users, other_names) = ([("TEST".to_owned(), users)].into(), ["next".to_owned()].into());
        let nodes = NodesConfig { users, other_names, ..NodesConfig::default() };
        let admission = Admission::new(&[], nodes);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        let login = |user: &str, password: &str| {
            let credentials = PlainCredentials { user: user.to_owned(), password: password.to_owned() };
            SaslAuthenticateRequest { auth_bytes: credentials.message().into(), ..Default::default() }
        };
        for user in ["admin", "node", "next"] {
            assert_eq!(admission.login_delay(&connection, &login(user, "guessed")), Some(Duration::ZERO));
            for _ in 0..=LOGIN_FAILURES_FREE {
                admission.authenticate(&connection, &login(user, "guessed")).unwrap_err();
            }
            assert_eq!(admission.login_delay(&connection, &login(user, "guessed")), Some(LOGIN_SPACING));
        }
        assert!(
            admission.login_delay(&connection, &login("admin", "y")) >= Some(LOGIN_SPACING),
            "and who is right"
        );
        assert_eq!(admission.login_delay(&connection, &login("node", "x")), Some(Duration::ZERO));
        assert_eq!(admission.login_delay(&connection, &login("next", "z")), Some(Duration::ZERO));
    }
}
