//! Passes the wall clock of each broker on to the others, for [`ottla_cluster::clock_guard`]. The wall clock of
//! the controller itself plays no part.

use ottla_cluster::clock_guard::{PEER_OFFLINE, PEER_UNKNOWN};
use ottla_cluster::image::MetadataImage;
use ottla_protocol::ids::BrokerId;

use super::SoftState;

impl SoftState {
    /// Notes the time in a broker's heartbeat, and returns the present times of all other brokers.
    pub(crate) fn exchange_times(
        &mut self,
        image: &MetadataImage,
        id: BrokerId,
        time_ms: i64,
        now_ms: i64,
    ) -> Vec<i64> {
        let Some(session) = self.sessions.get_mut(&id).filter(|_| time_ms > 0) else { return Vec::new() };
        session.clock_offset_ms = Some(time_ms.saturating_sub(now_ms));
        let times = image.brokers().filter(|peer| peer.id != id).map(|peer| {
            let session = self.sessions.get(&peer.id).filter(|_| self.is_alive(peer.id, peer.epoch, now_ms));
            match session.and_then(|it| it.clock_offset_ms) {
                Some(offset_ms) => now_ms.saturating_add(offset_ms),
                None if peer.fenced => PEER_OFFLINE,
                None => PEER_UNKNOWN,
            }
        });
        times.collect()
    }

    /// Notes the confirmed time in a broker's heartbeat, and returns the latest one of the other brokers, or 0.
    pub(crate) fn exchange_confirmed_time(
        &mut self,
        image: &MetadataImage,
        id: BrokerId,
        time_ms: i64,
        now_ms: i64,
    ) -> i64 {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.confirmed_offset_ms = (time_ms > 0).then_some(time_ms.saturating_sub(now_ms));
        }
        let peers =
            image.brokers().filter(|peer| peer.id != id && self.is_alive(peer.id, peer.epoch, now_ms));
        let offsets_ms = peers.filter_map(|peer| self.sessions.get(&peer.id)?.confirmed_offset_ms);
        offsets_ms.max().map_or(0, |offset_ms| now_ms.saturating_add(offset_ms))
    }
}
