//! The zones of clients, and the counting of the bytes that they exchange with this broker.

use std::sync::{Arc, RwLock};

use ottla_broker_clients::metrics::zones::Cause;
use ottla_broker_clients::observations::recent::is_id_of_broker;
use ottla_broker_node::config::effective;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::config::keys::broker::OTTLA_RACK_NETWORKS;
use ottla_cluster::image::Resource;
use ottla_cluster::zones::{ClientZone, ZoneMap};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_transport::server::ConnectionInfo;

use crate::api::state::State;

/// The [`ZoneMap`] of the current metadata.
pub struct Zones {
    partitions: Arc<Partitions>,
    /// With the index of the image that it was made from. A leaf.
    map: RwLock<Option<(i64, ZoneMap)>>,
}

impl Zones {
    #[must_use]
    pub fn new(partitions: Arc<Partitions>) -> Self {
        Self { partitions, map: RwLock::default() }
    }

    /// `client_rack` is empty unless the request has `client.rack`.
    #[must_use]
    pub fn of(&self, connection: &ConnectionInfo, client_rack: &str) -> ClientZone {
        let zone_by =
            |map: &ZoneMap| map.zone_of(client_rack, connection.client_id(), connection.peer().ip());
        let image = self.partitions.image();
        if let Some((index, map)) = &*self.map.read().expect("no code panics while it holds the zones")
            && *index >= image.index()
        {
            return zone_by(map);
        }
        let config = &self.partitions.config;
        let layers = effective::layers(config, &image, &Resource::Broker(BrokerId(config.node_id)));
        let racks = image.brokers().filter_map(|broker| broker.rack.as_deref());
        let map = (image.index(), ZoneMap::new(racks, &layers.get(OTTLA_RACK_NETWORKS)));
        zone_by(&self.map.write().expect("no code panics while it holds the zones").insert(map).1)
    }

    /// The zone by which a client is sent to other brokers than the leaders.
    #[must_use]
    pub fn for_routing(&self, connection: &ConnectionInfo, client_rack: &str) -> ClientZone {
        let is_unrouted =
            connection.forwarder().is_some() || client_rack.is_empty() && needs_leaders(connection);
        if is_unrouted { ClientZone::Unknown } else { self.of(connection, client_rack) }
    }
}

/// Whether the client is a node or one of Ottla's tools, which show the real leaders and send requests that no entry forwards.
pub(super) fn needs_leaders(connection: &ConnectionInfo) -> bool {
    let id = connection.client_id();
    connection.forwarder().is_some()
        || is_id_of_broker(id)
        || matches!(id, "ottla-cli" | "ottla-console" | "ottla-lag-probe" | "ottla-faults")
}

/// Counts the records of one request or response by the zones between which they travel.
pub(crate) struct ZoneCounter<'a> {
    state: &'a State,
    cause: Cause,
    /// `None` if there is nothing to count.
    peer: Option<Peer<'a>>,
}

enum Peer<'a> {
    /// With its zone, and this broker's.
    Client(&'a ConnectionInfo, ClientZone, &'a str),
    /// In another zone.
    Broker,
}

impl<'a> ZoneCounter<'a> {
    pub(crate) fn new(
        state: &'a State,
        connection: &'a ConnectionInfo,
        client_rack: &str,
        cause: Cause,
    ) -> Self {
        if let Some(entry) = connection.forwarder() {
            return Self::of_broker(state, BrokerId(entry), cause);
        }
        let client = |rack| Peer::Client(connection, state.zones.of(connection, client_rack), rack);
        Self { state, cause, peer: state.config.rack.as_deref().map(client) }
    }

    fn of_broker(state: &'a State, id: BrokerId, cause: Cause) -> Self {
        let rack = &state.config.rack;
        let is_distant =
            rack.is_some() && state.image().broker(id).is_some_and(|broker| broker.rack != *rack);
        Self { state, cause, peer: is_distant.then_some(Peer::Broker) }
    }

    /// Counts batches that are sent on the connection.
    pub(crate) fn count(&self, topic: Uuid, bytes: usize) {
        let zones = &self.state.metrics.zones;
        match self.peer.as_ref().filter(|_| bytes > 0) {
            Some(Peer::Client(connection, zone, rack)) => {
                zones.count_client(connection, zone, rack, topic, self.cause, bytes);
            }
            Some(Peer::Broker) => zones.count_brokers(topic, self.cause, bytes, 0),
            None => {}
        }
    }

    /// Counts a batch of which only the header is sent on the connection.
    pub(crate) fn count_reference(&self, topic: Uuid, header: &BatchHeader) {
        if self.peer.is_some() {
            let relayed_bytes = header.size_bytes() - HEADER_BYTES;
            self.state.metrics.zones.count_brokers(topic, self.cause, HEADER_BYTES, relayed_bytes);
        }
    }
}

/// Counts a leader's response to a follower.
pub(crate) fn count_replication(state: &State, follower: BrokerId, response: &FetchResponse) {
    let counter = ZoneCounter::of_broker(state, follower, Cause::Replication);
    for topic in response.responses.iter().filter(|_| counter.peer.is_some()) {
        counter.count(topic.topic_id, topic.partitions.iter().map(|data| data.records.size_bytes()).sum());
        let references = topic.partitions.iter().flat_map(|data| &data.relayed_batches);
        for header in references.filter_map(|batch| BatchHeader::parse(&batch.header).ok()) {
            counter.count_reference(topic.topic_id, &header);
        }
    }
}
