//! Which replica answers a consumer's fetch (KIP-392), as far as the metadata decides that. What the replicas know of each other is in
//! `ottla_partition`. Followers answer whoever comes, but leaders send consumers to them only with the rack-aware `replica.selector.class`.

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_partition::Partition;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use crate::api::state::State;

/// First Fetch version whose clients can read from followers.
const FOLLOWERS_SINCE: i16 = 11;

/// The selection for one request.
pub(super) struct ReplicaSelector {
    /// The client's rack, if this broker is not in it.
    other_rack: Option<Str>,
}

impl ReplicaSelector {
    /// `None` if no leader sends this client to a follower.
    pub(super) fn new(state: &State, version: i16, rack: &Str) -> Option<Self> {
        (state.config.replication.is_rack_aware && version >= FOLLOWERS_SINCE && !rack.is_empty()).then(
            || {
                let is_other = state.config.rack.as_deref() != Some(rack.as_str());
                // A name that no broker has is not kept: it may be as long as the request.
                let is_known = || state.image().brokers().any(|broker| is_in(broker, rack));
                Self { other_rack: (is_other && is_known()).then(|| rack.detached()) }
            },
        )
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
/// is not.
pub(super) fn answers_as_follower(state: &State, version: i16, replica: &Partition) -> bool {
    let (me, key, image) = (BrokerId(state.config.node_id), replica.key(), state.image());
    let known = image.partition(key.topic_id, key.index);
    version >= FOLLOWERS_SINCE && known.is_some_and(|known| known.leader != me && known.isr.contains(&me))
}

fn is_in(broker: &BrokerImage, rack: &str) -> bool {
    broker.rack.as_deref() == Some(rack)
}
