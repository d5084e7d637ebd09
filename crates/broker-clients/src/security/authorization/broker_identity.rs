//! Decides who is considered a broker if no rule of an authorizer does. Fetches and reports of followers move high watermarks and release
//! acknowledgements, which no client may do by mistake.

use std::collections::BTreeSet;

use ottla_broker_node::config::BrokerConfig;
use ottla_cluster::acl::Principal;
use ottla_transport::server::ConnectionInfo;
use ottla_transport::tls::ClientAuth;

/// How other brokers identify themselves.
#[derive(Clone, Debug)]
pub struct BrokerIdentity {
    /// `inter.broker.listener.name`
    listener: String,
    proof: Proof,
    /// `super.users`, on any listener: while the brokers' listener or login is being changed, some brokers still use the old one.
    super_users: BTreeSet<Principal>,
}

/// What distinguishes a broker from a client on that listener.
#[derive(Clone, Debug)]
enum Proof {
    /// Nothing. Only the epoch of its registration is checked, which prevents mistakes but no attacks.
    None,
    /// A certificate, which the listener requires of its clients. The name in it may differ from broker to broker.
    Certificate,
    /// A login as the same user as this broker's, or as one of `ottla.node.principals`.
    Login(Vec<Principal>),
    /// A login, but this broker has none: whoever logs in is a client.
    Impossible,
}

impl BrokerIdentity {
    /// For a cluster whose brokers all have this configuration.
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        let listener = config.inter_broker_listener.clone();
        let tls = config.tls.listeners.get(&listener);
        let asks_for_certificates = tls.is_some_and(|tls| tls.options.client_auth != ClientAuth::None);
        let proof = match &config.sasl.inter_broker {
            Some(_) => Proof::Login(config.inter_broker_users().map(|user| Principal::user(user)).collect()),
            None if config.must_stay_alone() => Proof::Impossible,
            None if asks_for_certificates => Proof::Certificate,
            None => Proof::None,
        };
        Self { listener, proof, super_users: config.nodes.super_users.clone() }
    }

    /// Whether the connection may be another broker's.
    #[must_use]
    pub fn matches(&self, connection: &ConnectionInfo) -> bool {
        let (principal, nobody) = (connection.principal(), Principal::anonymous());
        let is = |user: &Principal| principal.unwrap_or(nobody.as_str()) == user.as_str();
        self.super_users.iter().any(is)
            || connection.listener() == self.listener
                && match &self.proof {
                    Proof::None => true,
                    Proof::Certificate => principal.is_some(),
                    Proof::Login(users) => users.iter().any(is),
                    Proof::Impossible => false,
                }
    }
}
