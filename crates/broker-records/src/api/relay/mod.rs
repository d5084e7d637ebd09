//! The I/O of the relay, whose decisions are in `ottla_partition::relay`.
//!
//! * [`objects`] uploads this broker's objects, downloads those of others, and deletes old ones.
//! * An entry forwards requests on [`links`]. A leader handles them as if the client were connected there, with the client's permissions.
//!   Quotas, errors and audit events count at the entry.
//! * [`produce`] and [`share`] split their requests among the leaders. Fetch forwards only what a follower refuses (`fetch/forwarding.rs`).

pub mod links;
pub mod objects;
pub(crate) mod produce;
pub(crate) mod share;

use std::sync::Arc;

use ottla_broker_coordination::peers::Peers;
use ottla_broker_replicas::partitions::Partitions;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_transport::server::ConnectionInfo;

use crate::api::state::State;
use crate::api::zones::needs_leaders;
use links::Links;
use objects::Objects;

/// This broker's part in the relay.
pub struct Relay {
    pub links: Links,
    /// `None` without a bucket.
    pub objects: Option<Arc<Objects>>,
}

impl Relay {
    /// Its tasks end with those of `peers`.
    #[must_use]
    pub fn start(partitions: &Arc<Partitions>, peers: &Arc<Peers>, cluster_id: &str) -> Self {
        Self {
            links: Links::new(partitions.clone(), peers.clone()),
            objects: Objects::start(partitions, peers, cluster_id),
        }
    }
}

impl State {
    /// Whether this broker may be the entry of this client. It costs one atomic load in a cluster without relayed topics.
    #[inline]
    #[must_use]
    pub fn may_forward(&self, connection: &ConnectionInfo) -> bool {
        self.partitions.topics.has_relayed() && !needs_leaders(connection)
    }

    /// The leader to which this broker forwards requests about a partition, if it does.
    #[must_use]
    pub fn forwards_to(&self, (topic_id, index): (Uuid, i32)) -> Option<BrokerId> {
        let topic = self.partitions.topics.get(topic_id).filter(|topic| topic.rules.is_relayed)?;
        topic.partition(index).ok()?.forwards_to()
    }
}
