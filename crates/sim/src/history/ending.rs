//! Invariant: the last object of an upload has the producers as they were at its end, and the transactions that cross that end with their
//! outcomes. A leader that lacks the records goes on from nothing else.

use std::collections::BTreeMap;

use ottla_storage::producers::ProducerStates;
use ottla_tier::{Ending, Manifest, MemoryStore, PartitionPath, at_once};

use super::History;
use super::uploaded::text;
use crate::bucket::BUCKET;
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
        let remembered_from = self.remembered_from(BUCKET, tp);
        if !expected.are_known_to(&producers, remembered_from) {
            return Err(format!("it ends with {producers:?}, the log with {expected:?}"));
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
        let mut expected: Vec<_> = open.into_iter().map(|(id, first)| (id, first, outcome(first))).collect();
        let found = ending.crossing.iter().map(|it| (it.producer_id, it.first_offset, Some(!it.is_aborted)));
        let mut found: Vec<_> = found.collect();
        found.sort_unstable();
        let sure_from = remembered_from.max(self.outcomes_known_from(tp));
        let unsure = expected.iter().chain(&found).filter(|(_, first, _)| *first < sure_from);
        let unsure: Vec<_> = unsure.map(|(id, ..)| *id).collect();
        expected.retain(|(id, ..)| !unsure.contains(id));
        found.retain(|(id, ..)| !unsure.contains(id));
        if found != expected {
            return Err(format!("{found:?} cross its end, in the log {expected:?}"));
        }
        if !found.is_empty() {
            env.trace.count("uploads that transactions cross");
        }
        Ok(())
    }
}
