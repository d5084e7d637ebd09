//! The settings of a run with the relay, and the zones of its brokers and clients.

use ottla_cluster::zones::ClientZone;

use crate::message::Address;
use crate::random::Random;

/// The topic setting that switches the relay.
pub(crate) const RELAY_SETTING: &str = ottla_cluster::config::keys::topic::OTTLA_RELAY_ENABLE.name;
/// The folder of the relay's objects. They have a bucket of their own, as with `ottla.relay.storage`.
pub(crate) const RELAY_FOLDER: &str = "relay";

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RelayConfig {
    pub zones: u32,
    pub linger_ms: i64,
    /// Divides the prices of requests, since the batches are small. With the lower value, the traffic often counts as light.
    pub discount: usize,
    /// The memory for the objects of a broker that are not settled. Its cache has twice as much.
    pub bytes_max: usize,
    /// Whether an operator switches the relay off and on.
    pub is_switched: bool,
}

impl RelayConfig {
    pub(crate) fn draw(random: &mut Random) -> Self {
        Self {
            zones: if random.one_in(4) { 2 } else { 3 },
            linger_ms: 5 << random.between(1, 4),
            discount: if random.one_in(4) { 10_000 } else { usize::MAX },
            bytes_max: if random.one_in(4) { 512 } else { 1 << 20 },
            is_switched: random.one_in(3),
        }
    }

    pub(crate) fn rack_of(self, broker: Address) -> String {
        format!("zone-{}", broker % self.zones)
    }

    /// The zone of one in five clients is not known.
    pub(crate) fn zone_of(self, client: Address) -> ClientZone {
        if client.is_multiple_of(5) {
            ClientZone::Unknown
        } else {
            ClientZone::Rack(self.rack_of(client).into())
        }
    }
}
