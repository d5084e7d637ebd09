//! Invariants: records are only deleted at the start of a log, and only as far as retention or an administrator
//! requires. Records that were reported to an administrator as deleted never return, whichever replica leads.

use ottla_protocol::ids::Offset;

use super::{BatchSummary, History};
use crate::broker::{Cleanup, DELETED_SHARE};
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Whether a log of the partition may begin at this offset.
    pub(crate) fn may_begin_at(&self, tp: Tp, start: Offset) -> bool {
        let end = self.committed.get(&tp).map_or(Offset(0), super::Committed::end);
        let is_cleaned = self.image.topic_by_id(&tp.0).is_some_and(|topic| &*topic.name == crate::TOPIC);
        let upto = match self.cleanup {
            Cleanup::Retention(_) if is_cleaned => end,
            Cleanup::DeleteRecords if is_cleaned => Offset(end.0 / DELETED_SHARE),
            Cleanup::Keep | Cleanup::Retention(_) | Cleanup::DeleteRecords => Offset(0),
        };
        start <= upto
    }

    /// The start of a tiered log was checked when it rose, and stays although an unclean election shortens the log.
    pub(crate) fn may_be_told_start(&self, tp: Tp, start: Offset) -> bool {
        self.tier(tp).map_or_else(|| self.may_begin_at(tp, start), |tier| start <= tier.log_start)
    }

    /// Checks the local start of a replica, which is the log start unless the partition is tiered.
    pub(super) fn check_start(&mut self, env: &Env, broker: Address, tp: Tp, start: Offset) {
        if let Some(tier) = self.tier(tp) {
            self.check_removed(env, broker, tp, &tier, start);
        } else if !self.may_begin_at(tp, start) {
            self.violate(env, format!("deleted: the log of broker {broker} begins at {start} in {}", tp.1));
        }
    }

    /// Called when an administrator is told that a partition now begins at `start`.
    pub(crate) fn deleted(&mut self, env: &Env, tp: Tp, start: Offset) {
        self.deleted.get_or_default(tp).push((env.now_us, start));
    }

    /// Called when a consumer gets a batch from a leader to which it sent its request at this time.
    pub(super) fn check_deleted(&mut self, env: &Env, tp: Tp, batch: BatchSummary, asked_us: u64) {
        let told = self.deleted.get(&tp).into_iter().flatten();
        let start = told.filter(|(at_us, _)| *at_us < asked_us).map(|(_, start)| *start).max();
        let start = start.unwrap_or_default();
        if batch.next <= start {
            self.violate(env, format!("deleted: {batch:?} of {} is back, deleted was up to {start}", tp.1));
        }
    }
}
