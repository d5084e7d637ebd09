//! The records that were returned since the last commit. A transaction commits all of them, or they are all read again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Assignment;
use super::partition_state::PartitionState;
use crate::committed::OffsetAndEpoch;
use crate::consumer::progress::Progress;
use crate::offsets::{Position, TopicPartition};

/// What is left of the partitions that were removed since the last transaction ended.
#[derive(Default)]
pub(super) struct Removed {
    has_uncommitted: bool,
    /// The partition that the consumer was reading: another thread may just be returning one more of its records.
    in_use: Vec<Arc<Progress>>,
}

impl Removed {
    pub fn add(&mut self, state: PartitionState) {
        self.has_uncommitted |= state.uncommitted_from.is_some();
        self.in_use.push(state.progress);
        self.update();
    }

    fn update(&mut self) {
        self.in_use.retain_mut(|progress| {
            let is_in_use = Arc::get_mut(progress).is_none();
            self.has_uncommitted |= progress.is_uncommitted();
            is_in_use
        });
    }
}

impl Assignment {
    /// The positions that have moved since the last commit. `None` when they do not cover all records that were
    /// returned: a partition has been removed, or its position is being looked up.
    pub fn uncommitted_positions(&mut self) -> Option<Vec<(TopicPartition, OffsetAndEpoch)>> {
        self.removed.update();
        if self.removed.has_uncommitted {
            return None;
        }
        let has_moved = |PartitionState { progress, uncommitted_from, .. }: &PartitionState| {
            uncommitted_from.is_some()
                || progress.position.load(Ordering::Acquire) != progress.committed.load(Ordering::Acquire)
        };
        let moved = self.places.iter().filter(|(_, state)| has_moved(state));
        moved.map(|(place, _)| Some((place.clone(), self.position(place)?))).collect()
    }

    /// Moves partitions back to their first record that was returned and is not committed.
    pub fn rewind(&mut self) {
        let start = |(place, state): (&TopicPartition, &PartitionState)| {
            Some((place.clone(), Position::Offset(state.first_uncommitted()?).into()))
        };
        let starts: Vec<_> = self.places.iter().filter_map(start).collect();
        self.add(&starts);
        self.places.values_mut().for_each(|state| state.uncommitted_from = None);
        self.forget_removed();
    }

    /// Moves a partition back to a record that was returned and is not committed.
    pub fn put_back(&mut self, place: &TopicPartition, offset: i64, pauses: bool) {
        self.removed.update();
        // If the partition was removed and assigned again, this offset may be ahead of its position. The commit fails then, and rewinds.
        if !self.removed.has_uncommitted && self.places.contains_key(place) {
            self.add(&[(place.clone(), Position::Offset(offset).into())]);
            self.places.get_mut(place).expect("it was just added").paused |= pauses;
        }
    }

    /// The records of the partitions removed so far are not part of the next transaction.
    pub fn forget_removed(&mut self) {
        self.removed = Removed::default();
    }
}
