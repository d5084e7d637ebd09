//! What a consumer's session knows of each partition, and when a partition becomes idle.

use std::hash::Hash;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::partitions::SessionPartitions;
use crate::Partition;
use crate::read::{Read, ReadFrom, Until};

/// The partitions of a consumer's session, or of a single request without one.
pub type ConsumerPartitions<K> = SessionPartitions<K, ConsumerPartition>;

/// What a consumer requests of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The first offset that it wants.
    pub offset: Offset,
    /// The most bytes from this partition.
    pub max_bytes: usize,
    /// The leader epoch that it knows, or -1.
    pub epoch: LeaderEpoch,
    /// The leader epoch of its last record, or -1 if that is not to be compared with the log.
    pub last_epoch: LeaderEpoch,
}

/// One partition of a consumer's session.
#[derive(Debug)]
pub struct ConsumerPartition {
    /// From the last request that named the partition.
    pub position: FetchPosition,
    /// The log start offset and the high watermark in the last response; `None` before the first one, and after an error.
    told: Option<(Offset, Offset)>,
}

impl<K: Clone + Eq + Hash> ConsumerPartitions<K> {
    /// Adds a partition, or changes its position.
    pub fn request(&mut self, key: K, position: FetchPosition) {
        self.name(key, || ConsumerPartition { position, told: None }).position = position;
    }

    /// Records the result with which a request ends; `None` for an error. Returns whether the response has to contain it.
    pub fn tell(&mut self, number: u32, read: Option<&Read>) -> bool {
        let has_records = read.is_some_and(|read| read.slice.is_some());
        if has_records {
            self.move_to_back(number);
        }
        let bounds = read.map(|read| (read.log_start_offset, read.high_watermark));
        let told = self.get_mut(number).and_then(|known| std::mem::replace(&mut known.told, bounds));
        has_records || bounds.is_none() || bounds != told
    }

    /// Makes a partition idle if the consumer is at its end and knows its bounds. Returns whether it is idle.
    pub fn idle_at_end(
        &mut self,
        number: u32,
        partition: &Partition,
        source: ReadFrom,
        until: Until,
    ) -> bool {
        let Some(&(_, ConsumerPartition { position, told: Some(told) })) = self.get(number) else {
            return false;
        };
        self.try_idle(number, |waiter| {
            let bounds = partition.watch_idle(source, position.offset, until, waiter);
            bounds.is_some_and(|bounds| (bounds.log_start_offset, bounds.high_watermark) == told)
        })
    }
}
