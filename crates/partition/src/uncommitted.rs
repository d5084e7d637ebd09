//! Tells which replicas a leader's uncommitted records wait for. This never waits for the partition's lock,
//! which a write to a hung disk may hold.

use ottla_protocol::ids::BrokerId;

use crate::append::Acks;
use crate::partition::Partition;

/// Whether a partition has records that wait to be committed.
#[derive(Debug, PartialEq, Eq)]
pub enum Uncommitted {
    /// It has none, or this replica does not accept writes with `acks=all`.
    Nothing,
    /// The members of the ISR that lack the first of them. Empty if only a joining replica does.
    WaitingFor(Vec<BrokerId>),
    /// The partition is locked.
    Unknown,
}

impl Partition {
    /// What the next commit waits for. `me` is this broker. Never blocks.
    #[must_use]
    pub fn uncommitted(&self, me: BrokerId) -> Uncommitted {
        if self.led_since_ms().is_none() || self.has_failed() {
            return Uncommitted::Nothing;
        }
        let Some(inner) = self.state().try_lock() else { return Uncommitted::Unknown };
        let replica = &inner.core.replica;
        let (local, committed) = (replica.local(), replica.high_watermark());
        let is_waiting = committed < local.end && inner.core.check_appending(Acks::All).is_ok();
        let Some(leadership) = replica.leadership().filter(|_| is_waiting) else {
            return Uncommitted::Nothing;
        };
        let (count, lags) = (local.end.0.abs_diff(committed.0), replica.follower_lags());
        let lacks_first = |id: &BrokerId| {
            if *id == me {
                replica.needs_disk() && local.durable <= committed
            } else {
                !lags.iter().any(|(follower, lag)| follower == id && *lag < count)
            }
        };
        let mut awaited: Vec<BrokerId> = leadership.isr.iter().copied().filter(lacks_first).collect();
        awaited.sort_unstable();
        Uncommitted::WaitingFor(awaited)
    }
}
