//! The settings of the relay that are fixed from start to stop.

use ottla_bucket::Place;
use ottla_cluster::config::keys::broker::{OTTLA_RELAY_LINGER_MS, OTTLA_RELAY_STORAGE};

use super::tiering::read_place;
use super::{BrokerConfig, ConfigError, Reader};
use crate::limits::RELAY_BYTES_MAX;

#[derive(Clone, Debug)]
pub struct RelayConfig {
    /// `ottla.relay.storage`.
    place: Option<Place>,
    /// `ottla.relay.linger.ms`.
    pub linger_ms: i64,
}

impl BrokerConfig {
    /// The bucket of the relay. By default it is that of tiered storage, even if that is switched off.
    pub fn relay_place(&self) -> Option<&Place> {
        self.relay.place.as_ref().or(self.tiering.place.as_ref())
    }

    /// The budget for the objects of the relay.
    pub fn relay_bytes_max(&self) -> usize {
        self.budget(RELAY_BYTES_MAX)
    }
}

pub(super) fn read(r: &Reader<'_>) -> Result<RelayConfig, ConfigError> {
    Ok(RelayConfig { place: read_place(r, OTTLA_RELAY_STORAGE)?, linger_ms: r.get(OTTLA_RELAY_LINGER_MS) })
}
