//! Determines which replication throttles apply to a replica (KIP-73).

use ottla_cluster::config::{ThrottledReplicas, broker_key};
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
        let rate = |name| {
            let key = broker_key(name).expect("both rates are keys of the registry");
            let value = layers.broker_value(name).filter(|value| key.validate(value).is_ok())?;
            value.trim().parse().ok().filter(|rate| *rate < i64::MAX).map(i64::unsigned_abs)
        };
        Self {
            leader: rate("leader.replication.throttled.rate"),
            follower: rate("follower.replication.throttled.rate"),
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
        let list = |name: &str| ThrottledReplicas::parse(set.get(name).map_or("", String::as_str));
        Self {
            me: view.me,
            rates,
            leaders: list("leader.replication.throttled.replicas"),
            followers: list("follower.replication.throttled.replicas"),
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
