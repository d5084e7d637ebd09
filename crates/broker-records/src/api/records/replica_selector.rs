//! Which replica answers a consumer's fetch (KIP-392), as far as the metadata decides that. What the replicas know of each other is in
//! `ottla_partition`. Followers answer whoever comes, but leaders send consumers to them only with the rack-aware `replica.selector.class`.

use std::sync::Arc;

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_cluster::zones::ClientZone;
use ottla_partition::Partition;
use ottla_protocol::ids::BrokerId;

use crate::api::call::Call;
use crate::api::state::State;

/// First Fetch version whose clients can read from followers.
const FOLLOWERS_SINCE: i16 = 11;

/// The selection for one request.
pub(super) struct ReplicaSelector {
    /// The client's rack, if this broker is not in it.
    other_rack: Option<Arc<str>>,
}

impl ReplicaSelector {
    /// `None` if no leader sends this client to a follower.
    pub(super) fn new(call: &Call, client_rack: &str) -> Option<Self> {
        let state = &call.state;
        if !state.config.replication.is_rack_aware || call.version < FOLLOWERS_SINCE {
            return None;
        }
        let other_rack = match state.zones.for_routing(&call.connection, client_rack) {
            ClientZone::Rack(rack) => Some(rack).filter(|rack| state.config.rack.as_deref() != Some(rack)),
            ClientZone::Other(_) => None,
            ClientZone::Unknown => return None,
        };
        Some(Self { other_rack })
    }

    /// The brokers to which a leader may send this client: those of its rack that serve, on its listener and as followers.
    pub(super) fn candidates(&self, state: &State, image: &MetadataImage, listener: &str) -> Vec<BrokerId> {
        let Some(rack) = &self.other_rack else { return Vec::new() };
        let near =
            image.brokers().filter(|broker| is_in(broker, rack) && broker.endpoint(listener).is_some());
        let serves =
            |id: &BrokerId| image.serving_epoch(*id).is_some() && state.followers.serves_consumers(*id);
        near.map(|broker| broker.id).filter(serves).collect()
    }
}

/// Whether this broker's replica, which has refused a fetch of this version as the leader, is asked as a follower. One outside of the ISR
/// is not. An entry of the relay answers every version, since its clients take it for the leader.
pub(super) fn answers_as_follower(state: &State, version: i16, replica: &Partition) -> bool {
    let (me, key, image) = (BrokerId(state.config.node_id), replica.key(), state.image());
    let known = image.partition(key.topic_id, key.index);
    (version >= FOLLOWERS_SINCE || replica.forwards_to().is_some())
        && known.is_some_and(|known| known.leader != me && known.isr.contains(&me))
}

fn is_in(broker: &BrokerImage, rack: &str) -> bool {
    broker.rack.as_deref() == Some(rack)
}
