//! How much is taken of what a server limits, for metrics.

/// What all connections share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scarce {
    /// Places for connections.
    Connections,
    /// Those of the fullest listener with a limit of its own.
    ListenerConnections,
    /// Those of the address that is nearest to its limit.
    AddressConnections,
    /// TLS handshakes in progress.
    Handshakes,
    /// Bytes of requests and unread replies, of clients or of brokers.
    RequestMemory,
    /// The same for clients that have yet to log in.
    LoginMemory,
}

/// How much is taken, and the amount from which clients are refused or have to wait. Both are 0 if there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Occupancy {
    /// What is taken now.
    pub used: u64,
    /// The limit.
    pub most: u64,
}

impl Occupancy {
    pub(super) fn of(used: usize, most: usize) -> Occupancy {
        Occupancy { used: used as u64, most: most as u64 }
    }

    pub(super) fn fullest(all: impl Iterator<Item = Occupancy>) -> Occupancy {
        let ratio = |one: &Occupancy| one.used as f64 / one.most as f64;
        all.filter(|one| one.most > 0).max_by(|a, b| ratio(a).total_cmp(&ratio(b))).unwrap_or_default()
    }
}
