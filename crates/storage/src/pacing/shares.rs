//! Tells light writers from heavy ones, by their shares of the bytes that were appended during recent backlogs.
//!
//! Topics and partitions stand for the writers, since a follower does not know the clients. The size of a tail
//! would not do: a light partition that has waited with the heavy ones once would look like them.

use std::collections::HashMap;
use std::hash::Hash;

use ottla_protocol::ids::Uuid;

/// Light topics together have less than one in this many bytes, and so do light partitions.
const LIGHT_PART: u64 = 8;
/// All counts are halved when their sum exceeds this.
const REMEMBERED_BYTES: u64 = 32 << 20;
/// The threshold is recomputed once new bytes exceed this fraction of the total.
const UPDATE_PART: u64 = 8;

/// Whether a writer is among those that cause a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterClass {
    /// It is not, or there is no backlog. It goes first, and has room in the journal that heavy writers cannot take.
    Light,
    /// Its syncs wait for the pacer.
    Heavy,
}

/// The id of a topic, and the index of a partition.
pub type Writer = (Uuid, i32);

/// The bytes that each writer of a device has appended during recent backlogs.
#[derive(Debug, Default)]
pub struct Shares {
    topics: Counts<Uuid>,
    partitions: Counts<Writer>,
}

impl Shares {
    /// Counts what a request has appended to each partition.
    pub fn add(&mut self, appended: impl Iterator<Item = (Writer, u64)>) {
        for (writer, size_bytes) in appended {
            self.topics.add(writer.0, size_bytes);
            self.partitions.add(writer, size_bytes);
        }
        self.topics.update_if_due();
        self.partitions.update_if_due();
    }

    /// A flood may be spread over many partitions or over many topics, so a small share of either kind suffices.
    #[must_use]
    pub fn is_light(&self, writer: Writer) -> bool {
        self.topics.is_light(&writer.0) || self.partitions.is_light(&writer)
    }

    /// To be called every few seconds.
    pub fn decay(&mut self) {
        self.topics.halve();
        self.partitions.halve();
    }
}

/// Has at most one entry for each partition of the device that was written to recently.
#[derive(Debug, Default)]
struct Counts<K> {
    bytes: HashMap<K, u64>,
    total_bytes: u64,
    /// The part of `total_bytes` that was added since the last update.
    new_bytes: u64,
    heavy_bytes_min: u64,
}

impl<K: Eq + Hash> Counts<K> {
    fn add(&mut self, key: K, size_bytes: u64) {
        *self.bytes.entry(key).or_default() += size_bytes;
        self.total_bytes += size_bytes;
        self.new_bytes += size_bytes;
    }

    fn is_light(&self, key: &K) -> bool {
        self.bytes.get(key).is_none_or(|bytes| *bytes < self.heavy_bytes_min)
    }

    fn update_if_due(&mut self) {
        if self.new_bytes <= self.total_bytes / UPDATE_PART {
            return;
        }
        let mut sizes: Vec<u64> = self.bytes.values().copied().collect();
        sizes.sort_unstable();
        let mut sum = 0;
        let first_heavy = sizes.into_iter().find(|size| {
            sum += size;
            sum >= self.total_bytes / LIGHT_PART
        });
        // The margin keeps writers of about the same size in one class.
        (self.heavy_bytes_min, self.new_bytes) = (first_heavy.unwrap_or(0) / 2, 0);
        if self.total_bytes > REMEMBERED_BYTES {
            self.halve();
        }
    }

    fn halve(&mut self) {
        self.bytes.retain(|_, bytes| {
            *bytes /= 2;
            *bytes > 0
        });
        self.total_bytes = self.bytes.values().sum();
        self.heavy_bytes_min /= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the number of topics, their partitions and the bytes of each, for each kind of writer.
    fn are_light(shares: &mut Shares, writers: [(u8, i32, u64); 2]) -> [bool; 2] {
        let key = |id, index| (Uuid([id; 16]), index);
        let mut request = Vec::new();
        for (first, (topics, partitions, size_bytes)) in [0, 100].into_iter().zip(writers) {
            for id in first..first + topics {
                request.extend((0..partitions).map(|index| (key(id, index), size_bytes)));
            }
        }
        (0..100).for_each(|_| shares.add(request.iter().copied()));
        [0, 100].map(|id| shares.is_light(key(id, 0)))
    }

    #[test]
    fn a_small_share_is_light_however_the_flood_is_spread() {
        let shares = &mut Shares::default();
        assert_eq!(are_light(shares, [(1, 100, 16_000), (1, 1, 30_000)]), [false, true]);
        assert_eq!(are_light(shares, [(100, 1, 16_000), (1, 12, 3000)]), [false, true]);
        assert_eq!(are_light(shares, [(1, 1, 1000), (1, 100, 16_000)]), [true, false]);
        assert_eq!(are_light(shares, [(5, 1, 14_000), (100, 1, 16_000)]), [false, false]);
    }
}
