//! Tells when a round is complete, so that its positions may be stored: no group must be ahead of its own output.
//!
//! A round reads positions, and then ends. What a group had written before it committed lies below those ends, but the markers of its
//! transactions may come later. So each partition waits until the source's stable offset has passed its end, and then until the sink has
//! all that the source had by then.

use crate::model::{Bounds, ByPartition, Partition, Position, Round, Topic};

#[derive(Clone, Copy)]
enum Awaited {
    /// The outcome of the transactions that begin below this offset.
    Markers(i64),
    /// The sink's reaching this offset.
    Batches(i64),
}

pub(super) struct OpenRound {
    pub positions: Vec<Position>,
    /// Its ends are from before the positions. Partitions are not read at one moment, so that only a transaction with a marker below the
    /// earlier ends is known to have all its batches below the later ones.
    pub round: Round,
    /// Whether nothing was written between the two.
    pub is_quiet: bool,
    awaited: ByPartition<Awaited>,
}

impl OpenRound {
    /// `time_ms` is from before the positions were read, `earlier` from before that, and `later` from after them.
    pub(super) fn new(
        earlier: &ByPartition<Bounds>,
        time_ms: i64,
        positions: Vec<Position>,
        later: &ByPartition<Bounds>,
    ) -> Self {
        let ends = map(earlier, |bounds| bounds.end);
        let is_quiet = ends == map(later, |bounds| bounds.end);
        let awaited = map(later, |bounds| Awaited::Markers(bounds.end));
        Self { positions, round: Round { time_ms, ends }, is_quiet, awaited }
    }

    /// Takes the source's latest bounds.
    pub(super) fn see(&mut self, bounds: &ByPartition<Bounds>) {
        for (name, awaited) in &mut self.awaited {
            for (awaited, bounds) in awaited.iter_mut().zip(bounds.get(name).into_iter().flatten()) {
                if matches!(*awaited, Awaited::Markers(end) if bounds.stable >= end) {
                    *awaited = Awaited::Batches(bounds.end);
                }
            }
        }
    }

    /// `topics` are those that are still followed, and `end_of` tells where the sink ends.
    pub(super) fn is_complete(&self, topics: &[Topic], end_of: impl Fn(Partition<'_>) -> i64) -> bool {
        self.each(topics).all(|(partition, awaited)| match awaited {
            Awaited::Markers(_) => false,
            Awaited::Batches(end) => end_of(partition) >= end,
        })
    }

    /// A partition in which a transaction is waited for.
    pub(super) fn undecided<'a>(&self, topics: &'a [Topic]) -> Option<Partition<'a>> {
        let found = self.each(topics).find(|(_, awaited)| matches!(awaited, Awaited::Markers(_)));
        found.map(|(partition, _)| partition)
    }

    /// Topics and partitions that were added after its begin are not part of it.
    fn each<'a>(&self, topics: &'a [Topic]) -> impl Iterator<Item = (Partition<'a>, Awaited)> {
        topics.iter().flat_map(|topic| {
            topic.each_partition().zip(self.awaited.get(&topic.name).into_iter().flatten().copied())
        })
    }
}

fn map<T>(bounds: &ByPartition<Bounds>, value: impl Fn(&Bounds) -> T) -> ByPartition<T> {
    bounds.iter().map(|(name, all)| (name.clone(), all.iter().map(&value).collect())).collect()
}
