//! What counts as one client wherever something scarce is shared, and a table for what all connections of a client have in common.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Deref;
use std::sync::{Arc, Mutex, Weak};

/// One client, with all its connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClientKey {
    /// A principal, wherever it connects from.
    User(Arc<str>),
    /// The [`network`] of a client that has not logged in.
    Network(IpAddr),
}

impl ClientKey {
    /// The client at this address that has not logged in.
    #[must_use]
    pub fn at(address: IpAddr) -> ClientKey {
        ClientKey::Network(network(address))
    }

    /// Like [`ConnectionInfo::client`](super::ConnectionInfo::client), where only texts are left of the connection. All that have neither
    /// a principal nor an address are one client.
    #[must_use]
    pub fn from_text(principal: Option<&str>, address: &str) -> ClientKey {
        match principal {
            Some(principal) => ClientKey::User(principal.into()),
            None => address.parse().map_or_else(|_| ClientKey::User("User:ANONYMOUS".into()), ClientKey::at),
        }
    }
}

/// Topics are stored with this text as their owner, so it must not change.
impl fmt::Display for ClientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientKey::User(principal) => principal.fmt(f),
            ClientKey::Network(address) => address.fmt(f),
        }
    }
}

/// What counts as one address in limits, since a single client may have all of it: an IPv4 address, or a network of IPv6.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

/// A value for each client, for as long as something holds it. So the table needs no limit of its own.
#[derive(Debug)]
pub struct Shares<T>(Arc<Table<T>>);

type Table<T> = Mutex<HashMap<ClientKey, Weak<Share<T>>>>;

/// One client's value in [`Shares`].
#[derive(Debug)]
pub struct Share<T> {
    value: T,
    client: ClientKey,
    table: Arc<Table<T>>,
}

impl<T> Default for Shares<T> {
    fn default() -> Shares<T> {
        Shares(Arc::default())
    }
}

impl<T> Shares<T> {
    /// The client's share, which begins as `new` if it has none.
    pub fn of(&self, client: ClientKey, new: impl FnOnce() -> T) -> Arc<Share<T>> {
        let mut table = self.0.lock().expect("no panic under this lock");
        if let Some(share) = table.get(&client).and_then(Weak::upgrade) {
            return share;
        }
        let share = Arc::new(Share { value: new(), client: client.clone(), table: self.0.clone() });
        table.insert(client, Arc::downgrade(&share));
        share
    }

    /// How many clients have a share.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.lock().expect("no panic under this lock").len()
    }
}

impl<T> Deref for Share<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Drop for Share<T> {
    fn drop(&mut self) {
        let mut table = self.table.lock().expect("no panic under this lock");
        // The client may have come back, and have another share.
        if table.get(&self.client).is_some_and(|share| share.strong_count() == 0) {
            table.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::ConnectionInfo;

    #[test]
    fn users_are_one_wherever_they_come_from_and_strangers_by_their_address() {
        let client = |user: Option<&str>, host: &str| {
            let address = (host.parse::<IpAddr>().unwrap(), 1).into();
            let connection = ConnectionInfo::new(1, address, address, "TEST".into());
            if let Some(user) = user {
                connection.set_principal(user.to_owned());
            }
            assert_eq!(connection.client(), ClientKey::from_text(user, host));
            connection.client()
        };
        assert_eq!(client(Some("User:alice"), "10.0.0.1"), client(Some("User:alice"), "10.0.0.2"));
        assert_ne!(client(Some("User:alice"), "10.0.0.1"), client(Some("User:bob"), "10.0.0.1"));
        assert_ne!(client(None, "10.0.0.1"), client(None, "10.0.0.2"));
        assert_eq!(client(None, "10.0.0.1"), client(None, "::ffff:10.0.0.1"));
        assert_eq!(client(None, "2001:db8::1"), client(None, "2001:db8::2"));
        let long = |end: &str| client(Some(&format!("User:{}{end}", "x".repeat(300))), "10.0.0.1");
        assert_ne!(long("a"), long("b"));
    }
}
