//! What is stored of a share partition, and how a change is merged into it.

use std::collections::BTreeMap;

use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

/// A partition, as one share group consumes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    pub group_id: Str,
    pub topic_id: Uuid,
    pub partition: i32,
}

/// The state of a record, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryState {
    Available = 0,
    Acquired = 1,
    Acknowledged = 2,
    /// It is not delivered again, but still has to be written to the dead-letter topic.
    Archiving = 3,
    Archived = 4,
}

/// Records with the same state and delivery count; both offsets are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub state: DeliveryState,
    pub delivery_count: i16,
}

/// The state of a share partition, or a change of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// Grows when an administrator sets the start offset.
    pub state_epoch: i32,
    /// All records before it are dealt with. -1 if it is not set, or in a change, if it stays.
    pub start_offset: i64,
    /// Records from the start offset on that are acknowledged or archived; -1 if that is not known.
    pub delivery_complete_count: i32,
    /// Records that are in no batch have not been delivered.
    pub batches: Vec<StateBatch>,
}

impl Default for ShareState {
    fn default() -> Self {
        Self { state_epoch: 0, start_offset: -1, delivery_complete_count: -1, batches: Vec::new() }
    }
}

impl StateBatch {
    /// `None` if the numbers make no sense.
    #[must_use]
    pub fn from_wire(first_offset: i64, last_offset: i64, state: i8, delivery_count: i16) -> Option<Self> {
        use DeliveryState::{Acknowledged, Acquired, Archived, Archiving, Available};
        let all = [Available, Acquired, Acknowledged, Archiving, Archived];
        let state = all.into_iter().find(|known| *known as i8 == state)?;
        let is_valid = (0..=last_offset).contains(&first_offset) && last_offset < i64::MAX;
        is_valid.then_some(Self { first_offset, last_offset, state, delivery_count })
    }

    /// Grows with every step in a record's life.
    fn progress(&self) -> (Option<DeliveryState>, i16, DeliveryState) {
        let end = Some(self.state).filter(|state| *state >= DeliveryState::Acknowledged);
        (end, self.delivery_count, self.state)
    }
}

impl ShareState {
    /// This state after a change, with sorted batches that do not overlap. Of two states of a record the more advanced one counts, and the
    /// start offset never goes back: so a write that was given up, and arrives after later ones, undoes nothing.
    pub(super) fn merged(&self, changed: &Self) -> Self {
        let start_offset = self.start_offset.max(changed.start_offset);
        let is_late = (0..self.start_offset).contains(&changed.start_offset);
        let counted = if is_late { self } else { changed };
        Self {
            state_epoch: self.state_epoch,
            start_offset,
            delivery_complete_count: counted.delivery_complete_count,
            batches: flattened(self.batches.iter().chain(&changed.batches), start_offset),
        }
    }

    /// How many records of the batches are acknowledged or archived.
    #[must_use]
    pub fn complete_in_batches(&self) -> i32 {
        let is_complete = |batch: &&StateBatch| {
            matches!(batch.state, DeliveryState::Acknowledged | DeliveryState::Archived)
        };
        let counts = self.batches.iter().filter(is_complete).map(|it| it.last_offset - it.first_offset + 1);
        i32::try_from(counts.fold(0, i64::saturating_add)).unwrap_or(i32::MAX)
    }
}

/// Sweeps over the batches' ends, and keeps the most advanced state between each two.
fn flattened<'a>(batches: impl Iterator<Item = &'a StateBatch>, start_offset: i64) -> Vec<StateBatch> {
    let mut ends = Vec::new();
    for batch in batches.filter(|batch| batch.last_offset >= start_offset) {
        ends.push((batch.first_offset.max(start_offset), 1, batch.progress()));
        ends.push((batch.last_offset + 1, -1, batch.progress()));
    }
    ends.sort_unstable();
    let (mut flat, mut open, mut first_offset) = (Vec::<StateBatch>::new(), BTreeMap::new(), 0);
    for (offset, step, progress) in ends {
        if let Some((&(_, delivery_count, state), _)) =
            open.last_key_value().filter(|_| offset > first_offset)
        {
            let batch = StateBatch { first_offset, last_offset: offset - 1, state, delivery_count };
            match flat.last_mut() {
                Some(last) if last.last_offset + 1 == first_offset && last.progress() == batch.progress() => {
                    last.last_offset = batch.last_offset;
                }
                _ => flat.push(batch),
            }
        }
        first_offset = offset;
        let count: &mut i32 = open.entry(progress).or_default();
        *count += step;
        if *count == 0 {
            open.remove(&progress);
        }
    }
    flat
}
