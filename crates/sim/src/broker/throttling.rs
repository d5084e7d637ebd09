//! Grants turns to the sessions that a replication throttle holds: at each upkeep, the bytes that the rate allows until the next one.

use std::sync::Weak;

use ottla_drivers::reconcile::ReplicationRates;
use ottla_partition::sessions::throttle::TakesTurns;

use super::{Process, UPKEEP_US};
use crate::env::Env;

#[derive(Default)]
pub(super) struct Throttles {
    pub(super) rates: ReplicationRates,
    /// The sessions of followers that wait for this leader.
    pub(super) waiting: Vec<Weak<dyn TakesTurns>>,
}

impl Process {
    pub(super) fn grant_turns(&mut self, env: &mut Env) {
        let rates = self.throttles.rates;
        for session in self.throttles.waiting.drain(..).filter_map(|session| session.upgrade()) {
            env.trace.count("turns of throttled leaders");
            session.grant(turn_bytes(rates.leader));
        }
        for fetcher in self.fetchers.values_mut() {
            if fetcher.session.take_usage().is_some_and(|usage| usage.wants_turn) {
                env.trace.count("turns of throttled followers");
                fetcher.session.grant(turn_bytes(rates.follower));
            }
        }
    }
}

/// A session that has asked for a turn gets one even if the rate has been removed since.
fn turn_bytes(bytes_per_second: Option<u64>) -> usize {
    bytes_per_second.map_or(1 << 20, |rate| rate * UPKEEP_US / 1_000_000) as usize
}
