//! Access control. The table of APIs lists the rights that each needs, guards remove from a request what its client may not do, and
//! `ottla_cluster::acl` decides by the access control entries in the metadata. All this is skipped without an authorizer, and for super
//! users.

pub mod broker_identity;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use dashmap::DashMap;
use ottla_broker_node::config::{BrokerConfig, SecurityProtocol};
use ottla_cluster::acl::{
    Acls, Authorizer, CLUSTER_NAME, Operation, Principal, Requester, ResourceType, WILDCARD,
};
use ottla_cluster::error_text::UNKNOWN_TOPIC_ID;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::limits::TOPIC_NAME_BYTES_MAX;
use ottla_process::audit::{Audit, ClientIdentity, Denied, EventQueue, principal_called};
use ottla_process::config::authorizer::STANDARD;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::phrases::{CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, TRANSACTIONAL_ID_DENIED};
use ottla_protocol::wire::Str;
use ottla_transport::server::{ConnectionInfo, Listener};

use crate::limits::{AUDIT_QUEUE_BYTES_MAX, DECISIONS_MAX};
use crate::observations::Observations;
use crate::security::authorized_operations;
use broker_identity::BrokerIdentity;

/// The right to perform an operation on resources of a type.
pub type Right = (ResourceType, Operation);

/// The access rights of all connections.
pub struct Authorization {
    /// `None` if everybody may do everything.
    rules: Option<Arc<Authorizer>>,
    /// Decides who may replicate if no rule does.
    broker_identity: BrokerIdentity,
    /// `auto.create.topics.enable`
    makes_topics: bool,
    /// By connection id.
    clients: DashMap<u64, Arc<Client>>,
    /// Logs denials and changes.
    pub audit: Arc<Audit>,
    observations: Arc<Observations>,
}

/// The client of one connection, valid until the access control entries or its groups change.
struct Client {
    connection_id: u64,
    observations: Arc<Observations>,
    identity: ClientIdentity,
    groups_set_ms: u64,
    is_super: bool,
    rules: Arc<Authorizer>,
    acls: Arc<Acls>,
    /// Cached decisions: topics with a bit for each allowed operation. Producers and consumers need the same ones again and again.
    allowed: Mutex<HashMap<Str, u32>>,
}

/// The client of one request and its rights. Super users have none of these.
pub struct Access {
    client: Arc<Client>,
    image: Arc<MetadataImage>,
    api: ApiKey,
    /// The rights in the API's row.
    rights: &'static [Right],
    makes_topics: bool,
    audit: Arc<Audit>,
    /// The rights that were missing, which are logged when the request is finished: one entry for each operation and type.
    denied: Mutex<Vec<Denied>>,
}

impl Authorization {
    /// Access control as configured.
    #[must_use]
    pub fn new(config: &BrokerConfig, observations: Arc<Observations>) -> Self {
        let queue = config
            .audit_topic_enable
            .then(|| Arc::new(EventQueue::new(config.node_id, AUDIT_QUEUE_BYTES_MAX)));
        Self {
            rules: config.authorizer.clone().map(Arc::new),
            broker_identity: BrokerIdentity::new(config),
            makes_topics: config.auto_create_topics_enable,
            clients: DashMap::new(),
            audit: Arc::new(Audit::new(queue)),
            observations,
        }
    }

    /// Whether there is an authorizer.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.rules.is_some()
    }

    /// What the connection's client may do with this API; `None` if everything.
    #[must_use]
    pub fn access(
        &self,
        connection: &ConnectionInfo,
        api: ApiKey,
        rights: &'static [Right],
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> Option<Arc<Access>> {
        let rules = self.rules.as_ref()?;
        let known = self.clients.get(&connection.id()).map(|client| client.clone());
        let known = known.filter(|client| client.groups_set_ms == connection.groups_set_ms());
        if known.as_ref().is_some_and(|client| client.is_super) {
            return None;
        }
        let image = image();
        let client = known.filter(|client| Arc::ptr_eq(&client.acls, image.acls())).unwrap_or_else(|| {
            let client =
                Arc::new(Client::new(rules, connection, image.acls().clone(), self.observations.clone()));
            self.clients.insert(connection.id(), client.clone());
            // Large requests are handled on other threads. If the connection has ended meanwhile, nothing else removes this entry.
            if connection.is_over() {
                self.clients.remove(&connection.id());
            }
            client
        });
        (!client.is_super).then(|| {
            Arc::new(Access {
                client,
                image,
                api,
                rights,
                makes_topics: self.makes_topics,
                audit: self.audit.clone(),
                denied: Mutex::default(),
            })
        })
    }

    /// Whether a client that has no connection of Kafka's protocol has a permission on the cluster. A denial is logged.
    #[must_use]
    pub fn may_on_cluster(
        &self,
        client: &ClientIdentity,
        operation: Operation,
        api: ApiKey,
        image: &MetadataImage,
    ) -> bool {
        let Some(rules) = &self.rules else { return true };
        let kind = ResourceType::Cluster;
        let may = rules.allows(image.acls(), &client.requester(), operation, kind, CLUSTER_NAME);
        if !may {
            self.audit.denied(client, api, &Denied::new(operation, kind, CLUSTER_NAME));
        }
        may
    }

    /// Whether the connection's client may send this request between brokers. That needs a right. If no rule decides it, the client has to
    /// identify itself as brokers do. Clients with a SCRAM login or a token, which brokers never use, or with a certificate of an authority
    /// that was set at run time are always refused: more people may create such users than know how brokers log in.
    #[must_use]
    pub fn may_replicate(
        &self,
        connection: &ConnectionInfo,
        api: ApiKey,
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> bool {
        let may = self.is_broker(connection, api, image);
        if !may {
            self.deny_replication(connection, api);
        }
        may
    }

    /// [`Authorization::may_replicate`] for a request that is served either way, so that nothing is logged.
    #[must_use]
    pub fn is_broker(
        &self,
        connection: &ConnectionInfo,
        api: ApiKey,
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> bool {
        let comes_as_broker = self.broker_identity.matches(connection);
        !connection.is_stored_user()
            && match self.access(connection, api, &[(ResourceType::Cluster, Operation::ClusterAction)], image)
            {
                Some(access) => access.counts_as_broker(comes_as_broker),
                None => self.is_on() || comes_as_broker,
            }
    }

    /// Logs that the connection's client was denied a request between brokers.
    pub fn deny_replication(&self, connection: &ConnectionInfo, api: ApiKey) {
        let (operation, kind) = (Operation::ClusterAction, ResourceType::Cluster);
        self.audit.denied(&ClientIdentity::of(connection), api, &Denied::new(operation, kind, CLUSTER_NAME));
    }

    pub fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Forgets the client of a closed connection.
    pub fn closed(&self, connection: &ConnectionInfo) {
        if self.is_on() {
            self.clients.remove(&connection.id());
        }
    }
}

/// Checks that a broker without an authorizer does not join a cluster with access control entries. Its clients could do everything there,
/// since the controller trusts brokers about the requests that they forward.
///
/// # Errors
/// The broker has no authorizer, and the cluster has entries.
pub fn check_entries(config: &BrokerConfig, image: &MetadataImage) -> anyhow::Result<()> {
    if config.authorizer.is_none() && !image.acls().is_empty() {
        anyhow::bail!(
            "the cluster has access control entries, but this broker has no authorizer to enforce them; set authorizer.class.name={STANDARD}, or delete all entries to run without an authorizer"
        );
    }
    Ok(())
}

/// Checks that a broker without a login for other brokers has none around it.
///
/// # Errors
/// Another broker is registered.
pub fn check_login(config: &BrokerConfig, image: &MetadataImage) -> anyhow::Result<()> {
    match image.brokers().find(|broker| broker.id.0 != config.node_id) {
        Some(other) if config.must_stay_alone() => anyhow::bail!(
            "the cluster has broker {}, too, and brokers log in to each other by PLAIN on {}; set sasl.mechanism.inter.broker.protocol=PLAIN, enable PLAIN and give its sasl.jaas.config a username and password, or name a listener without logins in inter.broker.listener.name",
            other.id.0,
            config.inter_broker_listener
        ),
        _ => Ok(()),
    }
}

/// Warns of settings that make the rules useless or separate brokers. `listeners` are those for clients.
pub fn check(config: &BrokerConfig, acls: &Acls, listeners: &[Listener]) {
    check_brokers(config, acls, listeners);
    check_coordinators(config);
}

/// Warns if the rules can be bypassed: everybody who can connect to coordinators without authentication may change users and rights.
fn check_coordinators(config: &BrokerConfig) {
    let is_open = config.tls.controllers.is_none() && config.nodes.login.is_none();
    if config.authorizer.is_some() && is_open && !config.quorum.addresses().is_empty() {
        tracing::warn!(
            "connections to the coordinators are neither encrypted nor authenticated: whoever can reach a coordinator can bypass the access control entries; docs/secure/inter-broker.md describes how nodes authenticate each other"
        );
    }
}

/// Warns if brokers would refuse each other: as in Kafka, they need a right like all other clients. If they use certificates, this broker's
/// own represents them all.
fn check_brokers(config: &BrokerConfig, acls: &Acls, listeners: &[Listener]) {
    let protocol =
        config.listeners.iter().find(|it| it.name == config.inter_broker_listener).map(|it| it.protocol);
    let principal = match (&config.sasl.inter_broker, protocol) {
        (Some(login), _) => Principal::user(&login.user),
        (None, Some(SecurityProtocol::Plaintext)) => Principal::anonymous(),
        (None, _) if config.must_stay_alone() => {
            return tracing::warn!(
                listener = config.inter_broker_listener,
                "this broker has to stay alone: brokers log in to each other by PLAIN, and it has no such login; docs/secure/inter-broker.md describes how to give it one"
            );
        }
        (None, _) => {
            let listener = listeners.iter().find(|it| **it.name() == *config.inter_broker_listener);
            let named = listener.and_then(Listener::tls).and_then(|tls| tls.own_principal());
            named.map_or_else(|| Principal::user(""), |named| principal_called(&named))
        }
    };
    if !may_be_broker(config, acls, &principal) {
        let listener = &config.inter_broker_listener;
        tracing::warn!(
            %principal,
            listener,
            "brokers refuse each other's requests, and nothing is replicated: their principal on the inter-broker listener lacks the right ClusterAction on the cluster. Add it to super.users. If all clients have this principal, set inter.broker.listener.name to a listener with logins instead; if its name is empty, give brokers certificates with a subject"
        );
    }
}

/// Whether the rules let brokers with this name replicate. A single broker needs no right for that.
#[must_use]
pub fn may_be_broker(config: &BrokerConfig, acls: &Acls, principal: &Principal) -> bool {
    let may = |rules: &Authorizer| broker_decision(rules, acls, principal).unwrap_or(rules.allow_if_no_acl);
    config.quorum.addresses().is_empty() || config.authorizer.as_ref().is_none_or(may)
}

/// Whether another broker may log in as this user, since each may have its own name. Permissions that everybody has for lack of rules do
/// not count.
#[must_use]
pub fn may_be_another_broker(config: &BrokerConfig, acls: &Acls, user: &str) -> bool {
    let principal = Principal::user(user);
    let says = |rules: &Authorizer| broker_decision(rules, acls, &principal);
    let is_super = config.nodes.super_users.contains(&principal);
    let has_others = !config.quorum.addresses().is_empty();
    has_others && (is_super || config.authorizer.as_ref().and_then(says) == Some(true))
}

/// The rules' decision about brokers with this name, for the host at which they allow most: a broker may have its right only for its own
/// host.
fn broker_decision(rules: &Authorizer, acls: &Acls, principal: &Principal) -> Option<bool> {
    let (action, kind) = (Operation::ClusterAction, ResourceType::Cluster);
    let about_it = acls.rules_of(kind, CLUSTER_NAME);
    let about_it = about_it.filter(|rule| [action, Operation::All].contains(&rule.operation));
    let says =
        |host| rules.decide(acls, &Requester { principal, groups: &[], host }, action, kind, CLUSTER_NAME);
    about_it.map(|rule| rule.host.as_str()).chain([WILDCARD]).filter_map(says).max()
}

impl Client {
    fn new(
        rules: &Arc<Authorizer>,
        connection: &ConnectionInfo,
        acls: Arc<Acls>,
        observations: Arc<Observations>,
    ) -> Self {
        let (groups_set_ms, identity) = (connection.groups_set_ms(), ClientIdentity::of(connection));
        Self {
            groups_set_ms,
            connection_id: connection.id(),
            observations,
            is_super: rules.is_super(&identity.requester()),
            identity,
            rules: rules.clone(),
            acls,
            allowed: Mutex::default(),
        }
    }

    fn who(&self) -> Requester<'_> {
        self.identity.requester()
    }

    fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let is_frequent = kind == ResourceType::Topic && name.len() <= TOPIC_NAME_BYTES_MAX;
        let bit = 1 << operation.code();
        if is_frequent && self.allowed().get(name).is_some_and(|bits| bits & bit != 0) {
            return true;
        }
        let who = self.who();
        let may = self.rules.allows(&self.acls, &who, operation, kind, name);
        if may && is_frequent {
            let mut allowed = self.allowed();
            if allowed.len() >= DECISIONS_MAX && !allowed.contains_key(name) {
                allowed.clear();
            }
            *allowed.entry(name.into()).or_default() |= bit;
        }
        may
    }

    fn allowed(&self) -> std::sync::MutexGuard<'_, HashMap<Str, u32>> {
        self.allowed.lock().expect("no code panics while it holds the decisions")
    }
}

impl Access {
    fn is_in_table(&self, operation: Operation, kind: ResourceType) -> bool {
        self.rights.contains(&(kind, operation))
    }

    /// The same client's rights according to `image`; `None` if they have not changed.
    #[must_use]
    pub fn renewed(&self, image: &Arc<MetadataImage>) -> Option<Arc<Self>> {
        let Client { connection_id, observations, identity, is_super, rules, acls, .. } = &*self.client;
        if Arc::ptr_eq(acls, image.acls()) {
            return None;
        }
        let (identity, rules, acls) = (identity.clone(), rules.clone(), image.acls().clone());
        let client = Client {
            connection_id: *connection_id,
            observations: observations.clone(),
            identity,
            groups_set_ms: self.client.groups_set_ms,
            is_super: *is_super,
            rules,
            acls,
            allowed: Mutex::default(),
        };
        Some(Arc::new(Self {
            client: Arc::new(client),
            image: image.clone(),
            api: self.api,
            rights: self.rights,
            makes_topics: self.makes_topics,
            audit: self.audit.clone(),
            denied: Mutex::default(),
        }))
    }

    /// The client's principal.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.client.identity.principal
    }

    /// Whether the client may do with the resource what this API does.
    #[must_use]
    pub fn may(&self, kind: ResourceType, name: &str) -> bool {
        // Without a right in the table nothing is allowed.
        let operation =
            self.rights.iter().find(|(of, _)| *of == kind).map_or(Operation::All, |(_, right)| *right);
        self.may_also(operation, kind, name)
    }

    /// [`Access::may`] for another right in the API's row than the first.
    #[must_use]
    pub fn may_also(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let may = self.is_in_table(operation, kind) && self.client.may(operation, kind, name);
        self.noted(may, operation, kind, name)
    }

    fn noted(&self, may: bool, operation: Operation, kind: ResourceType, name: &str) -> bool {
        if !may {
            if let Some(code) = refusal_of_consumer(self.api, operation, kind) {
                self.client.observations.refused(self.client.connection_id, self.api, code, name);
            }
            let mut all = self.denied.lock().expect("no code panics while it holds what was denied");
            match all.iter_mut().find(|denied| (denied.operation, denied.kind) == (operation, kind)) {
                Some(denied) => denied.add(name),
                None => all.push(Denied::new(operation, kind, name)),
            }
        }
        may
    }

    /// Whether a rule makes the client a broker; `None` if there is no such rule. Permissions that everybody has for lack of rules do not
    /// count, since brokers move high watermarks and release acknowledgements.
    #[must_use]
    pub fn is_broker(&self) -> Option<bool> {
        self.cluster_decision(Operation::ClusterAction)
    }

    /// Whether a rule gives the client this right to the cluster; `None` if there is no such rule. False if it is not in the API's row.
    #[must_use]
    pub fn cluster_decision(&self, operation: Operation) -> Option<bool> {
        let Client { rules, acls, .. } = &*self.client;
        let said = rules.decide(acls, &self.client.who(), operation, ResourceType::Cluster, CLUSTER_NAME);
        if self.is_in_table(operation, ResourceType::Cluster) { said } else { Some(false) }
    }

    /// `comes_as_broker` decides if no rule does.
    fn counts_as_broker(&self, comes_as_broker: bool) -> bool {
        self.is_broker().unwrap_or(self.client.rules.allow_if_no_acl && comes_as_broker)
    }

    /// [`Access::may`] for a topic by its id. An unknown id does not pass, because the controller may know it, or this broker a moment
    /// later. Zero is no topic's id; the handler reports that.
    #[must_use]
    pub fn may_by_id(&self, id: &Uuid) -> bool {
        let topic = self.image.topic_by_id(id);
        id.is_zero() || topic.is_some_and(|topic| self.may(ResourceType::Topic, &topic.name))
    }

    /// The error for a topic that did not pass, by its name or by this id. It may reveal that an id is unknown, since nobody can guess ids.
    #[must_use]
    pub fn topic_refusal(&self, id: &Uuid) -> (ErrorCode, &'static str) {
        if id.is_zero() || self.image.topic_by_id(id).is_some() {
            return refusal(ResourceType::Topic);
        }
        (ErrorCode::UnknownTopicId, UNKNOWN_TOPIC_ID)
    }

    /// [`Access::may`] for the cluster itself.
    #[must_use]
    pub fn may_cluster(&self) -> bool {
        self.may(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client has this right, for data that are omitted silently if it has not. Nothing without a name is shown.
    #[must_use]
    pub fn sees(&self, operation: Operation, kind: ResourceType, name: Option<&str>) -> bool {
        self.is_in_table(operation, kind) && name.is_some_and(|name| self.client.may(operation, kind, name))
    }

    /// [`Access::sees`] for the cluster itself.
    #[must_use]
    pub fn sees_cluster(&self, operation: Operation) -> bool {
        self.sees(operation, ResourceType::Cluster, Some(CLUSTER_NAME))
    }

    /// Whether the client may have this right to some resource, which need not exist.
    #[must_use]
    pub fn sees_any(&self, kind: ResourceType, operation: Operation) -> bool {
        let Client { rules, acls, .. } = &*self.client;
        self.is_in_table(operation, kind) && rules.allows_with_any(acls, &self.client.who(), operation, kind)
    }

    /// Names of the topics that the client may see, in the metadata's order.
    pub fn visible_topics(&self) -> impl Iterator<Item = Str> {
        let names = self.image.topics().map(|topic| &*topic.name);
        let visible = move |name: &&str| self.sees(Operation::Describe, ResourceType::Topic, Some(name));
        names.filter(visible).map(Str::from)
    }

    /// The name of the topic with that id.
    #[must_use]
    pub fn name_of(&self, id: &Uuid) -> Option<Str> {
        self.image.topic_by_id(id).map(|topic| (&*topic.name).into())
    }

    /// Whether a request for this topic creates it, if the client allows that.
    #[must_use]
    pub fn makes_topics(&self, is_allowed: bool, name: &str) -> bool {
        self.makes_topics && is_allowed && self.image.topic_by_name(name).is_none()
    }

    /// The operations in `all`, with a bit for each, that the client may perform (KIP-430).
    #[must_use]
    pub fn operations(&self, kind: ResourceType, name: Option<&str>, all: i32) -> i32 {
        let Some(name) = name else { return 0 };
        let may = |operation: &&Operation| {
            all & (1 << operation.code()) != 0 && self.client.may(**operation, kind, name)
        };
        Operation::ALL.iter().filter(may).fold(0, |bits, operation| bits | 1 << operation.code())
    }

    /// [`Access::operations`] for the cluster; none if the client may not see it.
    #[must_use]
    pub fn cluster_operations(&self) -> i32 {
        if !self.sees_cluster(Operation::Describe) {
            return 0;
        }
        self.operations(ResourceType::Cluster, Some(CLUSTER_NAME), authorized_operations::CLUSTER)
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        for denied in self.denied.get_mut().expect("no code panics while it holds what was denied") {
            self.audit.denied(&self.client.identity, self.api, denied);
        }
    }
}

/// What a missing right means for a consumer; `None` if consumers do not need it.
fn refusal_of_consumer(api: ApiKey, operation: Operation, kind: ResourceType) -> Option<ErrorCode> {
    let is_of_consumers = matches!(
        api,
        ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::OffsetFetch
            | ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::ListOffsets
            | ApiKey::Fetch
            | ApiKey::ShareFetch
            | ApiKey::ShareAcknowledge
    );
    match kind {
        _ if !is_of_consumers => None,
        // A consumer needs that right only for a topic that does not exist.
        ResourceType::Topic if operation == Operation::Create => Some(ErrorCode::UnknownTopicOrPartition),
        ResourceType::Topic | ResourceType::Group => Some(refusal(kind).0),
        _ => None,
    }
}

/// The error for a client that lacks a right to a resource of this type.
#[must_use]
pub const fn refusal(kind: ResourceType) -> (ErrorCode, &'static str) {
    match kind {
        ResourceType::Topic => (ErrorCode::TopicAuthorizationFailed, TOPIC_DENIED),
        ResourceType::Group => (ErrorCode::GroupAuthorizationFailed, GROUP_DENIED),
        ResourceType::TransactionalId => {
            (ErrorCode::TransactionalIdAuthorizationFailed, TRANSACTIONAL_ID_DENIED)
        }
        ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {
            (ErrorCode::ClusterAuthorizationFailed, CLUSTER_DENIED)
        }
    }
}
