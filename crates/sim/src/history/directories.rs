//! Invariant: a move between log directories loses nothing, whenever the power fails. The replica comes back without damage, and with
//! all committed records that it had on disk. No other invariant would show that, since it is filled again from the others.

use super::{History, ReplicaView};
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a replica begins to move.
    pub(crate) fn moves(&mut self, broker: Address, tp: Tp) {
        self.moving.insert((broker, tp));
    }

    fn must_be_intact(&self, broker: Address, tp: Tp) -> bool {
        self.moving.contains(&(broker, tp))
            && self.rotten.iter().all(|(of, within, _)| (*of, *within) != (broker, tp))
    }

    /// Called when a broker finds damage in a log.
    pub(crate) fn check_undamaged(&mut self, env: &Env, broker: Address, tp: Tp, why: &str) {
        if self.must_be_intact(broker, tp) {
            self.violate(env, format!("directories: the moved {tp:?} of broker {broker} is damaged: {why}"));
        }
    }

    /// Called when a new process has opened a log.
    pub(super) fn check_reopened(&mut self, env: &Env, broker: Address, tp: Tp, now: &ReplicaView) {
        let Some(before) = self.views.get(&(broker, tp)) else { return };
        let (had, has) = (before.durable.min(before.high_watermark), now.end);
        if has < had && self.must_be_intact(broker, tp) {
            self.violate(
                env,
                format!("directories: the moved {tp:?} of broker {broker} had {had}, and has {has}"),
            );
        }
    }
}
