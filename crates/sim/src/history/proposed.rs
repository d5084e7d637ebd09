//! Invariant: replicas that a leader has proposed for the ISR have everything that is committed. They may already be in
//! the ISR, and lead next (KIP-497).

use ottla_cluster::replica::Proposal;

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called while a leader waits for the answer to a proposal.
    pub(crate) fn check_proposed(&mut self, env: &Env, leader: Address, tp: Tp, proposal: &Proposal) {
        if let Some(answer) = &proposal.handover {
            return self.note_handover_answer(env, leader, tp, answer);
        }
        let Some(known) = self.image.partition(tp.0, tp.1).filter(|_| !self.is_unsettled(tp)) else { return };
        // A proposal that is based on an older ISR can no longer be accepted.
        if (known.leader_epoch, known.partition_epoch) != (proposal.leader_epoch, proposal.partition_epoch) {
            return;
        }
        let Some(leaders) = self.views.get(&(leader, tp)) else { return };
        let committed = leaders.high_watermark;
        let joining = proposal.isr.iter().filter(|(id, _)| !known.isr.contains(id));
        let lacking = joining.filter_map(|(id, epoch)| {
            let address = u32::try_from(id.0).expect("ids are positive");
            // Another process of the same broker would not be accepted either.
            let view = self.views.get(&(address, tp)).filter(|view| view.broker_epoch == *epoch)?;
            // A replica that begins anew at its leader's start only lacks deleted records.
            let has = self.counted(tp, view).max(leaders.start);
            (has < committed).then_some((address, has))
        });
        if let Some((member, has)) = lacking.min() {
            let what = format!(
                "proposed: leader {leader} commits {committed} of {} and has proposed {member}, which has {has}",
                tp.1
            );
            self.violate(env, what);
        }
    }
}
