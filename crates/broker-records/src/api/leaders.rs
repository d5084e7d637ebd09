//! Determines the leader that clients see for a partition, in metadata responses and in errors of brokers that do not lead it (KIP-951).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use ottla_broker_replicas::partitions::topics::ServedTopic;
use ottla_cluster::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_cluster::replica::Following;
use ottla_cluster::zones::{ClientZone, entry};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::metadata::MetadataResponsePartition;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::wire::ShortArray;
use ottla_transport::server::ConnectionInfo;

use crate::api::state::{NodeEndpoint, State};

/// Describes partitions as the metadata responses of this broker show them at one moment.
pub struct LeaderView<'a> {
    image: &'a MetadataImage,
    own: BrokerId,
    lost: Vec<BrokerId>,
    isolated_leader: Option<i32>,
    zone: ClientZone,
}

impl<'a> LeaderView<'a> {
    #[must_use]
    pub fn new(state: &State, image: &'a MetadataImage) -> Self {
        Self {
            image,
            own: BrokerId(state.config.node_id),
            lost: state.partitions.observer.outbox.lost(Instant::now()),
            isolated_leader: None,
            zone: ClientZone::Unknown,
        }
    }

    /// Shows another leader, or -1 for none, for the partitions that are only readable here.
    #[must_use]
    pub fn with_isolated_leader(self, isolated_leader: Option<i32>) -> Self {
        Self { isolated_leader, ..self }
    }

    /// Shows the entries of a client in this zone as the leaders of relayed partitions.
    #[must_use]
    pub fn with_zone(self, zone: ClientZone) -> Self {
        Self { zone, ..self }
    }

    /// The broker that the client is sent to.
    fn entry(&self, served: Option<&ServedTopic>, index: i32, partition: &PartitionImage) -> BrokerId {
        let is_relayed = served.is_some_and(|served| served.rules.is_relayed);
        if is_relayed { entry(self.image, index, partition, &self.zone) } else { partition.leader }
    }

    /// `served` is this broker's side of the topic. If the leader's log is known to have failed, no leader is shown.
    #[must_use]
    pub fn partition(
        &self,
        served: Option<&ServedTopic>,
        index: i32,
        partition: &PartitionImage,
    ) -> MetadataResponsePartition {
        let replica = served.and_then(|served| served.partition(index).ok());
        let entry = self.entry(served, index, partition);
        let is_offline = partition.is_leader_offline || self.is_gone(entry, replica);
        // An isolated entry cannot serve its clients either.
        let is_isolated = |_: &i32| {
            entry == self.own && (partition.leader != entry || replica.is_some_and(|it| it.is_isolated()))
        };
        let shown = self.isolated_leader.filter(is_isolated).unwrap_or(entry.0);
        let leader_id = if is_offline { -1 } else { shown };
        let mut offline_replicas: ShortArray<i32> =
            self.image.offline_replicas(partition).map(|id| id.0).collect();
        if replica.is_some_and(|replica| replica.has_failed()) && !offline_replicas.contains(&self.own.0) {
            offline_replicas.push(self.own.0);
        }
        MetadataResponsePartition {
            error_code: if leader_id < 0 { ErrorCode::LeaderNotAvailable.code() } else { 0 },
            partition_index: index,
            leader_id,
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
            isr_nodes: partition.isr.iter().map(|id| id.0).collect(),
            offline_replicas,
            ..Default::default()
        }
    }

    /// All partitions of a topic. A leader that is not among `brokers`, which are sorted by id, is replaced by the error `unreachable`.
    /// That happens while a listener is added to one broker after the other.
    #[must_use]
    pub fn partitions(
        &self,
        served: Option<&ServedTopic>,
        topic: &TopicImage,
        brokers: &[NodeEndpoint],
        unreachable: ErrorCode,
    ) -> Vec<MetadataResponsePartition> {
        let describe = |(index, partition): (i32, &Arc<PartitionImage>)| {
            let mut described = self.partition(served, index, partition);
            let leader = described.leader_id;
            if leader >= 0 && brokers.binary_search_by_key(&leader, |broker| broker.id.0).is_err() {
                (described.leader_id, described.error_code) = (-1, unreachable.code());
            }
            described
        };
        (0..).zip(&topic.partitions).map(describe).collect()
    }

    /// Whether a leader cannot serve, as far as this broker knows. `replica` is this broker's replica of the partition. A broker that was
    /// lost just now counts: clients without a leader retry soon, while those that are sent to a dead broker lose a second or two. The
    /// controller needs half a second to notice a death, and librdkafka then asks again only after a second.
    fn is_gone(&self, leader: BrokerId, replica: Option<&Arc<Partition>>) -> bool {
        if leader == self.own {
            replica.is_some_and(|replica| replica.has_failed() || replica.is_stale_leader())
        } else {
            self.lost.contains(&leader)
        }
    }
}

/// Collects the leaders of partitions that this broker has refused, with their addresses on one listener.
pub struct CurrentLeaders<'a> {
    state: &'a State,
    image: &'a MetadataImage,
    listener: &'a str,
    zone: ClientZone,
    /// The entry that has forwarded the request names the leaders itself.
    is_forwarded: bool,
    nodes: BTreeMap<BrokerId, NodeEndpoint>,
}

impl<'a> CurrentLeaders<'a> {
    /// Starts without any leader.
    #[must_use]
    pub fn new(state: &'a State, image: &'a MetadataImage, client: &'a ConnectionInfo) -> Self {
        let (zone, is_forwarded) = (state.zones.for_routing(client, ""), client.forwarder().is_some());
        Self { state, image, listener: client.listener(), zone, is_forwarded, nodes: BTreeMap::new() }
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
        if self.is_forwarded || !is_elsewhere && error_code != ErrorCode::FencedLeaderEpoch.code() {
            return None;
        }
        let partition = topic.partition(index)?;
        let served = self.state.partitions.topics.get(topic.id);
        let replica = served.as_deref().and_then(|served| served.partition(index).ok());
        let known = replica.and_then(|replica| replica.leader());
        let view = LeaderView::new(self.state, self.image).with_zone(self.zone.clone());
        let shown = Following {
            leader: view.entry(served.as_deref(), index, partition),
            epoch: partition.leader_epoch,
        };
        // The replica may know a later epoch than the image, but not who the entry is in that epoch.
        let has_entry = self.zone.rack().is_some() && served.as_ref().is_some_and(|it| it.rules.is_relayed);
        let led = known.filter(|_| !has_entry).unwrap_or(shown);
        // This broker has refused because another one leads or may lead, so it does not send clients back to itself.
        let is_own = led.leader.0 == self.state.config.node_id;
        if is_elsewhere && is_own || view.is_gone(led.leader, replica) {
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
