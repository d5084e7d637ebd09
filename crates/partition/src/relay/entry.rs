//! An in-sync follower as the entry of clients: decides where a batch goes, and tracks the batches that the leader has not acknowledged.

use ottla_cluster::zones::RelayRoute;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::records::BatchHeader;

use super::Misdirected;
use crate::partition::Partition;

/// What a broker does with a client's batch.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    /// It tries to append the batch, which fails unless it is the leader.
    Local,
    /// It forwards the batch, and then calls [`Partition::finish_forward`].
    Forward(Forward),
    /// It responds with NOT_LEADER_OR_FOLLOWER, so that the client looks up its new entry.
    Redirect,
}

/// How a batch is forwarded.
#[derive(Debug, PartialEq, Eq)]
pub struct Forward {
    /// The leader.
    pub leader: BrokerId,
    /// For the gatherer.
    pub route: RelayRoute,
    /// See [`Relaying::follows_unconfirmed`](super::Relaying::follows_unconfirmed).
    pub follows_unconfirmed: bool,
}

impl Partition {
    /// The leader to which this replica forwards requests; `None` unless it is an in-sync follower of a relayed partition.
    #[must_use]
    pub fn forwards_to(&self) -> Option<BrokerId> {
        self.lock().relay.as_ref()?.route.as_ref()?.leader
    }

    /// Decides on a batch. A misdirected producer is redirected only for a limited time after a change of the entries.
    #[must_use]
    pub fn admit(&self, header: &BatchHeader, misdirected: Option<Misdirected>, now_ms: i64) -> Admission {
        let inner = &mut *self.lock();
        let Some(relay) = &mut inner.relay else { return Admission::Local };
        if misdirected.is_some_and(|client| relay.change.redirects(client, now_ms)) {
            inner.refused.note(header, now_ms);
            return Admission::Redirect;
        }
        let Some(route @ RelayRoute { leader: Some(leader), .. }) = &relay.route else {
            return Admission::Local;
        };
        let follows_unconfirmed = inner.refused.is_behind(header, now_ms);
        inner.refused.note_missing(header, now_ms);
        Admission::Forward(Forward { leader: *leader, route: route.clone(), follows_unconfirmed })
    }

    /// Takes the error code that the client gets for a forwarded batch.
    pub fn finish_forward(&self, header: &BatchHeader, code: ErrorCode, now_ms: i64) {
        let refused = &mut self.lock().refused;
        if code == ErrorCode::None {
            refused.await_successor(header, now_ms);
        } else if code.is_retriable() {
            refused.note(header, now_ms);
        } else {
            refused.forget(header.producer_id);
        }
    }
}
