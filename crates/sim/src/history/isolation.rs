//! Invariant: a consumer of committed records gets the batches of committed transactions, and none of aborted or open
//! ones. What a log has committed never changes, so whoever reads it again, from any replica, gets the same.

use std::collections::BTreeSet;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batches;

use super::History;
use crate::env::Env;
use crate::message::{CommittedRead, Tp};

impl History {
    /// Drops aborted batches as clients do, and checks the result. Returns the offset after the last batch.
    pub(crate) fn check_isolation(&mut self, env: &mut Env, tp: Tp, read: &CommittedRead) -> Option<Offset> {
        let (mut announced, mut aborting) = (read.aborted.clone(), BTreeSet::new());
        let mut next = None;
        // Only headers are looked at: records that were read before may be rotten by now.
        for batch in Batches::new(&read.batches) {
            let batch = batch.expect("a leader sends whole batches");
            let header = batch.header();
            next = Some(header.next_offset());
            if !header.attributes.is_transactional() {
                continue;
            }
            let begun = announced.extract_if(.., |(_, first)| *first <= header.last_offset());
            aborting.extend(begun.map(|(producer, _)| producer));
            if header.attributes.is_control() {
                aborting.remove(&header.producer_id);
            } else {
                self.check_shown(env, tp, header.base_offset, !aborting.contains(&header.producer_id));
            }
        }
        next
    }

    fn check_shown(&mut self, env: &mut Env, tp: Tp, base: Offset, is_shown: bool) {
        if base < self.outcomes_known_from(tp) {
            return;
        }
        env.trace.count(if is_shown { "committed batches read" } else { "aborted batches dropped" });
        let state = match self.ledgers.get(&tp).and_then(|ledger| ledger.is_committed.get(&base)) {
            Some(is_committed) if *is_committed == is_shown => return,
            Some(true) => "committed",
            Some(false) => "aborted",
            None => "open",
        };
        let how = if is_shown { "read as committed" } else { "dropped as aborted" };
        self.violate(env, format!("isolation: the batch at {base} of {} is {state}, but {how}", tp.1));
    }
}
