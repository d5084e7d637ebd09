//! Invariant: a transaction coordinator has the same state as a replay of its log yields.

use ottla_cluster::transactions::TransactionShard;

use super::History;
use crate::client::TRANSACTIONAL_IDS;
use crate::env::Env;

impl History {
    pub(crate) fn compare_coordinators(
        &mut self,
        env: &mut Env,
        live: &TransactionShard,
        fresh: &TransactionShard,
    ) {
        for id in TRANSACTIONAL_IDS {
            // A running machine drops partitions as their markers are written, which it does not store.
            let [has, said] = [live, fresh]
                .map(|machine| machine.describe(id).map(|view| (view.state, view.producer, view.timeout_ms)));
            if has != said {
                self.violate(env, format!("coordinators: {id} is {has:?}, its log says {said:?}"));
            }
        }
    }
}
