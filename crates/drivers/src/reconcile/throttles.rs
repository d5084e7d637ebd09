//! Determines which replication throttles apply to a replica (KIP-73).

use ottla_cluster::config::keys::{broker, topic};
use ottla_cluster::config::{Key, ThrottledReplicas};
use ottla_cluster::image::{PartitionImage, Resource};
use ottla_partition::sessions::throttle::{Throttling, Traffic};
use ottla_protocol::ids::BrokerId;

use super::BrokerView;

/// `leader.replication.throttled.rate` and `follower.replication.throttled.rate`, in bytes per second; `None` is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicationRates {
    pub leader: Option<u64>,
    pub follower: Option<u64>,
}

impl ReplicationRates {
    /// The effective values on a broker. An invalid stored value counts as unset.
    pub(super) fn resolve(view: BrokerView<'_>) -> Self {
        let layers = view.image.layers(&Resource::Broker(view.me), view.me, view.fixed);
        Self {
            leader: layers.get(broker::LEADER_REPLICATION_THROTTLED_RATE).per_second,
            follower: layers.get(broker::FOLLOWER_REPLICATION_THROTTLED_RATE).per_second,
        }
    }
}

/// The throttles that this broker applies to the replicas of one topic.
pub(super) struct TopicThrottles {
    me: BrokerId,
    rates: ReplicationRates,
    leaders: ThrottledReplicas,
    followers: ThrottledReplicas,
}

impl TopicThrottles {
    pub(super) fn resolve(view: BrokerView<'_>, rates: ReplicationRates, topic: &str) -> Self {
        let set = view.image.config(&Resource::Topic(topic.to_owned()));
        let list = |key: Key<ThrottledReplicas>| key.value_in(set).unwrap_or_else(|| key.default_value());
        Self {
            me: view.me,
            rates,
            leaders: list(topic::LEADER_REPLICATION_THROTTLED_REPLICAS),
            followers: list(topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS),
        }
    }

    pub(super) fn of(&self, index: i32, partition: &PartitionImage) -> Throttling {
        let as_follower = if self.rates.follower.is_none() || !self.followers.contains(index, self.me) {
            Traffic::Free
        } else if partition.isr.contains(&self.me) {
            Traffic::Counted
        } else {
            Traffic::Throttled
        };
        Throttling {
            as_leader: self.rates.leader.is_some() && self.leaders.contains(index, self.me),
            as_follower,
            has_listed_followers: partition.replicas.iter().any(|id| self.followers.contains(index, *id)),
        }
    }
}
