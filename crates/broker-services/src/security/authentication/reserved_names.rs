//! Names that are reserved for nodes: those by which other nodes know this broker, and `ottla.node.principals`. Access rights are given
//! to names, whatever the login. More people may create users in the metadata than know the nodes' passwords and certificates, so these
//! users must not log in by such a name.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_node::config::BrokerConfig;
use ottla_transport::server::Listener;
use ottla_transport::tls::ServerTls;

/// Names by which nobody can log in with SCRAM, a token or Kerberos.
#[derive(Debug, Default)]
pub struct ReservedNames {
    users: BTreeSet<String>,
    /// This node's own certificates, whose names may change when they are reloaded.
    certificates: Vec<Arc<ServerTls>>,
}

impl ReservedNames {
    /// The reserved names of a broker with these listeners.
    #[must_use]
    pub fn new(config: &BrokerConfig, listeners: &[Listener]) -> Self {
        let own = [&config.sasl.inter_broker, &config.nodes.login];
        let own = own.into_iter().flatten().map(|login| &login.user);
        let users = own.chain(&config.nodes.other_names).cloned().collect();
        let certificates = listeners.iter().filter_map(Listener::tls).cloned().collect();
        Self { users, certificates }
    }

    /// Whether the name is reserved.
    #[must_use]
    pub fn contains(&self, user: &str) -> bool {
        let is_own = |tls: &Arc<ServerTls>| {
            tls.own_principal().is_some_and(|own| own.strip_prefix("User:") == Some(user))
        };
        self.users.contains(user) || self.certificates.iter().any(is_own)
    }
}
