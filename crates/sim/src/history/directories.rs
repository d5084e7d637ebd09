//! Invariant: a move between log directories loses nothing, whenever the power fails. The replica comes back with all committed records
//! that it had on disk, and without damage to anything that was synced. No other invariant would show that, since it is filled again from
//! the others.

use ottla_protocol::ids::Offset;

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

    /// Called when a broker finds damage in a log. `cut_at` is the offset of damage that it has found in its recovery.
    pub(crate) fn check_undamaged(
        &mut self,
        env: &Env,
        (broker, tp): (Address, Tp),
        cut_at: Option<Offset>,
        why: &str,
    ) {
        // A crash image can keep the later of two unsynced writes to a sector without the earlier one, which recovery takes for damage.
        let was_unsynced = cut_at.zip(self.views.get(&(broker, tp))).is_some_and(|(at, it)| at >= it.durable);
        if !was_unsynced && self.must_be_intact(broker, tp) {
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
