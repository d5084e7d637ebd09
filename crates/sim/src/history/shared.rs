//! Invariant: an acknowledged share record never comes again, from the leader that has confirmed that or from a later one.
//!
//! Deliveries are not stored, so a deposed leader that has not noticed may still deliver it. But it cannot confirm an acknowledgement once
//! its successor delivers.

use std::ops::Range;

use ottla_protocol::ids::LeaderEpoch;

use super::History;
use crate::env::Env;
use crate::message::Tp;

/// What became of a record of the share group's partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SharedRecord {
    /// The last leader that has delivered it.
    delivered: Option<LeaderEpoch>,
    /// The first leader that has confirmed that it is accepted or rejected.
    acknowledged: Option<LeaderEpoch>,
}

impl History {
    pub(crate) fn deliver(&mut self, env: &mut Env, offsets: Range<i64>, epoch: LeaderEpoch) {
        self.delivered_us = env.now_us;
        for offset in offsets {
            let record = self.shared.entry(offset).or_default();
            if record.delivered.is_some() {
                env.trace.count("redeliveries");
            }
            record.delivered = record.delivered.max(Some(epoch));
            if let Some(first) = record.acknowledged.filter(|first| *first <= epoch) {
                self.violate(
                    env,
                    format!("shared: {offset} was acknowledged in epoch {first}, and comes again in {epoch}"),
                );
            }
        }
    }

    /// Whether the group has got records that were lost, and the log has not passed their offsets yet.
    pub(crate) fn is_share_group_ahead(&self, tp: Tp) -> bool {
        self.shared.last_key_value().is_some_and(|(offset, record)| {
            record.delivered.is_some_and(|epoch| self.is_overruled(tp, epoch))
                && self.end_of(tp).0 <= offset + 1
        })
    }

    /// Called when a leader tells a member that its acknowledgement is stored.
    pub(crate) fn confirm(&mut self, env: &mut Env, offsets: Range<i64>, epoch: LeaderEpoch) {
        env.trace.count("share acknowledgements");
        for offset in offsets {
            let record = self.shared.entry(offset).or_default();
            record.acknowledged = Some(record.acknowledged.map_or(epoch, |first| first.min(epoch)));
            if let Some(last) = record.delivered.filter(|last| *last > epoch) {
                self.violate(
                    env,
                    format!("shared: {offset} is acknowledged in epoch {epoch}, but came again in {last}"),
                );
            }
        }
    }
}
