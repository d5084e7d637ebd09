//! Invariant: no reader of a tiered partition is told that its log begins behind the committed log start, whatever the bucket does.

use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// Called when a reader is told that its offset is not in the log, which begins at `start`.
    pub(crate) fn check_ranged(&mut self, env: &Env, tp: Tp, start: Offset) {
        if let Some(tier) = self.tier(tp).filter(|tier| start > tier.log_start) {
            self.violate(
                env,
                format!("ranged: a reader is told that {} begins at {start}, with {tier:?}", tp.1),
            );
        }
    }
}
