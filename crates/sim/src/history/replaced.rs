//! Invariant: under a lasting fault, a leader that the controller has replaced soon stops acknowledging writes
//! with acks=1, which would be lost. Under several faults at once it may have no way to find out.

use std::collections::BTreeMap;

use ottla_protocol::ids::LeaderEpoch;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

/// How long a replaced leader may keep acknowledging.
const GRACE_US: u64 = 1_500_000;

impl History {
    /// Called when the lasting fault begins.
    pub(crate) fn watch_replaced_leaders(&mut self) {
        self.replaced_since_us = Some(BTreeMap::new());
    }

    /// Called when the leader of `epoch` acknowledges a write with acks=1.
    pub(super) fn check_not_replaced(&mut self, env: &Env, broker: Address, tp: Tp, epoch: LeaderEpoch) {
        let Some(replaced_since_us) = &mut self.replaced_since_us else { return };
        if self.image.partition(tp.0, tp.1).is_some_and(|it| it.leader.0 != broker.cast_signed())
            && env.now_us > *replaced_since_us.entry((tp, epoch)).or_insert(env.now_us) + GRACE_US
        {
            self.violate(
                env,
                format!("replaced: broker {broker} still acknowledges writes to {} in epoch {epoch}", tp.1),
            );
        }
    }
}
