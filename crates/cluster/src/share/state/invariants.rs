//! What holds for each change of a share partition's stored state, in whichever order leaders' writes arrive.

use super::{Entry, Operation, ShareStateShard};
use crate::invariants::VISITED_MAX;
use crate::planted::{Bug, planted};
use crate::share::{DeliveryState, SharePartitionKey, ShareState, StateBatch};

impl ShareStateShard {
    pub(super) fn assert_held_bytes(&self) {
        if self.entries.len() <= VISITED_MAX {
            let bytes: usize = self.entries.iter().map(|(key, entry)| entry.held_bytes(key)).sum();
            assert_eq!(self.held_bytes, bytes, "the memory of share partitions is counted");
        }
    }

    pub(super) fn assert_may_become(
        &self,
        key: &SharePartitionKey,
        operation: &Operation,
        next: Option<&Entry>,
    ) {
        let (Some(known), Some(next)) = (self.entries.get(key), next) else { return };
        let (before, after) = (&known.state, &next.state);
        assert!(before.state_epoch <= after.state_epoch, "state epochs never go back: {known:?}, {next:?}");
        if matches!(operation, Operation::Initialize { .. }) {
            return;
        }
        // The simulation has to notice that bug by what members see.
        let stays_fenced = known.leader_epoch <= next.leader_epoch || planted(Bug::ShareLeaderNotFenced);
        assert!(stays_fenced, "earlier leaders stay fenced: {known:?}, {next:?}");
        assert!(before.start_offset <= after.start_offset, "only a reset goes back: {known:?}, {next:?}");
        if matches!(operation, Operation::Write { .. }) {
            let is_sorted = after.batches.is_sorted_by(|one, next| one.last_offset < next.first_offset);
            assert!(is_sorted, "a record is in one batch at most: {next:?}");
            let done = before.batches.iter().filter(|batch| is_done(batch));
            for offset in done.flat_map(|batch| [batch.first_offset, batch.last_offset]) {
                assert!(is_done_at(after, offset), "a record that is done stays so: {offset} of {next:?}");
            }
        }
    }
}

fn is_done(batch: &StateBatch) -> bool {
    batch.state >= DeliveryState::Acknowledged
}

fn is_done_at(state: &ShareState, offset: i64) -> bool {
    let batch = state.batches.get(state.batches.partition_point(|batch| batch.last_offset < offset));
    offset < state.start_offset || batch.is_some_and(|batch| batch.first_offset <= offset && is_done(batch))
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use ottla_protocol::ids::Uuid;

    use super::*;

    #[test]
    #[should_panic(expected = "a record that is done stays so")]
    fn a_write_that_forgets_an_acknowledgement_is_noticed() {
        let key = SharePartitionKey { group_id: "g".into(), topic_id: Uuid::ZERO, partition: 0 };
        let entry = |state| {
            let batches = vec![StateBatch { first_offset: 3, last_offset: 5, state, delivery_count: 1 }];
            let state = ShareState { batches, ..ShareState::default() };
            Entry { snapshot_epoch: 0, leader_epoch: 0, created_ms: 0, state }
        };
        let mut shard = ShareStateShard::default();
        shard.set(&key, Some(entry(DeliveryState::Acknowledged)));
        let write = Operation::Write { leader_epoch: 0, changed: ShareState::default() };
        shard.assert_may_become(&key, &write, Some(&entry(DeliveryState::Available)));
    }
}
