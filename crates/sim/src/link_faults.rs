//! Network faults that concern one broker and let some of its messages pass. Clients are not affected.

use ottla_protocol::wire::Records;

use crate::message::{Address, Message};
use crate::quorum::COORDINATORS;
use crate::random::Random;

/// What fails for the broker. The direction of a link is that in which its connections are opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// Connections from its peers.
    Inbound,
    /// Connections to its peers.
    Outbound,
    /// Connections from and to its peers.
    Both,
    /// Records and large probes between it and its peers.
    LargeMessages,
    /// Connections to the coordinators.
    Coordinators,
    /// Connections to the coordinators, and from and to all brokers.
    AllNodes,
    /// The metadata feed, while heartbeats pass.
    MetadataFeed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NetworkFault {
    pub broker: Address,
    /// One of the other brokers, or all of them.
    pub peers: Vec<Address>,
    pub blocked: Blocked,
}

impl NetworkFault {
    pub(crate) fn draw(random: &mut Random, broker: Address, broker_count: u32) -> Self {
        use Blocked::{AllNodes, Both, Coordinators, Inbound, LargeMessages, MetadataFeed, Outbound};
        let kinds = [Inbound, Outbound, Both, LargeMessages, Coordinators, AllNodes, MetadataFeed];
        let blocked = *random.pick(&kinds).expect("there are some");
        let mut peers: Vec<Address> = (1..=broker_count).filter(|other| *other != broker).collect();
        if blocked != AllNodes && random.one_in(2) {
            peers = vec![*random.pick(&peers).expect("there are other brokers")];
        }
        Self { broker, peers, blocked }
    }

    /// Whether the broker receives no metadata.
    pub(crate) fn blocks_metadata(&self) -> bool {
        matches!(self.blocked, Blocked::Coordinators | Blocked::AllNodes | Blocked::MetadataFeed)
    }

    /// Whether `follower` cannot fetch records from `leader`.
    pub(crate) fn blocks_link(&self, follower: Address, leader: Address) -> bool {
        let is_inbound = leader == self.broker && self.peers.contains(&follower);
        let is_outbound = follower == self.broker && self.peers.contains(&leader);
        match self.blocked {
            Blocked::Inbound => is_inbound,
            Blocked::Outbound => is_outbound,
            Blocked::Both | Blocked::LargeMessages | Blocked::AllNodes => is_inbound || is_outbound,
            Blocked::Coordinators | Blocked::MetadataFeed => false,
        }
    }

    pub(crate) fn drops(&self, from: Address, to: Address, message: &Message) -> bool {
        let (client, server) = if message.is_response() { (to, from) } else { (from, to) };
        if COORDINATORS.contains(&server) {
            let passes = self.blocked == Blocked::MetadataFeed && !matches!(message, Message::Fed(..));
            client == self.broker && self.blocks_metadata() && !passes
        } else {
            self.blocks_link(client, server) && (self.blocked != Blocked::LargeMessages || is_large(message))
        }
    }
}

fn is_large(message: &Message) -> bool {
    if let Message::ReplicaFetched(_, response) = message {
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        return partitions.any(|it| matches!(&it.records, Records::Bytes(bytes) if !bytes.is_empty()));
    }
    if let Message::Forward(_, _, forwarded) = message {
        return forwarded.reference.is_none();
    }
    matches!(message, Message::Probe { is_large: true, .. } | Message::RepairResponse(_, _, Some(_)))
}
