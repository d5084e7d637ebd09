//! Invariant: the last object of an upload has the producers as they were at its end, and the transactions that cross that end with their
//! outcomes. A leader that lacks the records goes on from nothing else.

use std::collections::BTreeMap;

use ottla_protocol::ids::Offset;
use ottla_storage::producers::ProducerStates;
use ottla_tier::{Ending, Manifest, MemoryStore, PartitionPath, at_once};

use super::History;
use super::uploaded::text;
use crate::env::Env;
use crate::message::Tp;

impl History {
    pub(super) fn check_ending(
        &self,
        env: &mut Env,
        tp: Tp,
        (store, path, manifest): (&MemoryStore, &PartitionPath, &Manifest),
    ) -> Result<(), String> {
        let (Some(last), Some(committed)) = (manifest.last(), self.committed.get(&tp)) else { return Ok(()) };
        let ending = at_once(Ending::read(store, path, last)).map_err(text)?;
        let producers = ProducerStates::decode(&ending.producers, 0)?;
        let expected = self.deleted_producers(tp, last.end);
        if !self.may_lack_snapshots && !expected.are_known_to(&producers, Offset(0)) {
            return Err(format!("it ends with {producers:?}, the log with {expected:?}"));
        }
        if self.may_forget_transactions(tp) {
            return Ok(());
        }
        let mut open = BTreeMap::new();
        for batch in committed.batches.iter().filter(|batch| batch.is_transactional && batch.base < last.end)
        {
            if batch.has_sequence() {
                open.entry(batch.producer).or_insert(batch.base);
            } else {
                open.remove(&batch.producer);
            }
        }
        let outcome = |first| self.ledgers.get(&tp)?.is_committed.get(&first).copied();
        let expected: Vec<_> = open.into_iter().map(|(id, first)| (id, first, outcome(first))).collect();
        let found = ending.crossing.iter().map(|it| (it.producer_id, it.first_offset, Some(!it.is_aborted)));
        let mut found: Vec<_> = found.collect();
        found.sort_unstable();
        if found != expected {
            return Err(format!("{found:?} cross its end, in the log {expected:?}"));
        }
        if !found.is_empty() {
            env.trace.count("uploads that transactions cross");
        }
        Ok(())
    }
}
