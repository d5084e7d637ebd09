//! An isolated broker closes connections so that their clients try other brokers ([`super::redirects`]). If those are down, the clients
//! come back, possibly when the broker accepts no new connections any more (`stale_metadata`). Such a return continues the closed
//! connection, since a lost quorum must not stop running consumers.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ottla_transport::server::ConnectionInfo;

/// How long a client is expected back, and how long it may then be silent.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// Further clients are not remembered.
const CLIENTS_MAX: usize = 100_000;

/// When each client was last sent away or readmitted, by a hash of its principal, address and client id. The lock is a leaf.
#[derive(Debug, Default)]
pub struct Readmissions(Mutex<HashMap<u64, Instant>>);

impl Readmissions {
    /// The broker closes this connection because it is isolated.
    pub(crate) fn expect_return(&self, connection: &ConnectionInfo, now: Instant) {
        let (mut clients, key) = self.lock_for(connection);
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, last| now - *last < ABSENCE_MAX);
        }
        if clients.len() < CLIENTS_MAX {
            clients.insert(key, now);
        }
    }

    /// Whether the connection belongs to a client that was sent away.
    pub(crate) fn admit(&self, connection: &ConnectionInfo, now: Instant) -> bool {
        let (mut clients, key) = self.lock_for(connection);
        clients.get_mut(&key).filter(|last| now - **last < ABSENCE_MAX).map(|last| *last = now).is_some()
    }

    fn lock_for(&self, connection: &ConnectionInfo) -> (MutexGuard<'_, HashMap<u64, Instant>>, u64) {
        let clients = self.0.lock().expect("no code panics while it holds the clients");
        let key = clients.hasher().hash_one((
            connection.principal(),
            connection.peer().ip(),
            connection.client_id(),
        ));
        (clients, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(user: &str, peer: &str, client_id: &str) -> ConnectionInfo {
        let address = peer.parse().unwrap();
        let connection = ConnectionInfo::new(1, address, address, "L".into());
        assert!(connection.set_principal(user.to_owned()) && connection.set_client_id(client_id));
        connection
    }

    #[test]
    fn only_the_client_that_was_sent_away_is_readmitted() {
        let (readmissions, start) = (Readmissions::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        readmissions.expect_return(&connection("alice", "127.0.0.1:1", "app"), start);
        for other in
            [("bob", "127.0.0.1:2", "app"), ("alice", "127.0.0.2:2", "app"), ("alice", "127.0.0.1:2", "cli")]
        {
            assert!(!readmissions.admit(&connection(other.0, other.1, other.2), at(1)), "{other:?}");
        }
        let returned = connection("alice", "127.0.0.1:2", "app");
        assert_eq!(
            [50, 100, 170].map(|seconds| readmissions.admit(&returned, at(seconds))),
            [true, true, false]
        );
    }
}
