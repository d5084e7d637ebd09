//! Invariant: every member of the committed ISR has everything that is committed, on disk if the topic is durable. So
//! does every eligible replica. Only the last in-sync replica may have lost something, if the metadata marks it.
//! Transactional batches and markers are on disk whatever the topic, unless the replica has left them to the bucket.
//! The last in-sync replica of a [stranded](super::stranded) partition is empty, and must not lead.

use ottla_cluster::replica::Durability;

use super::History;
use crate::env::Env;
use crate::message::Tp;

impl History {
    pub(super) fn check_isr(&mut self, env: &Env, tp: Tp) {
        if self.is_unsettled(tp) {
            return;
        }
        let Some(committed) = self.committed.get(&tp) else { return };
        let (end, transactional_end) = (committed.end(), committed.transactional_end);
        let Some(partition) = self.image.partition(tp.0, tp.1).cloned() else { return };
        let counted = partition.isr.iter().chain(&partition.eligible);
        for member in counted.filter(|id| !partition.last_eligible.contains(id)) {
            let address = u32::try_from(member.0).expect("ids are positive");
            let registered = self.image.broker(*member).map(|broker| broker.epoch);
            let Some(view) = self.views.get(&(address, tp)) else { continue };
            if registered != Some(view.broker_epoch)
                || self.damaged.contains(&address)
                || self.is_outdated(env, address)
                || (partition.isr == [*member] && partition.leader != *member && self.is_stranded(tp))
            {
                continue;
            }
            let has = match self.durability_of(tp) {
                // After an unclean election, the leader may not have synced everything that it has.
                Durability::Durable if end > self.inherited_end(tp) => view.durable,
                Durability::Durable | Durability::Replicated => view.end,
            };
            let (isr, eligible, durable) = (&partition.isr, &partition.eligible, view.durable);
            // A follower that has skipped has nothing on disk until its next sync. If it crashes and leads, it begins behind the bucket.
            let has_skipped_all = transactional_end <= view.start && self.tier(tp).is_some();
            if has < end {
                if self.reopen_unclean(address, tp, has, partition.leader_epoch) {
                    return;
                }
                let what = format!(
                    "isr: broker {member} is in {isr:?} or {eligible:?} of {} with {has}, committed is {end}",
                    tp.1
                );
                self.violate(env, what);
            } else if durable < transactional_end
                && !has_skipped_all
                && transactional_end > self.outcomes_known_from(tp)
            {
                let what = format!(
                    "isr: broker {member} is in {isr:?} or {eligible:?} of {} with {durable} on disk, transactions end at {transactional_end}",
                    tp.1
                );
                self.violate(env, what);
            }
        }
    }
}
