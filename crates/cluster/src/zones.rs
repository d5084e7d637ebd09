//! Zones, which are the racks of the brokers: the zone of a client, its entry to a relayed partition, and the brokers that get a
//! partition's records through the bucket.

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::acl::Hosts;
use ottla_protocol::ids::BrokerId;

use crate::image::{MetadataImage, PartitionImage};

/// Precedes the zone in a client id. It is also the end of the names that other brokers use, such as `warpstream_az=`.
const ZONE_MARK: &str = "az=";

/// Where a client runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientZone {
    /// The rack of at least one broker.
    Rack(Arc<str>),
    /// A zone in which there is no broker.
    Other(Arc<str>),
    /// The client states no zone, and its address is in no configured network.
    Unknown,
}

impl ClientZone {
    /// The zone, if there is a broker in it.
    #[must_use]
    pub fn rack(&self) -> Option<&str> {
        match self {
            Self::Rack(rack) => Some(rack),
            Self::Other(_) | Self::Unknown => None,
        }
    }
}

/// What determines the zones of clients.
#[derive(Debug, Default)]
pub struct ZoneMap {
    racks: BTreeSet<Arc<str>>,
    /// The smallest network first.
    networks: Vec<(Hosts, Arc<str>)>,
}

impl ZoneMap {
    /// `networks` is the value of `ottla.rack.networks`.
    #[must_use]
    pub fn new<'a>(racks: impl IntoIterator<Item = &'a str>, networks: &str) -> Self {
        let racks = racks.into_iter().filter(|rack| !rack.is_empty()).map(Arc::from).collect();
        Self { racks, networks: parse_networks(networks).unwrap_or_default() }
    }

    /// The first that is given of `client.rack`, the zone in the client id, and the zone of the address.
    #[must_use]
    pub fn zone_of(&self, client_rack: &str, client_id: &str, address: IpAddr) -> ClientZone {
        if !client_rack.is_empty() {
            return self.named(client_rack);
        }
        if let Some(stated) = stated_zone(client_id) {
            // Frameworks append to the configured id, as in `shop,az=zone-a-StreamThread-1-producer`.
            let begins = |rack: &&Arc<str>| {
                stated.strip_prefix(&***rack).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
            };
            return self.racks.iter().rfind(begins).map_or_else(|| self.named(stated), |it| self.named(it));
        }
        let address = address.to_canonical();
        let client = Hosts::Network { address, bits: if address.is_ipv4() { 32 } else { 128 } };
        let found = self.networks.iter().find(|(network, _)| network.contains(client));
        found.map_or(ClientZone::Unknown, |(_, zone)| self.named(zone))
    }

    fn named(&self, zone: &str) -> ClientZone {
        self.racks.get(zone).map_or_else(|| ClientZone::Other(zone.into()), |it| ClientZone::Rack(it.clone()))
    }
}

fn stated_zone(client_id: &str) -> Option<&str> {
    let is_word = |(at, _): &(usize, &str)| !client_id[..*at].ends_with(char::is_alphanumeric);
    let (at, _) = client_id.match_indices(ZONE_MARK).find(is_word)?;
    client_id[at + ZONE_MARK.len()..].split([',', ';', '&', ' ']).next().filter(|zone| !zone.is_empty())
}

/// Parses `ottla.rack.networks`, such as `zone-a=10.0.0.0/20,zone-b=10.0.16.0/20`. Returns the smallest network first.
///
/// # Errors
/// The text says which item is invalid.
pub fn parse_networks(text: &str) -> Result<Vec<(Hosts, Arc<str>)>, String> {
    let mut networks: Vec<(Hosts, Arc<str>)> = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let parsed =
            item.rsplit_once('=').and_then(|(zone, it)| Some((Hosts::parse(it.trim())?, zone.trim())));
        let Some((network, zone)) = parsed.filter(|(it, zone)| *it != Hosts::All && !zone.is_empty()) else {
            return Err(format!("'{item}' is not of the form ZONE=ADDRESS/BITS, such as zone-a=10.0.0.0/20"));
        };
        let is_same = |other: Hosts| other.contains(network) && network.contains(other);
        if let Some((_, other)) = networks.iter().find(|(it, other)| is_same(*it) && **other != *zone) {
            return Err(format!("the network of '{item}' is also listed for the zone {other}"));
        }
        let place = networks.iter().position(|(other, _)| other.contains(network));
        networks.insert(place.unwrap_or(networks.len()), (network, zone.into()));
    }
    Ok(networks)
}

fn rack_of(image: &MetadataImage, id: BrokerId) -> Option<&str> {
    image.broker(id)?.rack.as_deref()
}

/// The broker that a client in `zone` gets as the leader of a relayed partition: an in-sync replica in its zone, or else the leader.
/// The controller raises the leader epoch whenever the result may change, because some clients ignore another leader of the same epoch.
#[must_use]
pub fn entry(image: &MetadataImage, index: i32, partition: &PartitionImage, zone: &ClientZone) -> BrokerId {
    let is_near = |id: &BrokerId| zone.rack().is_some_and(|zone| rack_of(image, *id) == Some(zone));
    if partition.leader.0 < 0 || is_near(&partition.leader) {
        return partition.leader;
    }
    let mut near: Vec<BrokerId> = partition.isr.iter().copied().filter(is_near).collect();
    near.sort_unstable();
    (index.unsigned_abs() as usize).checked_rem(near.len()).map_or(partition.leader, |at| near[at])
}

/// Who gets the records that an in-sync replica of a relayed partition receives from clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayRoute {
    /// The leader, unless it is this replica.
    pub leader: Option<BrokerId>,
    /// The other brokers that have to download them: the leader, and the in-sync replicas outside of its zone.
    pub receivers: Vec<BrokerId>,
}

impl RelayRoute {
    /// The route of the replica on `me`. `None` if it is not in sync, or if the partition has no leader.
    #[must_use]
    pub fn of(image: &MetadataImage, me: BrokerId, partition: &PartitionImage) -> Option<Self> {
        let leader = partition.leader;
        let needs_object = |id: &BrokerId| *id == leader || rack_of(image, *id) != rack_of(image, leader);
        (leader.0 >= 0 && partition.isr.contains(&me)).then(|| Self {
            leader: (leader != me).then_some(leader),
            receivers: partition.isr.iter().copied().filter(|id| *id != me && needs_object(id)).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(rack: &str, client_id: &str, address: &str) -> String {
        let networks = "a=10.0.0.0/8, b = 10.1.0.0/16,edge=192.168.0.7,a-1=fd00::/8";
        let map = ZoneMap::new(["a", "a-1", "b"], networks);
        format!("{:?}", map.zone_of(rack, client_id, address.parse().unwrap()))
    }

    #[test]
    fn the_rack_precedes_the_client_id_and_that_precedes_the_address() {
        assert_eq!(zone("b", "az=a", "10.0.0.1"), r#"Rack("b")"#);
        assert_eq!(zone("", "az=b", "10.0.0.1"), r#"Rack("b")"#);
        assert_eq!(zone("", "az=typo", "10.0.0.1"), r#"Other("typo")"#);
        assert_eq!(zone("", "shop", "10.0.0.1"), r#"Rack("a")"#);
        assert_eq!(zone("", "shop", "172.16.0.1"), "Unknown");
    }

    #[test]
    fn a_zone_is_found_in_the_client_ids_of_other_brokers_and_of_frameworks() {
        for (client_id, expected) in [
            ("shop,warpstream_az=b,team=x", r#"Rack("b")"#),
            ("automq_type=producer&automq_az=a-1&x=y", r#"Rack("a-1")"#),
            ("shop,az=a-1-StreamThread-1-producer", r#"Rack("a-1")"#),
            ("shop,az=a-StreamThread-1-producer", r#"Rack("a")"#),
            ("shop,az=b2", r#"Other("b2")"#),
            ("topaz=b", "Unknown"),
            ("shop,az=", "Unknown"),
        ] {
            assert_eq!(zone("", client_id, "127.0.0.1"), expected, "{client_id}");
        }
    }

    #[test]
    fn the_smallest_network_of_an_address_decides() {
        assert_eq!(zone("", "", "10.1.2.3"), r#"Rack("b")"#);
        assert_eq!(zone("", "", "::ffff:10.2.2.3"), r#"Rack("a")"#);
        assert_eq!(zone("", "", "fd00::5"), r#"Rack("a-1")"#);
        assert_eq!(zone("", "", "192.168.0.7"), r#"Other("edge")"#);
    }

    #[test]
    fn malformed_and_contradictory_networks_are_refused() {
        for text in ["10.0.0.0/8", "a=", "=10.0.0.0/8", "a=*", "a=10.0.0.0/33", "a:10.0.0.0/8"] {
            assert!(parse_networks(text).unwrap_err().contains("ZONE=ADDRESS/BITS"), "{text}");
        }
        assert!(parse_networks("a=10.0.0.0/8,b=10.0.0.1/8").unwrap_err().ends_with("for the zone a"));
    }
}
