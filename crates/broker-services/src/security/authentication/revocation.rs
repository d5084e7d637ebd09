//! Closes the connections that logged in with a password that has been deleted: a SCRAM credential in the metadata, or a PLAIN user that
//! was removed from a listener at run time. A changed password closes nothing, and connections of the same name that logged in by another
//! mechanism stay open.
//!
//! A login is registered before its password is checked for the last time, and connections are closed after the deletion is visible to
//! logins. So a concurrent login either fails or is found.

use std::collections::BTreeSet;

use dashmap::DashMap;
use ottla_protocol::sasl::{SaslMechanism, ScramMechanism};
use ottla_transport::server::{ConnectionInfo, Server};

use super::{Authentication, Mechanism};

/// The logins with a password, by connection id.
#[derive(Default)]
pub(super) struct PasswordLogins(DashMap<u64, Login>);

struct Login {
    listener: String,
    mechanism: SaslMechanism,
    user: String,
}

impl PasswordLogins {
    /// Only the first login of a connection counts: a reauthentication that names another user fails, or is never finished.
    pub(super) fn register(&self, connection: &ConnectionInfo, mechanism: SaslMechanism, user: &str) {
        let login = || Login { listener: connection.listener().to_owned(), mechanism, user: user.to_owned() };
        self.0.entry(connection.id()).or_insert_with(login);
    }

    pub(super) fn forget(&self, connection: u64) {
        self.0.remove(&connection);
    }

    fn close(&self, server: &Server, is_revoked: impl Fn(&Login) -> bool) {
        let revoked = self.0.iter().filter(|login| is_revoked(login.value()));
        let connections: BTreeSet<u64> = revoked.map(|login| *login.key()).collect();
        if !connections.is_empty() {
            tracing::info!(count = connections.len(), "closing the connections of deleted users");
            server.close_connections(connections);
        }
    }
}

impl Authentication {
    /// Closes the connections that logged in with one of these credentials. The image without them has to be published already.
    pub fn revoke_scram_logins(&self, server: &Server, removed: &BTreeSet<(String, ScramMechanism)>) {
        if removed.is_empty() {
            return;
        }
        self.password_logins.close(server, |login| match login.mechanism {
            SaslMechanism::Scram(mechanism) => removed.contains(&(login.user.clone(), mechanism)),
            SaslMechanism::Plain => false,
        });
    }

    /// Closes the connections of PLAIN users whom their listener no longer has. Disabling the mechanism deletes no user.
    pub(crate) fn revoke_plain_logins(&self, server: &Server) {
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners").clone();
        self.password_logins.close(server, |login| {
            login.mechanism == SaslMechanism::Plain
                && listeners.get(&login.listener).is_some_and(|listener| {
                    listener.mechanisms.contains(&Mechanism::PLAIN)
                        && !listener.plain_users.contains_key(&login.user)
                })
        });
    }
}
