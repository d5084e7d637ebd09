//! Determines the leader that clients see for a partition, in metadata responses and in errors of brokers that do not lead it (KIP-951).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_cluster::replica::Following;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, Uuid};

use crate::api::state::{NodeEndpoint, State};

/// The leader of a partition as metadata responses show it.
pub struct LeaderView {
    /// LEADER_NOT_AVAILABLE if there is none.
    pub code: ErrorCode,
    /// The leader, -1 for none.
    pub id: i32,
    /// Replicas that cannot serve: their broker is fenced or unregistered, or their log cannot be used.
    pub offline: Vec<i32>,
}

impl LeaderView {
    /// `served` is this broker's side of the topic. If the leader's log is known to have failed, no leader is shown.
    #[must_use]
    pub fn new(
        state: &State,
        image: &MetadataImage,
        served: Option<&ServedTopic>,
        index: i32,
        partition: &PartitionImage,
    ) -> Self {
        let own = state.config.node_id;
        let replica = served.and_then(|served| served.partition(index).ok());
        let is_offline = partition.is_leader_offline || is_gone(state, partition.leader, replica);
        let id = if is_offline { -1 } else { partition.leader.0 };
        let code = if id < 0 { ErrorCode::LeaderNotAvailable } else { ErrorCode::None };
        let mut offline: Vec<i32> = image.offline_replicas(partition).map(|id| id.0).collect();
        if replica.is_some_and(|replica| replica.has_failed()) && !offline.contains(&own) {
            offline.push(own);
        }
        Self { code, id, offline }
    }
}

/// Whether a leader cannot serve, as far as this broker knows. `replica` is this broker's replica of the partition. A broker that was lost
/// just now counts: clients without a leader retry soon, while those that are sent to a dead broker lose a second or two. The controller
/// needs half a second to notice a death, and librdkafka then asks again only after a second.
fn is_gone(state: &State, leader: BrokerId, replica: Option<&Arc<Partition>>) -> bool {
    if leader.0 == state.config.node_id {
        replica.is_some_and(|replica| replica.has_failed() || replica.is_stale_leader())
    } else {
        state.partitions.observer.outbox.is_lost(leader, Instant::now())
    }
}

/// Collects the leaders of partitions that this broker has refused, with their addresses on one listener.
pub struct CurrentLeaders<'a> {
    state: &'a State,
    image: &'a MetadataImage,
    listener: &'a str,
    nodes: BTreeMap<BrokerId, NodeEndpoint>,
}

impl<'a> CurrentLeaders<'a> {
    /// Starts without any leader.
    #[must_use]
    pub fn new(state: &'a State, image: &'a MetadataImage, listener: &'a str) -> Self {
        Self { state, image, listener, nodes: BTreeMap::new() }
    }

    /// A topic by its id, or by its name where the id is zero.
    #[must_use]
    pub fn topic(&self, name: &str, id: &Uuid) -> Option<&'a Arc<TopicImage>> {
        if id.is_zero() { self.image.topic_by_name(name) } else { self.image.topic_by_id(id) }
    }

    /// The current leader and its epoch, for a partition that was refused with `error_code`. `None` if metadata would not name a leader
    /// either, and for errors to which Kafka adds none: only NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH name a leader.
    pub fn find(&mut self, topic: &TopicImage, index: i32, error_code: i16) -> Option<Following> {
        let is_elsewhere = error_code == ErrorCode::NotLeaderOrFollower.code();
        if !is_elsewhere && error_code != ErrorCode::FencedLeaderEpoch.code() {
            return None;
        }
        let partition = topic.partition(index)?;
        let served = self.state.partitions.topics.get(topic.id);
        let replica = served.as_deref().and_then(|served| served.partition(index).ok());
        let known = replica.and_then(|replica| replica.leader());
        let led = known.unwrap_or(Following { leader: partition.leader, epoch: partition.leader_epoch });
        // This broker has refused because another one leads or may lead, so it does not send clients back to itself.
        let is_own = led.leader.0 == self.state.config.node_id;
        if is_elsewhere && is_own || is_gone(self.state, led.leader, replica) {
            return None;
        }
        if let Entry::Vacant(place) = self.nodes.entry(led.leader) {
            let node = NodeEndpoint::of(self.image.broker(led.leader)?, self.listener);
            place.insert(node.filter(|node| !node.fenced)?);
        }
        Some(led)
    }

    /// Id and epoch from [`CurrentLeaders::find`], or -1 for both, for responses that always have these fields.
    pub(crate) fn find_by_id(&mut self, topic_id: &Uuid, index: i32, error_code: i16) -> (i32, i32) {
        let led = self.image.topic_by_id(topic_id).and_then(|topic| self.find(topic, index, error_code));
        led.map_or((-1, -1), |led| (led.leader.0, led.epoch.0))
    }

    /// The collected leaders' addresses, each once.
    pub(crate) fn into_nodes(self) -> impl Iterator<Item = NodeEndpoint> {
        self.nodes.into_values()
    }
}
