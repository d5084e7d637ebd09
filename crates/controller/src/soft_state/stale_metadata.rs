//! Detects brokers that send heartbeats, but get no metadata. An offset that does not advance is not enough:
//! the broker may be applying a large change. It also has to report that its attempts to fetch are failing.

use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::ids::BrokerId;

use super::SoftState;

/// A broker is behind, and its feed is interrupted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    since_ms: i64,
    /// The last entry that the broker has read.
    index: i64,
}

impl SoftState {
    /// Notes a heartbeat's progress, and returns whether its broker has to be fenced for stale metadata.
    /// `committed` is the index of the controller's metadata.
    pub(crate) fn judge_metadata(
        &mut self,
        request: &BrokerHeartbeatRequest,
        is_fenced: bool,
        committed: i64,
        now_ms: i64,
    ) -> bool {
        let (id, index) = (BrokerId(request.broker_id), request.current_metadata_offset);
        let is_stalled = request.is_feed_interrupted && index < committed;
        // If most brokers get no metadata, none could take over from the others.
        let is_exception = is_stalled && {
            let others = self.sessions.iter().filter(|(of, it)| **of != id && it.stall.is_some());
            2 * (others.count() + 1) <= self.sessions.len()
        };
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        let since_ms = session.stall.filter(|it| it.index == index).map_or(now_ms, |it| it.since_ms);
        session.stall = is_stalled.then_some(Stall { since_ms, index });
        if (is_stalled && is_fenced) || (is_exception && now_ms - since_ms >= self.session_ms / 2) {
            session.catch_up_index = Some(committed);
        }
        session.catch_up_index.is_some_and(|needed| index < needed)
    }
}
