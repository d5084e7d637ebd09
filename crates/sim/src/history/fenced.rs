//! Invariant: the log start and the uploaded end of a tiered partition never fall, and only the present leader replaces its manifest, by
//! one of a higher revision. The log start rises only as far as retention or an administrator requires.

use ottla_cluster::image::PartitionTier;
use ottla_drivers::tiering::manifest_stamp;
use ottla_protocol::ids::LeaderEpoch;

use super::History;
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// Called when a tier has changed. `epoch` is the leader epoch before that.
    pub(super) fn check_fenced(
        &mut self,
        env: &Env,
        tp: Tp,
        epoch: LeaderEpoch,
        was: &PartitionTier,
        now: &PartitionTier,
    ) {
        let is_successor = match (&was.uploaded, &now.uploaded) {
            (was, None) => was.is_none(),
            (Some(was), Some(now)) if manifest_stamp(was) == manifest_stamp(now) => was.end == now.end,
            (was, Some(now)) => {
                now.epoch >= epoch && was.is_none_or(|was| was.revision < now.revision && was.end <= now.end)
            }
        };
        let is_raised = now.log_start > was.log_start && self.may_begin_at(tp, now.log_start);
        if !is_successor || !(is_raised || now.log_start == was.log_start) {
            self.violate(env, format!("fenced: in epoch {epoch} of {}, {was:?} becomes {now:?}", tp.1));
        }
    }
}
