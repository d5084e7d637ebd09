//! Invariant: a leader that serves continues what is uploaded, whatever else its election has lost.

use ottla_protocol::ids::Offset;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a leader begins to serve whose log has the committed records only from `start` to `kept`. (Others have all.)
    pub(super) fn check_continued(
        &mut self,
        env: &Env,
        broker: Address,
        tp: Tp,
        (start, kept): (Offset, Offset),
    ) {
        let Some(tier) = self.tier(tp) else { return };
        let lacks_uploaded = tier.uploaded.is_some_and(|it| it.end > kept.max(tier.log_start));
        if lacks_uploaded || start.max(kept) < tier.log_start {
            self.violate(
                env,
                format!("continued: leader {broker} of {} has {start} to {kept}, with {tier:?}", tp.1),
            );
        }
    }
}
